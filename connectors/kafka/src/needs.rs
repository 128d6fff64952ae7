//! Lists topics and rights, and asks the brokers which of them exist. Changes nothing.

use std::time::Duration;

use millpond_connector::{Need, Result};
use rdkafka::error::RDKafkaErrorCode as Code;

use crate::asker::Asker;
use crate::client::REQUEST_LIMIT;
use crate::commands;
use crate::native::Right::{Delete, DescribeConfigs, Read, Write};
use crate::native::{NewTopic, Right, Rights, create_topic, group_rights, topic_rights, topic_settings};
use crate::purpose::Purpose;
use crate::settings::Settings;

/// Maximum time until a broker answers.
const LIMIT: Duration = Duration::from_secs(30);

pub(crate) struct Checklist<'a> {
    asker: Asker,
    brokers: &'a str,
    settings: &'a Settings,
    pub(crate) needs: Vec<Need>,
}

impl<'a> Checklist<'a> {
    pub(crate) fn connect(brokers: &'a str, settings: &'a Settings, broker_timeout: Duration) -> Result<Self> {
        let asker = Asker::connect("the check".into(), brokers, settings, LIMIT.min(broker_timeout))?;
        Ok(Checklist { asker, brokers, settings, needs: Vec::new() })
    }

    /// Adds a topic of the user.
    pub(crate) fn topic(&mut self, name: &str, rights: &[Right]) -> Result<()> {
        let new = NewTopic { name, partitions: -1, replicas: None, settings: Default::default() };
        let exists = exists(self.asker.describe(name)?.error);
        self.needs.push(Need::new(format!("topic {name}"), commands::create(self.brokers, &new), exists));
        self.topic_rights(name, rights);
        Ok(())
    }

    /// Adds a topic of the application.
    pub(crate) fn own_topic(&mut self, purpose: &Purpose, name: &str, partitions: i32) -> Result<()> {
        let (client, chosen, found) = (self.asker.client(), &self.settings.own_topics, self.asker.describe(name)?);
        let [.., new] = purpose.requests(name, partitions, chosen);
        let (remark, is_met) = match exists(found.error) {
            Some(false) => match create_topic(client, &new, true, REQUEST_LIMIT) {
                Ok(None) => (", which the first start creates".to_owned(), Some(true)),
                Ok(Some((Code::TopicAuthorizationFailed, _))) => (", or Create on it".to_owned(), Some(false)),
                Ok(Some((_, why))) => (format!(", which cannot be created: {why}"), Some(false)),
                Err(_) => (String::new(), None),
            },
            Some(true) if found.partitions.len() != partitions as usize => {
                (format!(" with {partitions} partitions, instead of {}", found.partitions.len()), Some(false))
            }
            known => (String::new(), known),
        };
        let topic = format!("{} {name}", purpose.name);
        self.needs.push(Need::new(format!("{topic}{remark}"), commands::create(self.brokers, &new), is_met));
        if let Ok(settings) = topic_settings(client, name, REQUEST_LIMIT)
            && let Some((wrong, right)) = purpose.faults(&settings, chosen)
        {
            let what = format!("the settings of {topic}. It has {wrong}");
            self.needs.push(Need::new(what, commands::alter(self.brokers, name, &right), Some(false)));
        }
        let rights = [Read, Write, DescribeConfigs].into_iter().chain((purpose.policy == "delete").then_some(Delete));
        self.topic_rights(name, &Vec::from_iter(rights));
        Ok(())
    }

    fn topic_rights(&mut self, name: &str, rights: &[Right]) {
        self.rights("topic", name, rights, &topic_rights(self.asker.client(), name, REQUEST_LIMIT));
    }

    /// Adds the topics of a regular expression, by the text that all their names begin with.
    pub(crate) fn pattern(&mut self, pattern: &str, rights: &[Right]) {
        self.rights("topic", &format!("{}*", prefix_of(pattern)), rights, &Rights::Unknown);
    }

    pub(crate) fn group(&mut self, name: &str) {
        self.rights("group", name, &[Read], &group_rights(self.asker.client(), name, REQUEST_LIMIT));
    }

    pub(crate) fn group_of_others(&mut self, name: &str) {
        self.rights("group", name, &[Right::Describe], &group_rights(self.asker.client(), name, REQUEST_LIMIT));
    }

    /// Asking for this right would fence a running process.
    pub(crate) fn transactional_id(&mut self, name: &str) {
        self.rights("transactional-id", name, &[Write], &Rights::Unknown);
    }

    fn rights(&mut self, resource: &str, name: &str, needed: &[Right], found: &Rights) {
        self.needs.extend(needed.iter().map(|&right| {
            let command = commands::grant(self.brokers, self.settings.get("sasl.username"), right, resource, name);
            Need::new(format!("{right:?} on {resource} {name}"), command, found.has(right))
        }));
    }
}

fn exists(error: Option<Code>) -> Option<bool> {
    error.map_or(Some(true), |code| (code == Code::UnknownTopicOrPartition).then_some(false))
}

fn prefix_of(pattern: &str) -> String {
    let (mut prefix, mut letters) = (String::new(), pattern.trim_start_matches('^').chars());
    while let Some(letter) = letters.next().filter(|_| !pattern.contains('|')) {
        let letter = match letter {
            '\\' if letters.next() == Some('.') => '.',
            'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '-' => letter,
            _ => break,
        };
        if letters.as_str().starts_with(['?', '*', '{']) {
            break;
        }
        prefix.push(letter);
    }
    prefix
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_prefix_of_a_pattern_covers_all_its_matches() {
        assert_eq!([r"^shop\.eu-.*", "orders?", "a|b", r"t\d"].map(super::prefix_of), ["shop.eu-", "order", "", "t"]);
    }
}
