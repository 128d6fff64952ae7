//! Compacted input. A batch that has not committed may be read again, so the log has to keep its
//! records, or compaction has to leave new records alone.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use millpond_connector::incidents::Incident;
use millpond_connector::remedy::SKIP_LOSS;
use millpond_connector::source::DataLoss;
use millpond_connector::{Error, Result};

use super::fetcher::Fetcher;
use super::replay::METADATA_LIMIT;
use crate::client::{client_of, retry};
use crate::messages::Messages;
use crate::native::{TopicInfo, TopicSettings, topic_settings};

/// Smallest `min.compaction.lag.ms` that covers the age of a checkpoint and a restart.
const LEAST_LAG_MS: u64 = 600_000;

/// The topics whose records a source writes to the log.
pub(crate) struct LoggedTopics {
    are_all: bool,
    compacted: Mutex<HashSet<String>>,
}

impl LoggedTopics {
    pub(super) fn new(are_all: bool) -> Self {
        LoggedTopics { are_all, compacted: Mutex::default() }
    }

    pub(super) fn has(&self, topic: &str) -> bool {
        self.are_all || self.compacted.lock().unwrap_or_else(PoisonError::into_inner).contains(topic)
    }

    fn add(&self, topic: &str) {
        self.compacted.lock().unwrap_or_else(PoisonError::into_inner).insert(topic.to_owned());
    }
}

impl Fetcher {
    /// Finds out which of the topics that this run has not seen yet are compacted. One process logs their records.
    pub(super) fn check_compaction(&mut self, topics: &[TopicInfo]) -> Result<()> {
        let options = &self.task.options;
        let is_alone = !options.is_in_cluster;
        let is_decided = if is_alone { options.keep_records_in_log } else { options.lost == DataLoss::Skip };
        if is_decided {
            return Ok(());
        }
        for TopicInfo { name, .. } in topics.iter().filter(|topic| topic.error.is_none()) {
            if self.topics.contains_key(name) {
                continue;
            }
            let ask = |limit| topic_settings(client_of(self.consumers.first()), name, limit);
            match retry(METADATA_LIMIT, ask, || ()).map(|settings| lag_ms(&settings)) {
                Ok(None) => {}
                Ok(Some(_)) if is_alone => self.task.logged.add(name),
                Ok(Some(lag_ms @ LEAST_LAG_MS..)) => _ = self.compaction_lags_ms.insert(name.clone(), lag_ms),
                Ok(Some(lag_ms)) => return Err(too_early(name, lag_ms)),
                // One process does not need the right to ask.
                Err(_) if is_alone => {}
                Err(error) => {
                    let what = format!(
                        "cannot find out whether topic {name} is compacted, which needs the right DescribeConfigs on it: {error}"
                    );
                    self.task.incidents.part(name).note(Incident::PossibleCompaction, 1, what);
                }
            }
        }
        Ok(())
    }

    /// Counts the records that compaction may remove already, as in the first load of a table.
    pub(super) fn check_age(&self, topic: &str, messages: &Messages) {
        let Some(&lag_ms) = self.compaction_lags_ms.get(topic) else { return };
        let now_ms = self.task.clock.wall_ms();
        let age = |at| Some(now_ms.saturating_sub(messages.timestamp_ms(at)?.unsigned_abs()));
        let mut old = (0..messages.len()).map_while(age).take_while(|age_ms| *age_ms > lag_ms);
        if let Some(age_ms) = old.next() {
            let what = format!(
                "records of topic {topic} are read later than its min.compaction.lag.ms, so they can be gone when another machine of \
                 the cluster has to read them again. It needs to be {} until the application has caught up",
                age_ms + lag_ms
            );
            self.task.incidents.part(topic).note(Incident::PossibleCompaction, 1 + old.count() as u64, what);
        }
    }
}

/// Returns `None` unless the topic is compacted.
fn lag_ms(settings: &TopicSettings) -> Option<u64> {
    let lag_ms = settings.get("min.compaction.lag.ms").and_then(|ms| ms.parse().ok()).unwrap_or(0);
    settings.get("cleanup.policy")?.contains("compact").then_some(lag_ms)
}

fn too_early(topic: &str, lag_ms: u64) -> Error {
    Error::configuration(format!(
        "topic {topic} is compacted with min.compaction.lag.ms={lag_ms}, which is below {LEAST_LAG_MS}, so records can be gone when \
         another machine of the cluster has to read them again. Set it above your longest downtime, or accept such a loss with {SKIP_LOSS}"
    ))
}
