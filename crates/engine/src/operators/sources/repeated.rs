//! Drops the records of a source whose id has come before (H26).
//!
//! Only the ids pass through keyed state. The records keep their partitions and their order, so the result is still the stream of
//! a source. Ids expire by the times at which later ones were received: a repetition can wait for its batch for any time.

use std::sync::Arc;
use std::time::Duration;

use crate::compute::rdd::{Rdd, SourceRdd};
use crate::graph::Graph;
use crate::graph::run::BatchRun;
use crate::graph::scope::Scope;
use crate::graph::source::Partitions;
use crate::graph::stream::{DStream, Node};
use crate::graph::upstream::Upstream;
use crate::operators::state::map_with_state::State;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::{RecordId, SourceOutput, SourcePartition};
use millpond_connector::time::BatchTime;

/// The ids that expire within such a period are deleted together.
pub(crate) const STEP_MS: u64 = 10_000;
/// Keeps sums of times from overflowing.
const NEVER_MS: u64 = 1 << 53;

/// A record with an id.
#[derive(Clone, Copy)]
struct Arrival {
    partition: usize,
    /// Among the ids of the partition.
    index: usize,
    received_ms: u64,
}

type Arrivals = Arc<Vec<(String, Arrival)>>;

/// Finds the repetitions in the batches of one source.
pub(crate) struct Repeated {
    source: Arc<str>,
    /// Puts out the repetitions among the arrivals. `None` if another task has the ids.
    repetitions: Option<Node<Arrival>>,
    arrivals_memo: usize,
    result_memo: usize,
    flags_memo: usize,
    retention_ms: u64,
}

impl Repeated {
    /// Adds the state of the ids. `scope` says which tasks have it.
    pub(crate) fn new(graph: &Graph<'_>, source: &Arc<str>, retention: Duration, scope: Scope) -> Self {
        let retention_ms = retention.as_millis().min(NEVER_MS.into()) as u64;
        if retention_ms == 0 {
            graph.fail(format!("the id_retention of source `{source}` must be at least 1 ms"));
        }
        let (arrivals_memo, is_here) = (graph.next_memo(), !graph.is_elsewhere(&scope));
        let arrivals = move |run: &BatchRun| run.once(arrivals_memo, || Ok(Arrivals::default()));
        let ids = DStream::new(graph.clone(), source.clone(), Upstream::source(source.clone()), move |run| {
            Ok(Rdd::of_partitions(run.env.clone(), vec![arrivals(run)?.to_vec()]))
        });
        graph.with_program(|parts| parts.state.companions.push((source.to_string(), ".ids")));
        let repetitions = ids.in_scope(scope).map_with_clock(
            (&format!("{source}.ids"), &format!("retention {retention_ms} ms")),
            STEP_MS,
            move |run| Ok(clock_ms(run, &arrivals(run)?)),
            move |batch, _, arrival, until| repetition(batch, arrival, until, retention_ms),
        );
        let repetitions = is_here.then_some(repetitions.hidden().node());
        Repeated {
            source: source.clone(),
            repetitions,
            arrivals_memo,
            result_memo: graph.next_memo(),
            flags_memo: graph.next_memo(),
            retention_ms,
        }
    }

    /// Returns the partitions of a batch without the repetitions.
    pub(crate) fn remove<T: 'static>(
        &self,
        run: &Arc<BatchRun>,
        input: &[Arc<dyn SourcePartition<T>>],
    ) -> Result<Partitions<T>> {
        run.once(self.result_memo, || {
            let (mut ids, mut kept): (Partitions<_>, Partitions<T>) = (Vec::new(), Vec::new());
            for all in input {
                ids.push(Arc::new(Ids(ids.len(), all.clone())));
            }
            for repeated in self.flags(run, ids)? {
                kept.push(Arc::new(Without(input[kept.len()].clone(), repeated)));
            }
            Ok(kept)
        })
    }

    /// Returns the ids of a batch whose source has been read. A new one has the time until which it is remembered.
    pub(crate) fn of_batch(&self, run: &BatchRun) -> Result<Vec<(String, Option<u64>)>> {
        let repeated: Vec<Vec<bool>> = run.once(self.flags_memo, || Ok(Vec::new()))?;
        let until = |of: &Arrival| {
            (!repeated[of.partition][of.index]).then(|| until_ms(run.env.batch, of.received_ms, self.retention_ms))
        };
        Ok(self.arrivals(run)?.iter().map(|(id, arrival)| (id.clone(), until(arrival))).collect())
    }

    /// Returns the time up to which ids expire in that batch.
    pub(crate) fn clock_ms(&self, run: &BatchRun) -> Result<u64> {
        Ok(clock_ms(run, &self.arrivals(run)?))
    }

    fn arrivals(&self, run: &BatchRun) -> Result<Arrivals> {
        run.once(self.arrivals_memo, || Ok(Arrivals::default()))
    }

    fn flags(&self, run: &Arc<BatchRun>, ids: Partitions<(String, Arrival)>) -> Result<Vec<Vec<bool>>> {
        run.once(self.flags_memo, || self.find(run, ids))
    }

    /// Returns for each id of each partition whether it is a repetition.
    fn find(&self, run: &Arc<BatchRun>, partitions: Partitions<(String, Arrival)>) -> Result<Vec<Vec<bool>>> {
        let mut repeated = vec![Vec::new(); partitions.len()];
        let ids = Rdd::new(
            run.env.clone(),
            SourceRdd {
                label: self.source.clone(),
                partitions,
                refused: None,
                screen: None,
                refuses_placeholders: false,
            },
        );
        let arrivals: Arrivals = run.once(self.arrivals_memo, || ids.collect().map(Arc::new))?;
        if arrivals.is_empty() {
            return Ok(repeated);
        }
        let Some(repetitions) = &self.repetitions else {
            let what = format!(
                "source `{}` must give its records with ids to the first task, which remembers them",
                self.source
            );
            return Err(Error::new(ErrorKind::Program, what));
        };
        arrivals.iter().for_each(|(_, arrival)| repeated[arrival.partition].push(false));
        repetitions.rdd(run)?.collect()?.iter().for_each(|arrival| repeated[arrival.partition][arrival.index] = true);
        Ok(repeated)
    }
}

fn clock_ms(run: &BatchRun, arrivals: &Arrivals) -> u64 {
    arrivals.iter().map(|(_, of)| of.received_ms).fold(run.env.batch.as_ms(), u64::min)
}

fn until_ms(batch: BatchTime, received_ms: u64, retention_ms: u64) -> u64 {
    received_ms.max(batch.as_ms()).min(NEVER_MS) + retention_ms
}

pub(crate) fn timer_ms(until_ms: u64) -> u64 {
    (until_ms + 1).next_multiple_of(STEP_MS)
}

/// Returns an arrival if its id is remembered. Where the clocks of batch and receiver differ, the one that remembers longer counts.
fn repetition(
    batch: BatchTime,
    arrival: Option<Arrival>,
    until: &mut State<'_, u64>,
    retention_ms: u64,
) -> Option<Arrival> {
    let Some(Arrival { received_ms, .. }) = arrival else {
        until.remove();
        return None;
    };
    if let Some(&until_ms) = until.get() {
        if received_ms.min(batch.as_ms()) <= until_ms {
            return arrival;
        }
        until.cancel_timer(timer_ms(until_ms));
    }
    let until_ms = until_ms(batch, received_ms, retention_ms);
    until.update(until_ms);
    until.set_timer(timer_ms(until_ms));
    None
}

/// The ids of the partition with this number.
struct Ids<T>(usize, Arc<dyn SourcePartition<T>>);

impl<T> SourcePartition<(String, Arrival)> for Ids<T> {
    fn compute(&self, out: &mut dyn SourceOutput<(String, Arrival)>) -> Result<()> {
        out.records(arrivals(self.0, self.1.ids()?))
    }

    fn records(&self) -> u64 {
        self.1.records()
    }
}

/// A partition without the records whose ids have a flag.
struct Without<T>(Arc<dyn SourcePartition<T>>, Vec<bool>);

impl<T> SourcePartition<T> for Without<T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        self.0.compute_without(&self.1, out)
    }

    fn records(&self) -> u64 {
        self.0.records() - count_repeated(&self.1)
    }
}

fn count_repeated(flags: &[bool]) -> u64 {
    flags.iter().filter(|is_repeated| **is_repeated).count() as u64
}

fn arrivals(partition: usize, ids: Vec<RecordId>) -> Vec<(String, Arrival)> {
    let arrival = |(index, RecordId { id, received_ms })| (id, Arrival { partition, index, received_ms });
    ids.into_iter().enumerate().map(arrival).collect()
}
