//! Finds the large values of a row whose primary key has changed.
//!
//! Debezium deletes the old key and inserts the new one, with placeholders. The two can be in different partitions, batches and tasks, in
//! any order, so no table could be relied on for the old row. The source searches the topic for it instead, and keeps it in the plan.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use millpond_connector::source::lookup::{Recall, Scan, question_of};
use millpond_connector::source::{RecordDetails, RecordRef};
use millpond_connector::{Error, ErrorKind, Result, codec};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::converters::{Converter, typed};
use super::is_unavailable;
use crate::value::{Mismatch, Outcome, Value, decimal};

const OLD_KEY: &str = "__debezium.oldkey";
const NEW_KEY: &str = "__debezium.newkey";
const SCHEMA_ID: &str = "__value_schema_id";
/// Maximum number of earlier keys of one row that are followed.
const KEYS_LIMIT: usize = 32;

/// The columns of a key as texts, by name.
type Key = BTreeMap<String, String>;

/// A record as a plan keeps it. An answer lists them from the newest to the oldest.
#[derive(Clone, Serialize, Deserialize)]
struct Stored {
    value: Vec<u8>,
    schema_id: Option<Vec<u8>>,
}

impl RecordDetails for Stored {
    fn header(&self, index: usize) -> Option<(&str, Option<&[u8]>)> {
        (index == 0).then_some((SCHEMA_ID, self.schema_id.as_deref()))
    }
}

/// What the search needs to know about a record.
#[derive(Clone)]
struct Version {
    stored: Stored,
    /// The forms that a header can have of its key.
    key: [Key; 2],
    /// The old key of an insertion, or the new one of a deletion.
    other_key: Option<Key>,
    /// `None` for a deletion.
    omitted: Option<BTreeSet<String>>,
    /// Both halves of a move have the same position in the log of the database.
    lsn: Option<i128>,
    time_ms: Option<i64>,
}

/// The search for the row that an insertion continues.
struct Search {
    number: usize,
    insertion: Version,
    /// The versions that make up the row of the old key, as far as the topic is read.
    current: Vec<Version>,
    /// The same at its deletion.
    found: Option<Vec<Version>>,
}

impl Search {
    fn add(&mut self, version: &Version) {
        let Some(omitted) = &version.omitted else {
            let is_sibling = version.lsn == self.insertion.lsn
                && version.other_key.as_ref().is_none_or(|new| self.insertion.key.contains(new));
            let row = std::mem::take(&mut self.current);
            if is_sibling && (self.found.is_none() || version.time_ms <= self.insertion.time_ms) {
                self.found = Some(row);
            }
            return;
        };
        // An earlier version stays if it has a value that is still missing, or leads to an earlier key.
        let mut missing = if version.other_key.is_some() { BTreeSet::new() } else { omitted.clone() };
        self.current.retain(|earlier| {
            let before = missing.len();
            missing.retain(|name| earlier.omitted.iter().any(|omitted| omitted.contains(name)));
            missing.len() < before || before > 0 && earlier.other_key.is_some()
        });
        self.current.insert(0, version.clone());
    }
}

impl Recall for Converter {
    fn is_needed(&self, record: &RecordRef<'_>) -> bool {
        record.header(OLD_KEY).is_some() && self.version(record).is_some_and(|version| version.continues())
    }

    fn recall(&self, records: &[RecordRef<'_>], scan: Scan<'_>, may_wait: bool) -> Result<Vec<Vec<u8>>> {
        let mut answers = vec![Vec::<Stored>::new(); records.len()];
        let mut open = Vec::from_iter(
            records.iter().enumerate().filter_map(|(number, record)| Some((number, self.version(record)?))),
        );
        for _ in 0..KEYS_LIMIT {
            if open.is_empty() {
                break;
            }
            let mut searches = HashMap::<Key, Vec<Search>>::new();
            for (number, insertion) in open.drain(..) {
                searches.entry(insertion.other_key.clone().unwrap_or_default()).or_default().push(Search {
                    number,
                    insertion,
                    current: Vec::new(),
                    found: None,
                });
            }
            scan(&mut |record| {
                let key = self.keys(record).into_iter().flatten().find(|key| searches.contains_key(key));
                if let Some((searches, version)) = key.and_then(|key| searches.get_mut(&key).zip(self.version(record)))
                {
                    searches.iter_mut().for_each(|search| search.add(&version));
                }
            })?;
            for Search { number, found, .. } in searches.into_values().flatten() {
                if found.is_none() && may_wait {
                    return Err(Error::new(
                        ErrorKind::Retry,
                        "a primary key has changed, and the topic lacks the deletion of the old one so far",
                    ));
                }
                let row = found.unwrap_or_default();
                open.extend(row.last().filter(|oldest| oldest.continues()).map(|oldest| (number, oldest.clone())));
                answers[number].extend(row.into_iter().map(|version| version.stored));
            }
        }
        answers
            .iter()
            .map(|answer| {
                let mut bytes = Vec::new();
                codec::encode(answer, &mut bytes).map(|()| bytes)
            })
            .collect()
    }
}

impl Version {
    fn continues(&self) -> bool {
        self.other_key.is_some() && self.omitted.as_ref().is_some_and(|omitted| !omitted.is_empty())
    }
}

impl Converter {
    fn keys(&self, record: &RecordRef<'_>) -> Option<[Key; 2]> {
        self.part(&record.key_as_value(), |key| Ok([false, true].map(|is_binary| texts(key, is_binary)))).ok()
    }

    fn version(&self, record: &RecordRef<'_>) -> Option<Version> {
        let stored = Stored { value: record.value()?.to_vec(), schema_id: record.header(SCHEMA_ID).map(Vec::from) };
        let (omitted, lsn) = self
            .part(record, |envelope| {
                let row = envelope.field("after").and_then(Value::fields);
                let omitted = row.map(|row| {
                    row.iter().filter(|(_, column)| is_unavailable(column)).map(|(name, _)| name.to_string()).collect()
                });
                Ok((omitted, envelope.field("source").and_then(|source| source.field("lsn")?.int())))
            })
            .ok()?;
        let other_key = record.header(OLD_KEY).or(record.header(NEW_KEY)).and_then(key_in);
        Some(Version { stored, key: self.keys(record)?, other_key, omitted, lsn, time_ms: record.timestamp_ms() })
    }

    /// Passes a row on, with the values that the search has found for its placeholders.
    pub(super) fn with_moved_values<R>(
        &self,
        record: &RecordRef<'_>,
        row: &Value<'_>,
        then: &dyn Fn(&Value<'_>) -> Outcome<R>,
    ) -> Outcome<R> {
        let Some(answer) = record.header(OLD_KEY).and_then(|_| record.answer(&question_of(record))) else {
            return then(row);
        };
        self.filled(record, row, &codec::decode::<Vec<Stored>>(&answer.bytes).map_err(Mismatch::new)?, then)
    }

    fn filled<R>(
        &self,
        record: &RecordRef<'_>,
        row: &Value<'_>,
        earlier: &[Stored],
        then: &dyn Fn(&Value<'_>) -> Outcome<R>,
    ) -> Outcome<R> {
        let Some((newest, older)) = earlier.split_first() else { return then(row) };
        let outcome = self.part(&record.with_value(&newest.value).with_details(newest), |envelope| {
            let mut row = row.clone();
            if let Value::Map(columns) | Value::Record(_, columns) = &mut row {
                for (name, column) in columns.iter_mut().filter(|(_, column)| is_unavailable(column)) {
                    if let Some(old) = envelope.field("after").and_then(|old| old.field(name)) {
                        *column = old.clone();
                    }
                }
            }
            Ok(self.filled(record, &row, older, then))
        });
        outcome.map_err(Mismatch::new)?
    }
}

/// Reads a header. Kafka Connect's default is JSON in which control characters are not escaped.
fn key_in(header: &[u8]) -> Option<Key> {
    let escaped = |one: char| if one < ' ' { format!("\\u{:04x}", u32::from(one)) } else { one.to_string() };
    let json: Json =
        serde_json::from_str(&String::from_iter(str::from_utf8(header).ok()?.chars().map(escaped))).ok()?;
    let (schema, payload) = json.get("schema").zip(json.get("payload")).unwrap_or((&Json::Null, &json));
    Some(texts(&typed(schema, payload).ok()?, false))
}

/// A header has no schema as a rule, so a time is its number there, and a decimal its digits or its bytes.
fn texts(key: &Value<'_>, has_binary_decimals: bool) -> Key {
    let text = |column: &Value<'_>| match column.plain() {
        Value::Decimal(_) if has_binary_decimals => {
            BASE64_STANDARD.encode(decimal::write(column, None).unwrap_or_default().0)
        }
        Value::Decimal(digits) if digits.contains('.') => digits.trim_end_matches('0').trim_end_matches('.').to_owned(),
        Value::Time(time) => time.count.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Bytes(bytes) => BASE64_STANDARD.encode(bytes),
        other => other.clone().into_name().map_or_else(|_| format!("{other:?}"), String::from),
    };
    key.fields().into_iter().flatten().map(|(name, column)| (name.to_string(), text(column))).collect()
}
