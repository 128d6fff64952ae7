//! Reads records outside of any batch: a whole topic for a decoder that needs earlier ones, or a sample.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use millpond_connector::source::RecordRef;
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::RDKafkaErrorCode as Code;

use super::consumers::Consumers;
use super::fetcher::Task;
use super::options::Options;
use super::queues::Key;
use crate::client::{REQUEST_LIMIT, client_of};
use crate::error::failed;
use crate::native::{Fetched, describe_topics};

const QUEUE_BYTES: u64 = 16 << 20;
const STEP: Duration = Duration::from_millis(20);

impl Task {
    /// Visits at least the records that the topic has at the time of the call.
    pub(super) fn scan(&self, topic: &str, visit: &mut dyn FnMut(&RecordRef<'_>)) -> Result<()> {
        let scan =
            Scan { options: &self.options, name: &self.name, group: &self.group, goes_on: &|| self.shared.goes_on() };
        scan.read(topic, &|_| Some(0..i64::MAX), visit)
    }
}

pub(super) struct Scan<'a> {
    pub(super) options: &'a Options,
    pub(super) name: &'a str,
    pub(super) group: &'a str,
    pub(super) goes_on: &'a dyn Fn() -> bool,
}

impl Scan<'_> {
    /// Visits the records that each partition has at its `wanted` offsets.
    pub(super) fn read(
        &self,
        topic: &str,
        wanted: &dyn Fn(i32) -> Option<Range<i64>>,
        visit: &mut dyn FnMut(&RecordRef<'_>),
    ) -> Result<()> {
        let what = format!("cannot search topic {topic} for earlier records");
        let mut consumers = Consumers::new(self.options, self.name, self.group, QUEUE_BYTES, STEP)?;
        let described = describe_topics(client_of(consumers.first()), &[topic.to_owned()], REQUEST_LIMIT);
        let mut left = BTreeMap::<Key, (i64, i64)>::new();
        let partitions = described.map_err(|error| failed(&what, error))?.pop().unwrap_or_default().partitions;
        if partitions.is_empty() {
            return Err(Error::new(ErrorKind::Retry, what));
        }
        for (partition, offsets) in partitions.into_iter().filter_map(|partition| Some((partition, wanted(partition)?)))
        {
            let ends = consumers.first().fetch_watermarks(topic, partition, REQUEST_LIMIT);
            let (low, high) = ends.map_err(|error| failed(&what, error))?;
            left.insert((topic.into(), partition), (low.max(offsets.start), high.min(offsets.end)));
        }
        left.retain(|_, (low, high)| low < high);
        consumers.assign(&left.iter().map(|(key, (low, _))| (key, *low)).collect())?;
        let mut heard = Instant::now();
        while !left.is_empty() {
            if !(self.goes_on)() || heard.elapsed() > REQUEST_LIMIT {
                return Err(Error::new(ErrorKind::Retry, what));
            }
            consumers.serve();
            for fetched in consumers.fetch(10_000, STEP) {
                let (partition, next) = match fetched {
                    Fetched::Messages { partition, messages, .. } => {
                        let offsets = wanted(partition).unwrap_or_default();
                        for message in messages.iter().filter(|message| offsets.contains(&message.offset())) {
                            visit(
                                &RecordRef::new(topic, partition, message.offset(), message.value())
                                    .with_key(message.key())
                                    .with_details(&message),
                            );
                        }
                        (partition, messages.last_offset().map_or(0, |last| last + 1))
                    }
                    Fetched::Event { partition, code: Code::PartitionEOF, .. } => (partition, i64::MAX),
                    Fetched::Event { text, .. } => return Err(Error::new(ErrorKind::Retry, format!("{what}: {text}"))),
                };
                left.retain(|key, (_, high)| key.1 != partition || next < *high);
                heard = Instant::now();
            }
        }
        Ok(())
    }
}
