//! The configuration of one client, and what librdkafka gets of it.

use std::collections::BTreeSet;

use millpond_connector::{Error, Result};
use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;

use crate::java;
use crate::tokens::{Function, Login};

#[derive(Clone)]
pub(crate) struct Config {
    pub(crate) brokers: String,
    pub(crate) properties: ClientConfig,
    pub(crate) tokens: Option<Function>,
}

impl Config {
    pub(crate) fn set(&mut self, key: &str, value: impl Into<String>) {
        self.properties.set(key, value);
    }

    /// Returns the properties for librdkafka, and where tokens come from. Reads the files of certificates.
    pub(crate) fn resolve(&self) -> Result<(ClientConfig, Option<Login>)> {
        let (brokers, mut config) = (&self.brokers, self.properties.clone());
        if brokers.contains('@') {
            let advice = "List only hosts and ports, and use the settings `sasl.username` and `sasl.password`";
            return Err(Error::configuration(format!("the list of Kafka brokers contains a login. {advice}")));
        }
        let hosts = |list: &str| BTreeSet::from_iter(list.split(',').map(|host| host.trim().to_owned()));
        if config.get("bootstrap.servers").is_some_and(|set| hosts(set) != hosts(brokers)) {
            return Err(Error::configuration(format!(
                "the Kafka setting `bootstrap.servers` cannot be set: it differs from {brokers}, the first argument of the source or sink"
            )));
        }
        config.set("bootstrap.servers", brokers);
        let protocol = config.get("security.protocol").unwrap_or_default().to_ascii_uppercase();
        let login = if protocol.starts_with("SASL") { Login::of(&config, self.tokens.as_ref())? } else { None };
        if login.is_some() {
            config.set("sasl.mechanism", "OAUTHBEARER");
        }
        if protocol.ends_with("SSL") {
            #[cfg(feature = "tls")]
            java::translate_stores(&mut config)?;
            trust_environment(&mut config);
        }
        for key in self
            .properties
            .config_map()
            .keys()
            .filter(|key| java::is_unused(key) || !cfg!(feature = "tls") && key.starts_with("ssl."))
        {
            config.remove(key);
        }
        fit_dependent_values(&mut config);
        // Never less than this: the sink learns of lost connections from the log.
        config.set_log_level(config.get("debug").map_or(RDKafkaLogLevel::Info, |_| RDKafkaLogLevel::Debug));
        Ok((config, login))
    }
}

/// Obeys `SSL_CERT_FILE`, which a librdkafka with an OpenSSL of its own does not. The system's certificates stay trusted.
fn trust_environment(config: &mut ClientConfig) {
    const SYSTEM: [&str; 2] = ["/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/certs"];
    if config.get("ssl.ca.location").or(config.get("ssl.ca.pem")).is_some() {
        return;
    }
    let file = std::env::var_os("SSL_CERT_FILE").and_then(|path| java::read_file("", path.as_ref()).ok());
    let Some(pem) = file.and_then(|bytes| String::from_utf8(bytes).ok()) else { return };
    if pem.contains("BEGIN CERTIFICATE") {
        config.set("ssl.ca.pem", pem.trim());
        let mut others = std::env::var("SSL_CERT_DIR").into_iter().chain(SYSTEM.map(String::from));
        if let Some(others) = others.find(|path| std::path::Path::new(path).exists()) {
            config.set("ssl.ca.location", others);
        }
    }
}

/// Adjusts the values that Java accepts together, and librdkafka does not.
fn fit_dependent_values(config: &mut ClientConfig) {
    let number = |config: &ClientConfig, key| config.get(key).and_then(|text| text.parse::<u64>().ok());
    if let Some((fetch, record)) = number(config, "fetch.max.bytes").zip(number(config, "message.max.bytes")) {
        config.set("fetch.max.bytes", fetch.max(record).to_string());
    }
    if let Some(longest) = number(config, "reconnect.backoff.ms").max(number(config, "reconnect.backoff.max.ms")) {
        config.set("reconnect.backoff.max.ms", longest.to_string());
    }
    if let Some(delivery) = number(config, "message.timeout.ms").filter(|_| config.get("transactional.id").is_some()) {
        let transaction = number(config, "transaction.timeout.ms").unwrap_or(60_000);
        config.set("message.timeout.ms", delivery.min(transaction).to_string());
    }
}

#[cfg(test)]
mod tests {
    use crate::settings::Settings;

    #[test]
    fn the_times_of_a_member_reach_its_client_and_those_of_the_program_do_not() {
        for key in ["session.timeout.ms", "heartbeat.interval.ms", "max.poll.interval.ms"] {
            let mut settings = Settings::default();
            settings.set(key.into(), "45000".into());
            let resolved = |must: &[(&str, &str)]| settings.client("kafka", &[], must).resolve().expect("valid").0;
            assert_eq!((resolved(&[]).get(key), resolved(&[(key, "6000")]).get(key)), (None, Some("6000")));
        }
    }
}
