//! The set-up of the HTTP clients of connectors.

use std::path::Path;

use crate::error::{Error, Result};

/// The certificates that a program names for a client, as PEM. Without any, the client trusts those of the system.
#[derive(Default)]
pub struct Roots(pub Option<Vec<u8>>);

impl Roots {
    pub fn of_file(path: Option<&Path>) -> Result<Self> {
        let read = |path: &Path| {
            std::fs::read(path)
                .map_err(|error| Error::configuration(format!("cannot read {}", path.display())).with_source(error))
        };
        path.map(read).transpose().map(Roots)
    }
}

/// Every status is an answer. The client follows no redirect, which would turn a commit into a GET.
#[cfg(feature = "http")]
pub fn client(roots: &Roots) -> ureq::config::ConfigBuilder<ureq::typestate::AgentScope> {
    use ureq::tls::{PemItem, RootCerts, TlsConfig, TlsProvider, parse_pem};

    let certificate = |item| if let Ok(PemItem::Certificate(one)) = item { Some(one) } else { None };
    let own = roots.0.as_deref().map(|pem| parse_pem(pem).filter_map(certificate).into());
    let tls =
        TlsConfig::builder().provider(TlsProvider::NativeTls).root_certs(own.unwrap_or(RootCerts::PlatformVerifier));
    ureq::Agent::config_builder().http_status_as_error(false).max_redirects(0).tls_config(tls.build())
}
