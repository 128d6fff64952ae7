//! Reads the state in a snapshot without the program that wrote it, and without its types.

use std::any::Any;
use std::ops::Range;
use std::path::Path;

use crate::database::{Database, Layout};
use crate::error::{Error, ErrorKind, Result};
use crate::files;
use crate::hash;
use crate::options::{StateBackend, StoreOptions};
use crate::partition::full_key;
use crate::place::ValueType;
use crate::place::{Place, other_type};
use crate::rows::{SHARD_BYTES, StoredForm, split_stored};
use crate::schema::Describe;
use crate::schema::describe;
use crate::snapshot::{OperatorRecord, Snapshot};
use crate::{StateValue, Structure};
use millpond_connector::codec::AnyCodec;
use millpond_connector::recorded::StoredValue;

/// The state in a snapshot, open for reading.
///
/// ```
/// use millpond_state::{KeyBytes, Snapshot, StateReader};
/// # use millpond_state::{MemorySnapshotStore, OperatorSpec, StateStore, StoreOptions, hash, on_this_thread};
/// # use std::sync::Arc;
/// # let directory = tempfile::tempdir().unwrap();
/// # let snapshots = Arc::new(MemorySnapshotStore::new());
/// # let store = StateStore::open(&directory.path().join("live"), None, StoreOptions::default())?;
/// # let counts = store.operator(OperatorSpec::<u64>::new("counts", "count").keys::<String>())?;
/// # let key = KeyBytes::encode("apple")?;
/// # let hash = hash::key_hash(key.as_bytes());
/// # let mut partition = counts.partition(hash::partition_of(hash, 128, 16));
/// # let slot = partition.slot(hash, key.as_bytes());
/// # partition.load_misses()?;
/// # *partition.get_mut(slot) = Some(3);
/// # partition.commit_task()?;
/// # drop(partition);
/// # store.write_behind(store.freeze(1, &on_this_thread)?)?;
/// # store.checkpoint(1, &*snapshots, Vec::new())?;
/// # let scratch = directory.path().join("scratch");
///
/// let snapshot = Snapshot::newest(snapshots)?.snapshot.expect("a checkpoint was published");
/// let state = StateReader::open(&snapshot, &scratch)?;
/// assert_eq!(state.structures("counts")?.1, millpond_state::Structure::of::<u64>());
/// state.scan("counts", |key, value| {
///     assert_eq!(value.encoded(), [3]);
///     assert_eq!(serde_json::to_string(&(key, value)).unwrap(), r#"["apple",3]"#);
///     Ok::<_, millpond_state::Error>(true)
/// })?;
/// # Ok::<(), millpond_state::Error>(())
/// ```
pub struct StateReader {
    pub(crate) database: Database,
    pub(crate) shards: u16,
    operators: Vec<OperatorRecord>,
}

impl StateReader {
    /// Opens a snapshot in `scratch`, a directory that does not exist yet. It will contain symbolic links to the files of
    /// the snapshot, and copies of the changes since the last full one. All files are open when this returns, so `scratch`
    /// and the snapshot can be deleted.
    ///
    /// # Errors
    /// [`Mismatch`](crate::ErrorKind::Mismatch) if the state is in RocksDB, and this program was built without it. Read
    /// and write errors, for example because another process has deleted the snapshot.
    pub fn open(snapshot: &Snapshot, scratch: &Path) -> Result<Self> {
        let manifest = snapshot.manifest();
        let (live, changes) = (scratch.join("db"), scratch.join("changes"));
        files::make_directory(scratch)?;
        files::make_directory(&live)?;
        files::make_directory(&changes)?;
        snapshot.restore_for_reading(&live)?;
        let changes = snapshot.restore_changes(&changes, false)?;
        let options = StoreOptions {
            backend: manifest.backend().unwrap_or(StateBackend::Memory),
            memory_limit_bytes: u64::MAX,
            // Opens all files now, because another process may delete them at any time.
            open_files_limit: -1,
            defer_compaction: true,
            ..StoreOptions::default()
        };
        let names: Vec<String> = manifest.operators.iter().map(|operator| operator.name.clone()).collect();
        let database = Database::open(&live, &names, &[], &options)?;
        changes.into_iter().try_for_each(|(operator, files)| database.ingest(&operator, files))?;
        Ok(StateReader { database, shards: manifest.shards, operators: manifest.operators.clone() })
    }

    /// Like [`scan`](Self::scan), with values of a known type, and encoded keys.
    ///
    /// ```
    /// fn total(state: &millpond_state::StateReader) -> millpond_state::Result<u64> {
    ///     let mut total = 0;
    ///     state.scan_typed("counts", |_key, count: u64| {
    ///         total += count;
    ///         Ok::<_, millpond_state::Error>(true)
    ///     })?;
    ///     Ok(total)
    /// }
    /// ```
    ///
    /// # Errors
    /// [`Mismatch`](crate::ErrorKind::Mismatch) if the snapshot contains values of another type.
    /// [`Misuse`](crate::ErrorKind::Misuse) if there is no such operator. Read errors, and errors of `each`.
    pub fn scan_typed<V: StateValue, E: From<Error>>(
        &self,
        operator: &str,
        each: impl FnMut(&[u8], V) -> Result<bool, E>,
    ) -> Result<(), E> {
        self.scan_shards(operator, 0..self.shards, each)
    }

    /// Passes on the keys of some shards with their states, while `each` returns true.
    pub fn scan_shards<V: StateValue, E: From<Error>>(
        &self,
        operator: &str,
        shards: Range<u16>,
        mut each: impl FnMut(&[u8], V) -> Result<bool, E>,
    ) -> Result<(), E> {
        self.scan_any(operator, shards, AnyCodec::of::<V>(), describe::<V>, &mut None::<V>, |key, value| {
            let Some(value) = (value as &mut dyn Any).downcast_mut().and_then(Option::take) else { other_type() };
            each(key, value)
        })
    }

    /// Like [`scan_typed`](Self::scan_typed), compiled once for all types.
    pub fn scan_untyped<E: From<Error>>(
        &self,
        operator: &str,
        of: ValueType,
        mut each: impl FnMut(&[u8], Option<&dyn Any>) -> Result<bool, E>,
    ) -> Result<(), E> {
        self.scan_any(operator, 0..self.shards, of.codec, of.describe, &mut *(of.empty)(), |key, value| {
            each(key, value.get())
        })
    }

    fn scan_any<E: From<Error>>(
        &self,
        operator: &str,
        shards: Range<u16>,
        codec: AnyCodec,
        describe: Describe,
        value: &mut dyn Place,
        mut each: impl FnMut(&[u8], &mut dyn Place) -> Result<bool, E>,
    ) -> Result<(), E> {
        let record = self.record(operator)?;
        let (form, wanted) = (StoredForm { codec, schema_version: record.schema.version }, codec.shape().text());
        if !record.schema.is_of(wanted, describe) {
            return Err(Error::new(
                ErrorKind::Mismatch,
                format!(
                    "operator `{operator}` stores {} in this checkpoint, not {wanted}. The next full checkpoint has the new type",
                    record.schema.shape
                ),
            )
            .into());
        }
        self.database.scan(
            operator,
            &shards.start.to_be_bytes(),
            Some(shards.end.to_be_bytes().into()),
            |key, stored| {
                form.decode_into(stored, value)?;
                each(&key[SHARD_BYTES..], value)
            },
        )
    }

    /// Passes a key of an operator with its value to `found`, if it has one. `key` is encoded. Returns whether it has.
    ///
    /// ```
    /// use millpond_state::{KeyBytes, StateReader};
    ///
    /// fn print_apples(state: &StateReader) -> millpond_state::Result<bool> {
    ///     state.get("counts", KeyBytes::encode("apple")?.as_bytes(), |_key, value| {
    ///         println!("{}", serde_json::to_string(&value).unwrap_or_else(|error| error.to_string()));
    ///         Ok::<_, millpond_state::Error>(())
    ///     })
    /// }
    /// ```
    ///
    /// # Errors
    /// The same as [`scan`](Self::scan).
    pub fn get<E: From<Error>>(
        &self,
        operator: &str,
        key: &[u8],
        found: impl FnOnce(StoredValue<'_>, StoredValue<'_>) -> Result<(), E>,
    ) -> Result<bool, E> {
        let (keys, values) = structures(self.record(operator)?);
        let full = full_key(hash::shard_of(hash::key_hash(key), self.shards), key);
        let mut value = None;
        self.database.get_sorted(operator, Layout::Packed, &[&full], |_, stored| {
            value = stored.map(|stored| split_stored(stored).map(|(_, value)| value.to_vec())).transpose()?;
            Ok(())
        })?;
        let Some(value) = value else { return Ok(false) };
        found(StoredValue::new(keys.as_ref(), key), StoredValue::new(values.as_ref(), &value))?;
        Ok(true)
    }

    /// Returns the recorded structures of an operator's keys and values, as far as they are known.
    ///
    /// # Errors
    /// [`Misuse`](crate::ErrorKind::Misuse) if there is no such operator.
    pub fn structures(&self, operator: &str) -> Result<(Option<Structure>, Option<Structure>)> {
        self.record(operator).map(structures)
    }

    /// Returns what the checkpoint records of an operator.
    pub fn record(&self, operator: &str) -> Result<&OperatorRecord> {
        let record = self.operators.iter().find(|known| known.name == operator);
        record.ok_or_else(|| Error::misuse(format!("the snapshot has no operator `{operator}`")))
    }

    /// Passes each key of an operator with its value to `each`, until it returns false. The order is always the same for
    /// the same state, but not that of the keys.
    ///
    /// # Errors
    /// [`Misuse`](crate::ErrorKind::Misuse) if there is no such operator. Read errors, and errors of `each`.
    pub fn scan<E: From<Error>>(
        &self,
        operator: &str,
        mut each: impl FnMut(StoredValue<'_>, StoredValue<'_>) -> Result<bool, E>,
    ) -> Result<(), E> {
        let (keys, values) = structures(self.record(operator)?);
        self.database.scan(operator, &[], None, |key, stored| {
            let (_, value) = split_stored(stored)?;
            each(StoredValue::new(keys.as_ref(), &key[SHARD_BYTES..]), StoredValue::new(values.as_ref(), value))
        })
    }
}

/// Returns the recorded structures of an operator's keys and values, as far as they are known.
fn structures(record: &OperatorRecord) -> (Option<Structure>, Option<Structure>) {
    // A key can be in bincode although aliases have shifted the names in its text.
    let keys = record.key_shape.as_deref().filter(|text| !text.contains("(..)")).and_then(Structure::parse_partly);
    (keys, record.schema.structure())
}
