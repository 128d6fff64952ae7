//! The topics and rights that a sink needs. The sink of a task log lists those of the cluster.

use millpond_connector::{Need, Result};

use super::{Options, Placement};
use crate::native::Right::{DescribeConfigs, Write};
use crate::needs::Checklist;
use crate::purpose::{CURSOR_TOPIC, MEMBER_TOPIC, SHUFFLE_TOPIC, TASK_TOPIC};
use crate::source::MEMBERS_SUFFIX;

impl Options {
    pub(super) fn needs(&self, application: &str, has_transactions: bool) -> Result<Vec<Need>> {
        self.check(application, has_transactions)?;
        let mut list = Checklist::connect(&self.brokers, &self.settings, self.broker_timeout)?;
        let (cursors, id) = (self.cursors(application), self.transactional_id(application));
        match self.placement {
            Placement::By(_) => self.topics().try_for_each(|topic| list.topic(topic, &[Write, DescribeConfigs]))?,
            Placement::ByShard { .. } => list.own_topic(&SHUFFLE_TOPIC, &self.topic, cursors.partitions)?,
            Placement::To(_) => {
                let members = format!("{}{MEMBERS_SUFFIX}", self.whole(application));
                list.own_topic(&TASK_TOPIC, &self.topic, cursors.partitions)?;
                list.own_topic(&MEMBER_TOPIC, &members, 1)?;
                list.group(&members);
            }
        }
        if !has_transactions {
            return Ok(list.needs);
        }
        list.own_topic(&CURSOR_TOPIC, &cursors.topic, cursors.partitions)?;
        list.group(&self.offsets_group(application));
        match id.rsplit_once('-').filter(|_| cursors.partitions > 1) {
            Some((of_all_tasks, _)) => list.transactional_id(&format!("{of_all_tasks}-*")),
            None => list.transactional_id(&id),
        }
        Ok(list.needs)
    }
}
