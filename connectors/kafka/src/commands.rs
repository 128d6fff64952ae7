//! Calls of Kafka's own tools, for an administrator.

use crate::native::{NewTopic, Right};

pub(crate) fn create(brokers: &str, topic: &NewTopic<'_>) -> String {
    let mut command = tool("topics", brokers) + &format!(" --create --if-not-exists --topic {}", quoted(topic.name));
    command.extend((topic.partitions > 0).then(|| format!(" --partitions {}", topic.partitions)));
    command.extend(topic.replicas.map(|count| format!(" --replication-factor {count}")));
    command
        .extend(topic.settings.iter().map(|(key, value)| format!(" --config {}", quoted(&format!("{key}={value}")))));
    command
}

/// `settings` are `key=value` each.
pub(crate) fn alter(brokers: &str, topic: &str, settings: &[String]) -> String {
    tool("configs", brokers)
        + &format!(" --alter --topic {} --add-config {}", quoted(topic), quoted(&settings.join(",")))
}

/// A name that ends with `*` is a prefix. Without a user, the command takes it from the variable `KAFKA_USER`.
pub(crate) fn grant(brokers: &str, user: Option<&str>, right: Right, resource: &str, name: &str) -> String {
    let name = match name.strip_suffix('*') {
        None | Some("") => quoted(name),
        Some(prefix) => quoted(prefix) + " --resource-pattern-type prefixed",
    };
    let user = user.map_or("\"${KAFKA_USER:?}\"".to_owned(), quoted);
    tool("acls", brokers) + &format!(" --add --allow-principal User:{user} --operation {right:?} --{resource} {name}")
}

fn tool(name: &str, brokers: &str) -> String {
    format!("kafka-{name}.sh --bootstrap-server {} --command-config admin.properties", quoted(brokers))
}

fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-:,=".contains(letter));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
