//! Files that the properties of a Java client can name.

use std::process::Command;

use millpond::kafka::KafkaConnection;
use millpond::minutes;
use millpond_chaos::broker::SecureKafka;

use super::{SECURE, allowed, assert_refused, file};
use crate::input::{Input, expect_error};

#[test]
fn a_token_comes_from_a_file_url() {
    std::fs::write(file("a token"), SecureKafka::token(minutes(60)) + "\n").unwrap();
    let topic = allowed("token-file");
    let start = |url: String| {
        let kafka = KafkaConnection::to(SECURE.unencrypted_servers())
            .setting("security.protocol", "SASL_PLAINTEXT")
            .setting("sasl.mechanism", "OAUTHBEARER")
            .setting("sasl.jaas.config", "a.OAuthBearerLoginModule required;")
            .setting("sasl.oauthbearer.token.endpoint.url", url);
        Input::start(kafka.subscribe([&topic]).utf8())
    };
    for scheme in ["file:", "file://"] {
        start(format!("{scheme}{}", file("a%20token"))).unwrap();
    }
    assert_refused(&expect_error(start(format!("file:{}", file("no-token")))), &["no-token"]);
}

#[test]
fn a_truststore_with_legacy_encryption_is_read_or_refused_with_the_command_that_converts_it() {
    let arguments = "-J-XX:TieredStopAtLevel=1 -J-Dkeystore.pkcs12.legacy -importcert -noprompt -file ca.pem \
        -storepass for-tests -keystore legacy.p12 -storetype PKCS12";
    let made = Command::new("keytool").current_dir(file("")).args(arguments.split(' ')).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    let kafka = KafkaConnection::to(SECURE.mtls_servers())
        .setting("security.protocol", "SSL")
        .setting("ssl.certificate.location", file("pond.pem"))
        .setting("ssl.key.location", file("pond.key"))
        .setting("ssl.truststore.location", file("legacy.p12"))
        .setting("ssl.truststore.password", "for-tests");
    // It depends on whether OpenSSL has RC2.
    if let Err(error) = Input::start(kafka.subscribe([allowed("legacy")]).utf8()) {
        assert_refused(&error, &["keytool -list -rfc"]);
    }
}
