//! The consumers of a source. librdkafka checks, decompresses and parses all that a broker sends on one thread. Several consumers
//! have a thread each, so the source deals its partitions out to them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use millpond_connector::Result;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::options::Options;
use super::queues::Key;
use crate::client::{Consumer, Reports, serve};
use crate::config::Config;
use crate::create::create;
use crate::error::failed;
use crate::native::{FetchQueue, Fetched, cached_high_watermark};
use crate::position::partition_name;

pub(super) struct Consumers {
    config: Config,
    /// Shared by all consumers.
    reports: Reports,
    /// Maximum number of consumers. Each further one is created with its first partition.
    limit: usize,
    open: Vec<(Arc<Consumer>, FetchQueue)>,
    /// The consumer of each partition that has been assigned.
    numbers: HashMap<Key, usize>,
    /// A queue sends to it when it is no longer empty.
    arrivals: (SyncSender<()>, Receiver<()>),
}

impl Consumers {
    /// Creates the first consumer. All together fetch up to `queue_bytes` ahead, and then look for room every `pause`.
    pub(super) fn new(options: &Options, source: &str, group: &str, queue_bytes: u64, pause: Duration) -> Result<Self> {
        let limit = options.consumers();
        let mut consumers = Consumers {
            config: options.client(group, queue_bytes / limit as u64, pause),
            reports: Reports::new(format!("source `{source}`")),
            limit,
            open: Vec::new(),
            numbers: HashMap::new(),
            arrivals: sync_channel(1),
        };
        consumers.add()?;
        Ok(consumers)
    }

    fn add(&mut self) -> Result<()> {
        let consumer = Arc::new(create(&self.config, self.reports.clone())?);
        let queue = FetchQueue::new(Arc::clone(&consumer), self.arrivals.0.clone());
        self.open.push((consumer, queue));
        Ok(())
    }

    /// Returns a sender that ends the wait in [`fetch`](Self::fetch).
    pub(super) fn waker(&self) -> SyncSender<()> {
        self.arrivals.0.clone()
    }

    /// Returns the consumer that asks for topics and offsets.
    pub(super) fn first(&self) -> &Consumer {
        &self.open[0].0
    }

    /// Begins to fetch partitions at their offsets. None of them may have been assigned before (see [`FetchQueue::forward`]).
    pub(super) fn assign(&mut self, offsets: &BTreeMap<&Key, i64>) -> Result<()> {
        for (&key, offset) in offsets {
            let next = self.numbers.len() % self.limit;
            let number = *self.numbers.entry(key.clone()).or_insert(next);
            while self.open.len() <= number {
                self.add()?;
            }
            let place = || format!("cannot read {} from offset {offset}", partition_name(&key.0, key.1));
            self.open[number].1.forward(&key.0, key.1).map_err(|error| failed(place(), error))?;
        }
        self.call(
            "assign",
            offsets.keys().copied(),
            |key| Offset::Offset(offsets[key]),
            |consumer, list| consumer.incremental_assign(list),
        )
    }

    pub(super) fn unassign(&self, key: &Key) -> Result<()> {
        self.call("unassign", [key], |_| Offset::Invalid, |consumer, list| consumer.incremental_unassign(list))
    }

    pub(super) fn pause(&self, keys: &[Key]) -> Result<()> {
        self.call("pause", keys, |_| Offset::Invalid, |consumer, list| consumer.pause(list))
    }

    pub(super) fn resume(&self, keys: &[Key]) -> Result<()> {
        self.call("resume", keys, |_| Offset::Invalid, |consumer, list| consumer.resume(list))
    }

    /// Calls each consumer that has some of the partitions, with those.
    fn call<'k>(
        &self,
        verb: &str,
        keys: impl IntoIterator<Item = &'k Key>,
        offset_of: impl Fn(&Key) -> Offset,
        call: impl Fn(&Consumer, &TopicPartitionList) -> KafkaResult<()>,
    ) -> Result<()> {
        let cannot = |error| failed(format!("cannot {verb} partitions"), error);
        let mut lists: Vec<_> = self.open.iter().map(|_| TopicPartitionList::new()).collect();
        for (key, number) in keys.into_iter().filter_map(|key| Some((key, *self.numbers.get(key)?))) {
            lists[number].add_partition(&key.0, key.1).set_offset(offset_of(key)).map_err(cannot)?;
        }
        let mut calls = self.open.iter().zip(&lists).filter(|(_, list)| list.count() > 0);
        calls.try_for_each(|((consumer, _), list)| call(consumer, list)).map_err(cannot)
    }

    /// Returns the end of a partition from the latest fetch response, without a request.
    pub(super) fn high_watermark(&self, key: &Key) -> Option<i64> {
        cached_high_watermark(&self.open[*self.numbers.get(key)?].0, &key.0, key.1)
    }

    /// Returns the offset after all that [`fetch`](Self::fetch) has returned or passed over in a partition, without a request.
    pub(super) fn position(&self, key: &Key) -> Option<i64> {
        let all = self.open[*self.numbers.get(key)?].0.position().ok()?;
        if let Offset::Offset(next) = all.find_partition(&key.0, key.1)?.offset() { Some(next) } else { None }
    }

    /// Serves the events of all consumers, and returns the errors that they have reported.
    pub(super) fn serve(&self) -> Vec<(Code, String)> {
        self.open.iter().for_each(|(consumer, _)| serve(consumer));
        self.reports.take_errors()
    }

    /// Returns up to `max` messages of each consumer. Waits up to `limit` if there are none.
    pub(super) fn fetch(&self, max: usize, limit: Duration) -> Vec<Fetched> {
        let take = || {
            // First, so that what arrives from now on ends the wait.
            let _ = self.arrivals.1.try_recv();
            let mut fetched = Vec::new();
            self.open.iter().for_each(|(_, queue)| queue.fetch(max, Duration::ZERO, |part| fetched.push(part)));
            fetched
        };
        let fetched = take();
        if fetched.is_empty() && self.arrivals.1.recv_timeout(limit).is_ok() { take() } else { fetched }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::options::Subscription;

    #[test]
    fn partitions_are_dealt_out_and_no_consumer_is_without_one() {
        let mut options = Options::new("127.0.0.1:1".into(), Subscription::Topics(vec!["clicks".into()]));
        options.consumers = Some(3);
        let mut consumers = Consumers::new(&options, "in", "group", 1 << 20, Duration::ZERO).expect("a consumer");
        let keys: Vec<Key> = (0..7).map(|partition| ("clicks".into(), partition)).collect();
        for (keys, open) in [(&keys[..2], 2), (&keys[2..], 3)] {
            consumers.assign(&keys.iter().map(|key| (key, 0)).collect()).expect("assigned");
            assert_eq!(consumers.open.len(), open);
        }
        let assigned = consumers.open.iter().map(|(consumer, _)| consumer.assignment().expect("known").count());
        assert_eq!(assigned.collect::<Vec<_>>(), [3, 2, 2]);
    }
}
