//! A pipeline inside a service: calls of other services, futures, and the ways past a record that fails.

mod answers;
mod backlog;
mod bad_requests;
mod calls;
mod clusters;
mod futures;
mod idle;
mod on_call;
mod outages;
mod overload;
mod poison;
mod real_time;
mod requests;
mod starts;
mod store;
mod table_loads;
mod trailing;
mod upgrades;
mod wrong_clocks;

use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex};

use millpond::calls::Calls;
use millpond::orders::{self, Order};
use millpond::prelude::*;
use millpond::source::{Pusher, channel};
use millpond::{Builder, Result, StateBackend};
use millpond_testkit::Collection;
use serde::de::DeserializeOwned;
use tokio::runtime::Runtime;

use crate::support::{Bench, LIMIT};

type Pair = (u64, u64);
type Pairs<'g> = DStream<'g, Pair>;

/// A runtime with a single thread.
fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap()
}

pub(crate) fn calls() -> Calls {
    static CALLS: LazyLock<Calls> = LazyLock::new(|| {
        let runtime = runtime();
        let calls = Calls::on(runtime.handle().clone()).timeout(LIMIT);
        std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
        calls
    });
    CALLS.clone()
}

/// Never gives the same answer twice: each is the number of requests so far.
#[derive(Clone, Default)]
struct Server(Arc<Mutex<(Vec<String>, bool)>>);

impl Server {
    fn ask(&self, request: impl ToString) -> std::future::Ready<Result<u64, &'static str>> {
        let (requests, is_down) = &mut *self.0.lock().unwrap();
        requests.push(request.to_string());
        std::future::ready(if *is_down { Err("it is down") } else { Ok(requests.len() as u64) })
    }

    fn requests(&self) -> Vec<String> {
        self.0.lock().unwrap().0.clone()
    }

    fn set_down(&self, is_down: bool) {
        self.0.lock().unwrap().1 = is_down;
    }

    /// Replaces each value by the answer for it.
    fn look_up<'g>(&self, pairs: Pairs<'g>, name: &str, calls: Calls) -> Pairs<'g> {
        let server = self.clone();
        pairs
            .map_async(name, calls, |pair| pair.1, move |value| server.ask(value))
            .map(|(pair, answer)| (pair.0, answer.unwrap()))
    }

    /// Returns each value with the id of its call.
    fn charge<'g>(&self, pairs: Pairs<'g>, calls: Calls) -> DStream<'g, (u64, String)> {
        let server = self.clone();
        let outcomes =
            pairs.call_after_commit("charge", calls, move |call| server.ask(format!("{} {}", call.request, call.id)));
        outcomes.map(|(call, _)| (call.request, call.id))
    }
}

fn sums(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.fold_state("sums", 0, |sum, value| sum + value)
}

/// Like `sums`, but panics at 0.
fn shares(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.fold_state("sums", 0, |sum, value| sum + value * value / value)
}

fn output<T: DeserializeOwned>(collection: &Collection, sink: &str) -> Vec<T> {
    let records = collection.committed(sink).into_iter().flat_map(|batch| batch.records);
    records.map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap()).collect()
}

/// A pipeline that reads pushed pairs. Dropping it is like a kill.
struct Life<'b> {
    bench: &'b Bench,
    running: Running,
    pusher: Pusher<Pair>,
}

impl<'b> Life<'b> {
    fn start(bench: &'b Bench, pipeline: &dyn Fn(Pairs<'_>)) -> Self {
        Life::with(bench, |builder| builder, pipeline)
    }

    fn with(bench: &'b Bench, settings: fn(Builder) -> Builder, pipeline: &dyn Fn(Pairs<'_>)) -> Self {
        let builder = bench.builder().state_backend(StateBackend::Memory).partitions(2).graceful_stop_timeout(LIMIT);
        let (pusher, source) = channel();
        let context = settings(builder.checkpoint_interval(minutes(60))).open(|graph| {
            pipeline(graph.source("in", source));
            Ok(())
        });
        Life { bench, running: context.unwrap().start().unwrap(), pusher }
    }

    /// Lets the next batch begin with these pairs, and returns its time.
    fn begin(&self, pairs: &[Pair]) -> BatchTime {
        pairs.iter().for_each(|pair| self.pusher.push_blocking(*pair).unwrap());
        let next = BatchTime::from_ms(self.running.progress().planned.as_ms() + 1000);
        self.bench.clock.advance(seconds(1));
        next
    }

    fn batch(&self, pairs: &[Pair]) -> &Self {
        self.running.await_committed(self.begin(pairs), LIMIT).unwrap();
        self
    }

    /// Returns the error that these pairs cause.
    fn error(&self, pairs: &[Pair]) -> String {
        self.begin(pairs);
        self.running.await_termination_for(LIMIT).unwrap_err().to_string()
    }
}

impl Drop for Life<'_> {
    fn drop(&mut self) {
        let _ = self.running.stop();
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert_eq!(parts.iter().find(|part| !text.contains(**part)), None, "{text}");
}

/// Returns the error of a pipeline that fails without new input, during its start or after it.
fn error_at_start(bench: &Bench, pipeline: &dyn Fn(Pairs<'_>)) -> String {
    let context = bench.builder().state_backend(StateBackend::Memory).open(|graph| {
        pipeline(graph.source("in", channel().1));
        Ok(())
    });
    context.and_then(|context| context.start()?.await_termination_for(LIMIT)).unwrap_err().to_string()
}

fn pond(bench: &Bench) -> PathBuf {
    bench.directory.path().join("pond")
}

fn outcomes(bench: &Bench) -> String {
    Vec::from_iter(orders::list(pond(bench)).unwrap().into_iter().map(|given| given.outcome.unwrap())).join("|")
}

fn values(records: &[MalformedRecord]) -> Vec<Pair> {
    records.iter().map(|record| serde_json::from_slice(record.value.as_ref().unwrap()).unwrap()).collect()
}

/// Returns the first sentence of the console.
fn verdict(running: &Running) -> String {
    let status =
        running.console().respond(&millpond::console::Request::get("/status").with_header("Host", "localhost"));
    serde_json::from_slice::<serde_json::Value>(&status.body).unwrap()["summary"]["verdict"]["sentence"].to_string()
}
