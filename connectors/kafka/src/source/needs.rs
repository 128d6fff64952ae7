//! The topics and rights that a source needs.

use std::collections::BTreeSet;

use millpond_connector::{Error, Need, Result};

use super::options::{Options, Subscription};
use crate::native::Right::Read;
use crate::needs::Checklist;

impl Options {
    fn named_topics(&self) -> BTreeSet<&String> {
        match &self.subscription {
            Subscription::Topics(names) => names.iter().collect(),
            Subscription::Assigned(partitions) => partitions.iter().map(|(topic, _)| topic).collect(),
            Subscription::Pattern(_) => BTreeSet::new(),
        }
    }

    /// Fails if a topic that is not `known` does not exist. Connects only if there is such a topic.
    pub(super) fn check_new_topics(&self, known: &BTreeSet<String>) -> Result<()> {
        self.check()?;
        let new = Vec::from_iter(self.named_topics().into_iter().filter(|topic| !known.contains(*topic)));
        if new.is_empty() {
            return Ok(());
        }
        let mut list = Checklist::connect(&self.brokers, &self.settings, self.broker_timeout)?;
        new.into_iter().try_for_each(|topic| list.topic(topic, &[]))?;
        let missing = list.needs.iter().find(|need| need.is_met == Some(false));
        missing.map_or(Ok(()), |topic| Err(Error::configuration(format!("{} does not exist: create it", topic.what))))
    }

    pub(super) fn needs(&self, application: &str) -> Result<Vec<Need>> {
        self.check()?;
        let mut list = Checklist::connect(&self.brokers, &self.settings, self.broker_timeout)?;
        if let Subscription::Pattern(pattern) = &self.subscription {
            list.pattern(pattern, &[Read]);
        }
        let topics = self.named_topics();
        // The sink of a shuffle lists all that it needs.
        if topics.iter().any(|topic| crate::sink::is_cursor_topic(topic)) {
            return Ok(Vec::new());
        }
        topics.into_iter().try_for_each(|topic| list.topic(topic, &[Read]))?;
        if let super::StartingOffsets::OfGroup(group) = &self.starting {
            list.group_of_others(group);
        }
        list.group(&crate::offsets_group::name(self.task.as_ref(), application));
        Ok(list.needs)
    }
}
