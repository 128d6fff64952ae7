//! Task 2 of `shop` has the transactional id of an application `shop-2`. The two would fence each other, so the later one is refused.

use millpond_connector::cluster::Task;
use millpond_connector::{Error, Result};

use super::own_topic::OwnTopic;
use crate::source::{CURSOR_TOPIC_SUFFIX, TASK_TOPIC_SUFFIX};

impl OwnTopic {
    /// Refuses the first start of an application, before this topic exists, if another one has the id of any of its tasks.
    pub(crate) fn check_ids(&self, application: &str, count: u32) -> Result<()> {
        // The topics of others may be forbidden.
        let partitions = |topic: &str| self.describe(topic).ok().flatten().map_or(0, |found| found.partitions.len());
        let suspects =
            match application.rsplit_once('-').and_then(|(other, number)| Some((other, number.parse::<u8>().ok()?))) {
                _ if count > 1 => {
                    let ids = (0..count).map(|number| Task { application: application.into(), number, count }.id());
                    ids.map(|id| (format!("{id}{CURSOR_TOPIC_SUFFIX}"), 1..2, id)).collect()
                }
                Some((other, number)) if application == format!("{other}-{number}") => {
                    vec![(
                        format!("{other}{TASK_TOPIC_SUFFIX}"),
                        usize::from(number.max(1)) + 1..usize::MAX,
                        application.into(),
                    )]
                }
                _ => return Ok(()),
            };
        if self.describe(self.topic())?.is_some() {
            return Ok(());
        }
        let Some((topic, _, id)) =
            suspects.into_iter().find(|(topic, colliding, _)| colliding.contains(&partitions(topic)))
        else {
            return Ok(());
        };
        Err(Error::configuration(format!(
            "the application with topic {topic} uses the transactional id `{id}` too, so the two would fence each other. Choose \
             another application id; or delete that topic if its application will never run again"
        )))
    }
}
