//! Answers, effects, orders and outages in a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use millpond::source::PartitionedSource;
use millpond::{ClusterStatus, Feed, Running};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;

use super::store::Store;
use super::*;
use crate::cluster::event_time::Clicks;
use crate::cluster::faulty_store::Objects;
use crate::support::until;
use millpond::extend::ClusterStatusOrders;

struct Application {
    bench: Bench,
    storage: ClusterStorage,
    clicks: Clicks,
}

impl Application {
    fn new(followers: usize) -> Self {
        let mut storage = ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new());
        (storage.count, storage.member.followers) = (2, followers);
        Application { bench: Bench::new(), storage, clicks: Clicks::of(["a".into()]) }
    }

    fn start(&self, machine: &str, pipeline: impl Fn(Pairs<'_>, &Collection) + Send + Sync + 'static) -> Running {
        self.start_with(self.storage.clone(), machine, pipeline)
    }

    fn start_with(
        &self,
        storage: ClusterStorage,
        machine: &str,
        pipeline: impl Fn(Pairs<'_>, &Collection) + Send + Sync + 'static,
    ) -> Running {
        let (clicks, out) = (self.clicks.clone(), self.bench.collection.clone());
        let builder = StreamingContext::builder("pay").directory(self.bench.directory.path().join(machine));
        let builder =
            builder.batch_interval(milliseconds(50)).threads(1).partitions(2).state_backend(StateBackend::Memory);
        let context = builder.checkpoint_interval(minutes(60)).cluster(storage).open(move |graph| {
            let clicks = clicks.clone();
            pipeline(graph.source("in", PartitionedSource::new("clicks", move || Ok(clicks.clone())).json()), &out);
            Ok(())
        });
        runtime().block_on(context.unwrap().start_async()).unwrap()
    }

    fn output<T: DeserializeOwned>(&self, sink: &str) -> Vec<T> {
        (0..2).flat_map(|task| output(&self.bench.collection, &format!("{sink}/{task}"))).collect()
    }
}

#[test]
fn a_follower_and_a_new_machine_have_the_answers_and_the_ids_of_the_owner() {
    let (app, risk, bank, feed) = (Application::new(1), Server::default(), Server::default(), Feed::new(100));
    let start = |machine| {
        let (risk, bank, feed) =
            (risk.clone(), bank.clone(), if machine == "last" { feed.clone() } else { Feed::new(0) });
        app.start(machine, move |pairs, out| {
            let answered = risk.look_up(pairs, "risk", calls()).shuffle("by-key");
            answered.clone().sink("answered", out.sink());
            let outcomes = bank.charge(answered, calls());
            outcomes.clone().sink("out", out.sink());
            outcomes.per_task().publish(&feed);
        })
    };
    bank.set_down(true);
    let (first, second) = (start("first"), start("second"));
    until("followers", || {
        first.tasks().len() == 1 && first.status().tasks.iter().all(|task| task.followers.len() == 1)
    });
    (0..8).for_each(|key| app.clicks.add("a", (key, key)));
    until("all charges", || BTreeSet::from_iter(bank.requests()).len() == 8);
    let asked = risk.requests().len();
    first.stop().unwrap();
    second.await_tasks(2, LIMIT).and_then(|()| second.stop()).unwrap();
    bank.set_down(false);
    let (mut published, last) = (feed.subscribe(), start("last"));
    until("all outcomes", || app.output::<(u64, String)>("out").len() >= 8);
    let outcomes = runtime().block_on(async {
        last.stop_gracefully_async().await.and(last.terminated().await).unwrap();
        let mut outcomes = BTreeMap::new();
        while let Some(outcome) = published.recv().await {
            outcomes.extend(outcome);
        }
        outcomes
    });
    assert_eq!((risk.requests().len(), app.output::<(u64, String)>("out").len()), (asked, 8));
    assert!(app.output::<Pair>("answered").iter().all(|(_, answer)| outcomes.contains_key(answer)));
    assert_eq!(
        BTreeSet::from_iter(outcomes.iter().map(|(value, id)| format!("{value} {id}"))),
        BTreeSet::from_iter(bank.requests())
    );
}

#[test]
fn an_order_gets_a_task_past_a_shuffled_record_and_the_next_machine_skips_it_too() {
    let app = Application::new(0);
    let start = |machine| {
        app.start(machine, |pairs, out| {
            pairs.graph().dead_letters(0).sink("dead", out.sink());
            shares(pairs.shuffle("by-key")).sink("out", out.sink());
        })
    };
    [1, 0, 2].into_iter().for_each(|value| app.clicks.add("a", (1, value)));
    let error = start("first").await_termination().unwrap_err().to_string();
    let task = error.split_once("millpond skip HOST:PORT/pay --task ").expect(&error).1[..1].parse().unwrap();
    ClusterStatus::give(&*app.storage.tasks, "pay", task, Order::SkipFailing { at_most: 1 }).unwrap();
    for (machine, sum) in [("second", 7), ("third", 11)] {
        app.clicks.add("a", (1, 4));
        let running = start(machine);
        until("the sum", || app.output::<Pair>("out").last() == Some(&(1, sum)));
        running.stop().unwrap();
    }
    assert_has(
        &ClusterStatus::orders(&*app.storage.tasks, "pay").unwrap()[0].to_string(),
        &["Skipped 1: operator `by-key`"],
    );
    assert_eq!(
        Vec::from_iter(app.output::<MalformedRecord>("dead").into_iter().flat_map(|record| record.value)),
        [b"[1,0]"]
    );
}

#[test]
fn a_bad_row_of_a_table_becomes_a_dead_letter_in_the_task_that_keeps_it() {
    let app = Application::new(0);
    let running = app.start("only", |pairs, out| {
        pairs.graph().dead_letters(5).sink("dead", out.sink());
        let updates = pairs.map_values(Some).to_table("parts").updates();
        updates.map(|(key, parts)| (key, 6 / parts.unwrap_or(1))).sink("out", out.sink());
    });
    [(1, 0), (2, 3)].into_iter().for_each(|pair| app.clicks.add("a", pair));
    let counts = || (app.output::<Pair>("out").len(), app.output::<MalformedRecord>("dead").len());
    until("both rows", || counts() == (1, 1));
    assert_eq!(app.output::<Pair>("out"), [(2, 2)]);
    running.stop().unwrap();
}

#[test]
fn tasks_wait_through_an_outage_and_serve_their_state_and_each_console_says_so() {
    let (app, server) = (Application::new(0), Server::default());
    let both = [0, 1].map(|task| {
        let (storage, server) = (ClusterStorage { only: Some(task..task + 1), ..app.storage.clone() }, server.clone());
        app.start_with(storage, &format!("machine-{task}"), move |pairs, out| {
            let server = if task == 0 { server.clone() } else { Server::default() };
            sums(pairs.gather("all")).served().sink("out", Store(out.sink(), server));
        })
    });
    let verdicts = || {
        both.each_ref().map(|running| {
            let request = millpond::console::Request::get("/cluster").with_header("Host", "localhost");
            let page: serde_json::Value = serde_json::from_slice(&running.console().respond(&request).body).unwrap();
            page["overview"]["verdict"].to_string()
        })
    };
    let state = both[0].state::<u64, u64>("sums").unwrap();
    app.clicks.add("a", (1, 1));
    until("the first sum", || state.get(&1).is_ok_and(|sum| sum == Some(1)));
    server.set_down(true);
    let (before, task) = (server.requests().len(), both[0].tasks().remove(&0).unwrap());
    app.clicks.add("a", (1, 2));
    until("more attempts than a failure gets", || server.requests().len() >= before + 6);
    assert!(!task.await_termination_for(Duration::ZERO).unwrap());
    assert_eq!(state.get(&1).unwrap(), Some(1));
    until("both verdicts", || verdicts().iter().all(|verdict| verdict.contains("it is down")));
    verdicts().iter().for_each(|verdict| assert_has(verdict, &["\"bad\"", "Task 0 has waited", "sink `out`"]));
    server.set_down(false);
    until("the end of the wait", || verdicts().iter().all(|verdict| verdict.contains("\"good\"")));
    until("the second sum", || state.get(&1).unwrap() == Some(3));
    assert_eq!(app.output::<Pair>("out"), [(1, 1), (1, 3)]);
    both.iter().for_each(|running| running.stop().unwrap());
}

#[test]
fn a_task_with_followers_waits_through_an_outage_too() {
    let (app, server) = (Application::new(1), Server::default());
    let of_sink = server.clone();
    let running = app.start_with(ClusterStorage { count: 1, ..app.storage.clone() }, "only", move |pairs, out| {
        sums(pairs).served().sink("out", Store(out.sink(), of_sink.clone()));
    });
    let state = running.state::<u64, u64>("sums").unwrap();
    app.clicks.add("a", (1, 1));
    until("the first sum", || state.get(&1).is_ok_and(|sum| sum == Some(1)));
    let task = running.tasks().remove(&0).unwrap();
    server.set_down(true);
    let before = server.requests().len();
    app.clicks.add("a", (1, 2));
    until("more attempts than a failure gets", || server.requests().len() >= before + 6);
    assert!(!task.await_termination_for(Duration::ZERO).unwrap());
    assert_eq!(state.get(&1).unwrap(), Some(1));
    server.set_down(false);
    until("the second sum", || state.get(&1).unwrap() == Some(3));
    running.stop().unwrap();
}

#[test]
fn the_status_names_the_error_of_a_source_an_upload_and_a_deletion() {
    let (place, input, uploads) = (tempfile::tempdir().unwrap(), Objects::default(), Objects::default());
    let builder = StreamingContext::builder("pay").directory(place.path()).batch_interval(milliseconds(50));
    let builder = builder.checkpoint_interval(milliseconds(100)).state_backend(StateBackend::Memory);
    let files = input.clone();
    let context = builder.cluster(ClusterStorage::new(MemoryTasks::new(), uploads.clone())).open(move |graph| {
        sums(graph.source("in", FileSource::store(files.clone()).json())).served().discard();
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    running.await_ready(LIMIT).unwrap();
    let says = |what: &str| running.status().to_string().contains(what);
    uploads.is_away.store(true, Ordering::Relaxed);
    until("the upload", || says("for the upload of a checkpoint") && says("the object store is away"));
    until("the metric", || !running.prometheus().contains("millpond_outage_seconds{application=\"pay\"} 0\n"));
    uploads.is_away.store(false, Ordering::Relaxed);
    until("its end", || running.status().tasks[0].trouble.is_none());
    uploads.denies_deletes.store(true, Ordering::Relaxed);
    until("the deletion", || says("for the deletion of old checkpoints") && says("access denied"));
    uploads.denies_deletes.store(false, Ordering::Relaxed);
    until("its end", || running.status().tasks[0].trouble.is_none());
    input.is_away.store(true, Ordering::Relaxed);
    until("the source", || says("Task 0 has an error in source `in`: the object store is away"));
    running.stop().unwrap();
}
