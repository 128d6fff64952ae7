//! Properties of librdkafka clients: our own, those a program may set, and those that are rejected, with the reason.

use std::collections::BTreeMap;
use std::fmt;

use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaConfRes;

use crate::config::Config;
use crate::java;
use crate::purpose::Chosen;
use crate::tokens::{Function, MECHANISMS};

/// What the program has set for its clients.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Settings {
    properties: BTreeMap<String, String>,
    pub(crate) tokens: Option<Function>,
    pub(crate) own_topics: Chosen,
}

/// Substrings of property names whose values are secrets.
const SECRET: &[&str] = &[
    "password",
    "passphrase",
    "secret",
    ".pem",
    "jaas",
    "oauthbearer.config",
    "token",
    "user.info",
    "keystore.key",
    ".url",
];

/// Whether a property's value must not appear in logs and errors.
pub(crate) fn is_secret(key: &str) -> bool {
    SECRET.iter().any(|part| key.to_ascii_lowercase().contains(part))
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = self.properties.iter().map(|(key, value)| (key, if is_secret(key) { "(hidden)" } else { value }));
        f.debug_map().entries(shown).finish()
    }
}

/// Values of rejected properties that ask for what we do anyway.
const AS_OURS: &[(&str, &[&str])] = &[
    ("acks", &["all", "-1"]),
    ("request.required.acks", &["all", "-1"]),
    ("enable.idempotence", &["true"]),
    ("retries", &["2147483647"]),
    ("max.in.flight.requests.per.connection", &["1", "2", "3", "4", "5"]),
    ("isolation.level", &["read_committed"]),
    ("enable.auto.commit", &["false"]),
    ("enable.auto.offset.store", &["false"]),
    ("allow.auto.create.topics", &["false"]),
];

const BY_OFFSET: &str = "the engine stores the offset of every partition and decides where reading resumes";
const NO_GROUP: &str =
    "the source assigns partitions itself and joins no group, so that a restart does not wait for other members";

/// Properties that a source rejects, with the reason.
const SOURCE: &[(&str, &str)] = &[
    ("isolation.level", "use `read_uncommitted` on the source; the default is read_committed"),
    (
        "auto.offset.reset",
        "use `starting_offsets` on the source; after the first start, a lost range must be \
      reported, not skipped",
    ),
    ("enable.auto.commit", BY_OFFSET),
    ("auto.commit.enable", BY_OFFSET),
    ("auto.commit.interval.ms", BY_OFFSET),
    ("enable.auto.offset.store", BY_OFFSET),
    ("offset.store.method", BY_OFFSET),
    ("offset.store.path", BY_OFFSET),
    ("offset.store.sync.interval.ms", BY_OFFSET),
    ("group.id", NO_GROUP),
    ("group.instance.id", NO_GROUP),
    ("group.protocol", NO_GROUP),
    ("group.protocol.type", NO_GROUP),
    ("group.remote.assignor", NO_GROUP),
    ("partition.assignment.strategy", NO_GROUP),
    ("enable.partition.eof", "the source needs these events to know when a replay is complete"),
    ("allow.auto.create.topics", "creating a missing topic would hide a misspelled name"),
    ("enabled_events", "the source handles the client's events itself"),
    ("log.queue", "the client logs to `tracing`"),
];

const ORDER: &str =
    "exactly-once requires the idempotent producer, acknowledgements from all replicas, and retries in order";

/// Properties that a sink rejects, with the reason.
const SINK: &[(&str, &str)] = &[
    ("transactional.id", "use `transactional_id` on the sink; the default is the application's name"),
    ("enable.idempotence", ORDER),
    ("acks", ORDER),
    ("request.required.acks", ORDER),
    ("retries", ORDER),
    ("message.send.max.retries", ORDER),
    ("max.in.flight", ORDER),
    ("max.in.flight.requests.per.connection", ORDER),
    ("queuing.strategy", ORDER),
    ("enable.gapless.guarantee", ORDER),
    (
        "delivery.report.only.error",
        "the sink needs a report for each record that could not be written, and for no \
      other",
    ),
    ("partitioner", "use `partitioner` on the sink; the default is that of the Java client"),
    ("log.connection.close", "the sink must detect lost connections, to fence requests that are still in flight"),
    ("isolation.level", "the sink sets it for its own cursor readers"),
    ("group.id", "use `offsets_group` on the sink"),
    ("enabled_events", "the sink handles the client's events itself"),
    ("log.queue", "the client logs to `tracing`"),
];

impl Settings {
    pub(crate) fn set(&mut self, key: String, value: String) {
        self.properties.extend(java::translate(key, value));
    }

    /// Sets a property, unless the program has.
    pub(crate) fn set_default(&mut self, key: &str, value: u64) {
        self.properties.entry(key.into()).or_insert_with(|| value.to_string());
    }

    /// Limits the output that waits for a broker, unless the program does.
    pub(crate) fn limit_queue(&mut self, bytes: u64) {
        /// Memory of a waiting message, in addition to its key and value.
        const MESSAGE_BYTES: u64 = 256;
        /// librdkafka's default of `message.max.bytes`.
        const LARGEST_BYTES: u64 = 1_000_000;
        let largest = self.get("message.max.bytes").and_then(|bytes| bytes.parse().ok()).unwrap_or(LARGEST_BYTES);
        let kbytes = bytes.max(largest + 3 * LARGEST_BYTES) >> 10;
        let messages = (bytes / MESSAGE_BYTES).clamp(20_000, 1_000_000);
        self.set_default("queue.buffering.max.kbytes", kbytes);
        self.set_default("queue.buffering.max.messages", messages);
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.properties.get(key).map(String::as_str)
    }

    /// Rejects properties that would break a source.
    pub(crate) fn check_source(&self) -> Result<()> {
        self.check(SOURCE)
    }

    /// Rejects properties that would break a sink.
    pub(crate) fn check_sink(&self) -> Result<()> {
        self.check(SINK)
    }

    /// Names all properties that are wrong.
    fn check(&self, refused: &[(&str, &'static str)]) -> Result<()> {
        // Java has defaults for the logins and the encryption that a client does not use.
        let protocol = self.get("security.protocol").unwrap_or_default().to_ascii_uppercase();
        let is_idle = |key: &str, value: &str| match key {
            "sasl.mechanism" => value == "GSSAPI" && matches!(&*protocol, "PLAINTEXT" | "SSL"),
            _ => {
                key.starts_with("ssl.")
                    && !key.ends_with(".location")
                    && (java::is_unused(key) || value == "https")
                    && !protocol.ends_with("SSL")
            }
        };
        let wrong = Vec::from_iter(self.properties.iter().filter(|(key, value)| !is_idle(key, value)).filter_map(
            |(key, value)| {
                let why = refusal(refused, key, value).map(str::to_owned).or_else(|| obstacle(key, value))?;
                Some(format!("the Kafka setting `{key}` cannot be set: {why}"))
            },
        ));
        if wrong.is_empty() { Ok(()) } else { Err(Error::configuration(wrong.join("\n"))) }
    }

    /// Removes the properties that would break a source or a sink, and returns them with the reason.
    pub(crate) fn remove_refused(&mut self) -> Vec<(String, &'static str)> {
        let mut removed = Vec::new();
        self.properties.retain(|key, value| {
            let why = refusal(SOURCE, key, value).or(refusal(SINK, key, value));
            removed.extend(why.map(|why| (key.clone(), why)));
            why.is_none()
        });
        removed
    }

    /// Merges other settings. Fails if a property has two different values.
    pub(crate) fn merge(&mut self, other: &Settings) -> Result<()> {
        self.tokens = self.tokens.take().or_else(|| other.tokens.clone());
        for (key, value) in &other.properties {
            match self.get(key) {
                None => self.set(key.clone(), value.clone()),
                Some(set) if set == value => {}
                Some(set) => {
                    let differ = match is_secret(key) {
                        true => "has two values for sinks".to_owned(),
                        false => format!("is `{set}` for one sink and `{value}` for another"),
                    };
                    let what =
                        format!("the Kafka setting `{key}` {differ} of the same cluster: they share one producer");
                    return Err(Error::new(ErrorKind::Configuration, what));
                }
            }
        }
        Ok(())
    }

    /// Returns a copy with the application's name as `client.id`, unless the program sets one. Brokers apply quotas by
    /// client id.
    pub(crate) fn for_application(&self, application: &str) -> Settings {
        let mut settings = self.clone();
        if settings.get("client.id").is_none() {
            settings.set("client.id".into(), application.to_owned());
        }
        settings
    }

    /// Returns a copy without `client.id`, in which the tasks of an application differ.
    pub(crate) fn without_client_id(&self) -> Settings {
        self.only(|key| key != "client.id")
    }

    fn only(&self, is_kept: impl Fn(&str) -> bool) -> Settings {
        let mut settings = self.clone();
        settings.properties.retain(|key, _| is_kept(key));
        settings
    }

    /// Builds a client configuration. The program's properties override `ours`; `must` overrides both.
    pub(crate) fn client(&self, brokers: &str, ours: &[(&str, &str)], must: &[(&str, &str)]) -> Config {
        let mut config = ClientConfig::new();
        // Load balancers of hosted services drop idle connections without a word.
        config.set("socket.keepalive.enable", "true");
        config.set("client.id", "millpond");
        // Reconnects to a returning broker within 1 second instead of 10.
        config.set("reconnect.backoff.max.ms", "1000");
        // Each new client waits half of this for its first connection, and at least 11 ms.
        config.set("reconnect.backoff.ms", "20");
        for (key, value) in ours {
            config.set(*key, *value);
        }
        config.extend(self.properties.clone().into_iter().filter(|(key, _)| !java::is_for_members(key)));
        for (key, value) in must {
            config.set(*key, *value);
        }
        Config { brokers: brokers.to_owned(), properties: config, tokens: self.tokens.clone() }
    }

    /// Returns the properties that other types of clients accept too: addresses, security, sockets.
    pub(crate) fn common(&self) -> Settings {
        const PREFIXES: &[&str] = &[
            "aws_",
            "bootstrap.",
            "security.",
            "sasl.",
            "ssl.",
            "socket.",
            "broker.",
            "client.",
            "enable.ssl.",
            "https.",
            "reconnect.",
            "metadata.",
            "topic.metadata.",
            "debug",
            "log",
            "connections.",
            "enable.sasl.",
            "api.version.",
        ];
        self.only(|key| PREFIXES.iter().any(|prefix| key.starts_with(prefix)))
    }
}

fn refusal(refused: &[(&str, &'static str)], key: &str, value: &str) -> Option<&'static str> {
    let is_ours = AS_OURS.iter().any(|(name, values)| *name == key && values.contains(&&*value.to_ascii_lowercase()));
    refused.iter().find(|(name, _)| *name == key && !is_ours).map(|(_, why)| *why)
}

/// Returns why no client can have a property.
fn obstacle(key: &str, value: &str) -> Option<String> {
    let needs_tls = key.starts_with("ssl.")
        || (key == "security.protocol" && value.to_ascii_lowercase().contains("ssl"))
        || (key == "sasl.mechanism" && !value.eq_ignore_ascii_case("PLAIN"));
    if needs_tls && !cfg!(feature = "tls") {
        let why =
            "this build has no TLS; build with the feature `tls` (only SASL PLAIN without encryption works without it)";
        return Some(why.into());
    }
    if key == "sasl.mechanism" && value.eq_ignore_ascii_case("GSSAPI") {
        return Some(format!("Kerberos (GSSAPI) is not; {MECHANISMS}"));
    }
    java::untranslatable(key, value).or_else(|| match ClientConfig::new().set(key, value).create_native_config() {
        Err(KafkaError::ClientConfig(RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN, ..))
            if !java::is_unused(key) && !java::is_for_members(key) =>
        {
            Some(format!("there is no setting `{key}`. Use the names of librdkafka, such as `sasl.password`"))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(key: &str, value: &str) -> Settings {
        let mut settings = Settings::default();
        settings.set(key.into(), value.into());
        settings
    }

    #[test]
    fn what_breaks_exactly_once_is_refused_by_name() {
        for (key, _) in SOURCE {
            let error = settings(key, "x").check_source().expect_err(key);
            assert_eq!(error.kind(), ErrorKind::Configuration);
            assert!(error.to_string().contains(&format!("`{key}`")), "{error}");
        }
        for (key, _) in SINK {
            let error = settings(key, "x").check_sink().expect_err(key);
            assert!(error.to_string().contains(&format!("`{key}`")), "{error}");
        }
    }

    #[test]
    fn all_wrong_settings_are_named_at_once_without_their_values() {
        let (keys, mut all) =
            (["sasl_plain_password", "sasl.pasword", "sasl.jaas.config", "acks"], Settings::default());
        keys.iter().for_each(|key| all.set((*key).into(), "sesame".into()));
        let error = all.check_sink().expect_err("refused").to_string();
        assert!(keys.iter().all(|key| error.contains(&format!("`{key}`"))) && !error.contains("sesame"), "{error}");
    }

    #[test]
    fn what_does_no_harm_passes() {
        assert!(settings("fetch.min.bytes", "10").check_source().is_ok());
        assert!(settings("linger.ms", "20").check_sink().is_ok());
        assert!(settings("security.protocol", "sasl_plaintext").check_sink().is_ok());
        assert!(settings("sasl.mechanism", "PLAIN").check_source().is_ok());
    }

    #[cfg(feature = "tls")]
    #[test]
    fn mechanisms_that_cannot_log_in_are_refused_with_those_that_can() {
        let error = settings("sasl.mechanism", "GSSAPI").check_source().expect_err("Kerberos");
        assert!(error.to_string().contains("SCRAM-SHA-512"), "{error}");
    }

    #[cfg(not(feature = "tls"))]
    #[test]
    fn encryption_without_the_feature_is_refused_with_the_way_out() {
        for (key, value) in
            [("security.protocol", "SASL_SSL"), ("ssl.ca.location", "ca.pem"), ("sasl.mechanism", "SCRAM-SHA-256")]
        {
            let error = settings(key, value).check_sink().expect_err(key);
            assert!(error.to_string().contains("feature `tls`"), "{error}");
        }
    }

    #[test]
    fn sinks_of_one_cluster_must_agree() {
        let mut merged = settings("linger.ms", "20");
        assert!(merged.merge(&settings("linger.ms", "20")).is_ok());
        assert!(merged.merge(&settings("compression.type", "lz4")).is_ok());
        let error = merged.merge(&settings("linger.ms", "5")).expect_err("two values");
        assert!(error.to_string().contains("`linger.ms`"), "{error}");
    }
}
