//! State shared by all parts of an open store: the database, the memory meter, the numbers that order freezes and
//! writes, and the poison flag.

use crate::changes::Logging;
use crate::database::{Database, Layout};
use crate::error::{Error, ErrorKind, Result};
use crate::memory::Meter;
use crate::options::StoreOptions;
use crate::place::ValueType;
use crate::rows::StoredForm;
use crate::undo::UndoLog;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

pub(crate) struct Shared {
    pub(crate) database: Database,
    pub(crate) options: StoreOptions,
    pub(crate) meter: Meter,
    /// Memory limit in bytes.
    limit_bytes: AtomicU64,
    /// Memory that the database uses for the indexes and filters of its table files.
    index_bytes: AtomicU64,
    /// The meter after the last regular eviction, or when none was needed.
    pub(crate) kept_bytes: AtomicU64,
    /// What filters of evicted keys have got beyond their equal shares.
    granted_bytes: AtomicU64,
    /// Directory of table files that are not ingested yet.
    pub(crate) spill_directory: PathBuf,
    spill_files: AtomicU64,
    /// Number of the latest freeze.
    pub(crate) frozen: AtomicU64,
    /// Number of the latest freeze that was written to the database.
    pub(crate) written: AtomicU64,
    /// Number of the freeze that will include the latest spilled changes.
    pub(crate) spilled: AtomicU64,
    /// Whether changes stay in memory whatever their size; see [`hold_changes`](Self::hold_changes).
    holding: AtomicBool,
    /// Whether only half of the limit may be used.
    pub(crate) is_halved: AtomicBool,
    /// Whether the warning about the exceeded limit was logged.
    excess_said: AtomicBool,
    /// Numbers of keys that tasks have changed, read from the database, and known to be new, since they were last asked for.
    pub(crate) changed_keys: AtomicU64,
    pub(crate) read_keys: AtomicU64,
    pub(crate) new_keys: AtomicU64,
    /// Number of open operators, and of those with a view.
    pub(crate) operators: AtomicU64,
    pub(crate) served: AtomicU64,
    /// Number of partitions locked by tasks.
    pub(crate) tasks: AtomicU64,
    pub(crate) logging: Mutex<Logging>,
    /// Whether `logging` has a log. Each row asks.
    pub(crate) logs_changes: AtomicBool,
    pub(crate) undo: Mutex<UndoLog>,
    /// Whether `undo` has all that the running batch has replaced.
    pub(crate) can_undo: AtomicBool,
    poison: OnceLock<String>,
}

/// The memory of all tables together before and after an eviction.
#[derive(Clone, Copy)]
pub(crate) struct Eviction {
    pub(crate) from_bytes: u64,
    pub(crate) to_bytes: u64,
}

impl Shared {
    pub(crate) fn new(database: Database, options: StoreOptions, spill_directory: PathBuf) -> Self {
        Shared {
            database,
            limit_bytes: AtomicU64::new(options.decoded_limit_bytes()),
            index_bytes: AtomicU64::new(0),
            kept_bytes: AtomicU64::new(0),
            granted_bytes: AtomicU64::new(0),
            options,
            meter: Meter::default(),
            spill_directory,
            spill_files: AtomicU64::new(0),
            frozen: AtomicU64::new(0),
            written: AtomicU64::new(0),
            spilled: AtomicU64::new(0),
            holding: AtomicBool::new(false),
            is_halved: AtomicBool::new(false),
            excess_said: AtomicBool::new(false),
            changed_keys: AtomicU64::new(0),
            read_keys: AtomicU64::new(0),
            new_keys: AtomicU64::new(0),
            operators: AtomicU64::new(0),
            served: AtomicU64::new(0),
            tasks: AtomicU64::new(0),
            logging: Mutex::default(),
            logs_changes: AtomicBool::new(false),
            undo: Mutex::default(),
            can_undo: AtomicBool::new(false),
            poison: OnceLock::new(),
        }
    }

    /// Returns what tables and changes may use.
    pub(crate) fn limit_bytes(&self) -> u64 {
        let limit_bytes = self.limit_bytes.load(Ordering::Relaxed) >> u8::from(self.is_halved.load(Ordering::Relaxed));
        limit_bytes.saturating_sub(self.index_bytes.load(Ordering::Relaxed)).max(limit_bytes / 8)
    }

    pub(crate) fn set_limit(&self, bytes: u64) {
        self.limit_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Looks up how much the database uses for indexes, which grow with the number of keys.
    pub(crate) fn measure_indexes(&self) {
        self.index_bytes.store(self.database.index_bytes(), Ordering::Relaxed);
    }

    /// Records the keys of a finished task.
    pub(crate) fn count_keys(&self, changed: usize, read: usize, new: usize) {
        for (counter, keys) in [(&self.changed_keys, changed), (&self.read_keys, read), (&self.new_keys, new)] {
            counter.fetch_add(keys as u64, Ordering::Relaxed);
        }
    }

    /// Whether a freeze is not in the database yet. Its keys must stay in memory until then.
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen.load(Ordering::Acquire) != self.written.load(Ordering::Acquire)
    }

    /// Whether there are spilled changes that are not ingested yet.
    pub(crate) fn is_spilled(&self) -> bool {
        self.spilled.load(Ordering::Acquire) > self.written.load(Ordering::Acquire)
    }

    pub(crate) fn hold_changes(&self, held: bool) {
        self.holding.store(held, Ordering::Release);
        self.excess_said.store(false, Ordering::Release);
    }

    /// Whether changes that alone exceed the limit may be spilled outside the database.
    pub(crate) fn may_spill(&self) -> bool {
        if !self.holding.load(Ordering::Acquire) {
            return true;
        }
        if !self.excess_said.swap(true, Ordering::AcqRel) {
            tracing::warn!(
                limit_bytes = self.limit_bytes(),
                bytes = self.meter.bytes(),
                "several batches that were planned as one change more state than the memory limit takes: it is exceeded until they are committed"
            );
        }
        false
    }

    /// Whether memory must be freed now, which is the case above seven eighths of the limit. The last eighth is
    /// reserved for lookups of running tasks and for encoding changes.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over_with(0)
    }

    /// Like [`is_over`](Self::is_over), if `more_bytes` were added.
    pub(crate) fn is_over_with(&self, more_bytes: u64) -> bool {
        self.meter.bytes().saturating_add(more_bytes) > self.limit_bytes() / 8 * 7
    }

    /// Plans an eviction down to five eighths of the limit, or as far as three if that makes room for `coming_bytes`.
    pub(crate) fn eviction(&self, coming_bytes: u64) -> Eviction {
        let eighth = self.limit_bytes() / 8;
        let to_bytes = (7 * eighth).saturating_sub(coming_bytes).clamp(3 * eighth, 5 * eighth);
        Eviction { from_bytes: self.meter.bytes(), to_bytes }
    }

    /// Whether tables may grow by reading ahead. The remaining memory is reserved for changes.
    pub(crate) fn has_room(&self) -> bool {
        self.meter.bytes() < self.limit_bytes() / 4 * 3 || !self.may_spill()
    }

    /// Returns the memory share of a partition if all partitions use the same.
    pub(crate) fn share_bytes(&self) -> u64 {
        let parts = self.operators.load(Ordering::Relaxed).max(1) * self.options.partitions as u64;
        self.limit_bytes() / 8 * 7 / parts
    }

    /// Returns the memory for a partition's new filter of evicted keys. One with a large key wants more than an equal share.
    /// All of these together get at most a sixteenth of the limit.
    pub(crate) fn grant_filter_bytes(&self, wanted: u64) -> u64 {
        let share = self.share_bytes() / 16;
        let extra = wanted.saturating_sub(share);
        let granted = self.granted_bytes.fetch_add(extra, Ordering::Relaxed);
        share + extra.min((self.limit_bytes() / 16).saturating_sub(granted))
    }

    /// Returns the memory share of a view. All views together get a quarter.
    pub(crate) fn view_limit_bytes(&self) -> u64 {
        self.limit_bytes() / 4 / self.served.load(Ordering::Relaxed).max(1)
    }

    /// Returns what the changes of a partition may take before they reach the view.
    pub(crate) fn collected_limit_bytes(&self) -> u64 {
        self.view_limit_bytes() / self.options.partitions as u64
    }

    pub(crate) fn spill_file(&self) -> PathBuf {
        let number = self.spill_files.fetch_add(1, Ordering::Relaxed);
        self.spill_directory.join(format!("{number:08}.sst"))
    }

    pub(crate) fn check_poison(&self) -> Result<()> {
        match self.poison.get() {
            None => Ok(()),
            Some(why) => Err(Error::new(
                ErrorKind::Poisoned,
                format!("the state store cannot go on since: {why}. Drop it and open the newest snapshot again"),
            )),
        }
    }

    /// Makes all later calls fail, because memory and database no longer match.
    pub(crate) fn poison(&self, why: &str) {
        let _ = self.poison.set(why.to_string());
    }

    /// Poisons the store if `outcome` is an error, and returns `outcome`.
    pub(crate) fn guard<T>(&self, outcome: Result<T>) -> Result<T> {
        if let Err(error) = &outcome
            && error.kind() != ErrorKind::Misuse
        {
            self.poison(&error.to_string());
        }
        outcome
    }
}

/// State shared by the partitions of an operator.
pub(crate) struct OperatorShared {
    pub(crate) of: ValueType,
    pub(crate) shared: std::sync::Arc<Shared>,
    pub(crate) name: String,
    pub(crate) schema: crate::schema::Schema,
    pub(crate) key_codec: millpond_connector::codec::KeyCodec,
    /// Whether messages may show its keys, and know their type.
    pub(crate) shows_keys: bool,
    pub(crate) notes: crate::key_checks::KeyNotes,
    /// Whether values own no heap memory.
    pub(crate) flat: bool,
    /// Exact number of keys with a value, after the last finished task.
    pub(crate) keys: AtomicI64,
}

impl OperatorShared {
    pub(crate) fn form(&self) -> StoredForm {
        StoredForm { codec: self.of.codec, schema_version: self.schema.version }
    }

    /// Names the operator in a message, which must not show a key.
    pub(crate) fn named(&self) -> String {
        format!("operator `{}`", self.name)
    }

    /// Returns the beginning of a key as JSON, if it may be shown.
    pub(crate) fn show(&self, key: &[u8]) -> Option<String> {
        let key = crate::StoredValue::new(Some(self.key_codec.shape().structure()), key);
        serde_json::to_string(&key).ok().filter(|_| self.shows_keys).map(|key| format!("{key:.200}"))
    }

    /// Explains why the stored value of a key was not decoded.
    #[cold]
    pub(crate) fn unreadable(&self, error: Error) -> Error {
        if error.kind() != crate::ErrorKind::Codec {
            return error.context(self.named());
        }
        let message = format!(
            "{}: {error}. If the type has changed, give its new fields a default, or give the operator \
             `.schema({}, migrate)`. If the value was never readable, replace it with `.on_unreadable(..)`, or use \
             `.drop_unreadable()` for a window or an operator over event time",
            self.named(),
            self.schema.version + 1
        );
        Error::new(error.kind(), message)
    }

    /// Returns the layout of its table files. Values that own no heap memory are small.
    pub(crate) fn layout(&self) -> Layout {
        if self.flat { Layout::Plain } else { Layout::Packed }
    }
}
