//! The two uses of consumer groups: a first start at the offsets of another program, and offsets that show the lag.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use millpond_connector::source::Plan;
use millpond_connector::{BatchTime, Error, Result};
use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::error::KafkaResult;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::fetcher::Fetcher;
use super::options::{Options, StartingOffsets};
use crate::client::{Consumer, Reports, client_of, retry, serve};
use crate::create::create;
use crate::error::failed;
use crate::native::{describe_topics, has_members};
use crate::offsets_group;
use crate::position::{Next, decode_all};
use crate::registry::Registry;
use crate::settings::Settings;

/// Pause after offsets could not be committed, and interval for repeating unchanged ones, which brokers forget.
const REST: Duration = Duration::from_secs(600);
/// Maximum time that a stop waits for the last offsets.
const STOP_LIMIT: Duration = Duration::from_secs(1);

/// The sources of a process share it. One that fetches would start no partition, and not close, while a commit waits for a broker.
fn consumer_in(group: &str, options: &Options) -> Result<Arc<Consumer>> {
    static CLIENTS: Registry<(String, String, Settings), Consumer> = Registry::new();
    let (settings, must) = (options.settings.common(), [("group.id", group), ("enable.auto.commit", "false")]);
    let config = settings.client(&options.brokers, &[], &must);
    CLIENTS.get((options.brokers.clone(), group.to_owned(), settings), || {
        create(&config, Reports::new(format!("group `{group}`")))
    })
}

impl Fetcher {
    /// Replaces [`StartingOffsets::OfGroup`] with its offsets, if a partition begins at them.
    pub(super) fn look_up_group(&mut self) -> Result<()> {
        let options = Arc::clone(&self.task.options);
        let topics = Vec::from_iter(BTreeSet::from_iter(self.by_starting_offsets.iter().map(|key| key.0.to_string())));
        let (StartingOffsets::OfGroup(group), false) = (&options.starting, topics.is_empty()) else { return Ok(()) };
        let consumer = consumer_in(group, &options)?;
        let ask = |limit| -> KafkaResult<_> {
            // With those of the other tasks, because the group may never have read the partitions of this one.
            let mut all = TopicPartitionList::new();
            for topic in describe_topics(client_of(&consumer), &topics, limit)? {
                topic.partitions.iter().for_each(|partition| _ = all.add_partition(&topic.name, *partition));
            }
            let (is_in_use, all) =
                (has_members(client_of(&consumer), group, limit)?, consumer.committed_offsets(all, limit)?);
            let mut given = BTreeMap::new();
            for one in all.elements() {
                one.error()?;
                if let Offset::Offset(offset) = one.offset() {
                    given.insert((one.topic().to_owned(), one.partition()), offset.unsigned_abs());
                }
            }
            Ok((is_in_use, given))
        };
        let cannot =
            |error| failed(format!("cannot read the offsets of group `{group}`, which needs Describe on it"), error);
        let (is_in_use, given) = retry(options.broker_timeout, ask, || serve(&consumer)).map_err(cannot)?;
        if is_in_use {
            return Err(Error::configuration(format!(
                "group `{group}` still has members, which would process the same records. Stop them first"
            )));
        }
        if given.is_empty() {
            let topics = topics.join(", ");
            return Err(Error::configuration(format!(
                "group `{group}` has no offsets in {topics}. Check its name, or choose other starting offsets"
            )));
        }
        Arc::make_mut(&mut self.task.options).starting = StartingOffsets::Given(given);
        Ok(())
    }
}

type Offsets = Vec<(String, i32, i64)>;

/// Commits the offsets of committed batches for monitoring, unless a sink does.
#[derive(Default)]
pub(super) struct Lag {
    planned: VecDeque<(BatchTime, Offsets)>,
    /// The way to the thread, and a channel that closes at its end.
    thread: Option<(Sender<Offsets>, Receiver<()>)>,
}

impl Lag {
    pub(super) fn planned(&mut self, application: &str, batch: BatchTime, plan: &Plan) {
        let first = plan.positions.get(..1).and_then(|first| decode_all(first).ok()?.pop());
        let Some((.., first)) = first else { return };
        if !offsets_group::is_claimed(application, first.cluster) {
            let known = decode_all(&plan.positions).into_iter().flatten().filter(|(.., at)| at.kind != Next::Time);
            self.planned.push_back((batch, known.map(|(topic, partition, at)| (topic, partition, at.next)).collect()));
        }
    }

    pub(super) fn committed(&mut self, application: &str, options: &Arc<Options>, batch: BatchTime) {
        let count = self.planned.partition_point(|(planned, _)| *planned <= batch);
        let Some((_, offsets)) = self.planned.drain(..count).next_back() else { return };
        let (to_thread, _) = self.thread.get_or_insert_with(|| {
            let group = offsets_group::name(options.task.as_ref(), application);
            let (options, (to_thread, offsets), (is_alive, ended)) =
                (options.clone(), mpsc::channel(), mpsc::channel());
            let run = move || publish(&group, &options, &offsets, is_alive);
            // Without a thread, only the lag is not shown.
            let _ = std::thread::Builder::new().name("kafka offsets".into()).spawn(run);
            (to_thread, ended)
        });
        let _ = to_thread.send(offsets);
    }
}

impl Drop for Lag {
    fn drop(&mut self) {
        if let Some(ended) = self.thread.take().map(|(_, ended)| ended) {
            let _ = ended.recv_timeout(STOP_LIMIT);
        }
    }
}

fn publish(group: &str, options: &Options, committed: &Receiver<Offsets>, _is_alive: Sender<()>) {
    let (mut client, mut sent, mut due) = (None::<Arc<Consumer>>, Vec::new(), Instant::now());
    while let Ok(offsets) = committed.recv() {
        let offsets = committed.try_iter().last().unwrap_or(offsets);
        client.iter().for_each(|client| serve(client));
        if (offsets == sent || client.is_none()) && Instant::now() < due {
            continue;
        }
        let commit = |consumer: Arc<Consumer>| {
            let mut list = TopicPartitionList::new();
            let listed = offsets.iter().try_for_each(|(topic, partition, next)| {
                list.add_partition_offset(topic, *partition, Offset::Offset(*next))
            });
            let outcome = listed.and_then(|()| consumer.commit(&list, CommitMode::Sync));
            outcome.map(|()| consumer).map_err(|error| failed("they need Read on the group", error))
        };
        let outcome = client.take().map_or_else(|| consumer_in(group, options), Ok).and_then(commit);
        let is_away = outcome.as_ref().is_err_and(|error| error.kind() == millpond_connector::ErrorKind::Retry);
        client = outcome
            .inspect_err(|error| tracing::warn!(group, "the offsets that show the lag were not committed: {error}"))
            .ok();
        (sent, due) = (offsets, Instant::now() + if is_away { REST / 60 } else { REST });
    }
}
