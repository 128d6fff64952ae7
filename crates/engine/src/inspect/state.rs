//! Reads the state in the newest checkpoint of an application's directory, without the program's types.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::graph::fingerprint::{Fingerprint, TABLE};
use crate::operators::state::{ENTRIES, PAGES, ReadState, ScanStored, TIMED};
use millpond_connector::codec::Document;
use millpond_state::{OperatorRecord, StateReader, Structure};
use serde::Serialize;

use super::key_text::{encoded, is_exact, without_spaces};
use super::place::Place;
use crate::operators::windows::WINDOW;
use crate::protocol::manifest::Manifest;
use millpond_connector::codec;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;
use millpond_wal::durable::PRIVATE;

pub use millpond_state::StoredValue;

/// Follows the name of a window in that of its panes.
const PANES: &str = "/panes";

/// The state in a checkpoint, from [`read_state`].
///
/// The files of the checkpoint stay open, so the application can go on and delete it.
pub struct SavedState {
    reader: StateReader,
    batch: BatchTime,
    operators: Vec<SavedOperator>,
    panes: Vec<SavedOperator>,
    collections: Vec<SavedOperator>,
    /// The operators whose keys are decimals without trailing zeros.
    merging: Vec<String>,
    fingerprint: Option<Fingerprint>,
}

/// A key in a checkpoint. Serializes as a map with its fields.
#[derive(Clone, Copy, Serialize)]
#[non_exhaustive]
pub struct SavedEntry<'a> {
    /// The key.
    pub key: StoredValue<'a>,
    /// The key within the key's map, in `NAME/entries`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry: Option<StoredValue<'a>>,
    /// Its state. A window without an inverse function has two values, `front` and `back`: `back` combines the newest batches.
    pub value: StoredValue<'a>,
    /// When the state was last used, if it has a timeout, as a batch time in ms. 0 if that was before the timeout existed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_ms: Option<StoredValue<'a>>,
}

impl<'a> SavedEntry<'a> {
    fn new(kind: &str, key: StoredValue<'a>, stored: StoredValue<'a>) -> Self {
        let [value, updated_ms] = shown_fields(kind).map(|name| stored.field(name?));
        SavedEntry { key, entry: None, value: value.unwrap_or(stored), updated_ms }
    }

    /// Returns `None` for the rows that only link the panes.
    fn of_pane(key: StoredValue<'a>, row: StoredValue<'a>) -> Option<Self> {
        let has_records = !matches!(row.encoded(), [0 | 1, ..]);
        has_records.then(|| SavedEntry {
            key: key.first().unwrap_or(key),
            value: row.variant("Chunk").unwrap_or(row),
            updated_ms: None,
            entry: None,
        })
    }
}

/// Returns the fields of a stored value that hold the program's value and its last use. A state with a timeout is stored with
/// its times, a row with its generation, and the value of a window with the number of its panes.
fn shown_fields(kind: &str) -> [Option<&'static str>; 2] {
    match kind {
        TABLE => [Some("row"), None],
        WINDOW => [Some("value"), None],
        _ if kind.ends_with(TIMED) => [Some("state"), Some("updated_ms")],
        _ => [None, None],
    }
}

/// A stateful operator in a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SavedOperator {
    /// The operator's name in the program.
    pub name: String,
    /// Kind of operator, for example `update_state_by_key`.
    pub kind: String,
    /// Structure of its keys; `None` in checkpoints of older versions.
    pub key_type: Option<String>,
    /// Structure of its values.
    pub value_type: String,
    /// Number of keys with a value.
    pub keys: u64,
    /// Size of its files, including older versions of values.
    pub bytes: u64,
    /// Whether the program keeps the keys and values from being shown, with [`hidden`](crate::DStream::hidden).
    pub hidden: bool,
}

impl SavedState {
    /// Leaves out some operators, with all their tables.
    pub(crate) fn omit(&mut self, is_omitted: &dyn Fn(&str) -> bool) {
        for tables in [&mut self.operators, &mut self.panes, &mut self.collections] {
            tables.retain(|table| !is_omitted(owner_of(&table.name)));
        }
    }

    /// Returns the batch whose final state this is.
    pub fn batch(&self) -> BatchTime {
        self.batch
    }

    /// Returns the operators that keep a value for each key, by name.
    ///
    /// ```
    /// fn all_keys(state: &millpond::inspect::SavedState) -> u64 {
    ///     state.operators().iter().map(|operator| operator.keys).sum()
    /// }
    /// ```
    pub fn operators(&self) -> &[SavedOperator] {
        &self.operators
    }

    /// Returns the panes of windows over batch time, named `WINDOW/panes`. The key of an entry is a batch time in ms, and its
    /// value is a list with some of the records that the window keeps of that batch.
    ///
    /// ```
    /// fn bytes_in_panes(state: &millpond::inspect::SavedState) -> u64 {
    ///     state.panes().iter().map(|panes| panes.bytes).sum()
    /// }
    /// ```
    pub fn panes(&self) -> &[SavedOperator] {
        &self.panes
    }

    /// Returns the tables in which a key can have many entries. `NAME/entries` has those of maps. An entry of `NAME/pages` has a list
    /// with some of the items of a key.
    ///
    /// ```
    /// # use millpond::inspect::SavedState;
    /// # fn f(state: &SavedState) {
    /// let bytes: u64 = state.collections().iter().map(|table| table.bytes).sum();
    /// # }
    /// ```
    pub fn collections(&self) -> &[SavedOperator] {
        &self.collections
    }

    /// Returns the structures of `key`, `value` and `updated_ms` in an operator's [entries](SavedEntry). Each is `None` if it is
    /// unknown, or if the entries have no such part.
    ///
    /// ```
    /// fn has_timeout(state: &millpond::inspect::SavedState) -> millpond::Result<bool> {
    ///     let [_key, _value, updated_ms] = state.structures("sessions")?;
    ///     Ok(updated_ms.is_some())
    /// }
    /// ```
    ///
    /// # Errors
    /// [`Configuration`](ErrorKind::Configuration) if there is no such operator, or if the program hides its state.
    pub fn structures(&self, operator: &str) -> Result<[Option<Structure>; 3]> {
        let known = self.shown(operator)?;
        let (key, stored) = self.reader.structures(operator)?;
        if is_collection(operator) {
            let values = stored.and_then(|row| row.at(&["Leaf"]).or_else(|| row.field("value")));
            return Ok([self.reader.structures(owner_of(operator))?.0, values, None]);
        }
        if operator.ends_with(PANES) {
            return Ok([Structure::of::<u64>(), stored.and_then(|row| row.at(&["Chunk"])), None]);
        }
        let [value, updated_ms] = shown_fields(&known.kind).map(|name| stored.as_ref()?.field(name?));
        Ok([key, value.or(stored), updated_ms])
    }

    /// Passes each key of an operator with its value to `each`, until it returns false. The order is always the same for
    /// the same state, but not that of the keys.
    ///
    /// ```
    /// /// Prints the first ten keys as JSON: `{"key":"apple","value":3}`.
    /// fn print_some(state: &millpond::inspect::SavedState) -> millpond::Result<()> {
    ///     let mut left = 10;
    ///     state.scan("counts", |entry| {
    ///         println!("{}", serde_json::to_string(&entry).unwrap_or_else(|error| error.to_string()));
    ///         left -= 1;
    ///         Ok(left > 0)
    ///     })
    /// }
    /// ```
    ///
    /// # Errors
    /// [`Configuration`](ErrorKind::Configuration) if there is no such operator, or if the program hides its state. Read
    /// errors, and errors of `each`.
    pub fn scan(&self, operator: &str, mut each: impl FnMut(SavedEntry<'_>) -> Result<bool>) -> Result<()> {
        let known = self.shown(operator)?;
        if is_collection(operator) {
            return self.scan_collections(operator, &mut each);
        }
        self.reader.scan(operator, |key, stored| match operator.ends_with(PANES) {
            true => SavedEntry::of_pane(key, stored).map_or(Ok(true), &mut each),
            false => each(SavedEntry::new(&known.kind, key, stored)),
        })
    }

    fn scan_collections(&self, table: &str, each: &mut dyn FnMut(SavedEntry<'_>) -> Result<bool>) -> Result<()> {
        let (keys, rows) = (self.reader.structures(owner_of(table))?.0, self.reader.structures(table)?.0);
        let rows = rows.unwrap_or_else(Structure::unknown);
        let entries = rows.at(&["1"]);
        self.reader.scan(table, |row_key, row| {
            let (owner, entry): (Vec<u8>, _) =
                match table.ends_with(ENTRIES).then(|| Document::read(row_key.encoded(), &rows)).transpose()? {
                    Some(Document::List(parts)) if parts.len() == 2 => {
                        (codec::decode(&parts[0].encode())?, Some(parts[1].encode()))
                    }
                    _ => (codec::take(&mut row_key.encoded()).unwrap_or_default(), None),
                };
            if row.variant("Branch").is_some() {
                return Ok(true);
            }
            each(SavedEntry {
                key: StoredValue::new(keys.as_ref(), &owner),
                entry: entry.as_ref().map(|entry| StoredValue::new(entries.as_ref(), entry)),
                value: row.variant("Leaf").or(row.field("value")).unwrap_or(row),
                updated_ms: None,
            })
        })
    }

    /// Passes a key of an operator with its value to `found`, if it has one. The key is a text as it is, or anything else as
    /// JSON. Returns whether the key has a value.
    ///
    /// A key that is a text, a number or `true` or `false` is looked up. To find any other key, all keys are read. Write
    /// the decimals and sets inside a key as [`scan`](SavedState::scan) shows them.
    ///
    /// ```
    /// fn print_apples(state: &millpond::inspect::SavedState) -> millpond::Result<bool> {
    ///     state.get("counts", "apple", |entry| {
    ///         println!("{}", serde_json::to_string(&entry.value).unwrap_or_else(|error| error.to_string()));
    ///         Ok(())
    ///     })
    /// }
    /// ```
    ///
    /// # Errors
    /// The same as [`scan`](SavedState::scan).
    pub fn get(&self, operator: &str, key: &str, mut found: impl FnMut(SavedEntry<'_>) -> Result<()>) -> Result<bool> {
        let known = self.shown(operator)?;
        if let Some(encoded) = known.key_type.as_deref().and_then(|key_type| encoded(key, key_type)) {
            let found =
                |key: StoredValue<'_>, stored: StoredValue<'_>| found(SavedEntry::new(&known.kind, key, stored));
            return self.reader.get(operator, &encoded, found);
        }
        let unreadable = |error| Error::new(ErrorKind::Restore, "a stored key cannot be read").with_source(error);
        // Compared as texts, because a JSON value does not hold large numbers exactly.
        let mut wanted = without_spaces(key);
        if wanted.contains('.') && self.merging.contains(&known.name) {
            wanted = wanted.trim_matches('"').trim_end_matches('0').trim_end_matches('.').to_owned();
        }
        // The fields of a stored key can be in another order than the program writes them.
        let in_any_order = serde_json::from_str(key).ok().filter(|value| key.contains('{') && is_exact(value));
        let is_decimal = known.key_type.as_deref() == Some("decimal");
        let mut is_found = false;
        self.scan(operator, |entry| {
            let shown = serde_json::to_string(&entry.key).map_err(unreadable)?;
            // A decimal is shown as a text, and can be asked for without quotes, like one.
            let mut is_there = shown == wanted || is_decimal && shown.trim_matches('"') == wanted;
            is_there |= is_collection(operator) && serde_json::from_str(&shown).is_ok_and(|text: String| text == key);
            is_there |= in_any_order.is_some()
                && shown.len() == wanted.len()
                && serde_json::from_str(&shown).ok() == in_any_order;
            if is_there {
                is_found = true;
                found(entry)?;
            }
            Ok(!is_there || operator.contains('/'))
        })?;
        Ok(is_found)
    }

    /// Returns an operator whose keys and values may be shown.
    fn shown(&self, operator: &str) -> Result<&SavedOperator> {
        let Some(known) =
            self.operators.iter().chain(&self.panes).chain(&self.collections).find(|known| known.name == operator)
        else {
            let names: Vec<String> = self
                .operators
                .iter()
                .chain(&self.panes)
                .chain(&self.collections)
                .map(|known| format!("`{}`", known.name))
                .collect();
            let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            return Err(Error::configuration(format!(
                "there is no operator `{operator}`. Operators with state: {names}"
            )));
        };
        if known.hidden {
            return Err(Error::configuration(format!("the program hides the state of `{operator}`, with .hidden()")));
        }
        Ok(known)
    }

    /// Like [`scan`](SavedState::scan) for the program itself, which knows the types.
    pub(crate) fn scan_typed<V>(
        &self,
        operator: &str,
        reads: &dyn ReadState<V>,
        each: &mut dyn FnMut(&[u8], V) -> Result<bool>,
    ) -> Result<()> {
        reads.scan(ScanStored { reader: &self.reader, operator }, each)
    }
}

/// Methods of `SavedState` for extensions.
#[easy_ext::ext(SavedStateRows)]
impl SavedState {
    /// Returns the rows as they are stored, also those of hidden operators.
    pub fn reader(&self) -> &StateReader {
        &self.reader
    }

    /// Returns the settings of an operator over event time, as the fingerprint has them.
    pub fn settings(&self, operator: &str) -> Option<&str> {
        self.fingerprint.as_ref()?.settings_of(operator)
    }
}

/// Opens the newest checkpoint of an application's directory, or a savepoint. The application may be running; nothing is
/// changed. What was committed after the checkpoint is not included.
///
/// ```
/// # use millpond::{StreamingContext, prelude::*, sink::FileSink, source::FileSource};
/// # fn main() -> millpond::Result<()> {
/// # let place = tempfile::tempdir().unwrap();
/// # let (input, output, pond) = (place.path().join("in"), place.path().join("out"), place.path().join("words.pond"));
/// # std::fs::create_dir(&input).unwrap();
/// # let context = StreamingContext::builder("words").directory(&pond).open(|graph| {
/// #     let words = graph.source("lines", FileSource::directory(&input)).map(|word| (word, 1_u64));
/// #     words.fold_state("counts", 0, |total, one| total + one).sink("out", FileSink::text(&output));
/// #     Ok(())
/// # })?;
/// # context.start()?.stop_gracefully()?;
/// let state = millpond::inspect::read_state(&pond)?;
/// for operator in state.operators() {
///     println!("{}: {} keys of {:?}", operator.name, operator.keys, operator.key_type);
/// }
/// println!("as of batch {}", state.batch());
/// state.scan("counts", |entry| {
///     println!("{}", serde_json::to_string(&entry).unwrap_or_else(|error| error.to_string()));
///     Ok(true)
/// })?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Fails like [`inspect`](super::inspect). Returns [`Restore`](ErrorKind::Restore) if there is no usable checkpoint.
pub fn read_state(directory: &Path) -> Result<SavedState> {
    let place = Place::find(directory)?;
    let scratch = scratch_directory()?;
    let (snapshot, reader) = place
        .read_newest(|snapshot| StateReader::open(snapshot, &scratch.path().join(snapshot.batch().to_string())))?;
    Ok(saved_state(snapshot.manifest(), reader))
}

/// Returns a directory that is only needed for opening a checkpoint. A command that is interrupted later leaves nothing behind.
pub(crate) fn scratch_directory() -> Result<tempfile::TempDir> {
    let scratch =
        tempfile::Builder::new().prefix("millpond-state-").permissions(Permissions::from_mode(PRIVATE)).tempdir();
    scratch.map_err(|error| Error::new(ErrorKind::Retry, "cannot create a temporary directory").with_source(error))
}

pub(crate) fn saved_state(stored: &millpond_state::Manifest, reader: StateReader) -> SavedState {
    let operators = operators(&stored.operators);
    let tables = |is_wanted: &dyn Fn(&OperatorRecord) -> bool| {
        let is_hidden = |table: &str| operators.iter().any(|keys| keys.name == owner_of(table) && keys.hidden);
        let wanted = stored.operators.iter().filter(|record| is_wanted(record));
        wanted.map(|record| SavedOperator { hidden: is_hidden(&record.name), ..saved(record) }).collect()
    };
    let panes = tables(&|record| record.name.ends_with(PANES));
    let collections = tables(&|record| record.keys > 0 && is_collection(&record.name));
    let merges = |record: &&OperatorRecord| {
        saved(record).key_type.as_deref() == Some("decimal") && !record.has_exact_decimals(&codec::KeyCodec::of::<()>())
    };
    let merging = stored.operators.iter().filter(merges).map(|record| record.name.clone()).collect();
    let fingerprint = Manifest::decode(&stored.meta).ok().map(|manifest| manifest.fingerprint);
    SavedState { reader, batch: BatchTime::from_ms(stored.batch), operators, panes, collections, merging, fingerprint }
}

fn is_collection(table: &str) -> bool {
    table.ends_with(PAGES) || table.ends_with(ENTRIES)
}

fn owner_of(table: &str) -> &str {
    table.split('/').next().unwrap_or(table)
}

/// Returns the operators with a value for each key. Further rows have the operator's name and a slash.
fn operators(stored: &[OperatorRecord]) -> Vec<SavedOperator> {
    stored.iter().filter(|operator| !operator.name.contains('/')).map(saved).collect()
}

fn saved(operator: &OperatorRecord) -> SavedOperator {
    SavedOperator {
        name: operator.name.clone(),
        kind: operator.kind.clone(),
        key_type: operator
            .key_shape
            .as_deref()
            .and_then(|text| text.split(codec::Shape::DECLARED).next())
            .map(Into::into),
        value_type: operator.schema.shape.clone(),
        keys: operator.keys,
        bytes: operator.table_bytes,
        hidden: operator.is_hidden,
    }
}

#[cfg(test)]
mod tests {
    use millpond_state::Schema;

    use super::*;

    #[test]
    fn further_rows_are_left_out() {
        let record = |name: &str| OperatorRecord {
            name: name.into(),
            kind: "any".into(),
            key_shape: None,
            schema: Schema { version: 1, shape: "u64".into(), tracer: 2 },
            keys: 1,
            table_bytes: 0,
            is_hidden: false,
        };
        let stored = ["counts", "counts/times", "last-hour", "last-hour/panes"].map(record);
        let names: Vec<String> = operators(&stored).into_iter().map(|operator| operator.name).collect();
        assert_eq!(names, ["counts", "last-hour"]);
    }
}
