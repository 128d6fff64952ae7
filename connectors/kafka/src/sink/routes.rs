//! Sinks whose records choose among several topics.

use millpond_connector::sink::Records;
use millpond_connector::{Error, ErrorKind, Result};

use super::{KafkaSink, Options};

impl KafkaSink {
    /// Creates a sink whose records each name one of these topics. Those that name none go to the first.
    pub fn to_topics(brokers: impl Into<String>, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let mut topics = topics.into_iter().map(Into::into);
        KafkaSink::to(brokers, topics.next().unwrap_or_default()).more_topics(topics)
    }

    /// Adds topics that records can name.
    pub fn more_topics(mut self, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.options.more_topics.extend(topics.into_iter().map(Into::into));
        self
    }
}

impl Options {
    pub(super) fn topics(&self) -> impl Iterator<Item = &String> + Clone {
        std::iter::once(&self.topic).chain(&self.more_topics)
    }

    /// Passes the records of each topic to `write`.
    pub(super) fn route(&self, records: Records, mut write: impl FnMut(&str, &Records) -> Result<()>) -> Result<()> {
        records.for_each_topic(&self.topic, |topic, records| write(topic_of(self.topics(), Some(topic))?, records))
    }
}

/// Returns the topic of a record that may name one.
pub(super) fn topic_of<'a>(topics: impl Iterator<Item = &'a String> + Clone, named: Option<&str>) -> Result<&'a str> {
    let found = topics.clone().find(|topic| named.is_none_or(|named| named == *topic));
    found.map(String::as_str).ok_or_else(|| {
        let (named, topics) = (named.unwrap_or_default(), Vec::from_iter(topics.cloned()).join(", "));
        let what = format!(
            "a record names the topic `{named:.249}`, and the sink has only {topics}. Add it to the topics of the sink"
        );
        Error::new(ErrorKind::Program, what)
    })
}
