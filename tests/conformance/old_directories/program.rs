//! The program that is killed and started again: one stateful operator between a receiver and a file sink.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millpond::sink::FileSink;
use millpond::source::{Pusher, channel};
use millpond::{BatchTime, DStream, Graph, Result, Running, State, StateBackend, StreamingContext, seconds};
use millpond_testkit::ManualClock;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// The input by batch. The process is killed after `e9` is logged; the next process gets `f1`.
pub(crate) const INPUT: [&str; 7] = ["a1 b2 a3", "b1 c5", "a2", "c1 d4", "a1", "b7 d1", "e9 f1"];

/// The operators that continue the state of version 0.1.
pub(crate) const OPERATORS: [&str; 19] = [
    "accumulator",
    "count_by_value_and_window",
    "count_by_window",
    "fold_state",
    "group_by_key_and_window",
    "initial_state",
    "map_with_state",
    "reduce_by_key_and_window",
    "reduce_by_key_and_window_incremental",
    "reduce_by_key_and_window_incremental_filtered",
    "reduce_by_window",
    "reduce_by_window_incremental",
    "state_snapshots",
    "timeout",
    "update_active_by_key",
    "update_active_by_key_with",
    "update_state_by_key",
    "update_state_by_key_with",
    "window",
];

/// Builds the pipeline of an operator. `name` is the name of its state.
fn pipeline<'g>(
    graph: &Graph<'g>,
    operator: &str,
    name: &str,
    input: DStream<'g, (String, i64)>,
) -> DStream<'g, String> {
    let (length, slide) = (seconds(3), seconds(1));
    let sum = |a: i64, b: i64| a + b;
    let less = |a: i64, b: i64| a - b;
    let times = |time: BatchTime, new: usize, old: Option<Vec<u64>>| {
        let mut times = old.unwrap_or_default();
        times.extend(std::iter::repeat_n(time.as_ms(), new));
        Some(times)
    };
    let add = |_: BatchTime, key: &String, value: Option<i64>, state: &mut State<'_, i64>| {
        let total = state.get().copied().unwrap_or(0) + value.unwrap_or(0);
        if !state.is_timing_out() {
            state.update(total);
        }
        Some((key.clone(), total))
    };
    let given = || [("a".to_owned(), 100), ("z".to_owned(), 26)];
    let values = |input: DStream<'g, (String, i64)>| input.map(|(_, value)| value);
    match operator {
        "accumulator" => {
            let records = graph.accumulator(name);
            text(input.inspect(move |_| records.add(1)))
        }
        "count_by_value_and_window" => text(input.map(|(key, _)| key).count_by_value_and_window(name, length, slide)),
        "count_by_window" => text(input.count_by_window(name, length, slide)),
        "fold_state" => text(input.fold_state(name, 0, sum)),
        "group_by_key_and_window" => text(input.group_by_key_and_window(name, length, slide)),
        "initial_state" => text(input.map_with_state(name, add).initial_state(given())),
        "map_with_state" => text(input.map_with_state(name, add)),
        "reduce_by_key_and_window" => text(input.reduce_by_key_and_window(name, i64::max, length, slide)),
        "reduce_by_key_and_window_incremental" => {
            text(input.reduce_by_key_and_window_incremental(name, sum, less, length, slide))
        }
        "reduce_by_key_and_window_incremental_filtered" => {
            let keep = |_: &String, sum: &i64| *sum > 0;
            text(input.reduce_by_key_and_window_incremental_filtered(name, sum, less, keep, length, slide))
        }
        "reduce_by_window" => text(values(input).reduce_by_window(name, i64::max, length, slide)),
        "reduce_by_window_incremental" => {
            text(values(input).reduce_by_window_incremental(name, sum, less, length, slide))
        }
        "state_snapshots" => {
            let states = input.map_with_state(name, add).timeout(seconds(2)).initial_state(given());
            text(states.state_snapshots::<String, i64>())
        }
        "timeout" => text(input.map_with_state(name, add).timeout(seconds(2))),
        "update_active_by_key" => {
            text(input.update_active_by_key(name, |new, old: Option<i64>| Some(old.unwrap_or(0) + new.sum())))
        }
        "update_active_by_key_with" => {
            text(input.update_active_by_key_with(name, move |time, _, new, old| times(time, new.count(), old)))
        }
        "update_state_by_key" => {
            text(input.update_state_by_key(name, |new, old: Option<i64>| Some(old.unwrap_or(0) + new.sum())))
        }
        "update_state_by_key_with" => {
            text(input.update_state_by_key_with(name, move |time, _, new, old| times(time, new.count(), old)))
        }
        "window" => text(input.window(name, length, slide)),
        other => panic!("there is no pipeline for {other}"),
    }
}

fn text<T: Debug + Send + 'static>(stream: DStream<'_, T>) -> DStream<'_, String> {
    stream.map(|record| format!("{record:?}"))
}

/// The running program, on a manual clock.
pub(crate) struct Program {
    pub(crate) running: Running,
    clock: Arc<ManualClock>,
    pusher: Pusher<(String, i64)>,
}

impl Program {
    /// Opens what is in the directory, without `accept_changed_program()`.
    pub(crate) fn start(directory: &Path, operator: &str, name: &str, now_ms: u64) -> Result<Program> {
        let clock = Arc::new(ManualClock::at_ms(now_ms));
        let builder = StreamingContext::builder("fixture")
            .directory(directory.join("pond"))
            // As the fixtures have it.
            .state_backend(StateBackend::Memory)
            .clock(clock.clone())
            .checkpoint_interval(seconds(3))
            .partitions(2)
            .threads(1)
            .verify_in_background(false);
        let (pusher, source) = channel();
        let context = builder.open(|graph| {
            let input = graph.source("input", source);
            pipeline(graph, operator, name, input).sink("out", FileSink::text(directory.join("out")));
            Ok(())
        })?;
        Ok(Program { running: context.start()?, clock, pusher })
    }

    /// Runs batches with this input, the first of them at second `first`, and waits until each is committed.
    pub(crate) fn run(&self, first: u64, input: &[&str]) -> Result<()> {
        (first..).zip(input).try_for_each(|(batch, records)| {
            self.push_batch(records)?;
            self.running.await_committed(BatchTime::from_ms(batch * 1000), LIMIT)
        })
    }

    /// Pushes the input of a batch, and ends the batch.
    pub(crate) fn push_batch(&self, records: &str) -> Result<()> {
        self.push(records)?;
        self.clock.advance(seconds(1));
        Ok(())
    }

    /// Pushes records such as `a1 b2`. Returns when they are in the log.
    pub(crate) fn push(&self, records: &str) -> Result<()> {
        records.split_whitespace().try_for_each(|record| {
            let (key, value) = record.split_at(1);
            self.pusher.push_blocking((key.to_owned(), value.parse().expect("a number")))
        })
    }

    /// Stops the program, and returns its results.
    pub(crate) fn stop(self, directory: &Path) -> Result<Results> {
        let accumulators = self.running.accumulators();
        self.running.stop()?;
        Ok(Results { batches: committed(directory), accumulators })
    }
}

/// Everything that the program has committed.
#[derive(Debug, PartialEq)]
pub(crate) struct Results {
    /// The lines of each batch, sorted, because their order within a batch is not defined.
    pub(crate) batches: BTreeMap<String, Vec<String>>,
    accumulators: BTreeMap<String, i64>,
}

/// Reads the output of all committed batches.
pub(crate) fn committed(directory: &Path) -> BTreeMap<String, Vec<String>> {
    let entries = |path: &Path| fs::read_dir(path).expect("a directory").map(|entry| entry.expect("an entry"));
    let lines = |batch: &Path| {
        let parts = entries(batch).map(|part| fs::read_to_string(part.path()).expect("text"));
        let mut lines: Vec<String> =
            parts.flat_map(|part| part.lines().map(str::to_owned).collect::<Vec<_>>()).collect();
        lines.sort();
        lines
    };
    entries(&directory.join("out"))
        .map(|entry| (entry.file_name().into_string().expect("ASCII"), entry.path()))
        .filter(|(name, _)| name.starts_with("batch-"))
        .map(|(name, path)| (name, lines(&path)))
        .collect()
}
