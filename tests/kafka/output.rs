//! Calls sinks like the engine does: reads the cursor, fences, and commits each batch with its cursor.

use std::sync::Arc;

use millpond::sink::{Cursor, Records, Shared, Sink, SinkStart, SourcePositions};
use millpond::{BatchTime, Result};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::read_committed;
use millpond_kafka::KafkaSink;

/// A sink, with what the engine would pass to it.
pub(crate) struct Output {
    pub(crate) sink: KafkaSink,
    pub(crate) start: SinkStart,
}

/// A key and a value.
pub(crate) type Pair<'a> = (&'a str, &'a str);

impl Output {
    /// Creates a sink for a new start of an application.
    pub(crate) fn new(application: &str, name: &str, sink: KafkaSink) -> Self {
        let start = SinkStart {
            name: name.into(),
            application: application.into(),
            deployment: [7; 16],
            run: [1; 16],
            epoch: 0,
            remembered: Vec::new(),
            directory: "unused".into(),
            shared: Arc::new(Shared::default()),
            buffer_bytes: 32 << 20,
        };
        Output { sink, start }
    }

    /// Creates another sink of the same context.
    pub(crate) fn beside(&self, name: &str, sink: KafkaSink) -> Self {
        Output { sink, start: SinkStart { name: name.into(), ..self.start.clone() } }
    }

    pub(crate) fn peek(&mut self) -> Result<Option<Cursor>> {
        self.sink.read_cursor(&self.start)
    }

    pub(crate) fn fence(&mut self) -> Result<Option<Cursor>> {
        self.sink.fence(&self.start)
    }

    /// Reads the cursor and fences. Returns the batch of the cursor, or 0 if there is none.
    pub(crate) fn open(&mut self) -> Result<u64> {
        self.peek()?;
        Ok(batch_of(self.fence()?))
    }

    /// Begins a batch, and writes its records in two tasks.
    pub(crate) fn write(&mut self, batch: u64, pairs: &[Pair<'_>]) -> Result<()> {
        self.write_from(batch, pairs, &[])
    }

    /// Like [`write`](Output::write), for a batch with these source positions.
    pub(crate) fn write_from(&mut self, batch: u64, pairs: &[Pair<'_>], positions: &[SourcePositions]) -> Result<()> {
        self.sink.begin(BatchTime::from_ms(batch), positions)?;
        let (first, second) = pairs.split_at(pairs.len() / 2);
        self.sink.write(BatchTime::from_ms(batch), records(first))?;
        self.sink.write(BatchTime::from_ms(batch), records(second))
    }

    pub(crate) fn prepare(&mut self, batch: u64, pairs: &[Pair<'_>]) -> Result<()> {
        self.sink.prepare(&cursor(batch, pairs))
    }

    /// Writes and commits a batch.
    pub(crate) fn batch(&mut self, batch: u64, pairs: &[Pair<'_>]) -> Result<()> {
        self.batch_from(batch, pairs, &[])
    }

    /// Writes and commits a batch with these source positions.
    pub(crate) fn batch_from(&mut self, batch: u64, pairs: &[Pair<'_>], positions: &[SourcePositions]) -> Result<()> {
        self.write_from(batch, pairs, positions)?;
        self.prepare(batch, pairs)?;
        self.sink.commit()
    }
}

pub(crate) fn records(pairs: &[Pair<'_>]) -> Records {
    let mut records = Records::new();
    pairs.iter().for_each(|(key, value)| records.push(Some(key.as_bytes()), Some(value.as_bytes())));
    records
}

pub(crate) fn cursor(batch: u64, pairs: &[Pair<'_>]) -> Cursor {
    Cursor {
        deployment: [7; 16],
        run: [1; 16],
        batch: BatchTime::from_ms(batch),
        plans: batch,
        digest: 0,
        records: pairs.len() as u64,
    }
}

pub(crate) fn batch_of(cursor: Option<Cursor>) -> u64 {
    cursor.map_or(0, |cursor| cursor.batch.as_ms())
}

/// Creates an output topic on the shared broker.
pub(crate) fn topic(partitions: u32) -> String {
    let topic = unique_name("out");
    KafkaBroker::shared().create_topic(&topic, partitions, &[]).expect("a topic");
    topic
}

/// Returns what a `read_committed` reader sees in a topic, as sorted `key=value` texts.
pub(crate) fn seen(brokers: &str, topic: &str) -> Vec<String> {
    let records = read_committed(brokers, topic).expect("the topic can be read");
    let mut seen: Vec<String> =
        records.iter().map(|record| format!("{}={}", record.key_text(), record.value_text())).collect();
    seen.sort();
    seen
}
