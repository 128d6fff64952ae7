//! Views in a cluster whose topics are in memory: how they spread, and that they stay right when tasks stop or their number changes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock, Mutex};

use millpond::cluster_storage::{ClusterStorage, MemoryTasks, Task};
use millpond::files::MemoryFiles;
use millpond::prelude::*;
use millpond::source::{OwnedRecord, PartitionedLog, PartitionedSource};
use millpond::{Result, Running, StateBackend};
use millpond_chaos::broker::unique_name;
use millpond_chaos::{Dice, LIMIT, wait_until};
use millpond_sql::Views;
use millpond_testkit::Collection;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use super::by_time::{self, Generated, LAST, event, timed};
use super::history::{batches, duckdb, snapshot};
use super::oracle::definitions;
use super::program::{Change, Definition, Form, INPUTS, describe, lines, put, remaining, view};
use super::queries::for_views;
use super::{patterns, setting};

const PARTITIONS: usize = 4;

/// Each of four tasks has one partition.
static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let tasks = (0..4).map(|number| Task { application: String::new(), number, count: 4 });
    tasks.filter_map(|task| ('a'..='z').map(String::from).find(|name| task.has_name(name))).collect()
});

#[derive(Clone, Default)]
struct Topic(Arc<Mutex<[Vec<Vec<u8>>; PARTITIONS]>>);

impl Topic {
    fn with<R>(&self, partition: &str, read: impl FnOnce(&[Vec<u8>]) -> R) -> R {
        read(&self.0.lock().unwrap()[NAMES.iter().position(|name| name == partition).unwrap()])
    }
}

impl PartitionedLog for Topic {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(NAMES.clone())
    }

    fn fetch(&mut self, partition: &str, from: i64, max: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        if self.ends(partition)?.end <= from {
            std::thread::sleep(wait.min(milliseconds(50)));
        }
        let record = |(offset, value)| OwnedRecord { offset, value: Some(value), ..OwnedRecord::default() };
        Ok(self
            .with(partition, |all| (from..).zip(all[from as usize..].iter().cloned()).take(max).map(record).collect()))
    }

    fn ends(&mut self, partition: &str) -> Result<Range<i64>> {
        Ok(0..self.with(partition, <[_]>::len) as i64)
    }
}

#[derive(Clone, Default)]
struct Topics(Arc<Mutex<BTreeMap<String, Topic>>>);

impl Topics {
    fn topic(&self, name: &str) -> Topic {
        self.0.lock().unwrap().entry(name.into()).or_default().clone()
    }

    fn write(&self, topic: &str, partition: usize, record: &impl Serialize) {
        self.topic(topic).0.lock().unwrap()[partition % PARTITIONS].push(serde_json::to_vec(record).unwrap());
    }

    fn read<'g, T: DeserializeOwned + Send + 'static>(&self, graph: &Graph<'g>, name: &str) -> DStream<'g, T> {
        let topic = self.topic(name);
        graph.source(name, PartitionedSource::new("topic", move || Ok(topic.clone())).json())
    }
}

/// Returns the changes of each view.
type Pipeline = Arc<dyn for<'g> Fn(&Graph<'g>, &Topics) -> Result<Vec<DStream<'g, Change>>> + Send + Sync>;

fn of_views(views: Vec<Definition>) -> Pipeline {
    Arc::new(move |graph, topics| describe(INPUTS.map(|name| topics.read(graph, name)), &views))
}

struct Application {
    pipeline: Pipeline,
    topics: Topics,
    /// The application, after those that it continues.
    generations: Vec<(ClusterStorage, Collection)>,
    renamed: Option<[&'static str; 2]>,
    place: TempDir,
}

impl Application {
    fn new(tasks: u32, pipeline: Pipeline) -> Self {
        let (topics, generations, renamed) = Default::default();
        let place = TempDir::new().unwrap();
        let mut application = Application { pipeline, topics, generations, renamed, place };
        application.rescale(tasks);
        application
    }

    fn rescale(&mut self, count: u32) -> &mut Self {
        let storage = ClusterStorage { count, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
        self.generations.push((storage, Collection::new()));
        self
    }

    /// Starts some tasks on a new machine.
    fn start(&self, tasks: Range<u32>) -> Running {
        let (number, count) = (self.generations.len() - 1, tasks.len());
        let ((storage, out), topics, pipeline) =
            (self.generations[number].clone(), self.topics.clone(), self.pipeline.clone());
        // With a shorter interval, the empty batches of many shuffles alone are more than a busy machine can compute.
        let builder = StreamingContext::builder(&format!("views-{number}")).batch_interval(seconds(1));
        let builder = builder
            .directory(self.place.path().join(unique_name("machine")))
            .partitions(1)
            .state_backend(StateBackend::Memory);
        let builder = self.renamed.iter().fold(builder, |builder, [old, new]| builder.renamed(*old, *new));
        let mut builder = builder.graceful_stop_timeout(LIMIT).cluster(ClusterStorage { only: Some(tasks), ..storage });
        if let Some(before) = number.checked_sub(1) {
            builder = builder.rescale_from(format!("views-{before}"), self.generations[before].0.clone());
        }
        let context = builder.open(move |graph| {
            let views = pipeline(graph, &topics)?.into_iter().enumerate();
            let changes = views.map(|(at, changes)| changes.map(move |change| (at, change)));
            graph.union(changes).sink("out", out.sink());
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        running.await_tasks(count, LIMIT).unwrap();
        running
    }

    /// Returns the changes that each task has made to a view.
    fn changes(generation: &(ClusterStorage, Collection), view: usize) -> Vec<Vec<Change>> {
        let of_task = |task| {
            let batches = ["out".to_owned(), format!("out/{task}")].map(|name| generation.1.committed(&name));
            let values =
                batches.into_iter().flatten().flat_map(|batch| batch.records).filter_map(|record| record.value);
            let changes = values.map(|value| serde_json::from_slice::<(usize, Change)>(&value).unwrap());
            changes.filter(|change| change.0 == view).map(|change| change.1).collect()
        };
        (0..generation.0.count).map(of_task).collect()
    }

    /// Returns how many changes of a view each of the present tasks has made.
    fn shares(&self, view: usize) -> Vec<usize> {
        Application::changes(self.generations.last().unwrap(), view).iter().map(Vec::len).collect()
    }

    fn await_output(&self) {
        let out = &self.generations.last().unwrap().1;
        let has_output = |task| out.committed(&format!("out/{task}")).iter().any(|batch| !batch.records.is_empty());
        wait_until(LIMIT, "any output", || Ok((0..4).any(has_output).then_some(()))).unwrap();
    }

    /// Waits until each view has its rows, and stops the tasks.
    fn finish(&self, running: Running, expected: &[(String, Vec<String>)]) {
        self.expect(&running, expected);
        running.stop_gracefully().unwrap();
    }

    fn expect(&self, running: &Running, expected: &[(String, Vec<String>)]) {
        let rows = |view| {
            let changes = self.generations.iter().flat_map(|one| Application::changes(one, view)).flatten();
            remaining(changes.filter(|change| !change.0.contains(&LAST.to_string())))
        };
        let waited = wait_until(LIMIT, "the rows", || {
            running.await_termination_for(milliseconds(100)).unwrap();
            Ok(expected.iter().enumerate().all(|(view, (_, expected))| rows(view) == *expected).then_some(()))
        });
        expected.iter().enumerate().for_each(|(view, (query, expected))| assert_eq!(rows(view), *expected, "{query}"));
        waited.unwrap();
    }
}

#[test]
fn generated_views_equal_duckdb_through_a_lost_machine_and_a_rescale() {
    let dice = &mut Dice::new(setting("MILLPOND_SEED", 0));
    let (queries, batches) = (Vec::from_iter(for_views(dice).take(6)), batches(dice, 8));
    let mut application = Application::new(4, of_views(definitions(&queries)));
    let write = |application: &Application, range: Range<usize>| {
        for (input, edits) in batches[range].iter().flat_map(|batch| INPUTS.iter().zip(batch)) {
            edits.iter().for_each(|edit| application.topics.write(input, edit.0 as usize, edit));
        }
    };
    write(&application, 0..3);
    let running = application.start(0..4);
    application.await_output();
    write(&application, 3..5);
    running.stop().unwrap();
    application.start(0..4).stop_gracefully().unwrap();
    write(&application, 5..8);
    // Each partition gets the newest time.
    let mut all = snapshot(&batches);
    for (partition, last) in (0..PARTITIONS).zip(std::iter::repeat(all[1].last().unwrap().clone())) {
        application.topics.write("e", partition, &last);
        all[1].push(last);
    }
    let running = application.rescale(3).start(0..3);
    let expected = queries.iter().map(|query| query.ours.clone()).zip(duckdb(&queries, &[all]).concat());
    application.finish(running, &Vec::from_iter(expected));
}

#[test]
fn generated_queries_by_time_are_right_in_four_tasks_through_a_lost_machine() {
    for Generated { queries, e, s, expected } in [by_time::generated(), patterns::generated()] {
        let cases = Vec::from_iter(queries.into_iter().zip(expected.into_iter().map(by_time::sorted)).step_by(4));
        let queries = Vec::from_iter(cases.iter().map(|case| case.0.clone()));
        let pipeline: Pipeline = Arc::new(move |graph, topics| {
            let [e, s] = ["e", "s"].map(|name| timed(topics.read(graph, name), name));
            let view = |(at, query): (usize, &String)| {
                let view =
                    Views::new().events("e", e.clone())?.events("s", s.clone())?.untyped(&format!("v{at}"), query)?;
                Ok(view.appending()?.stream()?.flat_map(|rows| lines(&rows).into_iter().map(|row| (row, 1))))
            };
            let results = queries.iter().enumerate().map(view).collect();
            s.into_stream().per_task().count().sink("all", Collection::new().sink());
            results
        });
        let application = Application::new(4, pipeline);
        let write = |range: Range<usize>| {
            for (name, events) in [("e", &e), ("s", &s)] {
                let events = events.iter().enumerate().filter(|(at, _)| range.contains(at));
                events.for_each(|(at, event)| application.topics.write(name, at, event));
            }
        };
        write(0..e.len() - 5);
        let running = application.start(0..4);
        application.await_output();
        write(e.len() - 5..usize::MAX);
        running.stop().unwrap();
        for (name, partition) in ["e", "s"].into_iter().flat_map(|name| (0..PARTITIONS).map(move |at| (name, at))) {
            application.topics.write(name, partition, &event("z", LAST, 100_000));
        }
        application.finish(application.start(0..4), &cases);
    }
}

const GROUPS: &str = "select a, count(*) from s group by a";
/// An order of `t` moves to another task when it gets another shop of `u`.
const ORDERS: &str = "select t.key, u.c from t join u on t.a = u.key";

fn groups(groups: i64, count: usize) -> (String, Vec<String>) {
    (GROUPS.into(), by_time::sorted((0..groups).map(|a| format!("{a} {count}")).collect()))
}

/// Gives each of 40 orders one of ten shops, and returns the rows of `ORDERS`. Only the first task reads them.
fn move_orders(application: &Application, step: i64) -> (String, Vec<String>) {
    let shop = |order| (order + step) % 10;
    (0..10).for_each(|shop| application.topics.write("u", 0, &put(shop, &format!("shop-{shop}"), None)));
    (0..40).for_each(|order| application.topics.write("t", 0, &put(order, "", shop(order))));
    (ORDERS.into(), by_time::sorted((0..40).map(|order| format!("{order} shop-{}", shop(order))).collect()))
}

#[test]
fn no_task_has_much_more_than_its_share_of_the_groups() {
    let application = Application::new(4, of_views(vec![view("v", Form::Weighted, GROUPS)]));
    (0..1000).for_each(|a| application.topics.write("s", 0, &put(0, "", a)));
    application.finish(application.start(0..4), &[groups(1000, 1)]);
    assert!(application.shares(0).iter().all(|share| *share <= 350), "{:?}", application.shares(0));
}

#[test]
fn a_row_that_moves_to_another_task_stays_when_its_removal_comes_last() {
    let application = Application::new(4, of_views(vec![view("v", Form::TableIfKeyed, ORDERS)]));
    let (most, last) = (application.start(0..3), application.start(3..4));
    application.expect(&most, &[move_orders(&application, 0)]);
    last.stop_gracefully().unwrap();
    let (before, moved) = (application.shares(0), move_orders(&application, 1));
    wait_until(LIMIT, "some orders to move", || Ok((application.shares(0) != before).then_some(()))).unwrap();
    application.finish(application.start(3..4), &[moved]);
    most.stop_gracefully().unwrap();
}

#[test]
fn a_view_that_has_gathered_its_rows_keeps_doing_so_and_others_spread() {
    let views = |name| of_views(vec![view("g", Form::Weighted, GROUPS), view(name, Form::TableIfKeyed, ORDERS)]);
    let mut application = Application::new(1, views("v"));
    for (step, tasks, is_rescaled) in [(0, 1, false), (1, 4, true), (2, 4, false), (3, 3, true), (4, 3, false)] {
        if is_rescaled {
            application.rescale(tasks);
        }
        if step == 2 {
            application.pipeline = views("renamed_v");
        }
        application.renamed = (step == 2).then_some(["v", "renamed_v"]);
        (0..50).for_each(|a| application.topics.write("s", a as usize, &put(0, "", a)));
        let running = application.start(0..tasks);
        application.expect(&running, &[groups(50, step as usize + 1), move_orders(&application, step)]);
        assert!(!application.shares(0).contains(&0), "{:?}", application.shares(0));
        let has_gather = |task: &Running| task.graph().iter().any(|part| part.name.ends_with("v.sql-1-join-0"));
        assert!(running.tasks().values().all(|task| has_gather(task) == (tasks > 1)));
        running.stop_gracefully().unwrap();
    }
}
