//! Kafka as companies run it. All these tests share one broker with logins, an authorizer and a policy for topics.

mod java_files;
mod logins;
mod rights;
mod topics;

use std::sync::LazyLock;

use millpond::kafka::{KafkaConnection, Token};
use millpond::{Error, ErrorKind, minutes};
use millpond_chaos::broker::{SecureKafka, unique_name};

static SECURE: LazyLock<SecureKafka> = LazyLock::new(|| SecureKafka::start().expect("a broker"));

/// Returns the address at which everything is allowed.
fn admin() -> &'static str {
    SECURE.broker().bootstrap_servers()
}

fn file(name: &str) -> String {
    SECURE.file(name).display().to_string()
}

fn scram() -> KafkaConnection {
    KafkaConnection::from_properties(file("client.properties")).unwrap()
}

/// Returns the login that is cheapest for the broker.
fn cheap() -> KafkaConnection {
    let kafka = KafkaConnection::to(SECURE.unencrypted_servers()).setting("security.protocol", "SASL_PLAINTEXT");
    kafka.tokens(|| Ok::<_, Error>(Token::new(SecureKafka::token(minutes(60)), minutes(60))))
}

/// Creates a topic. The user has all rights on what begins with its name.
fn allowed(prefix: &str) -> String {
    let name = unique_name(prefix);
    SECURE.broker().create_topic(&name, 1, &[]).unwrap();
    for resource in ["topic", "group", "transactional-id"] {
        SECURE.allow(resource, &format!("{name}*"), &["All"]).unwrap();
    }
    name
}

#[track_caller]
fn assert_refused(error: &Error, parts: &[&str]) {
    let has_all = parts.iter().all(|part| error.to_string().contains(part));
    assert!(error.kind() == ErrorKind::Configuration && has_all, "expected {parts:?}: {error:?}");
}
