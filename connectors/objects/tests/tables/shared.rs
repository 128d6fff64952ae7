//! Tables that other programs compact, alter and read.

use millpond::objects::ColumnType;
use serde::{Deserialize, Serialize};

use crate::support::{Machine, Order, Table, assert_says, ids_in, order, sink};

fn outdated(id: u64) -> Order {
    Order { id, shop: "old".into() }
}

#[test]
fn deletion_vectors_mark_rows_until_enough_of_a_file_is_dead() {
    let (table, machine) = (Table::delta(), Machine::new());
    let start =
        || machine.start(sink!(table, upsert(["id"]), property("delta.enableDeletionVectors", "true"))).unwrap();
    let mut started = start();
    started.commit(&Vec::from_iter((0..10_000).map(|id| if id < 20 { outdated(id) } else { order(id) }))).unwrap();
    let first = table.python("print(actions('add')[0]['path'])");
    let marks = format!(
        "print([add['deletionVector']['cardinality'] for add in actions('add')[1:] if add['path'] == '{first}'])"
    );
    started.change(&Vec::from_iter((0..10).map(order)), &[order(9_999)]).unwrap();
    drop(started);
    let mut started = start();
    started.commit(&Vec::from_iter((10..20).map(order))).unwrap();
    assert_eq!(table.python(&marks), "[11, 21]");
    assert!(ids_in(&table.python("orders(duck)")).into_iter().eq(0..9_999));
    assert!(ids_in(&table.java()).into_iter().eq(0..9_999));

    for first in (0..3_000).step_by(250) {
        started.change(&[], &Vec::from_iter((first..first + 250).map(order))).unwrap();
    }
    let is_live = format!("print(any(uri.endswith('{first}') for uri in table().file_uris()))");
    assert_eq!(table.python(&is_live), "False");
    assert!(ids_in(&table.python("orders(duck)")).into_iter().eq(3_000..9_999));
}

#[test]
fn an_existing_table_keeps_its_protocol_and_a_change_data_feed_refuses_upserts() {
    let table = Table::delta();
    table.python("create()");
    let sink = sink!(table, upsert(["id"]), property("delta.enableDeletionVectors", "true"));
    let machine = Machine::new();
    let mut started = machine.start(sink).unwrap();
    started.commit(&Vec::from_iter((0..100).map(order))).unwrap();
    started.change(&[], &[order(0)]).unwrap();
    assert_eq!(
        table.python("print(len(actions('protocol')), any(add.get('deletionVector') for add in actions('add')))"),
        "1 False"
    );

    let table = Table::delta();
    table.python("create(properties={'delta.enableChangeDataFeed': 'true'})");
    assert_says(Machine::new().refusal(sink!(table, upsert(["id"]))), "delta.enableChangeDataFeed");
}

#[test]
fn timestamps_that_spark_has_compacted_stay_what_they_are() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Term {
        until: String,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Contract {
        id: u64,
        at: String,
        term: Term,
    }

    let (table, machine, end) = (Table::delta(), Machine::new(), "9999-12-31T00:00:00Z");
    let contract = |id| Contract { id, at: end.into(), term: Term { until: end.into() } };
    let of = ColumnType::Timestamp;
    let start =
        || machine.start(sink!(table, upsert(["id"]), column_type("at", of), column_type("term.until", of))).unwrap();
    start().commit(&[contract(1), contract(2)]).unwrap();
    table.python("compact_as_int96()");
    start().change(&[], &[contract(1)]).unwrap();
    let years = "print([(row['id'], row['at'].year, row['term']['until'].year) for row in read().to_pylist()])";
    assert_eq!(table.python(years), "[(2, 9999, 9999)]");
}

#[test]
fn iceberg_upserts_go_on_after_a_new_partitioning_a_renamed_key_and_gzip() {
    let (table, machine) = (Table::iceberg(), Machine::new());
    let start = || machine.start(sink!(table, upsert(["id"]))).unwrap();
    start().commit(&[outdated(1), order(2), order(3)]).unwrap();
    table.python("table().update_spec().add_identity('shop').commit()");
    start().change(&[order(1)], &[order(2)]).unwrap();
    assert_eq!(table.ids(), [1, 3]);

    table.python(
        "table().update_spec().remove_field('shop').commit()
table().update_schema().rename_column('id', 'number').commit()
table().transaction().set_properties({'write.parquet.compression-codec': 'gzip'}).commit_transaction()
table().overwrite(read())",
    );
    start().change(&[order(4)], &[order(3)]).unwrap();
    assert_eq!(table.python("print(sorted(read()['number'].to_pylist()))"), "[1, 4]");
}
