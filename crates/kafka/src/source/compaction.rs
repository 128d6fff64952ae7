//! Compacted input. A replay reads committed batches again, so the log has to keep them, or compaction has to leave new records alone.

use millpond_connector::source::DataLoss;
use millpond_connector::{Error, Result};

use super::fetcher::Fetcher;
use super::replay::METADATA_LIMIT;
use crate::client::{client_of, retry};
use crate::messages::Messages;
use crate::native::{TopicInfo, TopicSettings, topic_settings};

/// Smallest `min.compaction.lag.ms` that covers the age of a checkpoint and a restart.
const LEAST_LAG_MS: u64 = 600_000;

impl Fetcher {
    /// Checks the topics that this run has not seen yet. Refuses one at the first start, and otherwise warns, because a
    /// refusal would stop an application that works.
    pub(super) fn check_compaction(&mut self, topics: &[TopicInfo]) -> Result<()> {
        let is_alone = !self.task.options.is_in_cluster;
        if is_alone && (self.task.options.keep_records_in_log || !self.task.first_start)
            || self.task.options.lost == DataLoss::Skip
        {
            return Ok(());
        }
        for TopicInfo { name, .. } in topics.iter().filter(|topic| topic.error.is_none()) {
            if self.topics.contains_key(name) {
                continue;
            }
            let ask = |limit| topic_settings(client_of(self.consumers.first()), name, limit);
            match retry(METADATA_LIMIT, ask, || ()).map(|settings| lag_ms(&settings)) {
                Ok(None) => {}
                Ok(Some(_)) if is_alone => tracing::warn!(
                    source = self.task.name,
                    "topic {name} is compacted, so records can be gone when a start after a crash has to read them again. Set \
                     keep_records_in_log on the source"
                ),
                // One process does not need the right to ask.
                Err(_) if is_alone => {}
                Ok(Some(lag_ms @ LEAST_LAG_MS..)) => _ = self.compaction_lags_ms.insert(name.clone(), lag_ms),
                Ok(Some(lag_ms)) if self.task.first_start => return Err(too_early(name, lag_ms)),
                Ok(Some(lag_ms)) => self.report(&format!("compacted {name}"), too_early(name, lag_ms)),
                Err(error) => tracing::warn!(
                    source = self.task.name, %error,
                    "cannot find out whether topic {name} is compacted, which needs the right DescribeConfigs on it"
                ),
            }
        }
        Ok(())
    }

    /// Warns of records that compaction may remove already, as in the first load of a table.
    pub(super) fn check_age(&mut self, topic: &str, messages: &Messages) {
        let Some(&lag_ms) = self.compaction_lags_ms.get(topic) else { return };
        let age = |time_ms: i64| self.task.clock.wall_ms().saturating_sub(time_ms.unsigned_abs());
        if let Some(age_ms) = messages.timestamp_ms(0).map(age).filter(|age_ms| *age_ms > lag_ms) {
            let what = format!(
                "records of topic {topic} are read later than its min.compaction.lag.ms, so they can be gone when another machine of \
                 the cluster has to read them again. Set it to {} until the application has caught up",
                age_ms + lag_ms
            );
            self.report(&format!("compacted {topic}"), Error::configuration(what));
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
        "topic {topic} is compacted with min.compaction.lag.ms={lag_ms}, so records can be gone when another machine of the cluster \
         has to read them again. Set it above your longest downtime, for example to 86400000, and to at least {LEAST_LAG_MS}. Or \
         accept such losses with on_data_loss(DataLoss::Skip)"
    ))
}
