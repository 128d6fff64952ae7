//! Compacted input. A replay reads committed batches again, so the log has to keep them, or compaction has to leave new records alone.

use millpond_connector::source::DataLoss;
use millpond_connector::{Doubt, Result};

use super::fetcher::Fetcher;
use super::replay::METADATA_LIMIT;
use crate::client::{client_of, retry};
use crate::messages::Messages;
use crate::native::{TopicInfo, TopicSettings, topic_settings};

/// Smallest `min.compaction.lag.ms` that covers the age of a checkpoint and a restart.
const LEAST_LAG_MS: u64 = 600_000;

impl Fetcher {
    /// Checks the topics that this run has not seen yet.
    pub(super) fn check_compaction(&mut self, topics: &[TopicInfo]) -> Result<()> {
        let is_alone = !self.task.options.is_in_cluster;
        if is_alone && self.task.options.keep_records_in_log || self.task.options.lost == DataLoss::Skip {
            return Ok(());
        }
        for TopicInfo { name, .. } in topics.iter().filter(|topic| topic.error.is_none()) {
            if self.topics.contains_key(name) {
                continue;
            }
            let ask = |limit| topic_settings(client_of(self.consumers.first()), name, limit);
            let (doubt, detail) = match retry(METADATA_LIMIT, ask, || ()).map(|settings| lag_ms(&settings)) {
                Ok(None) => continue,
                Ok(Some(_)) if is_alone => (
                    Doubt::COMPACTED_INPUT,
                    format!(
                        "topic {name} is compacted, so records can be gone when a start after a crash has to read them again"
                    ),
                ),
                // One process does not need the right to ask.
                Err(_) if is_alone => continue,
                Ok(Some(lag_ms @ LEAST_LAG_MS..)) => {
                    self.compaction_lags_ms.insert(name.clone(), lag_ms);
                    continue;
                }
                Ok(Some(lag_ms)) => (Doubt::COMPACTED_INPUT, too_early(name, lag_ms)),
                Err(error) => (
                    Doubt::POSSIBLE_COMPACTION,
                    format!(
                        "cannot find out whether topic {name} is compacted, which needs the right DescribeConfigs on it: {error}"
                    ),
                ),
            };
            self.task.doubts.part(name).raise(doubt, 1, detail)?;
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
            self.task.doubts.part(topic).note(Doubt::POSSIBLE_COMPACTION, 1 + old.count() as u64, what);
        }
    }
}

/// Returns `None` unless the topic is compacted.
fn lag_ms(settings: &TopicSettings) -> Option<u64> {
    let lag_ms = settings.get("min.compaction.lag.ms").and_then(|ms| ms.parse().ok()).unwrap_or(0);
    settings.get("cleanup.policy")?.contains("compact").then_some(lag_ms)
}

fn too_early(topic: &str, lag_ms: u64) -> String {
    format!(
        "topic {topic} is compacted with min.compaction.lag.ms={lag_ms}, which is below {LEAST_LAG_MS}, so records can be gone when \
         another machine of the cluster has to read them again"
    )
}
