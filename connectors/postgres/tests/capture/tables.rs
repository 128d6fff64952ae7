//! Joins with a table: on a manual clock, in a cluster, and in the example.

use millpond::prelude::*;
use millpond::{Cluster, MaterializedTable, Result};
use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::{LIMIT, Outgoing, Producer, read_committed};
use millpond_testkit::TestPond;

use crate::support::{Order, Shop, assert_says, table, until};

/// Looks up the order of each id, and then the order whose id is its version. Yields both versions.
fn join_twice<'g>(graph: &Graph<'g>, brokers: &str, orders: &MaterializedTable<'g, i64, Order>) {
    let ids = graph.source("ids", KafkaSource::subscribe(brokers, ["ids"]).json::<i64>()).map(|id| (id, id));
    let first = ids.shuffle("first").join_table(orders).map(|(_, (id, order))| (order.version, id));
    let second = first.shuffle("second").left_join_table(orders);
    let lines = second.map(|(version, (id, order))| format!("{id} {version} {:?}", order.map(|order| order.version)));
    lines.sink("out", KafkaSink::to(brokers, "out"));
}

fn fed(graph: &Graph<'_>) -> Result<()> {
    let orders = table(graph.source("orders", PostgresSource::table("", "orders").changes()));
    join_twice(graph, "", &orders);
    Ok(())
}

#[test]
fn a_join_sees_the_changes_of_its_own_batch_and_of_all_earlier_ones() {
    let mut pond = TestPond::new(fed);
    pond.feed("orders", [("id=1", r#"{"id":1,"version":2}"#)]).feed("ids", ["1", "2"]).tick().crash();
    assert_eq!(pond.new_output("out"), ["1 2 None"]);
    pond.feed("orders", [("id=2", r#"{"id":2,"version":7}"#)]).tick().crash().feed("ids", ["1"]).tick();
    assert_eq!(pond.new_output("out"), ["1 2 Some(7)"]);
    pond.feed("orders", [("id=1", "null")]).feed("ids", ["1", "2"]).tick().crash();
    assert_eq!(pond.new_output("out"), ["2 7 None"]);
}

#[test]
fn a_table_that_exceeds_the_memory_is_joined_in_the_batch_that_writes_it() {
    let mut pond = TestPond::with(fed, |builder| builder.memory(mebibytes(4)));
    let row = |id| millpond::source::FedRecord {
        key: Some(format!("id={id}").into()),
        ..millpond_testkit::json(Order { id, version: id + 1, note: Some("x".repeat(10_000)) })
    };
    pond.feed("orders", (1..=400).map(row)).feed("ids", ["1"]).tick().feed("ids", ["398"]).tick();
    assert_eq!(pond.output("out"), ["1 2 Some(3)", "398 399 Some(400)"]);
}

#[test]
fn a_key_that_is_not_the_primary_key_is_an_error() {
    let mut pond = TestPond::new(fed);
    let error = pond.feed("orders", [("version=2", r#"{"id":1,"version":2}"#)]).try_tick().unwrap_err();
    assert_says(&error.to_string(), "must return the primary key");
}

#[test]
fn a_join_waits_for_the_copy_and_for_the_changes_of_downtime() {
    let (shop, out) = (Shop::with(""), millpond_testkit::Collection::new());
    for (count, last) in [(1, 10_000_i64), (2, 20_000)] {
        shop.sql(&format!("INSERT INTO orders SELECT generate_series({last} - 9999, {last})"));
        let (pusher, ids) = millpond::source::channel::<(i64, ())>();
        let builder = StreamingContext::builder("shop").directory(shop.place.path().join("pond"));
        let context = builder.batch_interval(milliseconds(20)).open(|graph| {
            let orders = table(graph.source("orders", shop.source().changes()));
            graph
                .source("ids", ids)
                .left_join_table(&orders)
                .map(|(_, ((), row))| row.is_some())
                .sink("out", out.sink());
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        pusher.push_blocking((last, ())).unwrap();
        let found = || Vec::from_iter(out.committed("out").into_iter().flat_map(|batch| batch.records));
        until("the join", || found().len() == count);
        assert_eq!(found()[count - 1].value.as_deref(), Some(&b"true"[..]));
        running.stop_gracefully().unwrap();
    }
}

#[test]
fn a_cluster_continues_on_another_machine_and_truncate_reaches_every_task() {
    let (shop, kafka) = (
        Shop::with("INSERT INTO orders SELECT n, n + 1, repeat('x', 3000) FROM generate_series(1, 20) n"),
        KafkaBroker::shared(),
    );
    let brokers = kafka.bootstrap_servers();
    ["orders", "ids", "out"].into_iter().for_each(|topic| kafka.create_topic(topic, 2, &[]).unwrap());
    let start = |machine: &str| {
        let checkpoints = shop.place.path().join("checkpoints").display().to_string();
        let (cluster, source) = (Cluster::on(brokers).tasks(2).only(0..2).checkpoints(checkpoints), shop.source());
        let builder = StreamingContext::builder("shop").directory(shop.place.path().join(machine));
        let context = builder.batch_interval(milliseconds(250)).cluster(cluster).open(move |graph| {
            let changes = source.clone().changes().through(KafkaTopic::on(brokers, "orders"));
            join_twice(graph, brokers, &table(graph.source("orders", changes)).served());
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        running.await_tasks(2, LIMIT).unwrap();
        running
    };
    let await_table = |running: &millpond::Running| {
        let (state, expected) = (running.state::<i64, Order>("orders.table").unwrap(), shop.select());
        until("the table", || (1..=40).all(|id| state.get(&id).is_ok_and(|row| row.as_ref() == expected.get(&id))));
    };
    Producer::new(brokers).unwrap().produce("ids", (1..=9).map(|id| Outgoing::value(id.to_string()))).unwrap();
    let running = start("first");
    until("the joins", || read_committed(brokers, "out").unwrap().len() >= 9);
    running.stop().unwrap();

    shop.sql("UPDATE orders SET version = 0 WHERE id <= 10; UPDATE orders SET id = id + 20 WHERE id > 10");
    let running = start("second");
    await_table(&running);
    shop.sql("TRUNCATE orders; INSERT INTO orders VALUES (7)");
    await_table(&running);
    running.stop().unwrap();
    let mut joined: Vec<String> =
        read_committed(brokers, "out").unwrap().iter().map(|record| record.value_text()).collect();
    joined.sort();
    assert_eq!(joined, (1..=9).map(|id| format!("{id} {} Some({})", id + 1, id + 2)).collect::<Vec<_>>());
    // The copy with its start and end, the updates, the moves, and the last transaction.
    assert_eq!(read_committed(brokers, "orders").unwrap().len(), 22 + 10 + 20 + 2);
}

#[test]
fn the_example_writes_each_sale_to_delta_with_the_price_of_its_time() {
    let place = tempfile::tempdir().unwrap();
    let example = millpond_test_support::built("examples/postgres_to_delta");
    let output = std::process::Command::new(example).arg(place.path()).output().expect("cargo has built the examples");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let code = format!(
        "import deltalake, pyarrow\nquery = deltalake.QueryBuilder().register('t', deltalake.DeltaTable({:?}))\n\
         print(pyarrow.table(query.execute('select * from t order by pieces').read_all()).to_pydict())",
        place.path().join("revenue")
    );
    let rows = millpond_chaos::TableReaders::shared().python(&code).unwrap();
    assert_eq!(rows.trim(), "{'product': ['tea', 'tea'], 'pieces': [2, 3], 'cents': [600, 1050]}");
}
