//! Sets up OpenSSL for the TLS options of a connection.

use std::path::Path;

use millpond_connector::{BoxError, Error, Result};
use openssl::error::ErrorStack;
use openssl::pkey::PKey;
use openssl::ssl::{ConnectConfiguration, SslConnector, SslMethod, SslVerifyMode, SslVersion};
use openssl::x509::store::X509StoreBuilder;
use postgres_openssl::MakeTlsConnector;

use crate::connection::Tls;

/// Returns the connector for the client.
pub(crate) fn connector(tls: &Tls) -> Result<MakeTlsConnector> {
    let (mut connector, set_name) = (MakeTlsConnector::new(context(tls)?), name_rules(tls));
    connector.set_callback(move |configuration, _| {
        set_name(configuration);
        Ok(())
    });
    Ok(connector)
}

/// Returns the same settings for a replication connection.
pub(crate) fn configuration(tls: &Tls) -> Result<ConnectConfiguration> {
    let mut configuration = context(tls)?.configure().map_err(no_setup)?;
    name_rules(tls)(&mut configuration);
    Ok(configuration)
}

fn name_rules(&Tls { verifies_name, sends_name, .. }: &Tls) -> impl Fn(&mut ConnectConfiguration) + use<> {
    move |configuration| {
        configuration.set_verify_hostname(verifies_name);
        configuration.set_use_server_name_indication(sends_name);
    }
}

fn no_setup(error: ErrorStack) -> Error {
    Error::configuration("cannot set up TLS").with_source(error)
}

fn context(tls: &Tls) -> Result<SslConnector> {
    let cannot = |what: &str, path: &Path| Error::configuration(format!("cannot {what} {}", path.display()));
    let mut builder = SslConnector::builder(SslMethod::tls()).map_err(no_setup)?;
    match &tls.roots {
        Some(path) if path == Path::new("system") => {}
        Some(path) => {
            // The builder begins with the roots of the system.
            builder.set_cert_store(X509StoreBuilder::new().map_err(no_setup)?.build());
            builder.set_ca_file(path).map_err(|error| cannot("read the root certificate", path).with_source(error))?;
        }
        None => builder.set_verify(SslVerifyMode::NONE),
    }
    if let Some((certificate, key)) = &tls.identity {
        let unreadable = |error| cannot("read the client certificate (sslcert)", certificate).with_source(error);
        builder.set_certificate_chain_file(certificate).map_err(unreadable)?;
        let mut set_key = || -> Result<(), BoxError> {
            let bytes = std::fs::read(key)?;
            // Always with a password, or OpenSSL would ask for one on the terminal.
            let pem = |_| PKey::private_key_from_pem_passphrase(&bytes, tls.key_password.as_bytes());
            builder.set_private_key(&*PKey::private_key_from_der(&bytes).or_else(pem)?)?;
            Ok(builder.check_private_key()?)
        };
        set_key().map_err(|error| cannot("use the client's key (sslkey, sslpassword)", key).with_source(error))?;
    }
    let [lowest, highest] = tls.versions.each_ref().map(|name| {
        name.as_deref().map(|name| match name {
            "TLSv1" => SslVersion::TLS1,
            "TLSv1.1" => SslVersion::TLS1_1,
            "TLSv1.2" => SslVersion::TLS1_2,
            _ => SslVersion::TLS1_3,
        })
    });
    builder.set_min_proto_version(lowest.or(Some(SslVersion::TLS1_2))).map_err(no_setup)?;
    builder.set_max_proto_version(highest).map_err(no_setup)?;
    // The server requires it with sslnegotiation=direct.
    builder.set_alpn_protos(b"\x0apostgresql").map_err(no_setup)?;
    Ok(builder.build())
}
