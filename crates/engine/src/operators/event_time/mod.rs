//! Event time: records that know when they happened, and windows over these times.
//!
//! Nothing here reads a clock. The watermark follows from the planned records, the source's own notes in the plan, and the batch
//! time, so a replay finds the same one.
//!
//! - `watermarks`: the settings; `reading`: what a batch says about an input
//! - `mark`: how far a source has come, with `neighbours`, which finds wrong clocks, and `safeguards`, their state
//! - `time_unit`: finds times that are not in milliseconds
//! - `inputs`: the watermark of all inputs of an operator
//! - `keyed`: what the following operators have in common, with `logic`, what each defines, `wiring`, `pass` and `agenda`
//! - `window`: tumbling and sliding windows, with `panes`, their state, `session` and `calendar`
//! - `revised`, `groups`, `distinct`: windows with several results, with all values or with the different ones, on `open_windows`
//! - `join`: records of two streams whose times are close to each other
//! - `order`: records in the order of their times, and without duplicates
//! - `table_join`: records with the rows of their times
//! - `with_state`, `collections`: functions with state and timers, or with entries that expire
//! - `calls`: calls and sinks
//! - `shuffle`: records and watermarks between the tasks of a cluster, with `progress`, which combines those of several tasks
//! - `late`: records that came too late

mod agenda;
#[cfg(feature = "calendar")]
mod calendar;
pub(crate) mod calls;
mod collections;
mod combine;
mod distinct;
mod floors;
mod groups;
mod inputs;
pub(crate) mod join;
mod keyed;
mod late;
pub(crate) mod logic;
mod mark;
mod neighbours;
mod open_windows;
mod order;
mod panes;
mod pass;
pub(crate) mod progress;
mod reading;
mod revised;
mod safeguards;
mod schema;
pub(crate) mod screened;
mod session;
pub(crate) mod shuffle;
mod table_join;
mod time_unit;
mod watermarks;
mod window;
pub(crate) mod wiring;
mod with_state;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub(crate) use crate::graph::source::Surveyed;
#[cfg(feature = "calendar")]
pub use calendar::Period;
pub(crate) use inputs::END_CLOCK;
pub use join::Side;
pub use late::Late;
pub use open_windows::{Revision, Timing};
pub(crate) use reading::Reading;
pub use revised::Revised;
pub(crate) use time_unit::TimeUnit;
pub use watermarks::Watermarks;
pub use window::{Window, Windowed};

use super::sources::Withheld;
use crate::compute::exec::Task;
use crate::compute::rdd::{Compute, Feed, Out, Rdd};
use crate::graph::run::BatchRun;
use crate::graph::source::{FromSource, NoInput};
use crate::graph::stream::DStream;
use crate::operators::per_batch::keyed::PairPieces;
use inputs::{InputKind, Origin};
use late::Lates;
use millpond_connector::error::{BoxError, Result};
use millpond_connector::incidents::{Incident, Incidents};
use millpond_connector::source::Division;
use neighbours::Times;
use watermarks::{END_MS, Silences};

/// A stream whose records have the times at which they happened.
///
/// [`DStream::event_time`] creates it. The times stay with the records through its operators, and
/// [`sink`](EventStream::sink) writes them into Kafka's records.
#[must_use = "a stream that ends in no output is never computed"]
pub struct EventStream<'g, T> {
    records: DStream<'g, (u64, T)>,
    origins: Vec<Origin>,
    in_silence: Silences,
    trail: Trail,
    /// Set directly behind an operator that can find records late.
    lates: Option<Arc<Lates>>,
}

/// The operators that the records of a stream have passed.
#[derive(Clone)]
struct Trail {
    /// The last name that the program has given. Unlike that of a shuffle, it is the same with any number of tasks.
    name: Arc<str>,
    /// For each since the last window: how many ms behind the watermark a later window still takes records.
    slacks: Vec<Arc<AtomicU64>>,
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Gives each record the time at which it happened, in milliseconds since the Unix epoch.
    ///
    /// `name` is the place of the watermark in checkpoints. Must be called directly on what [`Graph::source`](crate::graph::Graph::source)
    /// returned, because the watermark follows each partition of the source. Only [`try_map_chunks`](Self::try_map_chunks) may stand
    /// between them.
    ///
    /// ```
    /// # use millpond::{prelude::*, event::Watermarks};
    /// # struct Bid { auction: u64, at_ms: u64 }
    /// # fn f(bids: DStream<'_, Bid>, place: &std::path::Path) {
    /// // The bids of each auction and minute, once the minute is over.
    /// bids.event_time("bid-time", |bid| bid.at_ms, Watermarks::bounded_out_of_orderness(seconds(5)))
    ///     .map(|bid| (bid.auction, 1_u64))
    ///     .tumbling(minutes(1))
    ///     .reduce("bids-per-minute", |a, b| a + b)
    ///     .map(|((auction, window), bids)| format!("{auction} {} {bids}", window.start_ms))
    ///     .sink("out", FileSink::text(place));
    /// # }
    /// ```
    pub fn event_time(
        self,
        name: &str,
        time_ms: impl Fn(&T) -> u64 + Send + Sync + 'static,
        watermarks: Watermarks,
    ) -> EventStream<'g, T> {
        let name = self.graph.name(name, "event_time", &watermarks.describe(), &self.upstream);
        let in_silence = Silences(vec![(name.clone(), watermarks)]);
        let trail = Trail { name: name.clone(), slacks: Vec::new() };
        let Some(FromSource { number: source, division, parts }) = self.source else {
            self.graph.fail(format!(
                "event_time of `{}`: it has to be called directly on what graph.source() returned. Joins with tables and calls can follow it",
                self.label
            ));
            let records = DStream::new(self.graph.clone(), self.label.clone(), self.as_upstream(), |run| {
                Ok(Rdd::nothing(run.env.clone()))
            });
            return EventStream { records, origins: Vec::new(), in_silence, trail, lates: None };
        };
        self.graph.with_parts(|parts| parts.sources[source].survey_partitions());
        let is_files = self.graph.with_parts(|parts| parts.sources[source].kind() == "files");
        let memo = self.graph.next_memo();
        let has_partitions = self.graph.tasks().is_some() && division != Division::Records;
        let reading = move |run: &BatchRun| {
            // After downtime, a batch can leave a source out. That must not look like a task without partitions.
            let input = &run.inputs[source];
            let is_unknown = run.is_missed || input.is::<Withheld>() || (has_partitions && input.is::<NoInput>());
            run.once(memo, || {
                let ((parts, surveyed), legacy) = (parts(run, source)?, run.env.legacy());
                let surveyed = if is_files && legacy.files.made_no_surveys { Surveyed::Never } else { surveyed };
                let is_left_out = surveyed == Surveyed::LeftOut && !legacy.operators.unsurveyed_is_silent;
                let interval_ms = (!is_unknown && !is_left_out).then_some(run.elapsed_ms);
                Ok(Arc::new(Reading::new(parts, interval_ms, surveyed)))
            })
        };
        let (node, label, time_ms) = (self.node(), name.clone(), Arc::new(time_ms));
        let upstream = self.as_upstream().operator(name.clone());
        let records = DStream::new(self.graph, name.clone(), upstream, move |run| {
            let rdd = TimedRdd {
                parent: node.rdd(run)?,
                time_ms: time_ms.clone(),
                reading: reading(run)?,
                latest_ms: watermarks.latest_ms(run.env.batch.as_ms()),
                label: label.clone(),
            };
            Ok(Rdd::new(run.env.clone(), rdd))
        });
        let records = records.in_scope(self.scope);
        let kind = InputKind::Source { has_partitions };
        let origins = vec![Origin::new(name, kind, watermarks, Box::new(reading))];
        EventStream { records, origins, in_silence, trail, lates: None }
    }
}

/// Adds the times to the records of a source.
struct TimedRdd<T, F> {
    parent: Rdd<'static, T>,
    time_ms: Arc<F>,
    reading: Arc<Reading>,
    /// Later times do not advance the watermark.
    latest_ms: u64,
    label: Arc<str>,
}

impl<T: Send + 'static, F: Fn(&T) -> u64 + Send + Sync> Compute<(u64, T)> for TimedRdd<T, F> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (u64, T)>) -> Result<()> {
        let (mut oldest_ms, mut times, mut ahead) = (u64::MAX, Times::default(), 0_u64);
        let mut unit = TimeUnit::Unknown;
        self.parent.op.compute(partition, task, &mut |chunk| {
            task.enter_with(&self.label, chunk.len());
            let timed = chunk.into_iter().map(|record| {
                task.watch().pulse();
                let time_ms = (self.time_ms)(&record).min(END_MS);
                oldest_ms = oldest_ms.min(time_ms);
                if unit != TimeUnit::Milliseconds {
                    unit = unit.max(TimeUnit::of(time_ms, task.batch.as_ms()));
                }
                if time_ms <= self.latest_ms {
                    times.push(time_ms);
                } else {
                    ahead += 1;
                }
                (time_ms, record)
            });
            out(timed.collect())
        })?;
        times.oldest_ms = Some(oldest_ms).filter(|oldest_ms| *oldest_ms < u64::MAX);
        times.unit = unit;
        self.reading.note(partition, times);
        let detail = "records are so far ahead of their batch that they do not advance the watermark";
        Incidents::here().at(self.label.clone()).note(Incident::WrongClock, ahead, detail);
        Ok(())
    }
}

impl<'g, T: Send + 'static> EventStream<'g, T> {
    fn apply<U: Send + 'static>(
        self,
        f: impl FnOnce(DStream<'g, (u64, T)>) -> DStream<'g, (u64, U)>,
    ) -> EventStream<'g, U> {
        EventStream {
            records: f(self.records),
            origins: self.origins,
            in_silence: self.in_silence,
            trail: self.trail,
            lates: None,
        }
    }

    /// Converts an operator's results. [`split_late`](EventStream::split_late) and [`hidden`](EventStream::hidden) still apply to the
    /// operator.
    fn convert<U>(self, convert: impl FnOnce(Self) -> EventStream<'g, U>) -> EventStream<'g, U> {
        let lates = self.lates.clone();
        EventStream { lates, ..convert(self) }
    }

    /// Applies a function to each record. The result has the time of the record.
    ///
    /// ```
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(bids: EventStream<'g, (u64, u64)>) -> EventStream<'g, u64> {
    /// bids.map(|(_auction, cents)| cents)
    /// # }
    /// ```
    #[track_caller]
    pub fn map<U: Send + 'static>(self, f: impl Fn(T) -> U + Send + Sync + 'static) -> EventStream<'g, U> {
        self.records.graph.called("map");
        self.apply(|records| records.map(move |(time_ms, record)| (time_ms, f(record))))
    }

    /// Like [`DStream::try_map`]. Each result has the time of its record.
    ///
    /// ```
    /// # fn f(lines: millpond::event::EventStream<'_, String>) {
    /// let numbers = lines.try_map(|line| line.parse::<u64>());
    /// # }
    /// ```
    #[track_caller]
    pub fn try_map<U: Send + 'static, E: Into<BoxError>>(
        self,
        f: impl Fn(T) -> Result<U, E> + Send + Sync + 'static,
    ) -> EventStream<'g, U> {
        self.records.graph.called("try_map");
        self.apply(|records| records.try_map(move |(time_ms, record)| f(record).map(|result| (time_ms, result))))
    }

    /// Like [`map`](Self::map), for a chunk of consecutive records at a time, as in [`DStream::try_map_chunks`]. The task fails
    /// unless the function returns one result for each record.
    ///
    /// ```
    /// # use millpond::event::EventStream;
    /// # fn f(texts: EventStream<'_, String>) -> EventStream<'_, u64> {
    /// texts.try_map_chunks(|texts| texts.iter().map(|text| text.parse::<u64>()).collect())
    /// # }
    /// ```
    #[track_caller]
    pub fn try_map_chunks<U: Send + 'static, E: Into<BoxError>>(
        self,
        f: impl Fn(Vec<T>) -> Result<Vec<U>, E> + Send + Sync + 'static,
    ) -> EventStream<'g, U> {
        self.records.graph.called("try_map_chunks");
        self.apply(|records| records.try_map_chunks(move |timed| super::per_batch::keyed::map_seconds(timed, &f)))
    }

    /// Like [`map`](EventStream::map), with the time of the record in milliseconds.
    ///
    /// ```
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(bids: EventStream<'g, String>) -> EventStream<'g, String> {
    /// bids.map_with_time(|time_ms, bid| format!("{time_ms} {bid}"))
    /// # }
    /// ```
    #[track_caller]
    pub fn map_with_time<U: Send + 'static>(
        self,
        f: impl Fn(u64, T) -> U + Send + Sync + 'static,
    ) -> EventStream<'g, U> {
        self.records.graph.called("map_with_time");
        self.apply(|records| records.map(move |(time_ms, record)| (time_ms, f(time_ms, record))))
    }

    /// Keeps the records for which the function returns true.
    ///
    /// ```
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(bids: EventStream<'g, (u64, u64)>) -> EventStream<'g, (u64, u64)> {
    /// bids.filter(|(_auction, cents)| *cents > 100)
    /// # }
    /// ```
    #[track_caller]
    pub fn filter(self, f: impl Fn(&T) -> bool + Send + Sync + 'static) -> EventStream<'g, T> {
        self.records.graph.called("filter");
        self.apply(|records| records.filter(move |(_, record)| f(record)))
    }

    /// Replaces each record with any number of others, which have its time.
    ///
    /// ```
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(posts: EventStream<'g, String>) -> EventStream<'g, String> {
    /// posts.flat_map(|post| post.split(' ').map(str::to_owned).collect::<Vec<_>>())
    /// # }
    /// ```
    #[track_caller]
    pub fn flat_map<U: Send + 'static, I: IntoIterator<Item = U>>(
        self,
        f: impl Fn(T) -> I + Send + Sync + 'static,
    ) -> EventStream<'g, U> {
        self.records.graph.called("flat_map");
        let with_time = move |(time_ms, record)| f(record).into_iter().map(move |one| (time_ms, one));
        self.apply(|records| records.flat_map(with_time))
    }

    /// Pairs each record with its key.
    ///
    /// ```
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(words: EventStream<'g, String>) -> EventStream<'g, (usize, String)> {
    /// words.key_by(|word| word.len())
    /// # }
    /// ```
    #[track_caller]
    pub fn key_by<K: crate::compute::rdd::Key>(
        self,
        f: impl Fn(&T) -> K + Send + Sync + 'static,
    ) -> EventStream<'g, (K, T)> {
        self.records.graph.called("key_by");
        self.map(move |record| (f(&record), record))
    }

    /// Returns the records of both streams. The watermark follows the slower one, unless it is idle.
    pub fn union(self, other: EventStream<'g, T>) -> EventStream<'g, T> {
        let mut origins = self.origins;
        for new in other.origins {
            // Both streams can come from the same source.
            match origins.iter_mut().find(|origin| Arc::ptr_eq(&origin.source, &new.source)) {
                Some(origin) => origin.held_ms = origin.held_ms.max(new.held_ms),
                None => origins.push(new),
            }
        }
        let in_silence = Silences([self.in_silence.0, other.in_silence.0].concat());
        EventStream {
            records: self.records.union(other.records),
            origins,
            in_silence,
            trail: Trail { slacks: [self.trail.slacks, other.trail.slacks].concat(), ..self.trail },
            lates: None,
        }
    }

    /// Keeps `millpond state` from showing the keys and values of the preceding operator, like [`DStream::hidden`].
    ///
    /// Must be called directly on the result of a window, a join or another operator with state, before
    /// [`split_late`](EventStream::split_late); otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(payments: EventStream<'g, (String, u64)>) -> EventStream<'g, u64> {
    /// let per_card = payments.tumbling(minutes(60)).reduce("per-card", |a, b| a + b).hidden();
    /// per_card.map(|(_card, cents)| cents)
    /// # }
    /// ```
    pub fn hidden(self) -> EventStream<'g, T> {
        let graph = &self.records.graph;
        match self.lates.as_ref().and_then(|lates| graph.readable(&lates.operator)) {
            Some(readable) => {
                readable.hide();
                graph.readable(&format!("{}{}", readable.name, groups::COUNTS)).inspect(|counts| counts.hide());
            }
            None => graph.fail(format!(
                "hidden() on `{}`: call it directly on the result of a window, a join or another operator with state, before split_late()",
                self.records.label
            )),
        }
        self
    }

    /// Gives the stream a name and a description, like [`DStream::named`]. A [`join_table`](Self::join_table) is stored under it.
    ///
    /// ```
    /// # fn f(trades: millpond::event::EventStream<'_, (u64, u64)>) {
    /// let by_seller = trades.map(|(buyer, seller)| (seller, buyer)).named("sellers", "");
    /// # }
    /// ```
    pub fn named(mut self, name: &str, description: &str) -> Self {
        self.trail.name = name.into();
        self.apply(|records| records.named(name, description))
    }

    /// Says that each result is a fact of its own, like [`DStream::as_events`].
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(sales: EventStream<'_, (String, u64)>) {
    /// let revisions = sales.tumbling(minutes(60)).early_results().reduce("sums", |a, b| a + b).as_events();
    /// # }
    /// ```
    pub fn as_events(self) -> Self {
        EventStream { records: self.records.as_events(), ..self }
    }

    /// Returns the records without their times.
    pub fn into_stream(self) -> DStream<'g, T> {
        let scope = self.records.scope.clone();
        self.records.map(|(_, record)| record).in_scope(scope)
    }
}

/// Methods of `EventStream` for extensions.
#[easy_ext::ext(EventPieces)]
impl<'g, T: Send + 'static> EventStream<'g, T> {
    /// Like `try_map_chunks`, with results that come in pieces. For the Python package.
    pub fn try_map_pieces<U: Send + 'static, I: Iterator<Item = millpond_connector::Result<Vec<U>>>>(
        self,
        f: impl Fn(Vec<T>) -> I + Send + Sync + 'static,
    ) -> EventStream<'g, U> {
        self.apply(|records| records.try_map_value_pieces(f))
    }

    /// Returns copies of the records without their times.
    pub fn branch(&self) -> DStream<'g, T>
    where
        T: Clone,
    {
        self.records.clone().map(|(_, record)| record)
    }
}

impl<T: Clone + Send + 'static> Clone for EventStream<'_, T> {
    /// Returns a second handle with the same records, times and watermark. Each batch is computed once.
    fn clone(&self) -> Self {
        EventStream {
            records: self.records.clone(),
            origins: self.origins.clone(),
            in_silence: self.in_silence.clone(),
            trail: self.trail.clone(),
            lates: None,
        }
    }
}

impl<T> std::fmt::Debug for EventStream<'_, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "EventStream({})", self.records.label)
    }
}
