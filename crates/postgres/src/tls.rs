//! TLS with the meaning of libpq: `sslmode=require` encrypts, a root certificate also verifies the server and its name.

use millpond_connector::{Error, ErrorKind, Result};
use openssl::ssl::{SslConnector, SslMethod, SslVerifyMode};
use postgres_openssl::MakeTlsConnector;

use crate::options::Options;

pub(crate) fn connector(options: &Options) -> Result<MakeTlsConnector> {
    openssl_connector(options).map(MakeTlsConnector::new)
}

pub(crate) fn openssl_connector(options: &Options) -> Result<SslConnector> {
    let cannot = |what: String| {
        move |error: openssl::error::ErrorStack| Error::new(ErrorKind::Configuration, what).with_source(error)
    };
    let mut builder = SslConnector::builder(SslMethod::tls()).map_err(cannot("cannot set up TLS".into()))?;
    match &options.root_certificate {
        Some(path) => {
            let what = format!("cannot read the root certificate {}", path.display());
            builder.set_ca_file(path).map_err(cannot(what))?;
        }
        None => builder.set_verify(SslVerifyMode::NONE),
    }
    Ok(builder.build())
}
