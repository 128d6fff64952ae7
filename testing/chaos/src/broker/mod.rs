//! A real single-node Apache Kafka for tests. It is downloaded from Maven Central and started on free loopback ports,
//! and it can be killed, paused and restarted. It ends with its owner.

mod admin;
mod builder;
mod classes;
mod cluster;
pub(crate) mod config;
mod distribution;
mod error;
pub(crate) mod process;
mod secure;
mod shared;
mod throttle;
mod tools;
mod transactions;

use std::collections::BTreeMap;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::admin::TopicReplication;
use rustix::process::Signal;
use tempfile::TempDir;

pub use self::builder::KafkaBrokerBuilder;
pub use self::cluster::KafkaCluster;
use self::config::Ports;
pub use self::distribution::KAFKA_VERSION;
pub use self::error::{Error, ErrorKind, Result};
pub(crate) use self::process::wait_until;
use self::process::{Watched, log_tail, run_bounded};
pub use self::secure::SecureKafka;
pub use self::throttle::Throttled;
pub use self::transactions::OpenTransaction;
use crate::Proxy;
use crate::install::{Jars, missing_or};

const LOG_CONFIG: &str = include_str!("log4j2.properties");
const FORMAT_LIMIT: Duration = Duration::from_secs(60);

/// Downloads the Kafka that [`KafkaBroker`] runs, if it is missing, and returns its path.
///
/// Starting a broker does the same. Use this function in setup scripts, to download early.
///
/// # Errors
///
/// [`ErrorKind::Install`] if Maven is missing, [`ErrorKind::Retry`] if the download fails.
pub fn fetch_kafka() -> Result<PathBuf> {
    Ok(distribution::fetch()?.home().to_path_buf())
}

/// Why a start failed. A taken port is worth another attempt.
enum Launch {
    PortTaken(Error),
    Failed(Error),
}

/// A running single-node Apache Kafka.
///
/// It only listens on 127.0.0.1, and keeps its data in a temporary directory. Dropping it kills the broker and deletes
/// the data. The same happens when the process that started it dies, even by `SIGKILL`.
///
/// ```no_run
/// use millpond_chaos::broker::KafkaBroker;
///
/// let broker = KafkaBroker::builder().start()?;
/// broker.create_topic("lines", 4, &[("retention.ms", "-1")])?;
/// println!("clients connect to {}", broker.bootstrap_servers());
/// broker.pause()?; // clients stay connected, but get no answers
/// broker.resume()?;
/// broker.kill()?;
/// broker.restart()?; // same address, same data
/// broker.stop()?;
/// println!("{}", broker.log()?);
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct KafkaBroker {
    // Declared before the directory, so that the process is killed before its directory is deleted.
    process: Arc<Mutex<Option<Watched>>>,
    proxy: Option<Proxy>,
    is_shared: bool,
    directory: PathBuf,
    /// Deletes the directory, unless the broker belongs to another process.
    _owned_directory: Option<TempDir>,
    data: PathBuf,
    kafka: Jars,
    cluster_id: String,
    /// The node id, if the broker has joined another broker's cluster.
    joined_as: Option<u32>,
    ports: Ports,
    bootstrap_servers: String,
    heap_limit_mib: u32,
    ready_limit: Duration,
}

impl KafkaBroker {
    /// Returns a builder with settings for tests.
    pub fn builder() -> KafkaBrokerBuilder {
        KafkaBrokerBuilder {
            settings: BTreeMap::new(),
            proxy: None,
            with_proxy: false,
            joins: None,
            data: None,
            format_arguments: &[],
            heap_limit_mib: 512,
            ready_limit: Duration::from_secs(60),
        }
    }

    /// Returns the address for clients, `127.0.0.1:PORT`. It stays the same after a restart.
    pub fn bootstrap_servers(&self) -> &str {
        &self.bootstrap_servers
    }

    /// Returns another name of the same cluster, `localhost:PORT`.
    pub fn other_bootstrap_servers(&self) -> String {
        format!("localhost:{}", self.ports.clients)
    }

    /// Returns the address that a proxy set with [`KafkaBrokerBuilder::proxied_by`] has to forward to.
    pub fn behind_proxy(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.ports.behind_proxy))
    }

    /// Returns the proxy in front of the broker, if it was started [with one](KafkaBrokerBuilder::with_proxy).
    pub fn proxy(&self) -> Option<&Proxy> {
        self.proxy.as_ref()
    }

    /// Returns the address for clients that use the proxy. Without a proxy, the same as
    /// [`bootstrap_servers`](Self::bootstrap_servers).
    pub fn proxied_servers(&self) -> String {
        self.proxy.as_ref().map_or_else(|| self.bootstrap_servers.clone(), |proxy| proxy.address().to_string())
    }

    /// Returns the cluster id, as seen by clients.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Creates a topic with settings such as `("cleanup.policy", "compact")`, and blocks until clients see it.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] if the broker rejects the topic, because it exists or a setting is invalid.
    /// [`ErrorKind::Retry`] at the time limit.
    pub fn create_topic(&self, name: &str, partitions: u32, config: &[(&str, &str)]) -> Result<()> {
        let replication = TopicReplication::Fixed(1);
        admin::create_topic(&self.bootstrap_servers, name, partitions, replication, config, self.ready_limit)
    }

    /// Deletes a topic, and blocks until clients no longer see it.
    ///
    /// # Errors
    ///
    /// Like [`create_topic`](Self::create_topic).
    pub fn delete_topic(&self, name: &str) -> Result<()> {
        admin::delete_topic(&self.bootstrap_servers, name, self.ready_limit)
    }

    /// Returns the transactions that are neither committed nor aborted.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Retry`] if there is no answer within half a minute, [`ErrorKind::Failed`] if the answer is an
    /// error.
    pub fn open_transactions(&self) -> Result<Vec<OpenTransaction>> {
        transactions::open_transactions(SocketAddr::from(([127, 0, 0, 1], self.ports.clients)))
    }

    /// Returns the id of a topic, which changes if the topic is deleted and recreated. Takes about a second.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Retry`] after a minute, [`ErrorKind::Failed`] if the topic does not exist.
    pub fn topic_id(&self, topic: &str) -> Result<String> {
        tools::topic_id(&self.kafka, &self.bootstrap_servers, topic)
    }

    /// Kills the broker with `SIGKILL`. Acknowledged data survives in the page cache. Does nothing if the broker is not
    /// running.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Configuration`] for the [shared](Self::shared) broker.
    pub fn kill(&self) -> Result<()> {
        self.refuse_if_shared("kill")?;
        *self.process() = None; // dropping it kills and reaps the process
        Ok(())
    }

    /// Stops the broker gracefully with `SIGTERM`. Does nothing if the broker is not running.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Retry`] if it does not stop in time. It is then killed.
    pub fn stop(&self) -> Result<()> {
        self.refuse_if_shared("stop")?;
        let Some(mut process) = self.process().take() else { return Ok(()) };
        let ended = process.terminate(self.ready_limit).map_err(|error| self.cannot("stop", error))?;
        if ended { Ok(()) } else { Err(self.timed_out("did not stop")) }
    }

    /// Restarts the broker at the same address with the same data. Kills it first if it is running.
    ///
    /// # Errors
    ///
    /// Like [`KafkaBrokerBuilder::start`].
    pub fn restart(&self) -> Result<()> {
        self.kill()?;
        // The old process is gone, but a client that connects to the dead broker may briefly hold a port.
        let free = wait_until(self.ready_limit, || Ok::<_, Error>(self.ports.are_free()))?;
        if !free {
            return Err(Error::new(ErrorKind::Retry, format!("another program has taken a port of {:?}", self.ports)));
        }
        match self.launch() {
            Ok(()) => Ok(()),
            Err(Launch::PortTaken(error) | Launch::Failed(error)) => Err(error),
        }
    }

    /// Kills a broker that has [joined](KafkaBrokerBuilder::joining) a cluster, and deletes all its data. The next
    /// [`restart`](Self::restart) begins with an empty disk.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Configuration`] for the first broker of a cluster, whose disk contains the cluster's metadata.
    /// [`ErrorKind::Failed`] if the data cannot be deleted.
    pub fn empty_disk(&self) -> Result<()> {
        let Some(node) = self.joined_as else {
            let why = format!(
                "the disk of the Kafka broker at {} contains the metadata of its cluster",
                self.bootstrap_servers
            );
            return Err(Error::new(ErrorKind::Configuration, why));
        };
        self.kill()?;
        fs::remove_dir_all(self.data_directory()).map_err(|error| self.cannot("empty the disk of", error))?;
        self.format_as(node)
    }

    /// Changes a property of the broker (`server.properties`) from its next [`restart`](Self::restart) on.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] if the file cannot be written.
    pub fn set(&self, key: &str, value: &str) -> Result<()> {
        let path = self.config_path();
        let text = fs::read_to_string(&path).map_err(|error| self.cannot("read the settings of", error))?;
        // If a key has several lines, the last one applies.
        self.write(&path, &(text + &config::line(key, value)))
    }

    /// Returns the broker's data directory. It contains a directory `TOPIC-PARTITION` for each partition, with Kafka's
    /// log files.
    pub fn data_directory(&self) -> PathBuf {
        self.data.clone()
    }

    /// Freezes the broker with `SIGSTOP`. Connections stay open, but get no answers.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] if the broker is not running.
    pub fn pause(&self) -> Result<()> {
        self.signal("pause", Signal::STOP)
    }

    /// Resumes a paused broker with `SIGCONT`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] if the broker is not running.
    pub fn resume(&self) -> Result<()> {
        self.signal("resume", Signal::CONT)
    }

    /// Returns the broker's log so far, to analyze a failed test.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] if the file cannot be read.
    pub fn log(&self) -> Result<String> {
        let bytes = fs::read(self.log_path()).map_err(|error| self.cannot("read the log of", error))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn process(&self) -> MutexGuard<'_, Option<Watched>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn refuse_if_shared(&self, verb: &str) -> Result<()> {
        if self.is_shared {
            let why = format!("cannot {verb} the shared Kafka broker: other tests use it. Start one of your own");
            return Err(Error::new(ErrorKind::Configuration, why));
        }
        Ok(())
    }

    fn signal(&self, verb: &str, signal: Signal) -> Result<()> {
        self.refuse_if_shared(verb)?;
        let result = match &mut *self.process() {
            Some(process) => process.signal(signal),
            None => Err(io::Error::other("it is not running")),
        };
        result.map_err(|error| self.cannot(verb, error))
    }

    /// Prepares everything except the process: directory, ports, configuration, formatted storage.
    fn prepare(kafka: Jars, builder: &KafkaBrokerBuilder) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("millpond-kafka-").tempdir().map_err(|error| {
            let place = std::env::temp_dir();
            Error::new(ErrorKind::Failed, format!("cannot make a temporary directory in {}", place.display()))
                .because(error)
        })?;
        let ports = Ports::free()?;
        let stored_id = builder.data.as_deref().and_then(config::cluster_id_in);
        let known_id = stored_id.as_ref().or(builder.joins.as_ref().map(|(id, _)| id));
        let broker = KafkaBroker {
            process: Arc::default(),
            proxy: None,
            is_shared: false,
            kafka,
            cluster_id: known_id.cloned().unwrap_or_else(config::random_id),
            data: builder.data.clone().unwrap_or_else(|| directory.path().join("data")),
            joined_as: builder.joins.as_ref().map(|(_, node)| *node),
            bootstrap_servers: format!("127.0.0.1:{}", ports.clients),
            ports,
            heap_limit_mib: builder.heap_limit_mib,
            ready_limit: builder.ready_limit,
            directory: directory.path().to_owned(),
            _owned_directory: Some(directory),
        };
        let text = config::server_properties(&broker.ports, &broker.data_directory(), builder.proxy, &builder.settings);
        broker.write(&broker.config_path(), &text)?;
        broker.write(&broker.log_config_path(), LOG_CONFIG)?;
        match broker.joined_as {
            Some(node) => broker.format_as(node)?,
            None if builder.data.is_some() => {
                // A static quorum, because the storage tool would write the controller's port into the data.
                broker.set("controller.quorum.voters", &format!("1@127.0.0.1:{}", broker.ports.controller))?;
                if stored_id.is_none() {
                    broker.format_as(1)?;
                }
            }
            None => broker.format(builder.format_arguments)?,
        }
        Ok(broker)
    }

    /// Writes what Kafka's storage tool writes for a broker that is not a controller, without the second that Java
    /// would take.
    fn format_as(&self, node: u32) -> Result<()> {
        let data = self.data_directory();
        fs::create_dir_all(&data).map_err(|error| self.cannot("make the data directory of", error))?;
        self.write(&data.join("meta.properties"), &config::meta_properties(&self.cluster_id, node))
    }

    fn format(&self, arguments: &[&str]) -> Result<()> {
        let mut java = self.java();
        java.args(["kafka.tools.StorageTool", "format", "--standalone", "-t", &self.cluster_id, "-c"]);
        java.arg(self.config_path()).args(arguments);
        let output = run_bounded(java, FORMAT_LIMIT).map_err(|error| missing_or(error, "Java (java)"))?;
        if !output.status.success() {
            let why = format!("cannot format the storage of a Kafka broker ({}):\n{}", output.status, output.tail());
            return Err(Error::new(ErrorKind::Failed, why));
        }
        Ok(())
    }

    fn launch(&self) -> Result<(), Launch> {
        let log_start = fs::metadata(self.log_path()).map_or(0, |metadata| metadata.len() as usize);
        let mut java = self.java();
        java.arg("kafka.Kafka").arg(self.config_path());
        let mut process = Watched::start(&java, &self.directory, &self.log_path())
            .map_err(|error| Launch::Failed(self.cannot("start", error)))?;

        let ready = wait_until(self.ready_limit, || {
            if let Some(status) = process.ended().map_err(|error| Launch::Failed(self.cannot("watch", error)))? {
                let log = fs::read(self.log_path()).unwrap_or_default();
                let log = String::from_utf8_lossy(log.get(log_start..).unwrap_or_default()).into_owned();
                let why =
                    format!("Kafka at {} ended while starting ({status}):\n{}", self.bootstrap_servers, log_tail(&log));
                let error = Error::new(ErrorKind::Failed, why);
                let port_taken = log.contains("Address already in use");
                return Err(if port_taken { Launch::PortTaken(error) } else { Launch::Failed(error) });
            }
            let limit = self.ready_limit.min(Duration::from_secs(1));
            Ok(match self.joined_as {
                Some(node) => admin::is_member(&self.bootstrap_servers, node, limit),
                None => admin::answers(&self.bootstrap_servers, limit),
            })
        })?;
        if !ready {
            return Err(Launch::Failed(self.timed_out("was not ready")));
        }
        *self.process() = Some(process);
        classes::archive(&self.kafka, &self.directory);
        Ok(())
    }

    fn java(&self) -> Command {
        let mut java = classes::java(&self.kafka, self.heap_limit_mib, &self.directory);
        // The JVM reads this argument anywhere before the main class, which the caller adds.
        java.arg(format!("-Dlog4j2.configurationFile={}", self.log_config_path().display()));
        java
    }

    fn config_path(&self) -> PathBuf {
        self.directory.join("server.properties")
    }

    fn log_config_path(&self) -> PathBuf {
        self.directory.join("log4j2.properties")
    }

    fn log_path(&self) -> PathBuf {
        self.directory.join("broker.log")
    }

    fn write(&self, path: &Path, text: &str) -> Result<()> {
        fs::write(path, text)
            .map_err(|error| Error::new(ErrorKind::Failed, format!("cannot write {}", path.display())).because(error))
    }

    fn cannot(&self, verb: &str, error: io::Error) -> Error {
        Error::new(ErrorKind::Failed, format!("cannot {verb} the Kafka broker at {}", self.bootstrap_servers))
            .because(error)
    }

    fn timed_out(&self, what: &str) -> Error {
        let log = self.log().unwrap_or_default();
        let (servers, limit) = (&self.bootstrap_servers, self.ready_limit);
        Error::new(ErrorKind::Retry, format!("Kafka at {servers} {what} within {limit:?}:\n{}", log_tail(&log)))
    }
}

/// Returns a name with `prefix` that is unique in this process, for topics, groups and transactional ids on a shared
/// broker. Each process counts from a random number, so that several can share that broker.
pub fn unique_name(prefix: &str) -> String {
    static NEXT: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(RandomState::new().hash_one(0) >> 32));
    format!("{prefix}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_taken_at_the_last_moment_is_told_from_other_failures() {
        let builder = KafkaBroker::builder();
        let broker = KafkaBroker::prepare(distribution::fetch().unwrap(), &builder).unwrap();
        let thief = TcpListener::bind(("127.0.0.1", broker.ports.clients)).unwrap();
        assert!(!broker.ports.are_free());
        let Err(Launch::PortTaken(error)) = broker.launch() else {
            panic!("the start should fail because the port is taken")
        };
        assert!(error.to_string().contains("Address already in use"), "{error}");
        drop(thief);
        assert!(broker.launch().is_ok());
    }

    #[test]
    fn unique_names_differ() {
        assert_ne!(unique_name("a"), unique_name("a"));
    }
}
