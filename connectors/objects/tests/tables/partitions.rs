//! Partition values, as PyIceberg computes them and as iceberg-rust reads them.

use millpond::objects::ColumnType;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::support::{Machine, Table, assert_says, sink};

#[derive(Default, Serialize, Deserialize)]
struct Row {
    id: i64,
    small: i32,
    #[serde(rename = "1st-name")]
    name: Option<String>,
    at: Option<i64>,
    local: Option<i64>,
    day: Option<String>,
    price: Option<String>,
    uid: Uuid,
    bytes: serde_bytes::ByteBuf,
}

/// Commits five rows one by one, so that manifests are merged.
fn write(table: &Table, partitions: &[&str]) {
    let machine = Machine::new();
    let sink = sink!(
        table,
        partition_by(partitions.iter().copied()),
        property("commit.manifest.min-count-to-merge", "2"),
        column_type("at", ColumnType::Timestamp),
        column_type("local", ColumnType::LocalTimestamp),
        column_type("day", ColumnType::Date),
        column_type("price", ColumnType::Decimal { precision: 9, scale: 2 }),
        column_type("uid", ColumnType::Uuid)
    );
    let mut started = machine.start(sink).unwrap();
    started.commit(&[Row::default()]).unwrap();
    for (id, name, day, price) in [
        (-1, "zü🦆rich", "1969-12-31", "-1.28"),
        (3_600_000, "", "1970-01-01", "0"),
        (1_715_000_414_500, "north", "2400-02-29", "1.28"),
        (-86_400_001, "a", "1500-03-01", "-99999.99"),
    ] {
        let ([name, day, price], uid) = ([name, day, price].map(|text| Some(text.into())), Uuid::from_u128(id as u128));
        let (at, local) = (Some(id), Some(id));
        let bytes = uid.as_bytes().to_vec().into();
        started.commit(&[Row { id, small: id as i32, name, at, local, day, price, uid, bytes }]).unwrap();
    }
}

/// Returns the partition values of all files.
fn read_by_rust(table: &Table) -> String {
    let package = millpond_chaos::python_package("pyiceberg-core", "0.10.1").unwrap();
    table.python(&format!(
        "import sys; sys.path.append({package:?}); from pyiceberg_core.manifest import read_manifest_entries
t = table(); files = [t.io.new_input(m.manifest_path).open().read() for m in t.current_snapshot().manifests(t.io)]
entries = [entry for file in files for entry in read_manifest_entries(file).entries()]
print(*sorted(str([value and value.value() for value in entry.data_file.partition]) for entry in entries))"
    ))
}

#[test]
fn every_transform_agrees_with_pyiceberg_and_filters_find_each_row() {
    let all = ["id", "small", "1st-name", "price", "bytes", "at", "local", "day", "uid"];
    let calls = |name: &str, columns: &[&str]| Vec::from_iter(columns.iter().map(|column| format!("{name}{column})")));
    for partitions in [
        [calls("bucket(1000, ", &all), calls("year(", &all[5..8])],
        [calls("truncate(3, ", &all[..5]), calls("months(", &all[5..8])],
        [calls("hour(", &all[5..6]), calls("day(", &all[6..8])],
        [all.map(String::from)[..8].into(), Vec::new()],
    ] {
        let (table, partitions) = (Table::iceberg(), partitions.concat());
        write(&table, &Vec::from_iter(partitions.iter().map(String::as_str)));
        assert_eq!(table.python("check_partitions()"), (5 * partitions.len()).to_string());
    }
}

#[test]
fn delta_is_partitioned_by_timestamps() {
    let table = Table::delta();
    write(&table, &["at", "local"]);
    for reader in ["read", "duck"] {
        let times = format!("r = {reader}('id = -1'); print(*[r[name].cast('int64')[0] for name in ['at', 'local']])");
        assert_eq!(table.python(&times), "-1000 -1000", "{reader}");
    }
}

#[test]
fn iceberg_rust_reads_partitions_and_outdated_manifests_are_replaced() {
    let (table, machine) = (Table::iceberg(), Machine::new());
    let sink = sink!(table, columns(["shop_of_orders", "id"]), partition_by(["shop_of_orders", "bucket(16, id)"]));
    let mut started = machine.start(sink).unwrap();
    started.commit(&[("north".to_owned(), 34)]).unwrap();
    assert_eq!(read_by_rust(&table), "['north', 3]");
    // Gives the manifest and its field the names that earlier releases chose.
    table.python(
        r#"from pyiceberg.manifest import read_manifest_list, write_manifest_list
t = table(); s = t.current_snapshot(); [m] = read_manifest_list(t.io.new_input(s.manifest_list))
content = open(m[0][7:], 'rb').read(); m[0] = m[0].replace('-m0', ''); at = content.index(b'avro.schema')
open(m[0][7:], 'wb').write(content[:at] + content[at:].replace(b'shop_of_orders', b'partition_1000', 1))
with write_manifest_list(2, t.io.new_output(s.manifest_list), s.snapshot_id, None, s.sequence_number, 'deflate') as out:
    out.add_manifests([m])"#,
    );
    assert_eq!(read_by_rust(&table), "[None, 3]");
    started.commit(&[("south".to_owned(), 34)]).unwrap();
    assert_eq!(read_by_rust(&table), "['north', 3] ['south', 3]");
}

#[test]
fn the_transforms_of_an_existing_table_are_followed_and_wrong_ones_are_refused() {
    let (table, machine) = (Table::iceberg(), Machine::new());
    for (partition, says) in [("day(shop)", "set its `column_type`"), ("bucket(0, id)", "transforms look like")] {
        assert_says(machine.refusal(sink!(table, partition_by([partition]))), says);
    }
    assert_says(
        machine.refusal(sink!(table, column_type("shop", ColumnType::Uuid), partition_by(["shop"]))),
        "Use `bucket(16, shop)`",
    );
    assert_says(Machine::new().refusal(sink!(Table::delta(), partition_by(["bucket(4, id)"]))), "without a transform");
    table.python("create().update_spec().add_field('shop', 'bucket[4]').commit()");
    assert_says(machine.refusal(sink!(table, partition_by(["shop"]))), "partitioned by [\"bucket(4, shop)\"]");
    machine.start(sink!(table)).unwrap().commit_each(0..3);
    assert_eq!(table.java(), "2\n1\n");
}
