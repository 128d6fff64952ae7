//! What only Delta has: features, checkpoints, compaction and cleanup.

use millpond::ErrorKind;
use millpond_chaos::{Link, S3Server};

use crate::support::{Machine, Order, Table, assert_says, ids_in, order, sink};

#[test]
fn a_delta_table_with_an_unsupported_feature_is_refused_by_name() {
    for (create, name) in [
        ("create(properties={'delta.columnMapping.mode': 'name'})", "`columnMapping`"),
        ("create().alter.add_constraint({'positive': 'id > 0'})", "`checkConstraints`"),
    ] {
        let table = Table::delta();
        table.python(create);
        assert_says(Machine::new().refusal(sink!(table)), name);
        assert_eq!(table.python("print(actions('txn'))"), "[]");
    }
    let (table, machine) = (Table::delta(), Machine::new());
    let mut started = machine.start(sink!(table)).unwrap();
    table.python("table().alter.add_constraint({'positive': 'id > 0'})");
    let error = started.commit(&[order(0)]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Restore);
    assert_says(error, "`checkConstraints`");
}

#[test]
fn a_table_with_deletion_vectors_takes_rows_and_gets_checkpoints() {
    let (table, machine) = (Table::delta(), Machine::new());
    table.python("create(properties={'delta.enableDeletionVectors': 'true', 'delta.checkpointInterval': '1'})");
    let mut started = machine.start(sink!(table)).unwrap();
    started.commit_each(0..5);
    assert_eq!(ids_in(&table.python("orders(duck)")), [0, 1, 2, 3, 4]);
    table.wait_for("glob.glob(DELTA + '/_delta_log/*[1-9].checkpoint*')");
    drop(started);
    table.python("table().delete('id = 1'); table().create_checkpoint()");
    machine.start(sink!(table)).unwrap().commit_each(5..6);
    assert_eq!(table.ids(), [0, 2, 3, 4, 5]);
}

#[test]
fn task_0_compacts_without_changing_data_and_replaced_files_stay_for_seven_days() {
    let (table, [first, second]) = (Table::delta(), [0, 1].map(|task| Machine::new().owning(task, 2, 1)));
    let mut other = second.start(sink!(table)).unwrap();
    other.commit_each(0..4);
    assert_eq!(table.python("print(len(table().file_uris()))"), "4");
    let started = first.start::<Order>(sink!(table)).unwrap();
    table.wait_for("len(table().file_uris()) == 1");
    drop(started);
    let changes =
        "print({action['dataChange'] for action in actions('remove') + actions('add')[4:]}, len(data_files()))";
    assert_eq!(table.python(changes), "{False} 5");
    // Files are deleted in the order of their names, so the orphan `z` is last.
    table.python(
        "path = max(glob.glob(DELTA + '/_delta_log/*.json'))
lines = [json.loads(line) for line in open(path)]
for line, days in zip(lines[1:], [6.9, 6.9, 6.9, 7.1]):
    line['remove']['deletionTimestamp'] -= int(days * 86400000)
open(path, 'w').write('\\n'.join(map(json.dumps, lines)))
family = data_files()[0].rsplit('-', 1)[0]
open(family + '-z.parquet', 'x'), open(DELTA + '/foreign.parquet', 'x')
age(glob.glob(DELTA + '/*.parquet'), 20)
open(family + '-uncommitted.parquet', 'x')",
    );
    let _started = first.start::<Order>(sink!(table)).unwrap();
    table.wait_for("not glob.glob(DELTA + '/*-z.parquet')");
    let kept = "print(*[len(glob.glob(f'{DELTA}/{name}')) for name in [r['path'] for r in actions('remove')] + ['for*', '*uncom*']])";
    assert_eq!(table.python(kept), "1 1 1 0 1 1");
    assert_eq!(table.ids(), [0, 1, 2, 3]);
}

#[test]
fn checkpoints_replace_the_expired_log_also_for_a_writer_that_has_missed_it() {
    let (table, [first, second]) = (Table::delta(), [0, 1].map(|task| Machine::new().owning(task, 2, 1)));
    let mut idle = second.start(sink!(table, partition_by(["shop"]))).unwrap();
    idle.commit_each(0..1);
    let mut started = first.start(sink!(table)).unwrap();
    started.commit_each(1..12);
    table.wait_for("os.path.exists(DELTA + '/_delta_log/_last_checkpoint')");
    drop(started);
    table.python("age(glob.glob(DELTA + '/_delta_log/*'), 31)");
    let started = first.start::<Order>(sink!(table)).unwrap();
    table.wait_for("not glob.glob(DELTA + '/_delta_log/*00?.json')");
    drop(started);
    // Spark divides large checkpoints.
    table.python(
        "from pyarrow import parquet
for path in glob.glob(DELTA + '/_delta_log/*.checkpoint.parquet'):
    rows = parquet.read_table(path)
    for number, part in [(1, rows[:1]), (2, rows[1:])]:
        parquet.write_table(part, path.replace('.parquet', '.%010d.0000000002.parquet' % number))
    os.remove(path)
os.remove(DELTA + '/_delta_log/_last_checkpoint')",
    );
    idle.commit_each(12..13);
    assert_eq!(table.ids(), Vec::from_iter(0..13));
    assert_eq!(ids_in(&table.python("orders(duck)")), Vec::from_iter(0..13));
}

#[test]
fn the_sink_keeps_working_while_deltalake_compacts_and_vacuums() {
    let (table, machine) = (Table::delta(), Machine::new());
    let upkeep = "try:
    table().optimize.compact()
except Exception as error:
    # It loses if the sink compacts the same files first.
    assert 'oncurrent' in str(error), error
deleted = table().vacuum(0, dry_run=False, enforce_retention_duration=False)
table().create_checkpoint()
print(bool(deleted) and any('millpond' not in add['path'] for add in actions('add')))";
    let (mut next, mut successes) = (0, 0);
    while successes < 3 {
        assert!(next < 500, "deltalake never compacts");
        // Each start reads the checkpoint of `deltalake`.
        let mut started = machine.start(sink!(table, partition_by(["shop"]))).unwrap();
        started.commit_each(next..next + 4);
        std::thread::scope(|scope| {
            scope.spawn(|| started.commit_each(next + 4..next + 10));
            successes += u32::from(table.python(upkeep) == "True");
        });
        next += 10;
    }
    assert_eq!(table.ids(), Vec::from_iter(0..next));
}

#[test]
fn a_delta_commit_whose_answer_is_lost_is_there_once() {
    let (mut table, machine, link) =
        (Table::delta_on_s3(), Machine::new(), Link::to(S3Server::shared().port()).unwrap());
    if let Table::Delta { settings, .. } = &mut table {
        settings.push(("aws_endpoint".into(), format!("http://127.0.0.1:{}", link.port())));
    }
    let mut started = machine.start(sink!(table)).unwrap();
    link.lose_answer(b"STREAMING UPDATE");
    // The client may repeat the request, or report the loss.
    let outcome = started.commit(&[order(0)]).map_err(|error| error.kind());
    assert!(link.has_lost() && matches!(outcome, Ok(()) | Err(ErrorKind::Retry)), "{outcome:?}");
    started.commit_each(1..2);
    assert_eq!(table.ids(), [0, 1]);
}

#[test]
fn an_unreadable_checkpoint_is_skipped_if_the_log_is_whole() {
    let (table, machine) = (Table::delta(), Machine::new());
    machine.start(sink!(table)).unwrap().commit_each(0..1);
    table.python("table().create_checkpoint(); os.truncate(*glob.glob(DELTA + '/_delta_log/*.parquet'), 100)");
    machine.start(sink!(table)).unwrap().commit_each(1..2);
    assert_eq!(table.python("print(len(actions('add')), len(actions('metaData')))"), "2 1");
    table.python("os.remove(DELTA + '/_delta_log/%020d.json' % 0)");
    assert_says(machine.refusal(sink!(table)), "checkpoint.parquet is damaged");
}

#[test]
fn an_empty_text_does_not_become_null_in_a_required_partition_column() {
    let (table, machine) = (Table::delta(), Machine::new());
    let schema = "pyarrow.schema([('id', 'int64'), ('shop', 'string', False)])";
    table.python(&format!("deltalake.DeltaTable.create(DELTA, {schema}, partition_by='shop')"));
    let outcome = machine.start(sink!(table)).unwrap().commit(&[Order { id: 0, shop: String::new() }]);
    assert_says(outcome.unwrap_err(), "cannot hold an empty text");
}
