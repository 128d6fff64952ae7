//! Sources that are written in Python: see `millpond.own_sources`. Their values and positions are stored as data.

use std::ops::Range;
use std::time::Duration;

use millpond::source::{
    OwnedRecord, PartitionedLog, PartitionedSource, Receiver, ReceiverHandle, ReceiverSource, RecordRef, Source,
};
use millpond::{BoxError, Datum, ErrorKind, Result};
use pyo3::prelude::*;

use crate::arguments::Arguments;
use crate::documents::Decode;
use crate::function::{Connector, Function};
use crate::published::{Publisher, Target};
use crate::sinks;
use millpond::extend::ReceiverSourceHints;

pub(crate) type Decoder = Box<dyn Fn(&RecordRef<'_>) -> Result<Datum, BoxError> + Send + Sync>;

/// With a type of records, a value is read as the text that a sink would write for it.
pub(crate) fn decoder(node: &Arguments<'_>, decode: Decode) -> Result<Decoder> {
    let (is_untyped, publisher) = (node.text("format")? == "datum", Publisher::new("FED", Target::Parser));
    Ok(Box::new(move |record| {
        if is_untyped || record.is_fed() {
            return decode(record);
        }
        let stored = Datum::from_bytes(record.value().unwrap_or_default());
        let value = publisher.form_of(&stored)?;
        let place = format!("partition {}", if record.topic().is_empty() { "receiver" } else { record.topic() });
        decode(&RecordRef::new(&place, record.partition(), record.offset(), sinks::text(&value)?.as_deref()))
    }))
}

fn record((offset, value): (i64, Vec<u8>)) -> OwnedRecord {
    OwnedRecord { offset, value: Some(value), ..OwnedRecord::default() }
}

pub(crate) fn partitioned(options: &Arguments<'_>, decode: Decoder) -> Result<impl Source<Item = Datum> + use<>> {
    let open = options.function("open")?;
    let connect = move || Ok(Log(Connector::open(&open)?));
    let mut source = PartitionedSource::new("python-log", connect).decode(decode);
    source = options.set_flag(source, "start_at_latest", PartitionedSource::start_at_latest)?;
    source = options.set_flag(source, "skip_malformed", PartitionedSource::skip_malformed)?;
    source = options.set(source, "max_records_per_partition", PartitionedSource::max_records_per_partition)?;
    source = options.set(source, "max_rate_per_partition", PartitionedSource::max_rate_per_partition)?;
    source = options.set(source, "min_records_per_partition", PartitionedSource::min_records_per_partition)?;
    source = options.set_duration(source, "broker_timeout", PartitionedSource::broker_timeout)?;
    source = options.set_duration(source, "discovery_interval", PartitionedSource::discovery_interval)?;
    options.set_data_loss(source, "on_data_loss", PartitionedSource::on_data_loss)
}

struct Log(Connector);

impl PartitionedLog for Log {
    fn partitions(&mut self) -> Result<Vec<String>> {
        self.0.call(|log| log.call_method0("partitions")?.extract())
    }

    fn fetch(&mut self, partition: &str, from: i64, max_records: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        let records: Vec<_> =
            self.0.call(|log| log.call_method1("fetch", (partition, from, max_records))?.extract())?;
        if records.is_empty() {
            std::thread::sleep(wait);
        }
        Ok(records.into_iter().map(record).collect())
    }

    fn ends(&mut self, partition: &str) -> Result<Range<i64>> {
        self.0.call(|log| log.call_method1("ends", (partition,))?.extract()).map(|(first, end)| first..end)
    }
}

pub(crate) fn receiver(options: &Arguments<'_>) -> Result<ReceiverSource<Generator>> {
    let generator =
        Generator { open: options.function("open")?, poll_interval: options.duration("poll_interval")?, stop: None };
    Ok(ReceiverSource::raw(generator).of_kind("python-receiver"))
}

pub(crate) struct Generator {
    open: Function,
    poll_interval: Duration,
    /// Dropping it ends the pause between two calls.
    stop: Option<crossbeam_channel::Sender<()>>,
}

impl Receiver for Generator {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        let (open, pause, (stop, stopped)) = (self.open.clone(), self.poll_interval, crossbeam_channel::bounded(0));
        self.stop = Some(stop);
        handle.spawn("python receiver", move |handle| {
            while !handle.is_stopped() {
                match receive(&open, handle) {
                    Ok(()) => drop(stopped.recv_timeout(pause)),
                    Err(error) if error.kind() == ErrorKind::Retry => return Err(error),
                    Err(error) if error.kind() == ErrorKind::Stopped => break,
                    Err(error) => handle.fail(error),
                }
            }
            Ok(())
        });
    }

    /// The thread may be blocked in the user's code. It stores nothing more.
    fn on_stop(&mut self) {
        self.stop = None;
    }
}

/// Runs one call of the user's function.
fn receive(open: &Function, handle: &ReceiverHandle<OwnedRecord>) -> Result<()> {
    let groups = Connector::open(open)?;
    let next = || {
        let position = handle.last_position();
        groups.call(|groups| groups.call_method1("after", (position,))?.extract::<Option<(Vec<Vec<u8>>, Vec<u8>)>>())
    };
    while !handle.is_stopped()
        && let Some((values, position)) = next()?
        && !handle.is_stopped()
    {
        let records: Vec<_> = (0..).zip(values).map(record).collect();
        if !records.is_empty() || handle.last_position().as_ref() != Some(&position) {
            handle.store_batch_with_position(&records, &position)?;
        }
    }
    Ok(())
}
