//! The topics and rights that a source needs.

use std::collections::BTreeSet;

use millpond_connector::{Need, Result};

use super::options::{Options, Subscription};
use crate::native::Right::{DescribeConfigs, Read};
use crate::needs::Checklist;

impl Options {
    pub(super) fn needs(&self, application: &str) -> Result<Vec<Need>> {
        self.check()?;
        let mut list = Checklist::connect(&self.brokers, &self.settings, self.broker_timeout)?;
        let rights: &[_] = if self.is_in_cluster { &[Read, DescribeConfigs] } else { &[Read] };
        let mut topics = BTreeSet::new();
        match &self.subscription {
            Subscription::Topics(names) => topics.extend(names),
            Subscription::Assigned(partitions) => topics.extend(partitions.iter().map(|(topic, _)| topic)),
            Subscription::Pattern(pattern) => list.pattern(pattern, rights),
        }
        // The sink of a shuffle lists all that it needs.
        if topics.iter().any(|topic| crate::sink::is_cursor_topic(topic)) {
            return Ok(Vec::new());
        }
        topics.into_iter().try_for_each(|topic| list.topic(topic, rights))?;
        if let super::StartingOffsets::OfGroup(group) = &self.starting {
            list.group_of_others(group);
        }
        list.group(&crate::offsets_group::name(self.task.as_ref(), application));
        Ok(list.needs)
    }
}
