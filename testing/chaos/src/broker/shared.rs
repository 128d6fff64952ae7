//! The broker that tests share, within a process or among several.

use std::fs;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use super::{Error, ErrorKind, KafkaBroker, Ports, Result, distribution};

const VARIABLE: &str = "MILLPOND_SHARED_KAFKA";

impl KafkaBroker {
    /// Returns the broker that all tests of this process share. The first call starts it.
    ///
    /// Use it with topic names from [`unique_name`](super::unique_name). It runs until the process ends: a static is never dropped, but a
    /// watcher kills the broker and deletes its data when the process has ended for any reason. The shared broker
    /// cannot be killed or paused. Tests that need this start their own.
    ///
    /// If `MILLPOND_SHARED_KAFKA` names the [data directory](Self::data_directory) of a broker that another process has
    /// started, this returns that broker, so that several test programs can share one.
    ///
    /// ```no_run
    /// # use millpond_chaos::broker::{KafkaBroker, unique_name};
    /// let (broker, topic) = (KafkaBroker::shared(), unique_name("visits"));
    /// broker.create_topic(&topic, 2, &[])?;
    /// let id = broker.topic_id(&topic)?;
    /// // The program under test must notice that this is another topic.
    /// broker.delete_topic(&topic)?;
    /// broker.create_topic(&topic, 2, &[])?;
    /// assert_ne!(broker.topic_id(&topic)?, id);
    /// # Ok::<(), millpond_chaos::broker::Error>(())
    /// ```
    ///
    /// # Panics
    ///
    /// If the broker cannot be started. Every call then panics with the same error.
    pub fn shared() -> &'static KafkaBroker {
        static SHARED: OnceLock<Result<KafkaBroker>> = OnceLock::new();
        let start = || match std::env::var_os(VARIABLE) {
            Some(data) => KafkaBroker::attach(Path::new(&data)),
            // Tests write records with old timestamps, which the broker would delete at its next check.
            None => {
                let builder = KafkaBroker::builder().setting("log.retention.ms", "-1");
                // Nobody restarts this broker, and a short session would end whenever the machine stalls.
                let started = builder.setting("broker.session.timeout.ms", "60000").start();
                started.map(|broker| KafkaBroker { is_shared: true, ..broker })
            }
        };
        match SHARED.get_or_init(start) {
            Ok(broker) => broker,
            Err(error) => panic!("cannot start the shared Kafka broker: {error}"),
        }
    }

    fn attach(data: &Path) -> Result<Self> {
        let wrong = || {
            let what = format!("{VARIABLE} is {}, where no broker has its data; unset it to start one", data.display());
            Error::new(ErrorKind::Failed, what)
        };
        let value = |file: &Path, key: &str| {
            let text = fs::read_to_string(file).map_err(|error| wrong().because(error))?;
            text.lines().find_map(|line| line.strip_prefix(key)?.split(',').next()).map(str::to_owned).ok_or_else(wrong)
        };
        let directory = data.parent().ok_or_else(wrong)?;
        let port = value(&directory.join("server.properties"), "listeners=PLAINTEXT://127.0.0.1:")?;
        let defaults = KafkaBroker::builder();
        Ok(KafkaBroker {
            process: Arc::default(),
            proxy: None,
            is_shared: true,
            directory: directory.to_owned(),
            _owned_directory: None,
            data: data.to_owned(),
            kafka: distribution::fetch()?,
            cluster_id: value(&data.join("meta.properties"), "cluster.id=")?,
            joined_as: None,
            ports: Ports { clients: port.parse().map_err(|_| wrong())?, controller: 0, behind_proxy: 0 },
            bootstrap_servers: format!("127.0.0.1:{port}"),
            heap_limit_mib: defaults.heap_limit_mib,
            ready_limit: defaults.ready_limit,
        })
    }
}
