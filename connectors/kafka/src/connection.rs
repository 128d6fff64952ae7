//! [`KafkaConnection`]: the address, login and settings that sources, sinks and a cluster share.

use std::path::Path;

use millpond_connector::{BoxError, Result};

use crate::settings::Settings;
use crate::tokens::{Function, Token};
use crate::{KafkaSink, KafkaSource, KafkaTasks, KafkaTopic, java};

/// How to reach a Kafka cluster. It makes sources and sinks, and does not connect itself.
///
/// ```no_run
/// use millpond::{Cluster, prelude::*};
///
/// let kafka = KafkaConnection::from_properties("client.properties")?.setting("compression.type", "lz4");
/// let (orders, totals) = (kafka.subscribe(["orders"]).utf8(), kafka.sink("totals"));
/// let (cluster, pushed) = (Cluster::over(&kafka).tasks(8), kafka.topic("pushed"));
/// println!("{:?}", kafka.property("schema.registry.url"));
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct KafkaConnection {
    brokers: String,
    settings: Settings,
}

impl KafkaConnection {
    /// Names the cluster: a comma-separated list of `host:port`.
    pub fn to(brokers: impl Into<String>) -> Self {
        KafkaConnection { brokers: brokers.into(), settings: Settings::default() }
    }

    /// Reads the properties of a Java client or of librdkafka, with the address in `bootstrap.servers`.
    ///
    /// Properties that Millpond decides itself, such as `group.id` or `acks=1`, are left out with a warning.
    ///
    /// # Errors
    /// The file cannot be read, or is larger than 4 MiB.
    pub fn from_properties(path: impl AsRef<Path>) -> Result<Self> {
        let (path, mut connection) = (path.as_ref(), KafkaConnection::to(""));
        for (key, value) in java::read_properties(path)? {
            if java::is_only_java(&key) {
                tracing::warn!("{}: `{key}` is ignored: only Java has it", path.display());
            }
            connection = connection.setting(key, value);
        }
        for (key, why) in connection.settings.remove_refused() {
            tracing::warn!("{}: `{key}` is ignored: {why}", path.display());
        }
        Ok(connection)
    }

    /// Sets a property of all clients, by its name in librdkafka or Java. `bootstrap.servers` replaces the address.
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        match key.into() {
            key if matches!(&*key, "bootstrap.servers" | "metadata.broker.list") => self.brokers = value.into(),
            key => self.settings.set(key, value.into()),
        }
        self
    }

    /// Returns a property that was set or read, by its name in librdkafka. Those of a schema registry keep their names.
    pub fn property(&self, key: &str) -> Option<&str> {
        if key == "bootstrap.servers" { Some(&self.brokers) } else { self.settings.get(key) }
    }

    /// Logs in with OAUTHBEARER and the tokens of a function. Needs the feature `tls`.
    ///
    /// All clients share a token. A thread calls the function again after half of its lifetime, and after an error. An error of the
    /// first call fails the start, unless it is an [`Error`](millpond_connector::Error) of the kind `Retry`.
    ///
    /// ```
    /// use millpond::kafka::{KafkaConnection, Token};
    ///
    /// let kafka = KafkaConnection::to("kafka:9093").tokens(|| {
    ///     std::fs::read_to_string("/var/run/secrets/kafka/token").map(|text| Token::new(text, millpond::minutes(5)))
    /// });
    /// ```
    pub fn tokens<E: Into<BoxError>>(mut self, get: impl Fn() -> Result<Token, E> + Send + Sync + 'static) -> Self {
        self.settings.tokens = Some(Function::new(move || get().map_err(Into::into)));
        self.mechanism("OAUTHBEARER")
    }

    /// Logs in with OAUTHBEARER, and gets tokens from an OpenID Connect provider with client credentials. Needs the feature `oidc`.
    pub fn oidc(self, url: impl Into<String>, client_id: impl Into<String>, secret: impl Into<String>) -> Self {
        self.mechanism("OAUTHBEARER")
            .setting("sasl.oauthbearer.token.endpoint.url", url)
            .setting("sasl.oauthbearer.client.id", client_id)
            .setting("sasl.oauthbearer.client.secret", secret)
    }

    /// Logs in to Amazon MSK with IAM. Needs the feature `msk`.
    ///
    /// Credentials are found as for S3, and settings that begin with `aws_` are those of S3. The region is that in the brokers' names.
    pub fn msk_iam(self) -> Self {
        self.mechanism("AWS_MSK_IAM")
    }

    fn mechanism(self, name: &str) -> Self {
        let is_set = self.property("security.protocol").is_some_and(|set| set.eq_ignore_ascii_case("SASL_PLAINTEXT"));
        let connection = self.setting("sasl.mechanism", name);
        if is_set { connection } else { connection.setting("security.protocol", "SASL_SSL") }
    }

    /// Adds a setting to the topics that Millpond creates: those for cursors, tasks, shuffles and members.
    ///
    /// It replaces Millpond's value, except for `cleanup.policy`. A topic that you have made may then have this value too. With a
    /// limited `retention.ms`, a cluster that is down for longer needs its directories.
    pub fn own_topic_setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.own_topics.settings.insert(key.into(), value.into());
        self
    }

    /// Number of replicas of the topics that Millpond creates. Default: one for each broker up to three, or as many as the output has if that is more.
    pub fn own_topic_replicas(mut self, count: u16) -> Self {
        self.settings.own_topics.replicas = Some(count);
        self
    }

    /// Like [`KafkaSource::subscribe`].
    pub fn subscribe(&self, topics: impl IntoIterator<Item = impl Into<String>>) -> KafkaSource {
        self.source(KafkaSource::subscribe(&self.brokers, topics))
    }

    /// Like [`KafkaSource::subscribe_pattern`].
    pub fn subscribe_pattern(&self, pattern: impl Into<String>) -> KafkaSource {
        self.source(KafkaSource::subscribe_pattern(&self.brokers, pattern))
    }

    /// Like [`KafkaSource::assign`].
    pub fn assign(&self, partitions: impl IntoIterator<Item = (impl Into<String>, i32)>) -> KafkaSource {
        self.source(KafkaSource::assign(&self.brokers, partitions))
    }

    fn source(&self, mut source: KafkaSource) -> KafkaSource {
        source.options.settings = self.settings.clone();
        source
    }

    /// Like [`KafkaSink::to`].
    pub fn sink(&self, topic: impl Into<String>) -> KafkaSink {
        let mut sink = KafkaSink::to(&self.brokers, topic);
        sink.options.settings = self.settings.clone();
        sink
    }

    /// Like [`KafkaTopic::on`].
    pub fn topic(&self, topic: impl Into<String>) -> KafkaTopic {
        let mut topic = KafkaTopic::on(&self.brokers, topic);
        topic.settings = self.settings.clone();
        topic
    }

    /// For an exit handler: refuses new clients in this process, and returns the number of those that are open.
    pub fn begin_exit() -> usize {
        crate::exit::begin()
    }

    /// Like [`KafkaTasks::on`]. Applications call `millpond::Cluster::over` instead.
    pub fn tasks(&self) -> KafkaTasks {
        let mut tasks = KafkaTasks::on(&self.brokers);
        tasks.options.settings = self.settings.clone();
        tasks
    }
}
