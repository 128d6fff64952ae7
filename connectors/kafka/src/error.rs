//! Maps librdkafka errors to error kinds: retry, or fix the configuration.

use crate::client::HasCode;
use crate::settings::is_secret;
use millpond_connector::{Error, ErrorKind};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::types::RDKafkaConfRes;

/// Returns how to handle an error code of librdkafka or a broker.
pub(crate) fn kind_of(code: Option<Code>) -> ErrorKind {
    match code {
        Some(
            Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed
            | Code::SaslAuthenticationFailed
            | Code::UnsupportedSASLMechanism
            | Code::Authentication
            | Code::SSL
            | Code::InvalidTopic
            | Code::UnknownTopic
            | Code::MessageSizeTooLarge
            | Code::InvalidMessageSize
            | Code::InvalidTransactionTimeout
            | Code::InvalidConfig
            | Code::InvalidRecord
            | Code::InvalidReplicationFactor
            | Code::PolicyViolation
            | Code::UnsupportedFeature
            | Code::InvalidArgument,
        ) => ErrorKind::Configuration,
        _ => ErrorKind::Retry,
    }
}

/// Whether a broker rejected the client's credentials. A connection cut during a handshake does not count: the
/// broker is unavailable.
pub(crate) fn is_refusal(code: Code, reason: &str) -> bool {
    match code {
        _ if reason.contains("Local: Broker transport failure") || reason.contains("Local: Timed out") => false,
        // MSK limits the rate of logins, which the start of many tasks can exceed.
        _ if reason.contains("Too many connects") => false,
        Code::Authentication | Code::SaslAuthenticationFailed | Code::UnsupportedSASLMechanism => true,
        Code::SSL => !reason.contains("isconnect"),
        // With TLS 1.3, the verdict on a client's certificate comes after the handshake.
        _ => ["alert bad certificate", "alert certificate", "alert unknown ca"]
            .iter()
            .any(|alert| reason.contains(alert)),
    }
}

/// Returns the advice to append to a message, if the code says that a right is missing. `right` is what a topic needs.
pub(crate) fn grant(code: Option<Code>, right: &str) -> String {
    let (right, resource) = match code {
        Some(Code::TopicAuthorizationFailed) => (right, "topic"),
        Some(Code::GroupAuthorizationFailed) => ("Read", "group"),
        Some(Code::TransactionalIdAuthorizationFailed) => ("Write", "transactional id"),
        _ => return String::new(),
    };
    format!(" (grant {right} on the {resource}; check() lists all rights that the application needs)")
}

/// Whether an error of a consumer that joins no group lasts. It needs no right on its group, and the code of a failed login
/// does not tell.
pub(crate) fn stops_reader(code: Option<Code>) -> bool {
    kind_of(code) == ErrorKind::Configuration
        && !matches!(code, Some(Code::GroupAuthorizationFailed | Code::Authentication | Code::SSL))
}

/// Error of a failed request, with a description of the request.
pub(crate) fn failed(
    what: impl Into<String>,
    error: impl HasCode + std::error::Error + Send + Sync + 'static,
) -> Error {
    Error::new(kind_of(error.code()), what).with_source(error)
}

/// Error of a client that could not be created because of an invalid setting.
pub(crate) fn refused_setting(of: &str, error: KafkaError) -> Error {
    let hint = match &error {
        KafkaError::ClientConfig(_, why, ..) | KafkaError::ClientCreation(why) if needs_tls(why) => {
            " (build with the feature `tls` for encryption and SASL SCRAM)"
        }
        _ => "",
    };
    let what = format!("{of}: the settings of the Kafka client are refused{hint}");
    match &error {
        // librdkafka's reason quotes the value. An unknown name does not tell whether that is a secret.
        KafkaError::ClientConfig(why, _, key, _) if is_secret(key) || *why == RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN => {
            Error::new(ErrorKind::Configuration, format!("{what}: `{key}` or its value is not valid"))
        }
        _ => Error::new(ErrorKind::Configuration, what).with_source(error),
    }
}

fn needs_tls(why: &str) -> bool {
    !cfg!(feature = "tls")
        && ["not available at build time", "not built with", "requires OpenSSL", "No provider for SASL"]
            .iter()
            .any(|part| why.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_that_is_throttled_or_cut_is_no_refusal() {
        let refuses = |why| is_refusal(Code::Authentication, &format!("SASL authentication error: [id]: {why}"));
        assert!(refuses("Access denied") && !refuses("Too many connects"));
        assert!(!refuses("SaslAuthenticateRequest failed: Local: Broker transport failure"));
    }
}
