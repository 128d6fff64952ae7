//! Truststores and keystores. Their content tells their type, as in Java.

use millpond_connector::{Error, Result};
use openssl::pkcs12::Pkcs12;
use openssl::x509::X509;
use rdkafka::ClientConfig;

use super::jks::{JKS, in_jks};
use super::read_file;

/// Sets the properties by which librdkafka gets the content of the stores.
pub(crate) fn translate_stores(config: &mut ClientConfig) -> Result<()> {
    if let Some(path) = config.get("ssl.truststore.location") {
        let bytes = read_file("ssl.truststore.location", path.as_ref())?;
        let pem = trusted(&bytes, config.get("ssl.truststore.password").unwrap_or_default()).ok_or_else(|| {
            Error::configuration(format!(
                "the truststore {path} has no certificates that can be read. Check `ssl.truststore.password`, or set \
                 `ssl.ca.location` instead, to the output of `keytool -list -rfc -keystore {path}`"
            ))
        })?;
        config.set("ssl.ca.pem", pem);
    }
    if let Some(path) = config.get("ssl.keystore.location").map(str::to_owned) {
        let bytes = read_file("ssl.keystore.location", path.as_ref())?;
        if bytes.starts_with(JKS) {
            return Err(Error::configuration(format!(
                "the keystore {path} is JKS, and must be PKCS12 or PEM. Convert it: keytool -importkeystore -srckeystore {path} \
                 -destkeystore client.p12 -deststoretype PKCS12"
            )));
        }
        if X509::from_pem(&bytes).is_ok() {
            config.remove("ssl.keystore.location").set("ssl.certificate.location", &path).set("ssl.key.location", path);
        }
    }
    Ok(())
}

/// Returns the certificates of a truststore as PEM.
fn trusted(bytes: &[u8], password: &str) -> Option<String> {
    let certificates: Vec<X509> = match (bytes.strip_prefix(JKS), Pkcs12::from_der(bytes)) {
        (Some(entries), _) => {
            in_jks(entries)?.into_iter().map(|der| X509::from_der(der).ok()).collect::<Option<_>>()?
        }
        (_, Ok(store)) if !password.contains('\0') => store.parse2(password).ok()?.ca?.into_iter().collect(),
        _ => X509::stack_from_pem(bytes).ok()?,
    };
    let pem: Option<String> = certificates.iter().map(|one| String::from_utf8(one.to_pem().ok()?).ok()).collect();
    pem.filter(|pem| !pem.is_empty())
}
