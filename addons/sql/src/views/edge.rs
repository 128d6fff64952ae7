//! The streams between the steps of a view: columns with weights, and before state, rows with keys.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, UInt32Array};
use datafusion::arrow::compute::{concat_batches, take_arrays};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use millpond::event::EventStream;
use millpond::{DStream, Error, Graph};

use super::arrays;
use super::keys::summary::summarize;
use super::keys::totals::Groups;
use super::row::{Change, Row};
use crate::engine::{external, failed};
use millpond::extend::{EventKeepingKeys, StreamPieces};

/// Chunks are joined until they take this much memory, or have 8,192 rows.
const JOINED_BYTES: usize = 1 << 20;
const ROW_WEIGHT: usize = JOINED_BYTES / 8192;

/// Changes as columns.
#[derive(Clone, Debug)]
pub struct Chunk {
    /// The rows, as columns.
    pub rows: RecordBatch,
    /// A step that drops or repeats rows does the same with these, and does not read them.
    pub weights: Vec<i64>,
}

impl Chunk {
    pub(super) fn of(schema: &SchemaRef, changes: &[Change]) -> Result<Chunk> {
        let rows = arrays::to_batch(schema, changes.iter().map(|(row, _)| &**row))?;
        Ok(Chunk { rows, weights: changes.iter().map(|(_, weight)| *weight).collect() })
    }

    fn join(chunks: Vec<Chunk>) -> Result<Chunk> {
        let rows = concat_batches(chunks[0].rows.schema_ref(), chunks.iter().map(|chunk| &chunk.rows))?;
        Ok(Chunk { rows, weights: chunks.into_iter().flat_map(|chunk| chunk.weights).collect() })
    }

    pub(super) fn take(&self, positions: impl Iterator<Item = usize>) -> Result<Chunk> {
        let positions = UInt32Array::from_iter_values(positions.map(|at| at as u32));
        let rows = arrays::batch(
            self.rows.schema_ref(),
            take_arrays(self.rows.columns(), &positions, None)?,
            positions.len(),
        )?;
        Ok(Chunk { rows, weights: positions.values().iter().map(|at| self.weights[*at as usize]).collect() })
    }
}

/// The rows that one event has become.
#[derive(Clone)]
pub(super) struct Event(Arc<RecordBatch>, Range<usize>);

/// Returns the rows of events. Each has the weight 1, so it carries the position of its event instead.
fn together(events: &[Event]) -> Result<Chunk> {
    let runs = events.chunk_by(|a, b| Arc::ptr_eq(&a.0, &b.0) && a.1.end == b.1.start);
    let runs =
        Vec::from_iter(runs.map(|run| run[0].0.slice(run[0].1.start, run[run.len() - 1].1.end - run[0].1.start)));
    let weights = (0..).zip(events).flat_map(|(at, event)| event.1.clone().map(move |_| at)).collect();
    Ok(Chunk { rows: concat_batches(runs[0].schema_ref(), &runs)?, weights })
}

fn apart(Chunk { rows, weights }: Chunk, events: usize) -> Vec<Event> {
    let (rows, mut end) = (Arc::new(rows), 0);
    let event = |at| {
        let start = end;
        end += weights[start..].iter().take_while(|event| **event == at).count();
        Event(rows.clone(), start..end)
    };
    (0..events as i64).map(event).collect()
}

/// Adapts a function for chunks that have records.
fn for_some<T, U>(f: impl Fn(Vec<T>) -> Result<Vec<U>>) -> impl Fn(Vec<T>) -> Result<Vec<U>, Error> {
    move |records| if records.is_empty() { Ok(Vec::new()) } else { f(records).map_err(failed) }
}

#[derive(Clone)]
pub(super) enum Edge<'g> {
    Plain(DStream<'g, Chunk>),
    Timed(EventStream<'g, Event>),
}

pub(super) type Keyed = (Row, Change);

impl<'g> Edge<'g> {
    pub(super) fn of_records<T: Send + 'static>(
        records: DStream<'g, T>,
        convert: impl Fn(Vec<T>) -> millpond::Result<Chunk> + Send + Sync + 'static,
    ) -> Self {
        Edge::Plain(
            records
                .try_map_chunks(move |records| (!records.is_empty()).then(|| convert(records)).into_iter().collect()),
        )
    }

    pub(super) fn of_events<T: Send + 'static>(
        events: EventStream<'g, T>,
        convert: impl Fn(Vec<T>) -> millpond::Result<RecordBatch> + Send + Sync + 'static,
    ) -> Self {
        Edge::Timed(events.try_map_chunks(for_some(move |events| {
            let rows = Arc::new(convert(events).map_err(external)?);
            Ok((0..rows.num_rows()).map(|at| Event(rows.clone(), at..at + 1)).collect())
        })))
    }

    pub(super) fn graph(&self) -> Graph<'g> {
        match self {
            Edge::Plain(chunks) => chunks.graph(),
            Edge::Timed(events) => events.graph(),
        }
    }

    /// The function must keep the order of the rows.
    pub(super) fn map(self, f: impl Fn(Chunk) -> Result<Chunk> + Send + Sync + 'static) -> Self {
        self.step(Box::new(f))
    }

    /// Like [`map`](Self::map), and joins the results. An expression costs microseconds for each chunk, however short that is.
    pub(super) fn map_and_join(self, f: impl Fn(Chunk) -> Result<Chunk> + Send + Sync + 'static) -> Self {
        let Edge::Plain(chunks) = self else { return self.map(f) };
        let weigh: fn(&Chunk) -> usize = |chunk| chunk.rows.get_array_memory_size() + ROW_WEIGHT * chunk.weights.len();
        Edge::Plain(chunks.try_map_runs((weigh, JOINED_BYTES), move |chunks| {
            chunks.into_iter().map(&f).collect::<Result<_>>().and_then(Chunk::join).map_err(failed)
        }))
    }

    fn step(self, f: Box<dyn Fn(Chunk) -> Result<Chunk> + Send + Sync>) -> Self {
        match self {
            Edge::Plain(chunks) => Edge::Plain(chunks.try_map(move |chunk| f(chunk).map_err(failed))),
            Edge::Timed(events) => Edge::Timed(
                events.try_map_chunks(for_some(move |events| Ok(apart(f(together(&events)?)?, events.len())))),
            ),
        }
    }

    pub(super) fn chunks(self) -> DStream<'g, Chunk> {
        match self {
            Edge::Plain(chunks) => chunks,
            Edge::Timed(events) => events.into_stream().try_map_chunks(for_some(|events| {
                let Chunk { rows, weights } = together(&events)?;
                Ok(vec![Chunk { rows, weights: vec![1; weights.len()] }])
            })),
        }
    }

    pub(super) fn named(self, name: &str, description: &str) -> Self {
        match self {
            Edge::Plain(chunks) => Edge::Plain(chunks.named(name, description)),
            Edge::Timed(events) => Edge::Timed(events.named(name, description)),
        }
    }

    /// Calls `check` with the key and the event time of each row, if it has one.
    pub(super) fn check_times(self, split: Split, check: impl Fn(&Row, u64) + Send + Sync + 'static) -> Self {
        let Edge::Timed(events) = self else { return self };
        let timed = events.map_with_time(|time_ms, event| (time_ms, event));
        Edge::Timed(timed.try_map_chunks(for_some(move |timed: Vec<(u64, Event)>| {
            let (times, events): (Vec<_>, Vec<_>) = timed.into_iter().unzip();
            split.apply(together(&events)?)?.iter().for_each(|(key, (_, at))| check(key, times[*at as usize]));
            Ok(events)
        })))
    }

    pub(super) fn union(self, other: Self) -> Self {
        match (self, other) {
            (Edge::Timed(one), Edge::Timed(other)) => Edge::Timed(one.union(other)),
            (one, other) => Edge::Plain(one.chunks().union(other.chunks())),
        }
    }

    pub(super) fn keyed(self, split: Split) -> DStream<'g, Keyed> {
        self.chunks().try_map_pieces(move |chunks| {
            let split = split.clone();
            chunks.into_iter().map(move |chunk| split.apply(chunk).map_err(failed))
        })
    }

    /// Returns `None` if the rows have no event time. `convert` returns one record for each row, with its weight.
    pub(super) fn events<T: Send + 'static>(
        self,
        convert: impl Fn(Chunk) -> Result<Vec<(T, i64)>> + Send + Sync + 'static,
    ) -> Option<EventStream<'g, T>> {
        let Edge::Timed(events) = self else { return None };
        let by_event = events.try_map_chunks(for_some(move |events| {
            let mut by_event = Vec::from_iter(events.iter().map(|_| Vec::new()));
            convert(together(&events)?)?.into_iter().for_each(|(record, at)| by_event[at as usize].push(record));
            Ok(by_event)
        }));
        Some(by_event.flat_map(|records| records))
    }

    /// Returns `None` if the rows have no event time.
    pub(super) fn keyed_events(self, split: Split) -> Option<EventStream<'g, (Row, Row)>> {
        self.events(move |chunk| Ok(split.apply(chunk)?.into_iter().map(|(key, (row, at))| ((key, row), at)).collect()))
    }
}

/// The positions of the columns that make the key and the row.
#[derive(Clone)]
pub(super) struct Split {
    pub(super) key: Vec<usize>,
    pub(super) row: Vec<usize>,
    /// Precedes the row in a join.
    pub(super) side: Option<u8>,
    /// The aggregate whose arguments the row has, if one change for each key is enough.
    pub(super) summarized: Option<Arc<Groups>>,
}

impl Split {
    pub(super) fn apply(&self, chunk: Chunk) -> Result<Vec<Keyed>> {
        let ([key, row], count) =
            ([&self.key, &self.row].map(|all| all.iter().map(|at| chunk.rows.column(*at))), chunk.weights.len());
        if let Some(groups) = &self.summarized {
            return summarize(groups, &arrays::to_packed(key, count)?, &Vec::from_iter(row), &chunk.weights);
        }
        let (keys, rows) = (arrays::to_rows(key, count)?, arrays::to_rows_after(self.side.as_slice(), row, count)?);
        Ok(keys.into_iter().zip(rows.into_iter().zip(chunk.weights)).collect())
    }
}
