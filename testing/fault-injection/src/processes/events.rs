//! What can happen to the processes of a cluster, and what has.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::{BrokerFault, BrokerRole, MachineFault, StoreFault};

/// What happens to one of the processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// SIGKILL, and a new process in the same directory.
    Killed,
    /// SIGKILL, the directory is deleted, and a new process starts.
    MachineLost,
    /// SIGTERM, and a new process when it has ended, as in a rolling deployment.
    Replaced,
    /// The same, and the new process has another version of the program.
    Upgraded,
    /// The same, and the new program has another operator with state instead of its last one. The other processes get it at their
    /// next start.
    Changed,
    /// All processes are replaced with another version, one after the other.
    Deployed,
    /// Such a deployment is given up, and the earlier version returns.
    RolledBack,
    /// The uploaded checkpoints are damaged.
    Store(StoreFault),
    /// A process starts on a new machine.
    Added,
    /// SIGTERM, and the machine never returns.
    Removed,
    /// SIGSTOP for longer than its session. Others take its tasks over, and it finds out.
    Paused,
    /// SIGKILL, and no new process for a while.
    Away,
    /// Nothing passes between the process and Kafka for up to twice its session. Then everything arrives late.
    CutFromKafka,
    /// The same with the object store.
    CutFromStore,
    /// No process reaches the object store for minutes.
    StoreAway,
    /// SIGTERM, and SIGKILL before the process has stopped.
    KilledWhileStopping,
    /// Another process starts in the same directory, and must be refused.
    SecondInstance,
    /// SIGKILL, and a new process with this fault.
    Machine(MachineFault),
    /// All processes meet this fault.
    Broker(BrokerFault),
    /// SIGKILL for one of three brokers, and a later restart.
    BrokerKilled(BrokerRole),
    /// SIGSTOP for one of three brokers, for longer than its session.
    BrokerFrozen(BrokerRole),
}

const EVENTS: [Event; 8] = [
    Event::Killed,
    Event::Killed,
    Event::MachineLost,
    Event::MachineLost,
    Event::Replaced,
    Event::Upgraded,
    Event::Paused,
    Event::Away,
];

/// Events of several steps, which begin when all other faults are over.
pub(super) const LONG_EVENTS: [Event; 4] = [
    Event::Deployed,
    Event::RolledBack,
    Event::Store(StoreFault::ObjectsLost),
    Event::Store(StoreFault::CheckpointsCut),
];
/// Number of events in a round. It has every kind: each long one twice, and one outage of the store.
pub(super) const ROUND: usize = 100;

/// In addition, if the processes have links of their own.
const NETWORK_EVENTS: [Event; 3] = [Event::CutFromKafka, Event::CutFromKafka, Event::CutFromStore];
/// Length of an outage of the object store.
pub(super) const OUTAGE: Duration = Duration::from_secs(120);
/// Maximum number of kinds of events that last at the same time.
pub(super) const KINDS: usize = 3;

/// Returns the events of a round. `has_network` allows those that cut links, `has_long` the long ones, `has_three` those of three
/// brokers, and `has_all` all others.
pub(super) fn round(has_network: bool, has_all: bool, has_long: bool, has_three: bool) -> Vec<Event> {
    let mut events = [&EVENTS[..], if has_network { &NETWORK_EVENTS } else { &[] }].concat();
    if has_three {
        let roles = [BrokerRole::Coordinator, BrokerRole::Controller];
        events.extend(roles.map(Event::BrokerKilled).into_iter().chain(roles.map(Event::BrokerFrozen)));
    }
    if has_all {
        events.extend([
            Event::KilledWhileStopping,
            Event::SecondInstance,
            Event::Changed,
            Event::Added,
            Event::Removed,
        ]);
        events.extend(MachineFault::ALL.map(Event::Machine).into_iter().chain(BrokerFault::ALL.map(Event::Broker)));
    }
    let long = LONG_EVENTS.repeat(if has_long { 2 } else { 0 });
    let rare = long.into_iter().chain(has_network.then_some(Event::StoreAway));
    rare.chain(events.into_iter().cycle()).take(ROUND).collect()
}

/// What has happened.
#[derive(Debug, Default)]
pub struct Report {
    /// Number of events of each kind.
    pub events: BTreeMap<Event, u64>,
    /// Number of processes that ended by SIGKILL.
    pub kills: u64,
    /// How many of them had reached their named point.
    pub points: u64,
    /// Number of requests or responses that the proxy held back, lost or repeated.
    pub requests: u64,
    /// Number of processes that refused a task, because a newer program had added state to it.
    pub refusals: u64,
    /// Number of lines written.
    pub lines: u64,
    /// Number of results that readers have seen.
    pub results: usize,
    /// Number of records that still exist of those on their way between tasks. Each result has at least one.
    pub left: usize,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { events, kills, points, requests, refusals, lines, results, left } = self;
        write!(
            f,
            "{kills} kills, {points} of them at named points, {requests} requests caught, {refusals} old programs refused, "
        )?;
        write!(f, "{lines} lines, {results} results, {left} shuffled records left: {events:?}")
    }
}
