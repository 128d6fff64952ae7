//! Runs a pipeline under several schedules, and compares its final results.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use millpond::source::FedRecord;
use millpond::{Builder, Error, ErrorKind, Graph, Result};
use serde_json::{Value, json};

use super::TestPond;
use crate::Output;
use millpond::extend::GraphReplacements;

/// The year 2100, so that no record is from the future.
const START_MS: u64 = 4_102_444_800_000;
/// Number of batches after the last record: a few more than a partition needs to become idle by default.
const LAST_BATCHES: usize = 65;
/// Maximum number of crashes in a run.
const CRASHES: usize = 8;

#[derive(Clone, Copy, PartialEq)]
enum Schedule<'a> {
    Live,
    Backlog,
    Late(&'a str),
    Crashes,
}

/// Checks that downtime does not change the final results of a pipeline, and returns them by sink.
///
/// `input` has the records in the order of their arrival, each after the name of its source. They are fed one for each batch, as one
/// backlog, with each source out of reach until the others have ended, and with crashes. Of pairs that replace each other, such as the
/// updates of a table, the last one of each key counts. `settings` is as in [`TestPond::with`].
///
/// ```
/// use millpond::prelude::*;
/// use millpond_testkit::compare_schedules;
///
/// fn pipeline(graph: &Graph<'_>) -> millpond::Result<()> {
///     let words = graph.source("words", FileSource::directory("in")).map(|word| (word, 1_u64));
///     words.fold_state("counts", 0, |count, one| count + one).sink("out", FileSink::json("out"));
///     Ok(())
/// }
///
/// let results = compare_schedules(pipeline, |builder| builder, [("words", "tea"), ("words", "tea")])?;
/// assert_eq!(results["out"], [("tea", 2)]);
/// # Ok::<(), millpond::Error>(())
/// ```
///
/// # Errors
/// The first difference, the error of a batch, or that there are no results.
///
/// # Panics
/// If the pipeline cannot be opened or started.
pub fn compare_schedules<'a, R: Into<FedRecord>>(
    pipeline: impl Fn(&Graph<'_>) -> Result<()> + 'static,
    settings: impl Fn(Builder) -> Builder + 'static,
    input: impl IntoIterator<Item = (&'a str, R)>,
) -> Result<BTreeMap<String, Output>> {
    let input = Vec::from_iter(input.into_iter().map(|(source, record)| (source, record.into())));
    let (pipeline, settings, by_key) = (Rc::new(pipeline), Rc::new(settings), Rc::new(RefCell::new(Vec::new())));
    let run = |schedule, how: &str| -> Result<BTreeMap<String, Output>> {
        let (pipeline, settings, found) = (pipeline.clone(), settings.clone(), by_key.clone());
        let describe =
            move |graph: &Graph<'_>| pipeline(graph).map(|()| *found.borrow_mut() = graph.readers_of_replacements());
        let mut pond = TestPond::create(START_MS, describe, move |builder| settings(builder));
        pond.live_through(schedule, &input).map_err(|error| error.context(how))?;
        let results = pond.collection.sinks().into_iter().map(|sink| {
            let values = pond.output(&sink).values;
            let values = if by_key.borrow().contains(&sink) { newest(&values).unwrap_or(values) } else { values };
            (sink, Output { values })
        });
        Ok(results.collect())
    };
    let (live, sources) =
        (run(Schedule::Live, "record by record")?, BTreeSet::from_iter(input.iter().map(|(source, _)| *source)));
    let mut others = vec![(Schedule::Backlog, "as one backlog".to_owned())];
    others.extend(
        sources
            .iter()
            .filter(|_| sources.len() > 1)
            .map(|source| (Schedule::Late(source), format!("with `{source}` late"))),
    );
    others.push((Schedule::Crashes, "with crashes".to_owned()));
    for (schedule, how) in others {
        for ((sink, ours), theirs) in live.iter().zip(run(schedule, &how)?.values()) {
            let surplus = [surplus(ours, theirs), surplus(theirs, ours)];
            if surplus.iter().any(Option::is_some) {
                let [ours, theirs] = surplus.map(|value| value.unwrap_or_else(|| "nothing".to_owned()));
                let what = format!("sink `{sink}` has {ours} record by record, but {theirs} {how}");
                return Err(Error::new(ErrorKind::Program, what));
            }
        }
    }
    if live.values().all(|output| output.values.is_empty()) {
        return Err(Error::new(
            ErrorKind::Program,
            "no sink has a result to compare. If windows are open, add a later record",
        ));
    }
    Ok(live)
}

impl TestPond {
    /// Puts a source out of reach, or brings it back. Meanwhile its records wait, and it counts neither as idle nor as caught up.
    pub fn set_reachable(&mut self, source: &str, is_reachable: bool) -> &mut Self {
        self.feed.set_reachable(source, is_reachable);
        self
    }

    fn live_through(&mut self, schedule: Schedule<'_>, input: &[(&str, FedRecord)]) -> Result<()> {
        let late = if let Schedule::Late(source) = schedule { source } else { "" };
        self.set_reachable(late, false);
        for (number, (source, record)) in input.iter().enumerate() {
            self.feed(source, [record.clone()]);
            if schedule != Schedule::Backlog {
                self.try_tick()?;
            }
            if schedule == Schedule::Crashes && number.is_multiple_of(input.len().div_ceil(CRASHES)) {
                self.crash();
            }
        }
        self.set_reachable(late, true);
        (0..LAST_BATCHES).try_for_each(|_| self.try_tick())
    }
}

/// Returns the last pair of each key that still exists, with the value in place of a revision. `None`: these are no pairs.
fn newest(values: &[Value]) -> Option<Vec<Value>> {
    let mut rows = BTreeMap::new();
    for pair in values {
        let [key, row] = &pair.as_array()?[..] else { return None };
        let replaced = row["replaces"].as_array().filter(|_| row["timing"].is_string());
        replaced.into_iter().flatten().for_each(|window| _ = rows.remove(&json!([key[0], window]).to_string()));
        rows.insert(key.to_string(), json!([key, if replaced.is_some() { &row["value"] } else { row }]));
    }
    Some(rows.into_values().filter(|pair| !pair[1].is_null()).collect())
}

/// Returns the first value that `one` has more often than `other`.
fn surplus(one: &Output, other: &Output) -> Option<String> {
    let mut counts = BTreeMap::<String, i64>::new();
    for (output, weight) in [(one, 1), (other, -1)] {
        output.values.iter().for_each(|value| *counts.entry(value.to_string()).or_default() += weight);
    }
    one.values.iter().map(Value::to_string).find(|value| counts[value] > 0)
}
