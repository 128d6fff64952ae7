//! The pipeline of the simulated application, according to its current program.

use std::convert::Infallible;
use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millpond::sink::Records;
use millpond::stream::{DStream, State};
use millpond::{BatchTime, Graph, Result};

use super::draws::DRAWS;
use super::events::EVENTS;
use super::plan::Plan;
use super::sinks::Boxed;
use super::sources::{InputSource, PushedSource};
use super::world::World;
use crate::broken::BrokenSink;
use crate::program::{Name, Operator, Program};

/// The two possible names of each part, by its kind.
pub(super) const INPUT: [Name; 2] = ["input", "lines"];
pub(super) const PUSHED: [Name; 2] = ["pushed", "given"];
pub(super) const COUNTS: [Name; 2] = ["totals", "sums"];
pub(super) const RECENT: [Name; 2] = ["recent", "lately"];
pub(super) const QUIET: [Name; 2] = ["quiet", "silent"];
/// A sink with the same input as `copy`.
pub(super) const LATE: [Name; 2] = ["late", "later"];

/// All possible sinks. Every program has `copy`, which receives all records, and the expected output of the others
/// follows from it.
pub(super) const SINKS: [Name; 11] = [
    "copy",
    LATE[0],
    LATE[1],
    "counts",
    "recent-out",
    "quiet-out",
    EVENTS[0],
    EVENTS[1],
    EVENTS[2],
    DRAWS[0],
    DRAWS[1],
];

/// Kinds of operators, with their names and sinks.
pub(super) const OPERATORS: [(&str, [Name; 2], Name); 3] =
    [("counts", COUNTS, "counts"), ("window", RECENT, "recent-out"), ("timeout", QUIET, "quiet-out")];

/// Length of the window, in slides.
pub(super) const WINDOW_SLIDES: u64 = 3;
/// Timeout of a key, in batch intervals of the first program.
pub(super) const TIMEOUT_BATCHES: u64 = 4;

/// Returns an operator of this kind, as in the first program.
pub(super) fn operator(kind: &'static str) -> Operator {
    Operator {
        kind,
        version: 1,
        state: if kind == "counts" { "u64" } else { "i64" },
        migrates: None,
        is_window: kind == "window",
        every_batch: kind == "timeout",
    }
}

/// Returns the program of the first start: the counts, and operators of these kinds.
pub(super) fn first_program(plan: &Plan) -> Program {
    let kinds = OPERATORS.iter().filter(|(kind, ..)| *kind == "counts" || plan.operators.contains(kind));
    let mut program = Program {
        sources: vec![(INPUT[0], "input"), (PUSHED[0], "pushed")],
        sinks: [("copy", None)].into(),
        interval_ms: plan.interval_ms,
        partitions: 2,
        ..Program::default()
    };
    for (kind, names, sink) in kinds {
        program.operators.insert(names[0], operator(kind));
        program.sinks.insert(sink, Some(names[0]));
    }
    if plan.draws {
        program.sinks.extend(DRAWS.map(|sink| (sink, Some("lottery"))));
    }
    if plan.events {
        program.sinks.extend(EVENTS.map(|sink| (sink, Some("events"))));
    }
    program
}

impl World {
    /// Builds the graph of the current program.
    pub(super) fn describe(&self, graph: &Graph<'_>) -> Result<()> {
        let program = &self.program;
        let source = |(name, kind): &(Name, &str)| match *kind {
            "input" => {
                let input = graph.source(name, InputSource::new(&self.input));
                if self.plan.events {
                    self.describe_events(input.clone());
                }
                input
            }
            _ => graph.source(name, PushedSource::new(&self.producers, &self.scheduler)),
        };
        let all = graph.union(program.sources.iter().map(source));
        let failing = self.failing.clone();
        let all = all.map(move |record| {
            if failing.load(Ordering::Relaxed) > 0 {
                failing.fetch_sub(1, Ordering::Relaxed);
                // Panics without printing a message.
                std::panic::resume_unwind(Box::new("the simulation wants this function to panic".to_owned()));
            }
            record
        });
        let words = all.clone().map(|record: String| (super::world::word(&record).to_owned(), 1_i64));
        for (name, operator) in &program.operators {
            let sink = program.sinks.iter().find(|(_, of)| **of == Some(*name)).map_or("", |(sink, _)| *sink);
            let out = self.operate(name, operator, words.clone());
            self.put(out, sink);
        }
        for (sink, _) in program.sinks.iter().filter(|(_, of)| of.is_none()) {
            self.put(all.clone(), sink);
        }
        if self.plan.draws {
            self.describe_draws(all);
        }
        Ok(())
    }

    /// Adds the batch to each value, because several batches may share a commit.
    pub(super) fn put(&self, values: DStream<'_, String>, sink: Name) {
        let to = BrokenSink::new(Boxed { sink: self.outside.sink(sink), may_be_left_out: self.plan.leaves_out });
        values.sink_records(sink, to, |value: &String, at: BatchTime, out: &mut Records| {
            out.push(None, Some(format!("{} {value}", at.as_ms()).as_bytes()));
            Ok::<(), Infallible>(())
        });
    }

    fn operate<'g>(&self, name: Name, operator: &Operator, words: DStream<'g, (String, i64)>) -> DStream<'g, String> {
        let interval = Duration::from_millis(self.program.interval_ms);
        match operator.kind {
            "window" => {
                let (length, keep) = (WINDOW_SLIDES as u32 * interval, |_: &String, n: &i64| *n > 0);
                words
                    .reduce_by_key_and_window_incremental_filtered(
                        name,
                        |a, b| a + b,
                        |a, b| a - b,
                        keep,
                        length,
                        interval,
                    )
                    .map(line)
            }
            "timeout" => words
                .map_with_state(name, count_until_quiet)
                .timeout(TIMEOUT_BATCHES as u32 * Duration::from_millis(self.first_interval_ms()))
                .map(line),
            _ if operator.state == "u64" => words
                .map(|(word, n)| (word, n as u64))
                .update_active_by_key(name, |ones, total| Some(total.unwrap_or(0_u64) + ones.sum()))
                .map(line),
            _ => {
                let counts =
                    words.update_active_by_key(name, |ones, total: Option<i64>| Some(total.unwrap_or(0) + ones.sum()));
                match operator.migrates {
                    None => counts.map(line),
                    Some(_) => counts.schema(operator.version, |stored: u64| stored as i64).map(line),
                }
            }
        }
    }
}

/// Counts a word. When it has not occurred for a while, outputs how often it did.
#[expect(clippy::ptr_arg, reason = "what the operator calls it with")]
fn count_until_quiet(
    _: BatchTime,
    word: &String,
    one: Option<i64>,
    count: &mut State<'_, i64>,
) -> Option<(String, i64)> {
    let so_far = count.get().copied().unwrap_or(0);
    match one {
        Some(one) => {
            count.update(so_far + one);
            None
        }
        None => Some((word.clone(), so_far)),
    }
}

fn line<N: Display>((word, n): (String, N)) -> String {
    format!("{word} {n}")
}
