//! The settings of a context, with defaults and limits.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use millpond_connector::incidents::Incidents;
use millpond_connector::remedy::{CALL, ON_THE_BUILDER, setting};
use millpond_state::StateBackend;
use millpond_wal::{LogOptions, OnCorruption};

use super::erasure::checkpoints_per_deadline;
use super::memory::Parts;
use super::missed::MissedSlides;
use super::pacing::rate::Backpressure;
use crate::compute::exec::Speculation;
use millpond_connector::cluster::Task;
use millpond_connector::error::{Error, Result};
use millpond_connector::files::check_local_path;

/// Number of state shards, and thereby the maximum number of partitions. Not configurable, because no other value would
/// be better.
pub(crate) use millpond_connector::cluster::SHARDS;

/// A smaller limit is probably a mistake of the unit, but tests use a few bytes to push all state to the disk.
const USUAL_MEMORY_BYTES: u64 = 1 << 20;

/// The settings that a builder collects.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) application: String,
    pub(crate) shows_keys: bool,
    /// Time in which removed keys leave all files.
    pub(crate) erase_within: Option<Duration>,
    pub(crate) directory: Option<PathBuf>,
    pub(crate) batch_interval: Duration,
    pub(crate) checkpoint_interval: Option<Duration>,
    pub(crate) threads: Option<usize>,
    pub(crate) partitions: Option<usize>,
    /// Limit of the context's memory in bytes.
    pub(crate) memory: Option<u64>,
    /// What its parts may use when it is opened.
    pub(crate) limits: Parts,
    pub(crate) task_attempts: u32,
    pub(crate) recovery_attempts: Option<u32>,
    pub(crate) retained_checkpoints: usize,
    pub(crate) missed_slides: MissedSlides,
    /// How far a source may be ahead of others.
    pub(crate) align_ms: Option<u64>,
    pub(crate) graceful_stop_timeout: Option<Duration>,
    pub(crate) log_segment_bytes: u64,
    pub(crate) truncate_corrupt_log: bool,
    pub(crate) verify_in_background: bool,
    pub(crate) accept_changed_program: bool,
    /// Only shuffles are read.
    pub(crate) drains: bool,
    /// The context stops when it has read what its sources had at the start.
    pub(crate) runs_to_end: bool,
    pub(crate) removed: Vec<String>,
    /// Pairs of old and new name.
    pub(crate) renamed: Vec<(String, String)>,
    pub(crate) savepoint: Option<PathBuf>,
    pub(crate) taken_over: Vec<String>,
    pub(crate) backpressure: Option<Backpressure>,
    pub(crate) speculation: Option<Speculation>,
    pub(crate) state_backend: StateBackend,
    /// How long a plan waits for space on a full disk before the context stops. `None`: as in any other outage.
    pub(crate) full_disk_wait: Option<Duration>,
    /// How long batches may compute before their changes are saved. A restart computes the others again.
    pub(crate) unsaved_limit: Duration,
    /// A test wants committed batches to be computed again.
    pub(crate) replays: bool,
}

impl Settings {
    pub(crate) fn new(application: &str) -> Self {
        Settings {
            application: application.to_owned(),
            shows_keys: false,
            erase_within: None,
            directory: None,
            batch_interval: Duration::from_secs(1),
            checkpoint_interval: None,
            threads: None,
            partitions: None,
            memory: None,
            limits: Parts::of(1 << 30),
            task_attempts: 4,
            recovery_attempts: None,
            retained_checkpoints: 2,
            missed_slides: MissedSlides::default(),
            align_ms: None,
            graceful_stop_timeout: None,
            log_segment_bytes: 64 << 20,
            truncate_corrupt_log: false,
            verify_in_background: true,
            accept_changed_program: false,
            drains: false,
            runs_to_end: false,
            removed: Vec::new(),
            renamed: Vec::new(),
            savepoint: None,
            taken_over: Vec::new(),
            backpressure: None,
            speculation: None,
            state_backend: StateBackend::default(),
            full_disk_wait: None,
            unsaved_limit: Duration::from_millis(300),
            replays: false,
        }
    }

    /// Creates the counts of the incidents of a process.
    pub(crate) fn incidents(&self) -> Incidents {
        Incidents::default().at(&*self.application)
    }

    pub(crate) fn interval_ms(&self) -> u64 {
        self.batch_interval.as_millis() as u64
    }

    /// Returns the interval; default 10 s, rounded up to a multiple of the batch interval.
    pub(crate) fn checkpoint_interval_ms(&self) -> u64 {
        let interval = self.interval_ms();
        self.checkpoint_interval.map_or(10_000_u64.div_ceil(interval) * interval, |chosen| chosen.as_millis() as u64)
    }

    pub(crate) fn erase_within_ms(&self) -> Option<u64> {
        self.erase_within.map(|within| u64::try_from(within.as_millis()).unwrap_or(u64::MAX))
    }

    /// Returns how much earlier than task 0 this task makes its full checkpoints.
    pub(crate) fn checkpoint_lead_ms(&self, task: &Task) -> u64 {
        self.checkpoint_interval_ms() / u64::from(task.count) * u64::from(task.number)
    }

    /// Returns the timeout; default 10 batch intervals, at least 10 s.
    pub(crate) fn graceful_stop_timeout(&self) -> Duration {
        self.graceful_stop_timeout.unwrap_or_else(|| (10 * self.batch_interval).max(Duration::from_secs(10)))
    }

    /// Returns the time from which a batch, a call of a connector or a lead over the clock is worth a warning.
    pub(crate) fn overdue(&self) -> Duration {
        (2 * self.batch_interval).max(Duration::from_secs(10))
    }

    /// Returns the log's options. Small segments have smaller frames and preallocate less.
    pub(crate) fn log_options(&self) -> LogOptions {
        let (segment_bytes, defaults) = (self.log_segment_bytes, LogOptions::default());
        let on_corruption = if self.truncate_corrupt_log { OnCorruption::KeepBefore } else { OnCorruption::Refuse };
        LogOptions {
            on_corruption,
            segment_bytes,
            preallocate_bytes: defaults.preallocate_bytes.min(segment_bytes / 4),
            max_payload_bytes: u64::from(defaults.max_payload_bytes).min(segment_bytes / 2) as u32,
            // A reused file would keep old records and rows of state until they are overwritten.
            recycled_segments: 0,
            ..defaults
        }
    }

    /// Returns the earlier names of a part.
    pub(crate) fn former_names(&self, name: &str) -> Vec<String> {
        self.renamed.iter().filter(|(_, new)| new == name).map(|(old, _)| old.clone()).collect()
    }

    pub(crate) fn threads(&self) -> usize {
        // Counting them reads several files.
        static PROCESSORS: LazyLock<usize> =
            LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
        self.threads.unwrap_or_else(|| *PROCESSORS)
    }

    /// Returns an error that names the stateful operators if no directory is set.
    pub(crate) fn check_directory<'a>(&self, operators: impl Iterator<Item = &'a str>) -> Result<()> {
        if self.directory.is_some() {
            return Ok(());
        }
        let keepers: Vec<String> =
            operators.filter(|name| !name.contains('/')).map(|name| format!("`{name}`")).collect();
        let keepers =
            if keepers.is_empty() { "the log".to_owned() } else { format!("the state of {}", keepers.join(", ")) };
        Err(Error::configuration(format!(
            "no directory set: {keepers} needs one. {CALL} {directory} {ON_THE_BUILDER}",
            directory = setting("directory", "path")
        )))
    }

    pub(crate) fn validate(&self) -> Result<()> {
        let check = |fine: bool, message: String| if fine { Ok(()) } else { Err(Error::configuration(message)) };
        let (interval, checkpoint) = (self.interval_ms(), self.batch_interval.as_nanos() % 1_000_000);
        check(
            interval > 0 && checkpoint == 0,
            format!(
                "the batch interval is {:?}: it must be a whole number of milliseconds, at least 1",
                self.batch_interval
            ),
        )?;
        let checkpoint = self.checkpoint_interval_ms();
        check(
            checkpoint >= interval && checkpoint.is_multiple_of(interval),
            format!(
                "the checkpoint interval of {checkpoint} ms must be a multiple of the batch interval of {interval} ms, and not below it"
            ),
        )?;
        let name = &self.application;
        let fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        check(
            (1..=100).contains(&name.len()) && name.chars().all(fine),
            format!("the application id {name:?}: it must have 1 to 100 letters, digits, '.', '_' or '-'"),
        )?;
        check(
            cfg!(feature = "rocksdb") || self.state_backend != StateBackend::RocksDb,
            "state_backend is RocksDb, but Millpond was built without its feature `rocksdb`: enable it, or choose Memory".into(),
        )?;
        check(self.threads != Some(0), "threads is 0, it must be at least 1".into())?;
        check(
            self.partitions.is_none_or(|n| (1..=usize::from(SHARDS)).contains(&n)),
            format!("partitions is {}, it must be 1 to {SHARDS}", self.partitions.unwrap_or_default()),
        )?;
        self.speculation.map_or(Ok(()), |speculation| speculation.validate())?;
        check(self.task_attempts > 0, "task_attempts is 0, it must be at least 1".into())?;
        check(
            (64 << 10..=1 << 40).contains(&self.log_segment_bytes),
            format!("log_segment_bytes is {}, it must be 64 KiB to 1 TiB", self.log_segment_bytes),
        )?;
        check(self.retained_checkpoints > 0, "retained_checkpoints is 0, it must be at least 1".into())?;
        let least_ms = interval.saturating_mul(checkpoints_per_deadline(self));
        check(
            self.erase_within_ms().is_none_or(|within_ms| within_ms >= least_ms),
            format!(
                "erase_within is {:?}, but replacing {} checkpoints with batches of {interval} ms needs {:?}. Allow that much, or \
                 choose a shorter batch interval",
                self.erase_within.unwrap_or_default(),
                self.retained_checkpoints,
                Duration::from_millis(least_ms)
            ),
        )?;
        if let Some(bytes) = self.memory.filter(|bytes| *bytes < USUAL_MEMORY_BYTES) {
            let advice =
                "The unit is bytes: for 512 MiB, write memory(mebibytes(512)), or memory_bytes=512 * 2**20 in Python";
            check(bytes > 0, format!("memory is {bytes} bytes, which is too little. {advice}"))?;
            tracing::warn!("memory is only {bytes} bytes, so hardly any state stays in memory. {advice}");
        }
        self.directory.as_ref().map_or(Ok(()), |path| check_local_path(path, "the setting `directory`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_takes_every_segment_size_that_the_settings_allow() {
        for bytes in [64 << 10, (64 << 10) + 1, 16 << 20, 64 << 20, 1 << 40] {
            let settings = Settings { log_segment_bytes: bytes, ..Settings::new("app") };
            assert!(settings.validate().is_ok());
            let checked = settings.log_options().validate();
            assert!(checked.is_ok(), "{bytes}: {checked:?}");
        }
        let small = Settings { log_segment_bytes: (64 << 10) - 1, ..Settings::new("app") };
        assert!(small.validate().is_err_and(|error| error.to_string().contains("log_segment_bytes")));
    }
}
