//! Event time across the tasks of a cluster.
//!
//! After the records of each batch, a task sends its [`Report`] to every reader, in the same partition and transaction. A reader that
//! has a report therefore has the records that it covers, and a replay finds both at the same offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use millpond_connector::cluster::{SHARDS, Shuffle, Shuffled};
use millpond_connector::codec;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::sink::Records;
use millpond_state::Operator;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::EventStream;
use super::inputs::{InputKind, Inputs, Origin};
use super::progress::Progress;
use super::reading::{Reading, Report};
use crate::compute::exec::Task;
use crate::compute::rdd::{Compute, Feed, Key, Out, Rdd};
use crate::graph::Graph;
use crate::graph::run::BatchRun;
use crate::graph::scope::{Scope, task_of_key};
use crate::graph::stream::DStream;
use crate::operators::shuffle::inbox::Route;
use crate::operators::shuffle::operator::{Boxed, StreamRouting, Wire};

/// The value of a record in the topic.
#[derive(Serialize, Deserialize)]
enum Sent<V> {
    Record { time_ms: u64, value: V },
    Report { writer: u32, report: Report },
}

/// Explains why a [`Sent`] cannot be decoded. It has no version, but an unknown variant comes from a newer program.
#[cold]
fn newer_or(error: Error, mut value: &[u8]) -> Error {
    match codec::take::<u32>(&mut value) {
        Some(variant @ 2..) => Error::newer_format("a record of a shuffle", format_args!("kind {variant}")),
        _ => error,
    }
}

/// Reports name their writers, so other tasks have no use for them.
pub(crate) fn route(record: &Shuffled) -> Route {
    match codec::take(&mut record.value.as_slice()) {
        Some(Sent::<()>::Report { .. }) => Route::Nowhere,
        _ => Route::ByShard,
    }
}

impl<'g, K: Key, V: Serialize + DeserializeOwned + Send + 'static> EventStream<'g, (K, V)> {
    /// Brings all records of a key to the same task of a cluster, like [`DStream::shuffle`]. The records keep their times.
    ///
    /// Afterwards the watermark is the smallest of all tasks. A dead or slow task delays windows, and its records do not become late.
    pub fn shuffle(self, name: &str) -> EventStream<'g, (K, V)> {
        let (wire, keys) = (Wire::new(), self.records.graph.key_type::<K>(name));
        let of_reader = keys.codec();
        self.send(
            name,
            Scope::WholeKeys,
            move |head, (key, value), out| wire.by_key(&keys.codec(), key, head, value, out),
            move |key, value| wire.pair(&of_reader, key, value),
        )
    }
}

impl<'g, T: Serialize + DeserializeOwned + Send + 'static> EventStream<'g, T> {
    /// Brings all records to the first task of a cluster, like [`DStream::gather`]. The records keep their times.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(cents: EventStream<'_, u64>) {
    /// cents.gather("all").key_by(|_| ()).tumbling(minutes(1)).reduce("highest", u64::max).into_stream().print();
    /// # }
    /// ```
    pub fn gather(self, name: &str) -> EventStream<'g, T> {
        let wire = Wire::new();
        self.send(
            name,
            Scope::Gathered,
            move |head, value, out| wire.to_shard(0, head, value, out),
            move |_, value| wire.value(value),
        )
    }

    fn send(
        self,
        name: &str,
        scope: Scope,
        encode: impl Fn(&Sent<()>, &T, &mut Records) -> Result<()> + Send + Sync + 'static,
        decode: impl Fn(&[u8], &[u8]) -> Result<T> + Copy + Send + Sync + 'static,
    ) -> EventStream<'g, T> {
        let graph = self.records.graph.clone();
        let Some(storage) = graph.cluster() else { return self.apply(|records| records) };
        let (writer, tasks) = (storage.task.number, storage.task.count);
        let readers = if scope == Scope::Gathered { 1 } else { tasks };
        let name = &graph.first_name(name);
        let Shuffle { sink, source } = storage.log.shuffle(name);

        let (inputs, state) =
            (Inputs::register(&graph, name, self.origins, self.in_silence.clone()), Progress::register(&graph, name));
        let report = move |run: &Arc<BatchRun>| {
            if run.is_missed {
                return Ok(Rdd::nothing(run.env.clone()));
            }
            Ok(Rdd::new(run.env.clone(), ReportRdd { inputs: inputs(run)?, state: state.operator()? }))
        };
        let outgoing = self.records.outgoing(readers);
        self.records.sink_with_trailer(
            &format!("{name}.out"),
            Boxed(sink),
            move |(time_ms, record), _, out| encode(&Sent::Record { time_ms: *time_ms, value: () }, record, out),
            crate::graph::stream::Node::new(report),
            move |report: &Report, _, out| {
                let mut sent = Vec::new();
                codec::encode(&Sent::<()>::Report { writer, report: *report }, &mut sent)?;
                let first_shard = |reader: u32| (reader * u32::from(SHARDS)).div_ceil(tasks) as u8;
                (0..readers).for_each(|reader| out.push(Some(&[first_shard(reader)]), Some(&sent)));
                Ok(())
            },
        );

        let origin = Origin::reported(&graph, name, InputKind::Shuffle { tasks });
        let of_reports = origin.source.clone();
        let decode = move |record: &Shuffled| {
            let mut rest = record.value.as_slice();
            let damaged =
                || newer_or(Error::new(ErrorKind::Program, "a record of a shuffle is damaged"), &record.value);
            Ok(match codec::take(&mut rest).ok_or_else(damaged)? {
                Sent::Record { time_ms, value: () } => Sent::Record { time_ms, value: decode(&record.key, rest)? },
                Sent::Report { writer, report } => Sent::Report { writer, report },
            })
        };
        let received: DStream<'g, (u64, T)> =
            graph.add_shuffle(name, source, route, outgoing).apply("times", move |parent, _, run| {
                Ok(Rdd::new(run.env.clone(), ReceivedRdd { parent, decode, reading: (of_reports.reading)(run)? }))
            });
        let origins = if graph.is_elsewhere(&scope) { Vec::new() } else { vec![origin] };
        EventStream {
            records: received.screened(name).in_scope(scope),
            origins,
            in_silence: self.in_silence,
            trail: self.trail,
            lates: None,
        }
    }
}

impl<'g, T: Send + 'static> EventStream<'g, T> {
    /// Accepts that each task of a cluster computes its own result from here on, like [`DStream::per_task`].
    pub fn per_task(self) -> EventStream<'g, T> {
        self.apply(DStream::per_task)
    }

    /// Like [`map`](EventStream::map), for a function that changes no key.
    pub(super) fn map_in_scope<U: Send + 'static>(
        self,
        f: impl Fn(T) -> U + Send + Sync + 'static,
    ) -> EventStream<'g, U> {
        self.keeping_keys(|records| records.map(f))
    }

    /// Like [`key_by`](EventStream::key_by), for an operator that finds its keys itself. After a shuffle, they must be those of the
    /// shuffle, which only the records can show.
    pub(super) fn key_for<K: Key>(
        self,
        operator: &str,
        key: impl Fn(&T) -> K + Send + Sync + 'static,
    ) -> EventStream<'g, (K, T)> {
        let graph = self.records.graph.clone();
        let Some(tasks) = graph.tasks().filter(|_| self.records.scope == Scope::WholeKeys) else {
            return self.key_by(key);
        };
        let (own, keys, operator) = (graph.task_number(), graph.key_type::<K>(operator), operator.to_owned());
        let checked = move |(time_ms, record): (u64, T)| {
            let key = key(&record);
            if task_of_key(&keys.codec(), &key, tasks).is_some_and(|task| task != own) {
                return Err(Error::configuration(format!(
                    "`{operator}` needs all records with the same id in one task, but they were shuffled by another key. Make the id \
                     the key of the shuffle before it"
                )));
            }
            Ok((time_ms, (key, record)))
        };
        self.apply(|records| records.try_map(checked).in_scope(Scope::WholeKeys))
    }
}

/// Methods of `EventStream` for extensions.
#[easy_ext::ext(EventKeepingKeys)]
impl<'g, T: Send + 'static> EventStream<'g, T> {
    /// Adds steps that change no key. For the Python package.
    pub fn keeping_keys<U: Send + 'static>(
        self,
        add: impl FnOnce(EventStream<'g, T>) -> EventStream<'g, U>,
    ) -> EventStream<'g, U> {
        let scope = self.records.scope.clone();
        add(self).apply(|records| records.in_scope(scope))
    }

    /// Like [`DStream::with_whole_keys`](StreamRouting::with_whole_keys).
    pub fn with_whole_keys(self) -> Self {
        self.apply(StreamRouting::with_whole_keys)
    }

    /// Like [`DStream::graph`].
    pub fn graph(&self) -> Graph<'g> {
        self.records.graph()
    }
}

impl<'g, K: Key, V: Send + 'static> EventStream<'g, (K, V)> {
    /// Applies a function to each value. The keys stay, so a cluster needs no further [`shuffle`](EventStream::shuffle).
    ///
    /// ```
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(cents: EventStream<'g, (String, u64)>) -> EventStream<'g, (String, u64)> {
    /// cents.map_values(|cents| cents / 100)
    /// # }
    /// ```
    #[track_caller]
    pub fn map_values<U: Send + 'static>(self, f: impl Fn(V) -> U + Send + Sync + 'static) -> EventStream<'g, (K, U)> {
        self.records.graph.called("map_values");
        self.map_in_scope(move |(key, value)| (key, f(value)))
    }
}

/// The report of this task. It is computed after the records of the batch.
struct ReportRdd {
    inputs: Inputs,
    state: Operator<Progress>,
}

impl Compute<Report> for ReportRdd {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(1)
    }

    fn compute(&self, _: usize, task: &Task, out: &mut Out<'_, Report>) -> Result<()> {
        // Silence does not advance it: only a reader knows whether all tasks are idle.
        let advanced = self.inputs.with_guards(0, task, |guards| {
            self.inputs.update(&self.state, 0, task, |progress| Ok(progress.advance(&self.inputs, guards, 0)))
        })?;
        out(vec![advanced.report])
    }

    fn repeatable(&self) -> bool {
        false
    }
}

/// Separates the records of a shuffle from the reports.
struct ReceivedRdd<F> {
    parent: Rdd<'static, Shuffled>,
    decode: F,
    reading: Arc<Reading>,
}

impl<T, F: Fn(&Shuffled) -> Result<Sent<T>> + Send + Sync> Compute<(u64, T)> for ReceivedRdd<F> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (u64, T)>) -> Result<()> {
        let mut newest = BTreeMap::new();
        self.parent.op.compute(partition, task, &mut |chunk| {
            let mut records = Vec::with_capacity(chunk.len());
            for record in &chunk {
                match (self.decode)(record)? {
                    Sent::Record { time_ms, value } => records.push((time_ms, value)),
                    Sent::Report { writer, report } => drop(newest.insert(writer as usize, report)),
                }
            }
            if records.is_empty() { Ok(()) } else { out(records) }
        })?;
        // Only at the end, so that a slower attempt of the task cannot put an older report back.
        newest.into_iter().for_each(|(writer, report)| self.reading.report(writer, report));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_variant_is_called_newer() {
        for (variant, is_newer) in [(0, false), (1, false), (2, true)] {
            let error = newer_or(codec::decode::<Sent<u64>>(&[variant]).err().expect("it is cut off"), &[variant]);
            assert_eq!(error.to_string().contains("was written by a newer Millpond"), is_newer, "{error}");
        }
    }
}
