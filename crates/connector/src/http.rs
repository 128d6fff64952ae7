//! The set-up of the HTTP clients of connectors.

use std::path::Path;

use ureq::config::ConfigBuilder;
use ureq::tls::{PemItem, RootCerts, TlsConfig, TlsProvider, parse_pem};
use ureq::typestate::AgentScope;

use crate::error::{Error, Result};

/// The certificates that a client trusts. Without any of its own, those of the system.
pub struct Roots(RootCerts);

impl Roots {
    pub fn of_pem(pem: Option<&[u8]>) -> Self {
        let certificate = |item| if let Ok(PemItem::Certificate(one)) = item { Some(one) } else { None };
        Roots(pem.map_or(RootCerts::PlatformVerifier, |pem| parse_pem(pem).filter_map(certificate).into()))
    }

    pub fn of_file(path: Option<&Path>) -> Result<Self> {
        let read = |path: &Path| {
            std::fs::read(path)
                .map_err(|error| Error::configuration(format!("cannot read {}", path.display())).with_source(error))
        };
        Ok(Roots::of_pem(path.map(read).transpose()?.as_deref()))
    }
}

/// Every status is an answer. The client follows no redirect, which would turn a commit into a GET.
pub fn client(roots: &Roots) -> ConfigBuilder<AgentScope> {
    let tls = TlsConfig::builder().provider(TlsProvider::NativeTls).root_certs(roots.0.clone()).build();
    ureq::Agent::config_builder().http_status_as_error(false).max_redirects(0).tls_config(tls)
}
