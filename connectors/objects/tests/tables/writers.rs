//! When rows are committed, and by whom: tasks, their owners, copies of a directory, and other programs.

use std::process::Command;

use millpond::ErrorKind;

use crate::support::{Machine, NEVER, Table, assert_says, order, sink};

#[test]
fn rows_are_committed_in_whole_batches_at_the_size_limit_after_the_interval_and_at_a_stop() {
    let rows = |ids: std::ops::Range<u64>| ids.map(order).collect::<Vec<_>>();
    for machine in [Machine::new(), Machine::new().owning(0, 1, 1)] {
        let table = Table::delta();
        let mut started = machine.start(sink!(table, commit_interval(NEVER), commit_limit_bytes(1000))).unwrap();
        started.commit(&rows(0..500)).unwrap();
        table.wait_for("actions('add')");
        assert_eq!(table.python("print(json.loads(actions('add')[0]['stats'])['numRecords'])"), "500");
        started.commit_each(500..503);
        assert_eq!(table.ids().len(), 500);
        started.sink.close();
        assert_eq!(table.ids().len(), 503);
        assert_eq!(
            table.python("print(len(actions('add')), table().transaction_version('millpond/shop/out'))"),
            "2 4000"
        );
    }
    let (table, machine) = (Table::delta(), Machine::new());
    let mut started = machine.start(sink!(table, commit_interval(Duration::from_millis(100)))).unwrap();
    for id in 0..2 {
        started.commit_each(id..id + 1);
        table.wait_for(&format!("len(actions('add')) > {id}"));
    }
}

#[test]
fn tasks_that_race_for_versions_commit_each_row_once() {
    for table in [Table::delta_on_s3(), Table::iceberg()] {
        std::thread::scope(|scope| {
            for task in 0..3 {
                let (table, machine) = (&table, Machine::new().owning(task as u32, 3, 10 + task));
                scope.spawn(move || machine.start(sink!(table)).unwrap().commit_each(task * 5..task * 5 + 5));
            }
        });
        assert_eq!(table.ids(), Vec::from_iter(0..15));
        let epochs = "get = table().transaction_version if DELTA else table().properties.get
print(*[get(f'millpond/shop-{task}/out/epoch') for task in range(3)])";
        assert_eq!(table.python(epochs), "10 11 12");
    }
}

#[test]
fn a_new_owner_commits_what_was_staged_and_earlier_owners_are_refused() {
    for table in Table::both() {
        let [old, new, late] = [5, 9, 7].map(|epoch| Machine::new().owning(1, 2, epoch));
        let mut old = old.start(sink!(table, commit_interval(NEVER))).unwrap();
        old.commit_each(0..2);
        table.python("DELTA and table().vacuum(0, dry_run=False, enforce_retention_duration=False, full=True)");
        let mut new = new.start(sink!(table)).unwrap();
        old.commit(&[order(99)]).unwrap_err();
        assert_says(late.refusal(sink!(table)), "with epoch 9");
        new.commit_each(2..3);
        assert_eq!(table.ids(), [0, 1, 2]);
    }
}

#[test]
fn a_writer_stops_at_a_missed_commit_with_a_newer_epoch_of_its_task() {
    let (table, machine) = (Table::delta(), Machine::new().owning(1, 2, 5));
    let mut started = machine.start(sink!(table)).unwrap();
    let commit = |task: u32| {
        let txn = format!("{{'txn': {{'appId': 'millpond/shop-{task}/out/epoch', 'version': 9}}}}");
        table.python(&format!(
            "json.dump({txn}, open(DELTA + '/_delta_log/%020d.json' % (table().version() + 1), 'x'))"
        ));
    };
    commit(0);
    started.commit_each(0..1);
    commit(1);
    assert_eq!(started.commit(&[order(1)]).unwrap_err().kind(), ErrorKind::TakenOver);
    assert_eq!(table.ids(), [0]);
}

#[test]
fn of_a_directory_and_its_copy_only_one_continues() {
    for table in Table::both() {
        let [original, old_copy, copy] = [(); 3].map(|()| Machine::new());
        let mut started = original.start(sink!(table)).unwrap();
        for (id, to) in [(0, &old_copy), (1, &copy)] {
            started.commit_each(id..id + 1);
            let copied =
                Command::new("cp").arg("-r").arg(original.disk.path().join("out")).arg(to.disk.path()).status();
            assert!(copied.unwrap().success());
        }
        assert_says(old_copy.refusal(sink!(table)), "that this pipeline has not made");
        assert_says(Machine::new().refusal(sink!(table)), "that this pipeline has not made");
        copy.start(sink!(table)).unwrap().commit_each(2..3);
        assert_eq!(started.commit(&[order(99)]).unwrap_err().kind(), ErrorKind::TakenOver);
        drop(started);
        assert_says(original.refusal(sink!(table)), "that this pipeline has not made");
        assert_eq!(table.ids(), [0, 1, 2]);
    }
}

#[test]
fn an_application_moves_into_a_cluster_while_another_program_appends_to_its_table() {
    for table in Table::both() {
        table.python("create(); append(0)");
        let machine = Machine::new();
        machine.start(sink!(table, commit_interval(NEVER))).unwrap().commit_each(1..3);
        let machine = machine.owning(0, 1, 1);
        let mut started = machine.start(sink!(table)).unwrap();
        table.python("append(3)");
        started.commit_each(4..5);
        assert_eq!(table.ids(), [0, 1, 2, 3, 4]);
    }
}

#[test]
fn a_table_that_is_deleted_under_the_sink_stops_it_and_staged_rows_are_kept() {
    for table in Table::both() {
        let machine = Machine::new();
        let mut started = machine.start(sink!(table)).unwrap();
        started.commit_each(0..1);
        table.python("os.rename(DELTA, DELTA + '-old') if DELTA else catalog().rename_table(NAME, NAME + '-old')");
        assert_eq!(started.commit(&[order(1)]).unwrap_err().kind(), ErrorKind::Restore);
        drop(started);
        assert_says(machine.refusal(sink!(table)), "has lost the commits");
        table.python("DELTA or catalog().drop_table(NAME)");
        table.python("os.rename(DELTA + '-old', DELTA) if DELTA else catalog().rename_table(NAME + '-old', NAME)");
        machine.start(sink!(table)).unwrap().commit_each(2..3);
        assert_eq!(table.ids(), [0, 1, 2]);
    }
}
