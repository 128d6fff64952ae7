//! Connects a service to its input and output. `generator` replaces a broker, `main` is the command line, `page` draws
//! results, and `tail` prints them.

mod generator;
mod page;

use std::path::PathBuf;

use generator::Generator;
pub(crate) use generator::Tick;
pub use generator::input_start_ms;
use millpond::prelude::*;
use millpond::sink::{Encoded, IntoSink, KeyedJson, Sink};
use millpond::source::{PartitionedSource, Source};
pub use page::Page;
pub(crate) use page::{keep_newest, newest};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Where a service reads and writes.
pub enum Io {
    /// Generates input and writes files.
    Local {
        /// Time of the first generated record.
        start_ms: u64,
        /// Gets one subdirectory per sink.
        output: PathBuf,
    },
    /// Reads and writes topics on these brokers.
    #[cfg(feature = "kafka")]
    Kafka(String),
}

impl Io {
    /// Returns a source of JSON records: the topic, or what `generate` returns.
    pub(crate) fn source<T: DeserializeOwned + Send + 'static>(
        &self,
        topic: &'static str,
        generate: fn(Tick) -> Option<Value>,
    ) -> Box<dyn Source<Item = T>> {
        match self {
            &Io::Local { start_ms, .. } => {
                let source = PartitionedSource::new("generated", move || Ok(Generator { topic, start_ms, generate }));
                Box::new(source.max_records_per_partition(20_000).json())
            }
            #[cfg(feature = "kafka")]
            Io::Kafka(brokers) => Box::new(KafkaSource::subscribe(brokers, [topic]).json()),
        }
    }

    /// Returns a sink for pairs, which writes the key as text and the value as JSON.
    pub(crate) fn sink(&self, topic: &str) -> Encoded<AnySink, KeyedJson> {
        Encoded(self.raw_sink(topic), KeyedJson)
    }

    /// Returns a sink without an encoder.
    pub(crate) fn raw_sink(&self, topic: &str) -> AnySink {
        match self {
            Io::Local { output, .. } => AnySink(Box::new(FileSink::text(output.join(topic)))),
            #[cfg(feature = "kafka")]
            Io::Kafka(brokers) => AnySink(Box::new(KafkaSink::to(brokers, topic))),
        }
    }
}

/// An exactly-once sink that is chosen at run time.
pub(crate) struct AnySink(Box<dyn Sink>);

impl IntoSink for AnySink {
    fn into_sink(self) -> (Box<dyn Sink>, bool) {
        (self.0, false)
    }
}
