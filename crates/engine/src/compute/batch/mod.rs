//! [`BatchContext`]: `Rdd`s without a stream. The same operators work on streamed batches and on historical data, and
//! you can join the two.

mod broadcast;
mod object;
mod source;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::exec::{Executor, Pool};
use super::rdd::{PERSIST_MEMORY_BYTES, Rdd, RddEnv, Storage};
use millpond_connector::error::{Error, Result};
use millpond_connector::incidents::Incidents;
use millpond_connector::time::BatchTime;

pub use broadcast::Broadcast;

/// Default number of shuffle partitions.
const PARTITIONS: usize = 16;

/// Creates [`Rdd`]s from data sets: collections, files and connectors. Clones share the same compute threads.
///
/// Evaluation is lazy: the first action starts the threads.
///
/// ```
/// use millpond::BatchContext;
/// # fn main() -> millpond::Result<()> {
/// let batch = BatchContext::new();
/// let numbers = batch.parallelize((1..=100).collect::<Vec<u64>>(), 4);
/// let even = numbers.filter(|n| n % 2 == 0).cache();
/// assert_eq!(even.count()?, 50);
/// assert_eq!(even.reduce(|a, b| a + b)?, Some(2550));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct BatchContext {
    env: Arc<RddEnv>,
    /// Identities of the data sets read, for the checkpoint of the stream that uses them.
    /// Weak, because nothing reads them once the graph is described: a data set per batch must not add up.
    read: Weak<Mutex<Vec<(String, String)>>>,
}

/// Data sets as pairs of name and description, where the description identifies the content. Shared with the graph that
/// owns the context. Names include the kind: `data set users.csv`.
pub(crate) type Identities = Arc<Mutex<Vec<(String, String)>>>;

impl std::fmt::Debug for BatchContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BatchContext({} threads)", self.env.executor.pool.threads())
    }
}

impl Default for BatchContext {
    fn default() -> Self {
        BatchContext::new()
    }
}

/// Settings of a [`BatchContext`].
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing before `open`"]
pub struct BatchBuilder {
    threads: Option<usize>,
    partitions: Option<usize>,
    task_attempts: Option<u32>,
    persist_memory_bytes: Option<u64>,
    spill_directory: Option<PathBuf>,
}

impl BatchBuilder {
    /// Number of compute threads. Default: one per core.
    pub fn threads(mut self, threads: usize) -> Self {
        self.threads = Some(threads);
        self
    }

    /// Number of shuffle partitions, 1 to 1024. Default: 16.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::builder().partitions(4).open()?;
    /// assert_eq!(batch.parallelize([(1, 1)], 1).reduce_by_key(|a, b| a + b).partitions(), 4);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn partitions(mut self, partitions: usize) -> Self {
        self.partitions = Some(partitions);
        self
    }

    /// Maximum number of attempts per task before its action fails. Default: 4.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::builder().task_attempts(1).open()?;
    /// assert!(batch.parallelize(["x"], 1).try_map(|text| text.parse::<u64>()).collect().is_err());
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn task_attempts(mut self, attempts: u32) -> Self {
        self.task_attempts = Some(attempts);
        self
    }

    /// Maximum number of bytes that [`StorageLevel::MemoryAndDisk`](super::rdd::StorageLevel) keeps in memory, by
    /// estimated encoded size. Default: 256 MiB.
    pub fn persist_memory_bytes(mut self, bytes: u64) -> Self {
        self.persist_memory_bytes = Some(bytes);
        self
    }

    /// Directory for persisted partitions that do not fit in memory. The context creates a subdirectory in it and
    /// deletes that at the end. Default: the system's temporary directory.
    pub fn spill_directory(mut self, directory: impl Into<PathBuf>) -> Self {
        self.spill_directory = Some(directory.into());
        self
    }

    /// Creates the context.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::builder().threads(2).open()?;
    /// assert_eq!(batch.parallelize(0..10, 2).count()?, 10);
    /// assert!(BatchContext::builder().threads(0).open().is_err());
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Configuration`](millpond_connector::ErrorKind::Configuration) if a setting is out of range.
    pub fn open(self) -> Result<BatchContext> {
        let zero = |name, value| Err(Error::configuration(format!("{name} is {value}, it must be at least 1")));
        match self {
            BatchBuilder { threads: Some(0), .. } => zero("threads", 0),
            BatchBuilder { task_attempts: Some(0), .. } => zero("task_attempts", 0),
            BatchBuilder { partitions: Some(n), .. } if !(1..=1024).contains(&n) => {
                Err(Error::configuration(format!("partitions is {n}, it must be 1 to 1024")))
            }
            settings => Ok(BatchContext::of(settings, None)),
        }
    }
}

impl BatchContext {
    /// Creates a context with the default settings.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize(0..10, 2).count()?, 10);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn new() -> Self {
        BatchContext::of(BatchBuilder::default(), None)
    }

    /// Returns a builder with the default settings.
    pub fn builder() -> BatchBuilder {
        BatchBuilder::default()
    }

    /// Creates the context of a graph, which records the data sets it reads in `read`.
    pub(crate) fn of_graph(read: Identities) -> Self {
        BatchContext::of(BatchBuilder::default(), Some(read))
    }

    fn of(settings: BatchBuilder, read: Option<Identities>) -> Self {
        let threads = settings.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
        let executor = Executor::new(Arc::new(Pool::idle(threads, "batch")), settings.task_attempts.unwrap_or(4));
        executor.reports.count_with(Incidents::here());
        let storage = Storage::new(
            settings.spill_directory.unwrap_or_else(std::env::temp_dir),
            settings.persist_memory_bytes.unwrap_or(PERSIST_MEMORY_BYTES),
        );
        let env = RddEnv {
            executor: Arc::new(executor),
            batch: BatchTime::from_ms(0),
            zero: BatchTime::from_ms(0),
            has_common_zero: false,
            interval_ms: 0,
            partitions: settings.partitions.unwrap_or(PARTITIONS),
            shards: millpond_connector::cluster::SHARDS,
            data_set: true,
            storage: Arc::new(storage),
        };
        BatchContext { env: Arc::new(env), read: read.as_ref().map(Arc::downgrade).unwrap_or_default() }
    }

    /// Distributes a collection over `partitions` partitions (at least one), in order and as evenly as possible.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let numbers = BatchContext::new().parallelize(0..5, 2);
    /// assert_eq!(numbers.glom().collect()?, [vec![0, 1], vec![2, 3, 4]]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn parallelize<T: Clone + Send + Sync + 'static>(
        &self,
        elements: impl IntoIterator<Item = T>,
        partitions: usize,
    ) -> Rdd<'static, T> {
        let mut rest: Vec<T> = elements.into_iter().collect();
        let (count, partitions) = (rest.len(), partitions.max(1));
        let mut parts: Vec<Vec<T>> =
            (1..partitions).rev().map(|part| rest.split_off(part * count / partitions)).collect();
        parts.push(rest);
        parts.reverse();
        Rdd::of_partitions(self.env.clone(), parts)
    }

    /// Records a data set for the checkpoint if the context belongs to a graph.
    fn note(&self, name: String, description: impl FnOnce() -> Result<String>) -> Result<()> {
        if let Some(read) = self.read.upgrade() {
            let description = description()?;
            read.lock().unwrap_or_else(PoisonError::into_inner).push((name, description));
        }
        Ok(())
    }
}
