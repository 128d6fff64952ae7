//! The topics that belong to an application: the settings that they need, and the tuning that a service may refuse.

use crate::native::{NewTopic, TopicSettings};

type Pairs = &'static [(&'static str, &'static str)];

pub(crate) struct Purpose {
    /// For messages.
    pub(crate) name: &'static str,
    /// The only cleanup policy that keeps what is needed.
    pub(crate) policy: &'static str,
    /// What another policy would do.
    pub(crate) otherwise: &'static str,
    /// Further settings that are needed, each with what another value would do.
    needed: &'static [(&'static str, &'static str, &'static str)],
    tuning: Pairs,
}

/// Small segments that are compacted early.
const SHORT: Pairs =
    &[("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0.1"), ("delete.retention.ms", "600000")];
/// The least that Confluent Cloud allows.
const HOSTED: Pairs = &[("segment.bytes", "52428800")];

pub(crate) const CURSOR_TOPIC: Purpose = Purpose {
    name: "cursor topic",
    policy: "compact",
    otherwise: "cursors would eventually be deleted",
    needed: &[],
    tuning: SHORT,
};

pub(crate) const MEMBER_TOPIC: Purpose = Purpose {
    name: "member topic",
    otherwise: "each start would read days of heartbeats",
    needed: &[("message.timestamp.type", "LogAppendTime", "processes can count as dead because their clocks differ")],
    ..CURSOR_TOPIC
};

/// The application deletes its records, when no checkpoint needs them.
pub(crate) const TASK_TOPIC: Purpose = Purpose {
    name: "task topic",
    policy: "delete",
    otherwise: "plans would be missing that another machine needs",
    needed: &[
        ("retention.bytes", "-1", "records that are still needed are deleted during a backlog"),
        ("retention.ms", "-1", "records that are still needed expire during a long downtime"),
    ],
    // A broker keeps the bytes of deleted records until their segment has ended.
    tuning: &[("segment.bytes", "16777216"), ("segment.ms", "14400000")],
};

pub(crate) const SHUFFLE_TOPIC: Purpose =
    Purpose { name: "shuffle topic", otherwise: "records on their way to another task would be lost", ..TASK_TOPIC };

/// What the program has set for these topics.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Chosen {
    pub(crate) settings: TopicSettings,
    pub(crate) replicas: Option<u16>,
}

impl Purpose {
    /// Returns the requests for a topic, with less and less tuning. The last one has none.
    pub(crate) fn requests<'a>(&self, name: &'a str, partitions: i32, chosen: &Chosen) -> [NewTopic<'a>; 3] {
        [self.tuning, HOSTED, &[]].map(|tuning| {
            let needed = self.needed.iter().map(|(key, value, _)| (*key, *value));
            let set = chosen.settings.iter().map(|(key, value)| (&**key, &**value));
            // With one replica in sync, an acknowledged record has a single disk.
            let in_sync = (chosen.replicas >= Some(3) && !tuning.is_empty()).then_some(("min.insync.replicas", "2"));
            let all =
                tuning.iter().copied().chain(in_sync).chain(needed).chain(set).chain([("cleanup.policy", self.policy)]);
            let settings = all.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            NewTopic { name, partitions, replicas: chosen.replicas, settings }
        })
    }

    /// Returns what is wrong with the settings of a topic, and the right ones as `key=value`. What the program has chosen is right.
    pub(crate) fn faults(&self, found: &TopicSettings, chosen: &Chosen) -> Option<(String, Vec<String>)> {
        let unchosen = self.needed.iter().copied().filter(|(key, ..)| found.get(*key) != chosen.settings.get(*key));
        let fault = |(key, needed, otherwise): (&str, &str, &str)| {
            let value = found.get(key).filter(|value| *value != needed && **value != i64::MAX.to_string())?;
            Some((format!("{key}={value}, so {otherwise}"), format!("{key}={needed}")))
        };
        let (wrong, right): (Vec<_>, _) =
            unchosen.chain([("cleanup.policy", self.policy, self.otherwise)]).filter_map(fault).unzip();
        (!wrong.is_empty()).then(|| (wrong.join("; "), right))
    }
}
