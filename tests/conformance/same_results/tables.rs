//! A join waits until its table is loaded.

use millpond::BoxError;
use millpond::source::{RowEdit, TableChange, TableEdit, channel};
use serde::de::DeserializeOwned;

use super::*;
use crate::support::{Bench, queue_of, source};

struct Put(Pair);

impl TableChange for Put {
    type Row = Pair;

    fn into_edit<K: DeserializeOwned>(self) -> Result<Option<TableEdit<K, Pair>>, BoxError> {
        let key = serde_json::from_value(self.0.0.into())?;
        Ok(Some(TableEdit::Row { key, generation: 0, edit: RowEdit::Put(self.0) }))
    }
}

fn table(rows: Pairs<'_>) -> millpond::MaterializedTable<'_, u64, Pair> {
    rows.map(Put).as_table(|row| row.0)
}

/// Yields the value of each key's row, or 0.
fn look_up<'g>(keys: Pairs<'g>, table: &millpond::MaterializedTable<'g, u64, Pair>) -> Pairs<'g> {
    keys.left_join_table(table).map_values(|(_, row)| row.map_or(0, |row| row.1))
}

/// A log of rows with one partition.
#[derive(Clone)]
struct Rows(Clicks);

impl Rows {
    fn new(keys: Range<u64>) -> Self {
        let rows = Rows(Clicks::of(["rows".to_owned()]));
        rows.add(keys);
        rows
    }

    fn add(&self, keys: Range<u64>) {
        keys.for_each(|key| self.0.add("rows", (key, 1)));
    }

    /// Reads 10 rows per batch.
    fn read<'g>(&self, graph: &Graph<'g>) -> Pairs<'g> {
        let log = self.0.clone();
        graph.source(
            "rows",
            PartitionedSource::new("rows", move || Ok(log.clone())).max_records_per_partition(10).json(),
        )
    }
}

fn found(keys: Range<u64>) -> Vec<Pair> {
    keys.map(|key| (key, 1)).collect()
}

fn application(tasks: u32, rows: &Rows, is_shuffled: bool) -> Application {
    let rows = rows.clone();
    Application::new(tasks, 1000, move |keys, _| {
        let rows = rows.read(&keys.graph());
        look_up(keys.shuffle("keys"), &table(if is_shuffled { rows.shuffle("before") } else { rows }))
    })
}

fn first_output(bench: &Bench, running: &Running) -> Vec<Pair> {
    let output = || bench.outputs::<Pair>("out", bench.clock.now_ms() / 1000).concat();
    until("the join", || {
        bench.tick(running);
        !output().is_empty()
    });
    output()
}

#[test]
fn a_join_waits_for_its_table_at_the_first_start_after_a_crash_and_after_downtime() {
    for (tasks, is_shuffled) in [(0, false), (3, false), (2, true)] {
        let rows = Rows::new(0..100);
        let mut application = application(tasks, &rows, is_shuffled);
        application.write(found(0..100));
        application.start(0..tasks.max(1));
        application.tick(3);
        application.start(0..tasks.min(1));
        assert_eq!(application.await_output("out", 100), found(0..100), "{tasks} tasks");

        let stopped = std::mem::take(&mut application.running);
        stopped.values().for_each(|(running, _)| running.stop().unwrap());
        rows.add(100..200);
        application.write(found(100..200));
        application.clock.advance(seconds(3));
        for (task, (_, machine)) in stopped {
            let running = application.open(task, &machine).unwrap().start().unwrap();
            application.running.insert(task, (running, machine));
        }
        assert_eq!(application.await_output("out", 200), found(0..200), "{tasks} tasks");
    }
}

#[test]
fn a_join_waits_for_the_rows_of_a_task_that_is_down() {
    let (rows, pings) = (Rows::new(0..10), Clicks::of((0..PARTITIONS).map(|number| number.to_string())));
    let logs = (rows.clone(), pings.clone());
    let mut application = Application::new(2, 1000, move |keys, out| {
        let (graph, (rows, pings)) = (keys.graph(), logs.clone());
        let pings = graph.source("pings", PartitionedSource::new("pings", move || Ok(pings.clone())).json::<Pair>());
        pings.shuffle("echoes").sink("echo", out.sink());
        look_up(keys.shuffle("keys"), &table(rows.read(&graph)))
    });
    application.write(found(0..10));
    application.start(0..2);
    application.await_output("out", 10);
    let reader = u32::from(application.storage.of_task(&id_of(&application.storage), 1).task.has_name("rows"));
    application.lose(reader);
    // A source without a join goes on. Its round trips show that the last reports have arrived.
    for round in 0..3 {
        (0..100).for_each(|key| pings.add(&(key % PARTITIONS).to_string(), (key, round)));
        application.tick_until("an echo", || application.output("echo").iter().any(|echo| echo.1 == round));
    }
    application.tick(17);
    rows.add(10..100);
    application.write(found(10..100));
    application.tick(5);
    application.start(reader..reader + 1);
    assert_eq!(application.await_output("out", 100), found(0..100));
}

#[test]
fn pushes_wait_for_a_table_across_a_graceful_stop() {
    let (bench, rows) = (Bench::new(), Rows::new(0..100));
    let start = || {
        let (pusher, keys) = channel::<Pair>();
        let running = bench.start(|graph| {
            look_up(graph.source("keys", keys), &table(rows.read(graph))).sink("out", bench.collection.sink());
            Ok(())
        });
        (pusher, running)
    };
    let (pusher, running) = start();
    pusher.push_blocking((99, 0)).unwrap();
    bench.tick(&running);
    running.stop_gracefully().unwrap();
    assert_eq!(first_output(&bench, &start().1), [(99, 1)]);
}

#[test]
fn a_join_waits_for_a_table_in_files() {
    let (bench, place) = (Bench::new(), TempDir::new().unwrap());
    for key in 0..9 {
        let path = place.path().join(key.to_string());
        std::fs::write(&path, format!("[{key},1]\n")).unwrap();
        std::fs::File::open(path).unwrap().set_modified(std::time::UNIX_EPOCH + milliseconds(1)).unwrap();
    }
    let running = bench.start(|graph| {
        let files = FileSource::directory(place.path()).existing_files(true).batch_limit_bytes(12);
        let keys = graph.source("keys", source(&queue_of(vec![vec![(8, 0)]])));
        look_up(keys, &table(graph.source("rows", files.json()))).sink("out", bench.collection.sink());
        Ok(())
    });
    assert_eq!(first_output(&bench, &running), [(8, 1)]);
}

#[test]
fn sources_that_join_the_tables_of_each_other_do_not_wait_for_ever() {
    let bench = Bench::new();
    let running = bench.start(|graph| {
        let (keys, rows) = (graph.source("keys", source(&queue_of(vec![vec![(29, 0)]]))), Rows::new(0..30).read(graph));
        look_up(keys.clone(), &table(rows.clone())).sink("out", bench.collection.sink());
        look_up(rows, &table(keys)).sink("back", bench.collection.sink());
        Ok(())
    });
    assert_eq!(first_output(&bench, &running), [(29, 1)]);
}

#[test]
fn a_join_can_do_without_waiting() {
    let bench = Bench::new();
    let running = bench.start(|graph| {
        let keys = graph.source("keys", source(&queue_of(vec![vec![(29, 0)]])));
        look_up(keys, &table(Rows::new(0..30).read(graph)).without_waiting()).sink("out", bench.collection.sink());
        Ok(())
    });
    assert_eq!(first_output(&bench, &running), [(29, 0)]);
}

#[test]
fn only_an_inner_join_counts_the_records_without_a_row() {
    let bench = Bench::new();
    let running = bench.start(|graph| {
        let table = table(graph.source("rows", source(&queue_of(vec![found(0..2), found(2..4)]))));
        let keys = |name| graph.source(name, source(&queue_of(vec![found(0..5), found(0..5)])));
        keys("inner")
            .join_table(&table)
            .map_values(|_| 1)
            .union(look_up(keys("left"), &table))
            .sink("out", bench.collection.sink());
        Ok(())
    });
    (0..2).for_each(|_| bench.tick(&running));
    until("the count", || {
        let page = running.prometheus();
        let series = Vec::from_iter(page.lines().filter(|line| line.starts_with("millpond_unmatched_records_total")));
        matches!(series[..], [only] if only.contains("operator=\"join_table at same_results/tables.rs:") && only.ends_with("} 4"))
    });
}
