//! Where streams end: sinks, and in `for_each` the functions of whole batches.

mod for_each;
pub(crate) mod save;
pub(crate) mod stand_in;
pub(crate) mod trail;

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde::Serialize;

use self::trail::Trail;
use crate::compute::exec::{Stage, Task, run_stages};
use crate::compute::rdd::{AnyRdd, Storage, Untyped, take};
use crate::graph::output::{BatchOutputs, Output};
use crate::graph::output::{HandOver, OutputTarget, Spilled};
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use millpond_connector::error::{BoxError, Error, Result};
use millpond_connector::sink::{Encode as _, EncodedSink, IntoSink, Records, Sink};
use millpond_connector::source::MalformedRecord;
use millpond_connector::time::BatchTime;

/// Returns a record's value, for tests.
type ToValue<T> = fn(&T) -> serde_json::Result<serde_json::Value>;

/// Encodes a chunk of any type. With the flag, it also keeps the values of the records.
pub(crate) type EncodeChunk = dyn Fn(&mut dyn Any, &Task, bool, &mut Records) -> Result<()> + Send + Sync;

fn chunk_encoder<T: 'static>(
    to_value: Option<ToValue<T>>,
    encode: impl Fn(&T, BatchTime, &mut Records) -> Result<()> + Send + Sync + 'static,
) -> Box<EncodeChunk> {
    Box::new(move |chunk, task, keep_values, records| {
        let chunk = take::<T>(chunk);
        for record in &chunk {
            task.watch().go_on()?;
            encode(record, task.batch, records).map_err(Error::or_later)?;
        }
        if keep_values && let Some(to_value) = to_value {
            for record in &chunk {
                records.values.push(to_value(record).map_err(encoding_failed)?);
            }
        }
        Ok(())
    })
}

/// Where the records for a sink go.
enum Way {
    /// To the sink with this number.
    Direct(usize),
    Trailing(Arc<Trail>),
}

struct SinkOutput {
    name: Arc<str>,
    way: Way,
    keep_values: bool,
    has_tombstones: bool,
    node: crate::graph::stream::Node,
    encode: Arc<EncodeChunk>,
}

struct SinkStage {
    label: Arc<str>,
    rdd: AnyRdd,
    keep_values: bool,
    has_tombstones: bool,
    encode: Arc<EncodeChunk>,
    target: Arc<OutputTarget>,
    storage: Arc<Storage>,
    done: AtomicBool,
}

impl Output for SinkOutput {
    fn name(&self) -> &str {
        &self.name
    }

    fn run(&self, run: &Arc<BatchRun>, outputs: &BatchOutputs) -> Result<()> {
        match &self.way {
            Way::Direct(number) => self.encode_for(run, outputs.targets[*number].clone()),
            Way::Trailing(trail) => trail.compute(&run.env, |target| self.encode_for(run, target)),
        }
    }
}

impl SinkOutput {
    fn encode_for(&self, run: &Arc<BatchRun>, target: Arc<OutputTarget>) -> Result<()> {
        let stage = SinkStage {
            label: self.name.clone(),
            rdd: self.node.rdd(run)?,
            keep_values: self.keep_values,
            has_tombstones: self.has_tombstones,
            encode: self.encode.clone(),
            target,
            storage: run.env.storage.clone(),
            done: AtomicBool::new(false),
        };
        stage.target.begin();
        run_stages(&run.env.executor, run.env.batch, vec![Arc::new(stage)])
    }
}

impl Stage for SinkStage {
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.rdd.op.dependencies()
    }

    fn tasks(&self) -> usize {
        self.rdd.op.partitions()
    }

    fn run(&self, task: &Task) -> Result<()> {
        let empty = || Records::for_sink(self.has_tombstones, self.target.is_written() && !self.keep_values);
        let (mut records, mut spilled) = (empty(), Vec::new());
        self.rdd.op.compute_any(task.partition, task, &mut |count, chunk| {
            task.enter_with(&self.label, count);
            if self.target.is_unused {
                return Ok(());
            }
            if records.bytes() > self.target.piece_bytes {
                spilled.push(Spilled::new(std::mem::replace(&mut records, empty()), &self.storage)?);
            }
            (self.encode)(chunk, task, self.keep_values, &mut records)
        })?;
        task.stage(HandOver {
            batch: task.batch,
            partition: task.partition,
            spilled,
            records,
            target: self.target.clone(),
        });
        Ok(())
    }

    fn skip(&self, partition: usize) -> bool {
        self.rdd.op.is_idle(partition) && self.target.skip(partition)
    }

    fn can_retry(&self) -> bool {
        self.rdd.op.retryable()
    }

    fn can_race(&self) -> bool {
        self.rdd.op.repeatable()
    }

    fn done(&self) -> &AtomicBool {
        &self.done
    }
}

/// Returns the output that encodes the records of `node` for the sink with this name and number.
pub(crate) fn sink_output<T: Send + 'static>(
    (name, number): (Arc<str>, usize),
    node: crate::graph::stream::Node<T>,
    encode: impl Fn(&T, BatchTime, &mut Records) -> Result<()> + Send + Sync + 'static,
) -> Box<dyn Output> {
    let (node, encode) = (node.cast(), chunk_encoder(None, encode).into());
    Box::new(SinkOutput { name, way: Way::Direct(number), keep_values: false, has_tombstones: false, node, encode })
}

pub(crate) fn encoding_failed(error: impl Into<BoxError>) -> Error {
    Error::of_function("a record cannot be encoded for the sink", error)
}

impl<'g, T: Serialize + Send + 'static> DStream<'g, T> {
    /// Commits each batch's records to a sink, exactly once.
    ///
    /// The sink encodes the records: `FileSink::text` and `KafkaSink::to` take everything that implements [`Display`](std::fmt::Display), and
    /// pairs of such values as key and value; `FileSink::json` and `KafkaSink::to(..).json()` take everything that serde can write. For another
    /// encoding see [`sink_key_value`](DStream::sink_key_value) and [`sink_records`](DStream::sink_records).
    ///
    /// The name identifies the sink in checkpoints. Keep it when you change the program.
    ///
    /// ```
    /// use millpond::prelude::*;
    /// # fn f(words: DStream<'_, String>, place: &std::path::Path) {
    /// words.count_by_value().sink("counts-out", FileSink::text(place)); // lines of word, tab, count
    /// # }
    /// ```
    pub fn sink<M>(self, name: &str, sink: impl EncodedSink<T, M>) {
        let (sink, encoder) = sink.into_parts();
        self.sink_encoded(
            name,
            sink,
            |record| serde_json::to_value(record),
            move |record, _, out| encoder.encode(record, out),
        );
    }

    /// Commits each batch's records to a sink. `encode(record, batch time, out)` adds whatever records it likes to `out`,
    /// with keys, values and headers.
    ///
    /// The name is the sink's place in the cursor and the checkpoint. A sink that cannot keep
    /// exactly-once is refused unless it is wrapped in
    /// [`at_least_once`](millpond_connector::sink::at_least_once).
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(counts: DStream<'_, (String, u64)>, sink: FileSink) {
    /// counts.sink_records("counts-out", sink, |(word, count), time, out| {
    ///     out.record().key(word).value(count.to_string()).header("batch", time.as_ms().to_string()).end();
    ///     Ok::<_, millpond::Error>(())
    /// });
    /// # }
    /// ```
    pub fn sink_records<E: Into<BoxError>>(
        self,
        name: &str,
        sink: impl IntoSink,
        encode: impl Fn(&T, BatchTime, &mut Records) -> Result<(), E> + Send + Sync + 'static,
    ) {
        self.sink_encoded(
            name,
            sink,
            |record| serde_json::to_value(record),
            move |record, time, out| encode(record, time, out).map_err(encoding_failed),
        );
    }

    /// Returns what encodes the chunks of this stream for a sink.
    pub(crate) fn encoder(
        &self,
        to_value: ToValue<T>,
        encode: impl Fn(&T, BatchTime, &mut Records) -> Result<()> + Send + Sync + 'static,
    ) -> Box<EncodeChunk> {
        let is_removal = self.is_removal;
        chunk_encoder(Some(to_value), move |record, time, out| {
            out.is_removal = is_removal.is_some_and(|is_removal| is_removal(record));
            encode(record, time, out)
        })
    }

    pub(crate) fn sink_encoded(
        self,
        name: &str,
        sink: impl IntoSink,
        to_value: ToValue<T>,
        encode: impl Fn(&T, BatchTime, &mut Records) -> Result<()> + Send + Sync + 'static,
    ) {
        let encode = self.encoder(to_value, encode);
        self.cast().sink_boxed(name, (sink.takes_tombstones(), sink.trailing_limit_bytes()), sink.into_sink(), encode);
    }

    /// Commits each batch's records to a sink, each as a key and a value. See [`sink_records`](DStream::sink_records).
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(counts: DStream<'_, (String, u64)>, sink: FileSink) {
    /// counts.sink_key_value("counts-out", sink, |(word, count)| (word.clone(), count.to_le_bytes()));
    /// # }
    /// ```
    pub fn sink_key_value<A: AsRef<[u8]>, B: AsRef<[u8]>>(
        self,
        name: &str,
        sink: impl IntoSink,
        encode: impl Fn(&T) -> (A, B) + Send + Sync + 'static,
    ) {
        self.sink_encoded(
            name,
            sink,
            |record| serde_json::to_value(record),
            move |record, _, out| {
                let (key, value) = encode(record);
                out.push(Some(key.as_ref()), Some(value.as_ref()));
                Ok(())
            },
        );
    }

    /// Commits each batch's records to a sink, each as a value without key. See [`sink_records`](DStream::sink_records).
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(counts: DStream<'_, (String, u64)>, sink: FileSink) {
    /// counts.sink_value("counts-out", sink, |(word, count)| format!("{word}: {count}"));
    /// # }
    /// ```
    pub fn sink_value<B: AsRef<[u8]>>(
        self,
        name: &str,
        sink: impl IntoSink,
        encode: impl Fn(&T) -> B + Send + Sync + 'static,
    ) {
        self.sink_encoded(
            name,
            sink,
            |record| serde_json::to_value(record),
            move |record, _, out| {
                out.push(None, Some(encode(record).as_ref()));
                Ok(())
            },
        );
    }
}

impl DStream<'_, Untyped> {
    pub(crate) fn sink_any(
        self,
        name: &str,
        has_tombstones: bool,
        (sink, at_least_once): (Box<dyn Sink>, bool),
        encode: Box<EncodeChunk>,
    ) {
        self.sink_boxed(name, (has_tombstones, None), (sink, at_least_once), encode);
    }

    fn sink_boxed(
        self,
        name: &str,
        (has_tombstones, trailing_limit_bytes): (bool, Option<u64>),
        (sink, at_least_once): (Box<dyn Sink>, bool),
        encode: Box<EncodeChunk>,
    ) {
        self.needs_complete_results();
        if has_tombstones {
            self.graph.with_parts(|parts| parts.removals.needs_removals(&self.upstream));
        }
        let (name, way, keep_values) = match trailing_limit_bytes.filter(|_| self.graph.lets_sinks_trail()) {
            Some(limit_bytes) => {
                let trail = Trail::register(&self.graph, name, limit_bytes);
                (self.graph.add_trailing_sink(name, (sink, at_least_once), &self.upstream), Way::Trailing(trail), false)
            }
            None => {
                let (name, number, keep_values) = self.graph.add_sink(name, (sink, at_least_once), &self.upstream);
                (name, Way::Direct(number), keep_values)
            }
        };
        self.graph.note_steps(&name, &mut self.lineage.clone());
        let output = SinkOutput { name, way, keep_values, has_tombstones, node: self.node(), encode: encode.into() };
        self.graph.add_output(Box::new(output));
    }
}

impl DStream<'_, MalformedRecord> {
    /// Commits refused records as they were received, key, value and headers, with two headers more: where each came from
    /// (`refused-from`) and why it was refused (`refused-because`).
    pub fn sink_raw(self, name: &str, sink: impl IntoSink) {
        self.sink_encoded(
            name,
            sink,
            |record| serde_json::to_value(record),
            |record, _, out| {
                let mut writer = out.record();
                if let Some(key) = &record.key {
                    writer = writer.key(key);
                }
                if let Some(value) = &record.value {
                    writer = writer.value(value);
                }
                writer = writer.headers(record.headers.iter().map(|(name, value)| (&**name, value.as_deref())));
                writer.header("refused-from", &record.origin).header("refused-because", &record.reason).end();
                Ok(())
            },
        );
    }
}

/// Returns an output that computes a stream, and drops its records.
pub(crate) fn computing<T: Send + 'static>(name: &Arc<str>, node: crate::graph::stream::Node<T>) -> Box<dyn Output> {
    super::calls::each_batch(name, move |run| node.rdd(run)?.count().map(drop))
}
