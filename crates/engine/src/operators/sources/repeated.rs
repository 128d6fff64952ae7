//! Drops the records of a source whose id has come before (H26).
//!
//! Only the ids pass through keyed state. The records keep their partitions and their order, so the result is still the stream of
//! a source. Ids expire by the times at which later ones were received: a repetition can wait for its batch for any time.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::compute::rdd::{Rdd, SourceRdd};
use crate::graph::Graph;
use crate::graph::run::BatchRun;
use crate::graph::scope::Scope;
use crate::graph::source::Partitions;
use crate::graph::stream::{DStream, Node};
use crate::graph::upstream::Upstream;
use crate::operators::calls::CallBook;
use crate::operators::state::map_with_state::State;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::{RecordId, RequestDigest, SourceOutput, SourcePartition};
use millpond_connector::time::BatchTime;

/// Follows the name of a source in that of its ids.
pub(crate) const IDS: &str = ".ids";
/// The ids that expire within such a period are deleted together.
pub(crate) const STEP_MS: u64 = 10_000;
/// Keeps sums of times from overflowing.
const NEVER_MS: u64 = 1 << 53;

/// What is remembered of the first record with an id.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct First {
    /// Until when it is remembered.
    pub until_ms: u64,
    /// Only requests have these two.
    pub(crate) digest: Option<RequestDigest>,
    pub(crate) failure: Option<String>,
}

/// A record with an id.
#[derive(Clone)]
struct Arrival {
    partition: usize,
    /// Among the ids of the partition.
    index: usize,
    received_ms: u64,
    /// What would be remembered of it. A repetition leaves the state with that of the first record.
    first: First,
}

type Arrivals = Arc<Vec<(String, Arrival)>>;
/// By partition and index: the first record of a repetition.
type Earlier = Arc<Vec<Vec<Option<First>>>>;

/// An id in a batch.
pub(crate) struct Arrived<'b> {
    pub(crate) id: &'b String,
    pub(crate) is_new: bool,
    /// That of this record, which may be a repetition.
    pub(crate) digest: Option<RequestDigest>,
    pub(crate) first: &'b First,
}

/// The ids of a batch.
pub(crate) struct BatchIds(Arrivals, Earlier);

impl BatchIds {
    pub(crate) fn iter(&self) -> impl Iterator<Item = Arrived<'_>> {
        self.0.iter().map(|(id, own)| {
            let earlier = self.1[own.partition][own.index].as_ref();
            Arrived { id, is_new: earlier.is_none(), digest: own.first.digest, first: earlier.unwrap_or(&own.first) }
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Finds the repetitions in the batches of one source.
pub(crate) struct Repeated {
    source: Arc<str>,
    /// Puts out the repetitions among the arrivals. `None` if another task has the ids.
    repetitions: Option<Node<Arrival>>,
    /// The ids and reasons of requests that have failed behind a shuffle, some batches after their arrival.
    pub(crate) failures: Arc<OnceLock<Node<(String, String)>>>,
    arrivals_memo: usize,
    result_memo: usize,
    earlier_memo: usize,
    retention_ms: u64,
    outside: Arc<CallBook>,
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
        let failures = Arc::<OnceLock<_>>::default();
        let late = failures.clone();
        let ids = DStream::new(graph.clone(), source.clone(), Upstream::source(source.clone()), move |run| {
            let mut all = failed(&late, run)?;
            all.extend_from_slice(&arrivals(run)?);
            Ok(Rdd::of_partitions(run.env.clone(), vec![all]))
        });
        graph.with_program(|parts| parts.state.companions.push((source.to_string(), IDS.into())));
        let repetitions = ids.in_scope(scope).map_with_clock(
            (&format!("{source}{IDS}"), &format!("retention {retention_ms} ms")),
            STEP_MS,
            move |run| arrivals(run).map(|all| if all.is_empty() { 0 } else { clock_ms(run, &all) }),
            |batch, _, arrival, first| repetition(batch, arrival, first),
        );
        let repetitions = repetitions.schema(2, |until_ms: u64| First { until_ms, ..First::default() });
        let repetitions = is_here.then_some(repetitions.hidden().node());
        Repeated {
            source: source.clone(),
            repetitions,
            failures,
            arrivals_memo,
            result_memo: graph.next_memo(),
            earlier_memo: graph.next_memo(),
            retention_ms,
            outside: graph.outside(),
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
            for earlier in self.earlier(run, ids)?.iter() {
                let repeated = earlier.iter().map(Option::is_some).collect();
                kept.push(Arc::new(Without(input[kept.len()].clone(), repeated)));
            }
            Ok(kept)
        })
    }

    /// Returns the ids of a batch whose source has been read.
    pub(crate) fn of_batch(&self, run: &BatchRun) -> Result<BatchIds> {
        Ok(BatchIds(self.arrivals(run)?, run.once(self.earlier_memo, || Ok(Earlier::default()))?))
    }

    /// Returns the time up to which ids expire in that batch.
    pub(crate) fn clock_ms(&self, run: &BatchRun) -> Result<u64> {
        Ok(clock_ms(run, &self.arrivals(run)?))
    }

    fn arrivals(&self, run: &BatchRun) -> Result<Arrivals> {
        run.once(self.arrivals_memo, || Ok(Arrivals::default()))
    }

    fn earlier(&self, run: &Arc<BatchRun>, ids: Partitions<(String, Arrival)>) -> Result<Earlier> {
        run.once(self.earlier_memo, || self.find(run, ids).map(Arc::new))
    }

    /// Completes what would be remembered of each record.
    fn with_outcomes(&self, batch: BatchTime, mut arrivals: Vec<(String, Arrival)>) -> Result<Arrivals> {
        let failed = self.outside.skipped(&self.source)?.into_iter().filter_map(|skipped| {
            let (id, IgnoredAny): (String, _) = serde_json::from_slice(skipped.record.value.as_ref()?).ok()?;
            Some((id, skipped.record.reason))
        });
        let failures: HashMap<String, String> = failed.collect();
        for (id, Arrival { received_ms, first, .. }) in &mut arrivals {
            if *received_ms == 0 {
                *received_ms = batch.as_ms();
            }
            first.until_ms = (*received_ms).max(batch.as_ms()).min(NEVER_MS) + self.retention_ms;
            first.failure = first.digest.and_then(|_| failures.get(id).cloned());
        }
        Ok(Arc::new(arrivals))
    }

    fn find(&self, run: &Arc<BatchRun>, partitions: Partitions<(String, Arrival)>) -> Result<Vec<Vec<Option<First>>>> {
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
        let arrivals: Arrivals = run.once(self.arrivals_memo, || self.with_outcomes(run.env.batch, ids.collect()?))?;
        if arrivals.is_empty() && failed(&self.failures, run)?.is_empty() {
            return Ok(repeated);
        }
        let Some(repetitions) = &self.repetitions else {
            let what = format!(
                "source `{}` must give its records with ids to the first task, which remembers them",
                self.source
            );
            return Err(Error::new(ErrorKind::Program, what));
        };
        arrivals.iter().for_each(|(_, arrival)| repeated[arrival.partition].push(None));
        for Arrival { partition, index, first, .. } in repetitions.rdd(run)?.collect()? {
            repeated[partition][index] = Some(first);
        }
        Ok(repeated)
    }
}

/// Returns the late failures of a batch, as arrivals that are remembered until no time.
fn failed(failures: &OnceLock<Node<(String, String)>>, run: &Arc<BatchRun>) -> Result<Vec<(String, Arrival)>> {
    let Some(failures) = failures.get() else { return Ok(Vec::new()) };
    let arrival = |(id, why)| {
        let first = First { failure: Some(why), ..First::default() };
        (id, Arrival { partition: 0, index: 0, received_ms: 0, first })
    };
    Ok(failures.rdd(run)?.collect()?.into_iter().map(arrival).collect())
}

fn clock_ms(run: &BatchRun, arrivals: &Arrivals) -> u64 {
    arrivals.iter().map(|(_, of)| of.received_ms).fold(run.env.batch.as_ms(), u64::min)
}

pub(crate) fn timer_ms(until_ms: u64) -> u64 {
    (until_ms + 1).next_multiple_of(STEP_MS)
}

/// Returns an arrival if its id is remembered. Where the clocks of batch and receiver differ, the one that remembers longer counts.
fn repetition(batch: BatchTime, arrival: Option<Arrival>, state: &mut State<'_, First>) -> Option<Arrival> {
    let Some(arrival) = arrival else {
        state.remove();
        return None;
    };
    if arrival.first.until_ms == 0 {
        state.update(First { failure: arrival.first.failure, ..state.get()?.clone() });
        return None;
    }
    if let Some(first) = state.get() {
        if arrival.received_ms.min(batch.as_ms()) <= first.until_ms {
            return Some(Arrival { first: first.clone(), ..arrival });
        }
        state.cancel_timer(timer_ms(first.until_ms));
    }
    state.set_timer(timer_ms(arrival.first.until_ms));
    state.update(arrival.first);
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
    let arrival = |(index, RecordId { id, received_ms, digest })| {
        (id, Arrival { partition, index, received_ms, first: First { digest, ..First::default() } })
    };
    ids.into_iter().enumerate().map(arrival).collect()
}

#[cfg(test)]
mod tests {
    use millpond_connector::codec::Shape;

    use crate::operators::state::{Row, Timed, TimerRow};

    #[test]
    fn the_codec_recognizes_the_rows_of_operators_by_their_module_and_no_others() {
        let shapes = [Shape::of::<Row>(), Shape::of::<TimerRow>(), Shape::of::<Timed<u64>>()];
        assert_eq!(shapes.map(Shape::is_simple), [true; 3]);
        assert!(!Shape::of::<crate::protocol::admin::Order>().is_simple());
    }
}
