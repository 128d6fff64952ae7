//! [`Task`]: a share of an application.

use std::fmt;
use std::sync::OnceLock;

/// One of the tasks into which an application in a cluster is divided.
///
/// Each task computes its share of every input, has its own state, and runs in one process at a time.
///
/// ```
/// use millpond_connector::cluster::Task;
///
/// let task = Task { application: "word-count".into(), number: 3, count: 8 };
/// assert_eq!(task.id(), "word-count-3");
/// assert!(task.has_partition(3) && task.has_partition(11) && !task.has_partition(4));
/// assert_eq!(Task::only("word-count").id(), "word-count");
/// assert!(Task::only("word-count").has_name("lines.txt"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// The application's id.
    pub application: String,
    /// Number of the task, from 0.
    pub number: u32,
    /// Number of tasks of the application.
    pub count: u32,
}

/// The [ids](Task::id) of all tasks of an application, and of the one that it continues. The sinks of a task find them in
/// [`SinkStart::shared`](crate::sink::SinkStart::shared). Outside a cluster, they are not set.
#[derive(Debug, Default)]
pub struct Peers(OnceLock<Vec<String>>);

impl Peers {
    /// Takes the id and the number of tasks of each application.
    pub fn set<'a>(&self, applications: impl IntoIterator<Item = (&'a str, u32)>) {
        let ids = |(application, count): (&'a str, u32)| {
            (0..count).map(move |number| Task { application: application.into(), number, count }.id())
        };
        self.0.get_or_init(|| applications.into_iter().flat_map(ids).collect());
    }

    /// Returns the ids of the tasks.
    pub fn ids(&self) -> &[String] {
        self.0.get().map_or(&[], Vec::as_slice)
    }
}

impl Task {
    /// Returns the task of an application that is not divided.
    pub fn only(application: impl Into<String>) -> Self {
        Task { application: application.into(), number: 0, count: 1 }
    }

    /// Returns the id by which servers know the task, for example as its transactional id. It is the application's id if there is
    /// only one task.
    pub fn id(&self) -> String {
        match self.count {
            1 => self.application.clone(),
            _ => format!("{}-{}", self.application, self.number),
        }
    }

    /// Returns whether the task reads this partition of an input. Partitions with the same number, of topics that are joined for
    /// example, are read by the same task.
    pub fn has_partition(&self, partition: u32) -> bool {
        partition % self.count == self.number
    }

    /// Returns whether the task reads an input with this name, for inputs that have names instead of numbers.
    pub fn has_name(&self, name: &str) -> bool {
        xxhash_rust::xxh3::xxh3_64(name.as_bytes()) % u64::from(self.count) == u64::from(self.number)
    }
}

/// `task 3 of 8`, or the application's id if there is only one task.
impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            1 => write!(f, "application `{}`", self.application),
            count => write!(f, "task {} of {count} of application `{}`", self.number, self.application),
        }
    }
}

/// Returns the task that reads the records with this key from a source with [`Division::Keys`](crate::source::Division::Keys).
///
/// ```
/// use millpond_connector::cluster::task_of_record_key;
///
/// assert_eq!(task_of_record_key(b"abc", 8), 3);
/// ```
///
/// # Panics
/// If `tasks` is 0.
#[inline]
pub fn task_of_record_key(key: &[u8], tasks: u32) -> u32 {
    (murmur2(key) & 0x7fff_ffff) % tasks
}

/// The hash of Kafka's Java client.
#[inline]
fn murmur2(key: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ key.len() as u32;
    let (words, rest) = key.as_chunks();
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(M);
        hash = hash.wrapping_mul(M) ^ (word ^ (word >> 24)).wrapping_mul(M);
    }
    if !rest.is_empty() {
        hash = (hash ^ rest.iter().rev().fold(0, |word, byte| (word << 8) | u32::from(*byte))).wrapping_mul(M);
    }
    hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}
