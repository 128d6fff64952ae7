//! A member of the consumer group that spreads the tasks over the processes.
//!
//! It subscribes to the task topic, and reads no record of it: only the assignment matters. The group therefore knows nothing of the
//! partitions of the input, and a rebalance disturbs no data.
//!
//! A thread polls the client. A rebalance waits for nothing: a task runs on until its next owner is ready.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millpond_connector::cluster::Membership;
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::consumer::{Consumer as _, Rebalance};
use rdkafka::topic_partition_list::TopicPartitionList;

use super::{members_name, task_topic};
use crate::client::{Consumer, Reports, client_of};
use crate::create::create;
use crate::error::{failed, grant};
use crate::sink::Options;

/// How long to poll at a time. A member that leaves waits for the end of a poll.
const STEP: Duration = Duration::from_millis(200);
/// Time between two warnings of a missing right.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// Number of sessions that a rebalance waits for a member. With the default of five minutes, no task could move for that long.
const REBALANCE_SESSIONS: u32 = 3;

pub(super) struct Member {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    assignment: BTreeSet<u32>,
    /// Why the member cannot go on.
    error: Option<String>,
    leaves: bool,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Called before the assignment of the client changes.
    fn rebalances(&self, rebalance: &Rebalance<'_>) {
        match rebalance {
            Rebalance::Assign(list) => self.lock().assignment.extend(numbers(list)),
            Rebalance::Revoke(list) => {
                let revoked = numbers(list);
                self.lock().assignment.retain(|task| !revoked.contains(task));
            }
            Rebalance::Error(error) => tracing::warn!(%error, "a rebalance of the application's group has failed"),
        }
    }
}

fn numbers(list: &TopicPartitionList) -> BTreeSet<u32> {
    list.elements().iter().map(|one| one.partition().unsigned_abs()).collect()
}

impl Member {
    pub(super) fn join(options: &Options, session: Duration, application: &str) -> Result<Member> {
        let group = members_name(application);
        let (session_ms, heartbeat_ms) = (session.as_millis().to_string(), (session / 12).as_millis().to_string());
        let rebalance_ms = session.saturating_mul(REBALANCE_SESSIONS).as_millis().to_string();
        let must = [
            ("group.id", &*group),
            ("partition.assignment.strategy", "cooperative-sticky"),
            ("session.timeout.ms", &*session_ms),
            ("heartbeat.interval.ms", &*heartbeat_ms),
            ("max.poll.interval.ms", &*rebalance_ms),
            ("enable.auto.commit", "false"),
            ("enable.auto.offset.store", "false"),
            // No record is read, and an error about a deleted one would only disturb.
            ("auto.offset.reset", "latest"),
        ];
        let settings = options.settings.for_application(application).common();
        // While its metadata lacks the new task topic, the client does not join.
        let ours = [("fetch.wait.max.ms", "5000"), ("topic.metadata.refresh.interval.ms", "10000")];
        let config = settings.client(&options.brokers, &ours, &must);
        let (shared, reports) = (Arc::new(Shared::default()), Reports::new(format!("group `{group}`")));
        let state = Arc::clone(&shared);
        reports.on_rebalance(Box::new(move |rebalance| state.rebalances(rebalance)));
        let consumer: Consumer = create(&config, reports)?;
        let cannot = |error| failed(format!("cannot join the group `{group}`"), error);
        consumer.subscribe(&[&task_topic(application)]).map_err(cannot)?;
        let state = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name(format!("{application}-group")).spawn(move || {
            poll(&consumer, &state);
            // The farewell is a rebalance too.
            drop(consumer);
        });
        let thread =
            thread.map_err(|error| Error::new(ErrorKind::Retry, "cannot start a thread").with_source(error))?;
        Ok(Member { shared, thread: Some(thread) })
    }
}

/// Takes part in the group until the member leaves.
fn poll(consumer: &Consumer, shared: &Shared) {
    let (mut paused, mut next_warning) = (BTreeSet::new(), Instant::now());
    while !shared.lock().leaves {
        if let Some(Err(error)) = consumer.poll(STEP) {
            // The client recovers by itself. Until then all tasks go on (CL9).
            tracing::debug!(%error, "the group of this application cannot be reached");
            let advice = grant(error.rdkafka_error_code(), "Read");
            if !advice.is_empty() && Instant::now() >= next_warning {
                tracing::warn!(%error, "{} cannot spread the tasks over the processes{advice}", consumer.context().of());
                next_warning = Instant::now() + WARN_EVERY;
            }
        }
        if let Some((code, reason)) = client_of(consumer).fatal_error() {
            shared.lock().error = Some(format!("{reason} ({code})"));
            return;
        }
        // Nobody needs the records of the task topic here.
        let has_changed = shared.lock().assignment != paused;
        if has_changed
            && let Ok(assigned) = consumer.assignment()
            && consumer.pause(&assigned).is_ok()
        {
            paused = numbers(&assigned);
        }
    }
}

impl Membership for Member {
    fn assignment(&mut self) -> Result<BTreeSet<u32>> {
        let state = self.shared.lock();
        if let Some(error) = &state.error {
            return Err(Error::new(
                ErrorKind::Restart,
                format!("the process has left the application's group: {error}"),
            ));
        }
        Ok(state.assignment.clone())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.shared.lock().leaves = true;
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
