//! Settings of a broker, and its first start.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::distribution;
#[cfg(doc)]
use super::error::ErrorKind;
use super::error::Result;
use super::{KafkaBroker, Launch};
use crate::Proxy;

/// Maximum number of attempts with new ports, in case another program takes one.
pub(super) const START_TRIES: u32 = 5;

/// Settings of a [`KafkaBroker`], created by [`KafkaBroker::builder`].
///
/// ```no_run
/// use std::time::Duration;
///
/// use millpond_chaos::broker::KafkaBroker;
///
/// let builder = KafkaBroker::builder()
///     .setting("log.segment.bytes", "1048576") // several log files per partition
///     .heap_limit_mib(256)
///     .ready_limit(Duration::from_secs(180)); // for a busy machine
/// let first = builder.clone().start()?;
/// let second = builder.joining(&first, 2).start()?;
/// assert_eq!(second.cluster_id(), first.cluster_id());
///
/// first.create_topic("visits", 1, &[])?;
/// // ... write some megabytes ...
/// for file in std::fs::read_dir(first.data_directory().join("visits-0")).expect("the files of the partition") {
///     println!("{file:?}");
/// }
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct KafkaBrokerBuilder {
    pub(super) settings: BTreeMap<String, String>,
    pub(super) proxy: Option<SocketAddr>,
    pub(super) with_proxy: bool,
    /// Id of the cluster to join, and the broker's node id there.
    pub(super) joins: Option<(String, u32)>,
    pub(super) data: Option<PathBuf>,
    /// For Kafka's storage tool.
    pub(super) format_arguments: &'static [&'static str],
    pub(super) heap_limit_mib: u32,
    pub(super) ready_limit: Duration,
}

impl KafkaBrokerBuilder {
    /// Sets a property of the broker (`server.properties`), overriding the defaults of this builder.
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.insert(key.into(), value.into());
        self
    }

    /// Adds a listener whose clients are redirected to `proxy` instead of the broker itself. Default: none.
    ///
    /// The test has to run a TCP proxy at that address that forwards to [`KafkaBroker::behind_proxy`]. Clients that use
    /// `proxy` as their bootstrap server then never bypass it.
    pub fn proxied_by(mut self, proxy: SocketAddr) -> Self {
        self.proxy = Some(proxy);
        self
    }

    /// Puts a [`Proxy`] in front of the broker. Default: none.
    ///
    /// It can delay, cut and repeat requests from clients of [`KafkaBroker::proxied_servers`]. Clients of
    /// [`KafkaBroker::bootstrap_servers`] bypass it.
    pub fn with_proxy(mut self) -> Self {
        self.with_proxy = true;
        self
    }

    /// Adds this broker to an existing cluster, whose `first` broker remains the only controller. `node` is the new
    /// node id; the first broker has 1. Default: a separate cluster.
    pub fn joining(mut self, first: &KafkaBroker, node: u32) -> Self {
        self.joins = Some((first.cluster_id.clone(), node));
        self.setting("process.roles", "broker")
            .setting("node.id", node.to_string())
            .setting("controller.quorum.bootstrap.servers", format!("127.0.0.1:{}", first.ports.controller))
    }

    /// Keeps the data of a single broker in a directory that outlives it. A later broker with this directory, or with a
    /// copy, has the same cluster id, topics and transactions at another address.
    ///
    /// ```no_run
    /// let builder = millpond_chaos::broker::KafkaBroker::builder().data_in("kafka-data");
    /// let first = builder.clone().start()?;
    /// first.stop()?;
    /// assert_eq!(builder.start()?.cluster_id(), first.cluster_id());
    /// # Ok::<(), millpond_chaos::broker::Error>(())
    /// ```
    pub fn data_in(mut self, directory: impl Into<PathBuf>) -> Self {
        let directory = directory.into();
        self.data = Some(std::path::absolute(&directory).unwrap_or(directory));
        self
    }

    /// Maximum Java heap of the broker. Default: 512 MiB.
    pub fn heap_limit_mib(mut self, limit: u32) -> Self {
        self.heap_limit_mib = limit;
        self
    }

    /// Maximum time until a starting broker answers clients. Also applies to a graceful stop, and to each request for a
    /// topic. Default: 60 seconds.
    pub fn ready_limit(mut self, limit: Duration) -> Self {
        self.ready_limit = limit;
        self
    }

    /// Starts the broker, and blocks until it answers clients.
    ///
    /// The first start on a machine downloads Kafka from Maven Central (about 45 MB) to `$MILLPOND_KAFKA_HOME`, by
    /// default `millpond/kafka/4.2.2` in the user's cache directory.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`] if Java or Maven is missing. [`ErrorKind::Retry`] if the download fails or the broker is
    /// not ready in time. [`ErrorKind::Failed`] if the broker exits. The message contains the last lines of its log.
    pub fn start(mut self) -> Result<KafkaBroker> {
        let kafka = distribution::fetch()?;
        let proxy = if self.with_proxy { Some(Proxy::listen()?) } else { None };
        self.proxy = proxy.as_ref().map(Proxy::address).or(self.proxy);
        let mut tries = 1;
        loop {
            let mut broker = KafkaBroker::prepare(kafka.clone(), &self)?;
            match broker.launch() {
                Err(Launch::PortTaken(_)) if tries < START_TRIES => tries += 1,
                Err(Launch::PortTaken(error) | Launch::Failed(error)) => return Err(error),
                Ok(()) => {
                    if let Some(proxy) = &proxy {
                        proxy.forward_to(broker.behind_proxy());
                    }
                    broker.proxy = proxy;
                    return Ok(broker);
                }
            }
        }
    }
}
