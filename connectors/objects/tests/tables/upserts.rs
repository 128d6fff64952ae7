//! Rows that replace others, and removals. A plain scan of any reader shows the current rows.

use std::time::Duration;

use millpond::prelude::{DeltaSink, IcebergSink, StreamingContext, milliseconds};
use millpond::sink::{Mirror, Records};
use millpond::source::channel;

use crate::support::{Machine, Order, Table, assert_says, ids_in, order, sink};

/// The judges refuse it.
fn outdated(id: u64) -> Order {
    Order { id, shop: "old".into() }
}

fn files(table: &Table) -> Vec<String> {
    let code =
        "print(*(table().file_uris() if DELTA else [task.file.file_path for task in table().scan().plan_files()]))";
    table.python(code).split(' ').map(str::to_owned).collect()
}

#[test]
fn rows_move_between_partitions_and_other_files_stay() {
    for table in Table::both() {
        let (machine, start) = (Machine::new(), || sink!(table, upsert(["id"]), partition_by(["shop"])));
        let mut started = machine.start(start()).unwrap();
        started.commit(&[order(0), order(1), order(3), outdated(5), outdated(7)]).unwrap();
        let before = files(&table);
        started.change(&[outdated(5), order(5), order(9)], &[order(3), order(9)]).unwrap();
        assert_eq!(files(&table).iter().filter(|file| before.contains(file)).count(), 1, "that of order 0");
        drop(started);
        table.python("append(2)");
        machine.start(start()).unwrap().change(&[order(2)], &[outdated(7)]).unwrap();
        assert_eq!(table.ids(), [0, 1, 2, 5]);
        if !matches!(table, Table::Iceberg { .. }) {
            assert_eq!(ids_in(&table.java()), [0, 1, 2, 5]);
        }
        assert_eq!(
            table.python("print(len(duck()) if DELTA else table().current_snapshot().summary['total-records'])"),
            "4"
        );
    }
}

#[test]
fn tasks_rewrite_the_same_file_and_a_partition_column_can_be_part_of_the_key() {
    for table in Table::both() {
        let machines = [0, 1].map(|task| Machine::new().owning(task, 2, 1));
        let start =
            |machine: &Machine| machine.start(sink!(table, upsert(["shop", "id"]), partition_by(["shop"]))).unwrap();
        let mut tasks = machines.each_ref().map(start);
        tasks[0].commit(&Vec::from_iter((0..10).map(order).chain([outdated(9)]))).unwrap();
        std::thread::scope(|scope| {
            for (task, ids) in tasks.iter_mut().zip([0..4, 4..8]) {
                scope.spawn(move || ids.for_each(|id| task.change(&[], &[order(id)]).unwrap()));
            }
        });
        tasks[1].change(&[], &[outdated(9)]).unwrap();
        assert_eq!(table.ids(), [8, 9]);
    }
}

#[test]
fn one_line_mirrors_a_table() {
    let (tables, machine) = (Table::both(), Machine::new());
    let [delta, Table::Iceberg { catalog, name }] = &tables else { unreachable!() };
    for changes in [[(1, Some(outdated(1))), (2, Some(order(2)))], [(1, Some(order(1))), (2, None)]] {
        let (pusher, source) = channel::<(u64, Option<Order>)>();
        let builder = StreamingContext::builder("shop").directory(machine.disk.path()).batch_interval(milliseconds(50));
        let context = builder.open(|graph| {
            let orders = graph.table("orders", source);
            orders.mirror("delta", DeltaSink::to(delta.files()).upsert(["id"]));
            orders.mirror("iceberg", IcebergSink::to(catalog, name).upsert(["id"]).commit_interval(Duration::ZERO));
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        changes.into_iter().for_each(|change| pusher.push_blocking(change).unwrap());
        running.stop_gracefully().unwrap();
    }
    assert_eq!(tables.each_ref().map(Table::ids), [[1]; 2]);
}

#[test]
fn a_wrong_key_and_a_table_that_only_appends_are_refused() {
    let table = Table::delta();
    assert_says(Machine::new().refusal(sink!(table, upsert(["number"]))), "`upsert` names `number`");
    table.python("create(properties={'delta.appendOnly': 'true'})");
    assert_says(Machine::new().refusal(sink!(table, upsert(["id"]))), "delta.appendOnly");
}

#[test]
fn a_mirror_refuses_columns_that_are_not_the_key_of_its_table() {
    let write = |column| {
        let (_, encode) = DeltaSink::to("unused").columns(["id", "cents"]).upsert([column]).into_mirror()?;
        encode(&1_u64, &(1_u64, 250_i64), false, &mut Records::default())
    };
    write("id").unwrap();
    assert!(write("cents").unwrap_err().to_string().contains("key_by"));
}
