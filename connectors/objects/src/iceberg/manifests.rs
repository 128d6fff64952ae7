//! The files of a new snapshot: a manifest of its data files, and the list of all manifests.
//!
//! The numbers of the fields are those of the specification. The two schemas at the end name them.

use std::collections::BTreeMap;
use std::path::Path;

use arrow_schema::{DataType, Field};
use millpond_connector::files::FileStore;
use millpond_connector::{Error, ErrorKind, Result};
use serde_json::{Value, json};

use super::avro::Datum::{self, Array, Bool, Bytes, Null, Number};
use super::avro::{self, Record};
use super::metadata::{Metadata, Plan, id_of, url_of};
use crate::files::ObjectFiles;
use crate::table::scalar::{Scalar, Statistics};
use crate::table::schema::elements;
use crate::table::transform::{Transform, decimal_bytes, shortest_bytes};
use crate::table::{DataFile, LiveFile, LiveFiles, Replaced, Rest, now_ms, random, unsupported};

/// Default of `commit.manifest.min-count-to-merge`.
const MERGE_MANIFESTS: u64 = 100;
/// Manifests of fewer files are merged.
const SMALL_FILES: i64 = 500;
/// How the names of this sink's manifests begin. Those of other programs can have fields that a merge would drop.
const OWN: &str = "millpond-";
/// How they end. Without the `m0`, a manifest has other names for its partition fields, which some readers take for null.
const CURRENT: &str = "-m0.avro";
/// Maximum number of such outdated manifests that a commit replaces.
const REPLACED_LIMIT: usize = 20;

const STATUS: i64 = 0;
const EXISTING: i64 = 0;
const ADDED: i64 = 1;
const DELETED: i64 = 2;
const SEQUENCE: i64 = 3;
const FILE_SEQUENCE: i64 = 4;
const DATA_FILE: i64 = 2;
const PARTITION: i64 = 102;
const ROWS: i64 = 103;
pub(super) const MANIFEST_PATH: i64 = 500;
const SPEC_ID: i64 = 502;
const ADDED_FILES: i64 = 504;
const EXISTING_FILES: i64 = 505;
const MANIFEST_SEQUENCE: i64 = 515;

pub(super) struct NewSnapshot<'a> {
    files: &'a ObjectFiles,
    metadata: &'a Metadata,
    plan: &'a Plan,
    id: i64,
    sequence: i64,
    folder: String,
    written: Vec<String>,
}

impl<'a> NewSnapshot<'a> {
    /// Writes the files of a snapshot that appends `data` and replaces others. Returns the snapshot, and their paths.
    pub(super) fn write(
        files: &'a ObjectFiles,
        metadata: &'a Metadata,
        plan: &'a Plan,
        data: &[DataFile],
        replaced: &Replaced,
    ) -> Result<(Value, Vec<String>)> {
        let (id, parent) = ((random()? >> 65) as i64, metadata.snapshot());
        let sequence = metadata.0["last-sequence-number"].as_i64().unwrap_or(0).saturating_add(1);
        let mut new = NewSnapshot {
            files,
            metadata,
            plan,
            id,
            sequence,
            folder: metadata.folder("metadata")?,
            written: Vec::new(),
        };
        let mut manifests = manifests_of(files, metadata)?;
        for manifest in &mut manifests {
            // A list from before an upgrade to version 2 has neither content nor sequence numbers.
            for id in MANIFEST_SEQUENCE..=517 {
                manifest.entry(id).or_insert(Number(0));
            }
        }
        // A file that is written again keeps the partitioning of its original, and a manifest has only one.
        let mut by_spec =
            if replaced.is_empty() { BTreeMap::new() } else { new.take_replaced(&mut manifests, replaced)? };
        let own = by_spec.entry(metadata.0["default-spec-id"].as_i64().unwrap_or(0)).or_default();
        own.splice(..0, data.iter().map(|file| new.entry(file)));
        if !own.is_empty() {
            own.extend(new.take_small(&mut manifests)?);
        }
        for (spec, entries) in by_spec.iter().filter(|(_, entries)| !entries.is_empty()) {
            manifests.insert(0, new.write_manifest(metadata.spec(&json!(spec)), entries)?);
        }
        let entries = Vec::from_iter(by_spec.into_values().flatten());
        let header = [
            ("snapshot-id", id.to_string()),
            ("parent-snapshot-id", parent["snapshot-id"].to_string()),
            ("sequence-number", sequence.to_string()),
            ("format-version", "2".into()),
        ];
        let (list, _) = new.put(format!("snap-{id}-millpond.avro"), &list_schema(), &header, &manifests)?;
        let mut snapshot = json!({
            "snapshot-id": id,
            "sequence-number": sequence,
            // Catalogs refuse a history that goes back in time.
            "timestamp-ms": now_ms().max(metadata.0["last-updated-ms"].as_i64().unwrap_or(0)),
            "manifest-list": list,
            "summary": summary(parent, &entries),
            "schema-id": plan.schema["schema-id"],
        });
        if !parent.is_null() {
            snapshot["parent-snapshot-id"] = parent["snapshot-id"].clone();
        }
        Ok((snapshot, new.written))
    }

    fn location_of(&self, path: &str) -> String {
        format!("{}/{path}", self.metadata.location())
    }

    /// Returns location and size of the new file.
    fn put(
        &mut self,
        name: String,
        schema: &Value,
        header: &[(&str, String)],
        records: &[Record],
    ) -> Result<(String, i64)> {
        let path = format!("{}{name}", self.folder);
        let content = avro::write(schema, header, records, random()?);
        let content = content.ok_or_else(|| unsupported("manifests without the fields of format version 2"))?;
        // If it exists, the client has repeated this request.
        let _ = self.files.write_once(Path::new(&path), &content)?;
        let location = self.location_of(&path);
        self.written.push(path);
        Ok((location, content.len() as i64))
    }

    /// Returns the id and the column of each field of a partitioning.
    fn partition_fields(&self, spec: &Value) -> Result<Vec<(i64, Field)>> {
        let column = |field: &Value| {
            let source = self.plan.layout.fields.iter().find(|own| field["source-id"] == id_of(own))?;
            let data = Transform::parse(field["transform"].as_str()?)?.result(source.data_type())?;
            Some((
                field["field-id"].as_i64()?,
                Field::clone(source).with_name(field["name"].as_str()?).with_data_type(data),
            ))
        };
        let fields = elements(&spec["fields"]).iter().map(column).collect::<Option<_>>();
        fields.ok_or_else(|| unsupported("files that are partitioned by a column which the records lack"))
    }

    fn entry(&self, file: &DataFile) -> Record {
        let ids =
            elements(&self.metadata.partition_spec()["fields"]).iter().filter_map(|field| field["field-id"].as_i64());
        self.entry_in(file, ids.zip(file.partition.iter().map(|value| value.as_ref().map_or(Null, datum))).collect())
    }

    fn entry_in(&self, file: &DataFile, partition: Record) -> Record {
        let map = |key: i64, value: &dyn Fn(&Statistics) -> Option<Datum>| {
            let pair = |column: &Statistics| Some([(key, Number(id_of(&column.field))), (key + 1, value(column)?)]);
            Array(file.statistics.iter().filter_map(pair).map(|pair| Datum::Record(pair.into())).collect())
        };
        let bound =
            |column: &Statistics, at: usize| Some(binary(&datum(&column.bounds()?[at]), column.field.data_type()));
        let data_file = Record::from([
            (134, Number(0)),
            (100, Bytes(self.location_of(&file.path).into())),
            (101, Bytes("PARQUET".into())),
            (PARTITION, Datum::Record(partition)),
            (ROWS, Number(file.rows)),
            (104, Number(file.bytes)),
            (109, map(119, &|_| Some(Number(file.rows)))),
            (110, map(121, &|column| Some(Number(column.nulls)))),
            (125, map(126, &|column| bound(column, 0))),
            (128, map(129, &|column| bound(column, 1))),
        ]);
        // The sequence numbers are written, not inherited, so that a merge keeps them as they are.
        let numbers = [(STATUS, ADDED), (1, self.id), (SEQUENCE, self.sequence), (FILE_SEQUENCE, self.sequence)];
        numbers
            .into_iter()
            .map(|(id, number)| (id, Number(number)))
            .chain([(DATA_FILE, Datum::Record(data_file))])
            .collect()
    }

    /// Removes the manifests with replaced files or without any, and returns the entries that take their place, by partitioning.
    fn take_replaced(&self, manifests: &mut Vec<Record>, replaced: &Replaced) -> Result<BTreeMap<i64, Vec<Record>>> {
        let mut by_spec = BTreeMap::<_, Vec<_>>::new();
        for manifest in std::mem::take(manifests) {
            let entries = entries_of(self.files, self.metadata, &manifest)?;
            if !entries.iter().any(|(path, _)| replaced.contains_key(path)) {
                manifests.extend((!entries.is_empty()).then_some(manifest));
                continue;
            }
            let taken = by_spec.entry(number(&manifest, SPEC_ID)).or_default();
            for (path, mut entry) in entries {
                // Other programs let an entry inherit these numbers.
                entry.retain(|_, value| *value != Null);
                for (id, inherited) in [(1, 503), (SEQUENCE, MANIFEST_SEQUENCE), (FILE_SEQUENCE, MANIFEST_SEQUENCE)] {
                    entry.entry(id).or_insert(Number(number(&manifest, inherited)));
                }
                entry.insert(STATUS, Number(EXISTING));
                if let Some(replacement) = replaced.get(&path) {
                    entry.extend([(STATUS, Number(DELETED)), (1, Number(self.id))]);
                    if let Rest::File(rest) = &replacement.rest {
                        taken.push(self.entry_in(rest, inner(inner(&entry, DATA_FILE), PARTITION).clone()));
                    }
                }
                taken.push(entry);
            }
        }
        Ok(by_spec)
    }

    /// Removes this sink's small manifests if there are many, and returns their entries. Otherwise each commit adds one for ever.
    /// Outdated ones are removed at once.
    fn take_small(&self, manifests: &mut Vec<Record>) -> Result<Vec<Record>> {
        let prefix = self.location_of(&format!("{}{OWN}", self.folder));
        let own = |manifest: &Record| {
            let Some(Bytes(path)) = manifest.get(&MANIFEST_PATH) else { return None };
            let is_own = path.starts_with(prefix.as_bytes())
                && self.metadata.partition_spec()["spec-id"] == number(manifest, SPEC_ID);
            is_own.then(|| String::from_utf8_lossy(path).into_owned())
        };
        let is_small = |manifest: &&Record| {
            number(manifest, ADDED_FILES).saturating_add(number(manifest, EXISTING_FILES)) < SMALL_FILES
        };
        let (mut paths, mut entries) = (Vec::from_iter(manifests.iter().filter(is_small).filter_map(own)), Vec::new());
        let due = self.metadata.number("commit.manifest.min-count-to-merge").unwrap_or(MERGE_MANIFESTS);
        if (paths.len() as u64) < due || self.metadata.0["properties"]["commit.manifest-merge.enabled"] == "false" {
            let is_outdated = |path: &String| !path.ends_with(CURRENT) && !self.plan.layout.partition_by.is_empty();
            paths = manifests.iter().filter_map(own).filter(is_outdated).take(REPLACED_LIMIT).collect();
        }
        manifests.retain(|manifest| own(manifest).is_none_or(|path| !paths.contains(&path)));
        for path in paths {
            entries.extend(
                read(self.files, self.metadata, &path)?.into_iter().filter(|entry| number(entry, STATUS) != DELETED),
            );
        }
        entries.iter_mut().for_each(|entry| drop(entry.insert(STATUS, Number(EXISTING))));
        Ok(entries)
    }

    /// Returns the manifest's record for the list.
    fn write_manifest(&mut self, spec: &Value, entries: &[Record]) -> Result<Record> {
        let fields = self.partition_fields(spec)?;
        let header = [
            ("schema", self.plan.schema.to_string()),
            ("schema-id", self.plan.schema["schema-id"].to_string()),
            ("partition-spec", spec["fields"].to_string()),
            ("partition-spec-id", spec["spec-id"].to_string()),
            ("format-version", "2".into()),
            ("content", "data".into()),
        ];
        let schema = manifest_schema(fields.iter().cloned());
        let (location, bytes) = self.put(format!("{OWN}{:032x}{CURRENT}", random()?), &schema, &header, entries)?;
        let with = |status| entries.iter().filter(move |entry| number(entry, STATUS) == status);
        let rows =
            |status| with(status).map(|entry| number(inner(entry, DATA_FILE), ROWS)).fold(0, i64::saturating_add);
        let numbers = [
            (501, bytes),
            (SPEC_ID, spec["spec-id"].as_i64().unwrap_or(0)),
            (517, 0),
            (MANIFEST_SEQUENCE, self.sequence),
            (516, entries.iter().map(|entry| number(entry, SEQUENCE)).min().unwrap_or(self.sequence)),
            (503, self.id),
            (ADDED_FILES, with(ADDED).count() as i64),
            (EXISTING_FILES, with(EXISTING).count() as i64),
            (506, with(DELETED).count() as i64),
            (512, rows(ADDED)),
            (513, rows(EXISTING)),
            (514, rows(DELETED)),
        ];
        let partitions = fields.into_iter().map(|(id, field)| {
            let values = entries.iter().filter_map(|entry| inner(inner(entry, DATA_FILE), PARTITION).get(&id));
            let (nulls, values): (Vec<&Datum>, _) = values.partition(|value| **value == Null);
            let [min, max] = [values.iter().min(), values.iter().max()]
                .map(|end| end.map_or(Null, |end| binary(end, field.data_type())));
            Datum::Record([(509, Bool(!nulls.is_empty())), (518, Bool(false)), (510, min), (511, max)].into())
        });
        let others = [(MANIFEST_PATH, Bytes(location.into())), (507, Array(partitions.collect()))];
        Ok(numbers.into_iter().map(|(id, number)| (id, Number(number))).chain(others).collect())
    }
}

pub(super) fn path_of(metadata: &Metadata, location: &str) -> Result<String> {
    let path = url_of(location).strip_prefix(&url_of(&format!("{}/", metadata.location()))).map(str::to_owned);
    path.ok_or_else(|| unsupported(&format!("data or metadata outside of its location ({location})")))
}

pub(super) fn read(files: &ObjectFiles, metadata: &Metadata, location: &str) -> Result<Vec<Record>> {
    // Its snapshot can have expired since the table was loaded.
    let missing = || Error::new(ErrorKind::Retry, format!("{location} is missing. If this lasts, restore it"));
    avro::read(&files.read(path_of(metadata, location)?)?.ok_or_else(missing)?).ok_or_else(|| {
        let what = format!("{location} is damaged, or compressed otherwise than with Deflate or Snappy");
        Error::new(ErrorKind::Restore, what)
    })
}

fn manifests_of(files: &ObjectFiles, metadata: &Metadata) -> Result<Vec<Record>> {
    match metadata.snapshot() {
        Value::Null => Ok(Vec::new()),
        snapshot => read(files, metadata, snapshot["manifest-list"].as_str().unwrap_or_default()),
    }
}

/// Returns the entries of a manifest's current files, each after its path.
pub(super) fn entries_of(files: &ObjectFiles, metadata: &Metadata, manifest: &Record) -> Result<Vec<(String, Record)>> {
    let entries = read(files, metadata, &text(manifest, MANIFEST_PATH))?
        .into_iter()
        .filter(|entry| number(entry, STATUS) != DELETED);
    entries.map(|entry| Ok((path_of(metadata, &text(inner(&entry, DATA_FILE), 100))?, entry))).collect()
}

pub(super) fn live_files(files: &ObjectFiles, metadata: &Metadata) -> Result<LiveFiles> {
    let mut live = LiveFiles::new();
    for manifest in manifests_of(files, metadata)? {
        let entries = entries_of(files, metadata, &manifest)?;
        if !entries.is_empty() && number(&manifest, 517) != 0 {
            return Err(unsupported("delete files with an upsert"));
        }
        live.extend(entries.into_iter().map(|(path, _)| (path, LiveFile::default())));
    }
    Ok(live)
}

pub(super) fn text(record: &Record, id: i64) -> String {
    if let Some(Bytes(text)) = record.get(&id) { String::from_utf8_lossy(text).into_owned() } else { String::new() }
}

fn number(record: &Record, id: i64) -> i64 {
    if let Some(Number(number)) = record.get(&id) { *number } else { 0 }
}

fn inner(record: &Record, id: i64) -> &Record {
    static EMPTY: Record = Record::new();
    if let Some(Datum::Record(inner)) = record.get(&id) { inner } else { &EMPTY }
}

fn datum(value: &Scalar<'_>) -> Datum {
    match value {
        Scalar::Bool(value) => Bool(*value),
        Scalar::Int(value) | Scalar::Date(value) => Number((*value).into()),
        Scalar::Long(value) | Scalar::Timestamp(value) | Scalar::LocalTimestamp(value) => Number(*value),
        Scalar::Decimal(units) => Datum::Decimal(i128::from_be_bytes(*units)),
        Scalar::Bytes(bytes) => Bytes(bytes.to_vec()),
        Scalar::Text(text) => Bytes(text.as_bytes().to_vec()),
    }
}

/// Encodes a value as a bound.
fn binary(value: &Datum, data: &DataType) -> Datum {
    match value {
        Bool(value) => Bytes(vec![u8::from(*value)]),
        Number(number) => Bytes(number.to_le_bytes().into_iter().take(data.primitive_width().unwrap_or(8)).collect()),
        Datum::Decimal(units) => Bytes(shortest_bytes(*units)),
        other => other.clone(),
    }
}

fn summary(parent: &Value, entries: &[Record]) -> Value {
    let [added, removed] = [ADDED, DELETED].map(|status| {
        let files = entries.iter().filter(|entry| number(entry, STATUS) == status).map(|entry| inner(entry, DATA_FILE));
        let sum = |id| files.clone().map(|file| number(file, id)).fold(0, i64::saturating_add);
        [files.clone().count() as i64, sum(ROWS), sum(104), 0, 0, 0]
    });
    let mut summary =
        json!({"operation": if removed[0] > 0 { "overwrite" } else { "append" }, "engine-name": "Millpond"});
    let names = ["data-files", "records", "files-size", "delete-files", "position-deletes", "equality-deletes"];
    for ((name, added), removed) in names.into_iter().zip(added).zip(removed) {
        for (how, amount) in [("added", added), (if name == "files-size" { "removed" } else { "deleted" }, removed)] {
            if amount > 0 {
                summary[format!("{how}-{name}")] = amount.to_string().into();
            }
        }
        let total = format!("total-{name}");
        let before = parent["summary"][&total].as_str().and_then(|text| text.parse::<i64>().ok());
        if let Some(before) = before.or(parent.is_null().then_some(0)) {
            summary[total] = before.saturating_add(added).saturating_sub(removed).to_string().into();
        }
    }
    summary
}

fn field(id: i64, name: &str, of: impl Into<Value>) -> Value {
    json!({"field-id": id, "name": name, "type": of.into()})
}

fn optional(id: i64, name: &str, of: impl Into<Value>) -> Value {
    json!({"field-id": id, "name": name, "type": ["null", of.into()], "default": null})
}

fn record(name: &str, fields: &[Value]) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

/// Some readers match partition fields by their names, not by their ids.
fn partition_field((id, field): (i64, Field)) -> Value {
    let name = format!("fixed_{id}");
    let of = match field.data_type() {
        DataType::Boolean => json!("boolean"),
        DataType::Int32 => json!("int"),
        DataType::Int64 => json!("long"),
        DataType::Binary => json!("bytes"),
        DataType::Date32 => json!({"type": "int", "logicalType": "date"}),
        DataType::Time64(_) => json!({"type": "long", "logicalType": "time-micros"}),
        DataType::Timestamp(_, zone) => {
            json!({"type": "long", "logicalType": "timestamp-micros", "adjust-to-utc": zone.is_some()})
        }
        DataType::Decimal128(precision, scale) => json!({
            "type": "fixed", "name": name, "size": decimal_bytes(*precision),
            "logicalType": "decimal", "precision": precision, "scale": scale,
        }),
        DataType::FixedSizeBinary(16) if field.extension_type_name().is_some() => {
            json!({"type": "fixed", "name": name, "size": 16, "logicalType": "uuid"})
        }
        DataType::FixedSizeBinary(size) => json!({"type": "fixed", "name": name, "size": size}),
        _ => json!("string"),
    };
    let mut written = optional(id, &avro::escaped(field.name()), of);
    if written["name"] != *field.name() {
        written["iceberg-field-name"] = field.name().as_str().into();
    }
    written
}

fn manifest_schema(partition: impl Iterator<Item = (i64, Field)>) -> Value {
    let map = |id, name, key: i64, of: &str| {
        let pair = record(&format!("k{key}_v{}", key + 1), &[field(key, "key", "int"), field(key + 1, "value", of)]);
        optional(id, name, json!({"type": "array", "logicalType": "map", "items": pair}))
    };
    let partition = partition.map(partition_field);
    let data_file = [
        field(134, "content", "int"),
        field(100, "file_path", "string"),
        field(101, "file_format", "string"),
        field(PARTITION, "partition", record("r102", &Vec::from_iter(partition))),
        field(ROWS, "record_count", "long"),
        field(104, "file_size_in_bytes", "long"),
        map(109, "value_counts", 119, "long"),
        map(110, "null_value_counts", 121, "long"),
        map(125, "lower_bounds", 126, "bytes"),
        map(128, "upper_bounds", 129, "bytes"),
    ];
    let entry = [
        field(STATUS, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(SEQUENCE, "sequence_number", "long"),
        optional(FILE_SEQUENCE, "file_sequence_number", "long"),
        field(DATA_FILE, "data_file", record("r2", &data_file)),
    ];
    record("manifest_entry", &entry)
}

fn list_schema() -> Value {
    let partition = [
        field(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let manifest = [
        field(MANIFEST_PATH, "manifest_path", "string"),
        field(501, "manifest_length", "long"),
        field(SPEC_ID, "partition_spec_id", "int"),
        field(517, "content", "int"),
        field(MANIFEST_SEQUENCE, "sequence_number", "long"),
        field(516, "min_sequence_number", "long"),
        field(503, "added_snapshot_id", "long"),
        field(ADDED_FILES, "added_files_count", "int"),
        field(EXISTING_FILES, "existing_files_count", "int"),
        field(506, "deleted_files_count", "int"),
        field(512, "added_rows_count", "long"),
        field(513, "existing_rows_count", "long"),
        field(514, "deleted_rows_count", "long"),
        optional(507, "partitions", json!({"type": "array", "element-id": 508, "items": record("r508", &partition)})),
        optional(519, "key_metadata", "bytes"),
    ];
    record("manifest_file", &manifest)
}
