//! The set-up of the asynchronous HTTP clients of all clouds.

use millpond_connector::http::Roots;
use millpond_connector::{Error, Result};
use object_store::{Certificate, ClientOptions};

/// The setting that names a file with certificates. The system's still count, because a login often has a public address.
const ROOT_CERTIFICATE: &str = "root_certificate";

pub(crate) struct Clients {
    #[cfg_attr(not(feature = "s3"), allow(dead_code))]
    roots: Roots,
    /// For `object_store`. Its other settings come after these.
    pub(crate) options: ClientOptions,
}

impl Clients {
    /// Also returns the other settings.
    pub(crate) fn of(settings: &[(String, String)]) -> Result<(Self, Vec<(String, String)>)> {
        let (mut own, others): (Vec<_>, _) = settings.iter().cloned().partition(|(key, _)| key == ROOT_CERTIFICATE);
        let path = own.pop().map(|(_, path)| path);
        let roots = Roots::of_file(path.as_ref().map(AsRef::as_ref))?;
        let certificates =
            roots.0.as_deref().and_then(|pem| Certificate::from_pem_bundle(pem).ok()).unwrap_or_default();
        if let Some(path) = path.filter(|_| certificates.is_empty()) {
            return Err(Error::configuration(format!(
                "{path} has no certificate: name a PEM file as `{ROOT_CERTIFICATE}`"
            )));
        }
        let options = certificates.into_iter().fold(ClientOptions::new(), ClientOptions::with_root_certificate);
        Ok((Clients { roots, options }, others))
    }

    /// Returns a client with the same roots and proxy, which follows no redirect: that would pass tokens on.
    #[cfg(feature = "s3")]
    pub(crate) fn for_tokens<'a>(
        &self,
        setting: impl Fn(object_store::ClientConfigKey) -> Option<&'a String>,
    ) -> reqwest::Result<reqwest::ClientBuilder> {
        use object_store::ClientConfigKey::{ProxyCaCertificate, ProxyExcludes, ProxyUrl};

        let mut builder = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none());
        if let Some(url) = setting(ProxyUrl) {
            let excluded = setting(ProxyExcludes).and_then(|hosts| reqwest::NoProxy::from_string(hosts));
            builder = builder.proxy(reqwest::Proxy::all(url)?.no_proxy(excluded));
        }
        for pem in self.roots.0.as_deref().into_iter().chain(setting(ProxyCaCertificate).map(String::as_bytes)) {
            builder = builder.tls_certs_merge(reqwest::Certificate::from_pem_bundle(pem)?);
        }
        Ok(builder)
    }
}
