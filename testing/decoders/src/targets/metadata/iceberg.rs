//! Iceberg's metadata, and what a new snapshot takes over from the manifests of its parent.

#[path = "../../../../../connectors/objects/src/iceberg/avro.rs"]
mod avro;
#[path = "../../../../../connectors/objects/src/iceberg/ids.rs"]
mod ids;
#[allow(unused_imports, reason = "the store in memory needs no trait")]
#[path = "../../../../../connectors/objects/src/iceberg/manifests.rs"]
mod manifests;
#[path = "../../../../../connectors/objects/src/iceberg/metadata.rs"]
mod metadata;

use crate::table::{Replacement, Rest};
use std::collections::BTreeSet;

use serde_json::{Value, json};

use self::avro::{Datum, Record};
use self::manifests::NewSnapshot;
use self::metadata::{Metadata, Plan, id_of};
use super::{PLAN_LIMIT_BYTES, input};
use crate::check::within;
use crate::files::ObjectFiles;
use crate::table::schema::elements;
use crate::table::transform::Transform;

fn planned(bytes: &[u8]) -> Option<(Metadata, Plan)> {
    let mut table = Metadata(input::document(bytes).filter(Value::is_object)?);
    let (definition, shape) = input::program(&table.0);
    let is_new = table.0["schemas"].is_null();
    if is_new {
        let mut new = within(PLAN_LIMIT_BYTES, bytes, |_| metadata::new_table(&definition, &shape))?;
        new["schema"]["schema-id"] = 0.into();
        table.0 = json!({
            "format-version": 2, "location": "/t", "last-column-id": 999, "damage": table.0["damage"],
            "schemas": [new["schema"]], "current-schema-id": 0,
            "partition-specs": [new["partition-spec"]], "default-spec-id": 0,
        });
    }
    let plan = within(PLAN_LIMIT_BYTES, bytes, |_| table.plan(&definition, &shape));
    assert!(plan.is_some() || !is_new, "the sink refuses the table that it has created");
    Some((table, plan?))
}

pub(super) fn run(bytes: &[u8]) {
    let Some((mut table, Plan { layout, schema, last_id })) = planned(bytes) else { return };
    let mut ids = BTreeSet::new();
    layout.fields.filter_leaves(|_, leaf| {
        let id: i32 = leaf.metadata()["PARQUET:field_id"].parse().expect("Parquet's ids have 32 bits");
        assert!(ids.insert(id), "two columns have the id {id}");
        true
    });
    let spec = table.partition_spec()["fields"].as_array().expect("the partitions are known");
    assert_eq!(spec.len(), layout.partition_by.len());
    for (field, (at, transform)) in spec.iter().zip(&layout.partition_by) {
        assert_eq!(field["source-id"], id_of(&layout.fields[*at]), "another column decides the partition");
        assert_eq!(field["transform"].as_str().and_then(Transform::parse), Some(*transform));
    }
    let is_empty = table.0["current-snapshot-id"].is_null() || table.0["current-snapshot-id"] == -1;
    assert!(is_empty || !table.snapshot().is_null(), "the next snapshot would lack all earlier rows");
    input::files(&layout, table.location());

    if table.0["last-column-id"] != last_id {
        table.0["last-column-id"] = last_id.into();
        table.0["current-schema-id"] = schema["schema-id"].clone();
        table.0["schemas"].as_array_mut().expect("it has the former schema").push(schema);
        let (definition, shape) = input::program(&table.0);
        let again = table.plan(&definition, &shape).expect("the sink accepts the table that it has changed");
        assert_eq!((again.layout, again.last_id), (layout, last_id));
    }
}

/// Writes a snapshot, sets the fields of its records that `damage` lists, and merges it into a second one.
pub(super) fn snapshots(bytes: &[u8]) {
    // The first use of the library fixes this limit for all targets.
    apache_avro::util::max_allocation_bytes(64 << 10);
    let Some((mut table, plan)) = planned(bytes) else { return };
    let (files, data) = (ObjectFiles::default(), input::files(&plan.layout, ""));
    let write = |table: &Metadata| {
        within(16 << 20, bytes, |_| {
            let live = manifests::live_files(&files, table).unwrap_or_default();
            let removed = |path| (path, Replacement { vector: Default::default(), rest: Rest::Nothing });
            let _ = NewSnapshot::write(&files, table, &plan, &data, &live.into_keys().map(removed).collect());
            NewSnapshot::write(&files, table, &plan, &data, &Default::default())
        })
    };
    let content = |path: &str| files.read(path).ok().flatten().expect("it was written");
    let read = |path: &str| avro::read(&content(path)).expect("the sink reads its manifests");
    let Some((first, paths)) = write(&table) else {
        return assert!(!table.snapshot().is_null(), "the sink accepts a table to which it cannot commit");
    };
    let damage = elements(&table.0["damage"]).to_vec();
    for path in paths.iter().filter(|_| !damage.is_empty()) {
        let (content, mut records) = (content(path), read(path));
        damage.iter().for_each(|pair| set(&mut records[0], &pair[0], &pair[1]));
        let schema = json!(apache_avro::Reader::new(&content[..]).expect("it was read").writer_schema());
        files.0.borrow_mut().extend(avro::write(&schema, &[], &records, 0).map(|content| (path.into(), content)));
    }
    table.0["current-snapshot-id"] = first["snapshot-id"].clone();
    table.0["snapshots"] = json!([first]);
    let folder = &table.0["properties"]["write.metadata.path"];
    table.0["properties"] = json!({"commit.manifest.min-count-to-merge": "1", "write.metadata.path": folder});
    let Some((_, merged)) = write(&table) else { return assert!(!damage.is_empty(), "the second commit fails") };
    let live = |path: &str| read(path).iter().filter(|entry| entry[&0] != Datum::Number(2)).count();
    let list = read(&merged[1]);
    let taken_over = if list.len() == 1 { live(&paths[0]) } else { 0 };
    assert_eq!(live(&merged[0]), data.len() + taken_over, "a merge changes the files of the table");
    if damage.is_empty() {
        assert_eq!([&list[0][&512], &list[0][&513]], [&Datum::Number(2); 2], "the added and the existing rows");
    }
}

fn set(record: &mut Record, id: &Value, new: &Value) {
    for (key, datum) in record {
        match (datum, new) {
            (Datum::Record(inner), _) => set(inner, id, new),
            _ if id != key => {}
            (Datum::Bytes(bytes), Value::String(text)) => {
                bytes.iter_mut().zip(text.bytes()).for_each(|(old, new)| *old = new)
            }
            (datum, _) => *datum = new.as_i64().map_or(Datum::Null, Datum::Number),
        }
    }
}
