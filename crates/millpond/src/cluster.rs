//! [`Cluster`]: how processes on several machines share an application.

use millpond_engine::extend::ClusterStatusOrders;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::cluster::{ClusterStorage, IntoClusterStorage, MemberSettings};
use millpond_connector::files::FileStore;
use millpond_connector::remedy::{THEN_CALL, setting};
use millpond_connector::{Error, Result};
use millpond_engine::ClusterStatus;
use millpond_engine::orders::{GivenOrder, Order};
use millpond_files::LocalFiles;
use millpond_kafka::{KafkaConnection, KafkaTasks};

/// Lets several processes share an application, on any machine. Plans are kept in Kafka, and checkpoints in an object store or a
/// shared directory.
///
/// The application is divided into [`tasks`](Cluster::tasks), which are spread over the processes. With one task, the default, the other
/// processes wait until the first one ends.
///
/// The plan of a batch is committed in the same Kafka transaction as its output. The newest checkpoint is uploaded every ten
/// seconds (`checkpoint_interval`), in the background. A process on another machine fetches it, and applies the rows that
/// later batches have changed.
///
/// ```no_run
/// use millpond::prelude::*;
/// use millpond::Cluster;
///
/// # fn main() -> millpond::Result<()> {
/// StreamingContext::builder("word-count")
///     .directory("/var/cache/word-count")
///     .cluster(Cluster::on("kafka:9092").tasks(8).checkpoints("s3://state/word-count"))
///     .open(|graph| {
///         graph
///             .source("lines", KafkaSource::subscribe("kafka:9092", ["lines"]).utf8())
///             .flat_map(|line: String| line.split_whitespace().map(String::from).collect::<Vec<_>>())
///             .map(|word| (word, 1_u64))
///             .shuffle("by-word")
///             .fold_state("counts", 0, |total, one| total + one)
///             .sink("counts-out", KafkaSink::to("kafka:9092", "counts"));
///         Ok(())
///     })?
///     .run_until_signal()
/// # }
/// ```
#[derive(Debug)]
pub struct Cluster {
    kafka: KafkaTasks,
    checkpoints: Option<Checkpoints>,
    tasks: u32,
    only: Option<Range<u32>>,
    member: MemberSettings,
}

enum Checkpoints {
    At(String),
    Files(Arc<dyn FileStore>),
}

impl std::fmt::Debug for Checkpoints {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Checkpoints::At(place) => place.fmt(f),
            Checkpoints::Files(files) => files.root().fmt(f),
        }
    }
}

impl Cluster {
    /// Names the Kafka cluster that keeps the plans: a comma-separated list of `host:port`. Usually it is that of the output.
    /// The topic `APPLICATION.millpond-tasks` is created in it.
    pub fn on(brokers: impl Into<String>) -> Self {
        Cluster::over(&KafkaConnection::to(brokers))
    }

    /// Like [`on`](Self::on), with the address, login and settings of a connection.
    pub fn over(connection: &KafkaConnection) -> Self {
        Cluster {
            kafka: connection.tasks(),
            checkpoints: None,
            tasks: 1,
            only: None,
            member: MemberSettings::default(),
        }
    }

    /// Number of tasks, from 1 to 256. Default: 1. To change it after the first start, use
    /// [`rescale_from`](crate::Builder::rescale_from).
    ///
    /// It limits how many processes can share the work. Tasks read the partitions of their inputs in turn, so a topic should have at
    /// least as many.
    pub fn tasks(mut self, tasks: u32) -> Self {
        self.tasks = tasks;
        self
    }

    /// Runs only these tasks in this process. The program has to ensure that each task runs somewhere: the group does not take part.
    ///
    /// ```
    /// use millpond::Cluster;
    ///
    /// // The second of four pods of a StatefulSet.
    /// let ordinal = 1;
    /// let cluster = Cluster::on("kafka:9092").tasks(32).only(ordinal * 8..(ordinal + 1) * 8);
    /// ```
    pub fn only(mut self, tasks: Range<u32>) -> Self {
        self.only = Some(tasks);
        self
    }

    /// Time after which the tasks of a process that is not heard of go to others. Default: 6 seconds, the shortest that brokers
    /// allow by default (`group.min.session.timeout.ms`).
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.kafka = self.kafka.session_timeout(timeout);
        self
    }

    /// Number of other processes that apply each task's committed changes to a copy of its state.
    /// Default: 0.
    ///
    /// A follower takes the task over about a second after its owner has died. It reads no input
    /// and calls no function of the program.
    pub fn followers(mut self, followers: usize) -> Self {
        self.member.followers = followers;
        self
    }

    /// Number of further processes that fetch each checkpoint of a task. Default: 0.
    ///
    /// A standby needs only disk space. If the owner dies, it applies the rows that have changed since the checkpoint.
    pub fn standbys(mut self, standbys: usize) -> Self {
        self.member.standbys = standbys;
        self
    }

    /// Time without a heartbeat after which followers and standbys take over the tasks of this process. At least 100 ms. Default:
    /// 500 ms with followers or standbys, otherwise 3 seconds.
    pub fn heartbeat_timeout(mut self, timeout: Duration) -> Self {
        self.member.heartbeat_timeout = Some(timeout);
        self
    }

    /// Maximum time that a graceful stop waits until other processes have taken over. Default: 15 seconds. Then the remaining
    /// tasks stop, and pause until their state is fetched. Raise it if a fetch takes longer.
    pub fn handover_timeout(mut self, timeout: Duration) -> Self {
        self.member.handover_timeout = timeout;
        self
    }

    /// Time after which this process deletes the directory of a task that has moved to another one. Default: 10 minutes. A task that
    /// returns earlier fetches only the files that have changed. With a single task, or with [`only`](Self::only), directories stay.
    pub fn directory_retention(mut self, retention: Duration) -> Self {
        self.member.directory_retention = retention;
        self
    }

    /// Sets the address at which clients reach this process. Millpond does not listen there. It names the address in the console, and
    /// when another process is asked for [state](crate::Running::state) that is here. Default: host name and process id.
    pub fn member_address(mut self, address: impl Into<String>) -> Self {
        self.member.address = Some(address.into());
        self
    }

    /// Identifies the pipeline's code. Default: a hash of the executable.
    ///
    /// Only processes of the same version follow each other, because they must compute the same results. Set it to deploy changes
    /// to other parts of your service without a pause, and change it whenever the pipeline changes.
    pub fn program_version(mut self, version: impl Into<String>) -> Self {
        self.member.program_version = Some(version.into());
        self
    }

    /// Reads which processes an application has and what they do, without joining it.
    ///
    /// # Errors
    /// Fails if Kafka cannot be reached, or if the application has never run there.
    pub fn inspect(&self, application: &str) -> Result<ClusterStatus> {
        ClusterStatus::read(&self.kafka, application)
    }

    /// Lets the processes of an application try a [parked](crate::TaskStatus::parked) task again, without joining it. Returns whether
    /// the task was parked. No process has to run.
    ///
    /// # Errors
    /// Fails if Kafka cannot be reached or does not store the request, if the application has never run there, or if the task is
    /// parked because it cannot be restored. The processes try such a task again by themselves.
    pub fn unpark(&self, application: &str, task: u32) -> Result<bool> {
        ClusterStatus::unpark(&self.kafka, application, task)
    }

    /// Leaves an [order](crate::orders) for the next start of a task, and lets a parked task start. No process has to run.
    ///
    /// # Errors
    /// Fails if Kafka cannot be reached or does not store the order, or if the application has no such task.
    pub fn give(&self, application: &str, task: u32, order: Order) -> Result<GivenOrder> {
        ClusterStatus::give(&self.kafka, application, task, order)
    }

    /// Returns the orders for all tasks of an application, oldest first.
    ///
    /// # Errors
    /// Fails if Kafka cannot be reached, or if the application has never run there.
    pub fn orders(&self, application: &str) -> Result<Vec<GivenOrder>> {
        ClusterStatus::orders(&self.kafka, application)
    }

    /// Saves an application under a name, in its place for checkpoints. All its processes must have stopped gracefully.
    /// [`repeat_output_since`](crate::Builder::repeat_output_since) goes back to it.
    ///
    /// # Errors
    /// Fails if a task still runs or was killed, if the name is taken, or if Kafka or the store cannot be reached.
    pub fn savepoint(self, application: &str, name: &str) -> Result<()> {
        millpond_engine::extend::save_cluster(&self.into_storage()?, application, name)
    }

    /// Sets where checkpoints are uploaded to. Each application needs a place of its own.
    ///
    /// It is a URL that `ObjectFiles` accepts, such as `s3://bucket/prefix`,
    /// `gs://bucket/prefix`, `az://container/prefix` or `hdfs://namenode:8020/path`; or the path of a directory that all
    /// machines share, which is created if it is missing.
    pub fn checkpoints(mut self, place: impl Into<String>) -> Self {
        self.checkpoints = Some(Checkpoints::At(place.into()));
        self
    }

    /// Uploads checkpoints to a store with settings, or to one of your own.
    pub fn checkpoints_in(mut self, files: impl FileStore) -> Self {
        self.checkpoints = Some(Checkpoints::Files(Arc::new(files)));
        self
    }

    /// Sets any librdkafka property, for example for TLS. Kafka sinks on the same cluster share these settings.
    ///
    /// ```
    /// use millpond::{Cluster, seconds};
    ///
    /// let cluster = Cluster::on("kafka:9093")
    ///     .setting("security.protocol", "ssl")
    ///     .broker_timeout(seconds(30))
    ///     .session_timeout(seconds(10))
    ///     .checkpoints("/mnt/shared/word-count");
    /// ```
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.kafka = self.kafka.setting(key, value);
        self
    }

    /// Maximum time that the start waits for an unavailable broker. Default: 5 minutes.
    pub fn broker_timeout(mut self, limit: Duration) -> Self {
        self.kafka = self.kafka.broker_timeout(limit);
        self
    }
}

impl IntoClusterStorage for Cluster {
    fn into_storage(self) -> Result<ClusterStorage> {
        let checkpoints = match self.checkpoints {
            Some(Checkpoints::Files(files)) => files,
            Some(Checkpoints::At(place)) if place.contains("://") => objects(&place)?,
            Some(Checkpoints::At(path)) => shared_directory(path.into())?,
            None => {
                return Err(Error::configuration(format!(
                    "a cluster needs a place for checkpoints that all machines can read: {THEN_CALL} {checkpoints} on it",
                    checkpoints = setting("checkpoints", "\"s3://bucket/prefix\"")
                )));
            }
        };
        Ok(ClusterStorage {
            tasks: Arc::new(self.kafka),
            checkpoints,
            count: self.tasks,
            only: self.only,
            member: self.member,
        })
    }
}

fn shared_directory(path: PathBuf) -> Result<Arc<dyn FileStore>> {
    let cannot = |error| {
        let what = format!("cannot create the directory {} for checkpoints", path.display());
        Error::configuration(what).with_source(error)
    };
    millpond_connector::files::check_local_path(&path, "the place for checkpoints")?;
    millpond_wal::durable::create_private(&path).map_err(cannot)?;
    Ok(Arc::new(LocalFiles::directory(Path::new(&path)).uncached()))
}

#[cfg(any(feature = "s3", feature = "gcs", feature = "azure", feature = "hdfs"))]
fn objects(url: &str) -> Result<Arc<dyn FileStore>> {
    Ok(Arc::new(millpond_objects::ObjectFiles::at(url)))
}

#[cfg(not(any(feature = "s3", feature = "gcs", feature = "azure", feature = "hdfs")))]
fn objects(url: &str) -> Result<Arc<dyn FileStore>> {
    // The rest may have a secret.
    let scheme = url.split(':').next().unwrap_or_default();
    Err(Error::configuration(format!(
        "checkpoints at {scheme}://: build with the feature `s3`, `gcs`, `azure` or `hdfs`"
    )))
}
