//! Passwords, certificates and tokens, right and wrong.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};

use millpond::kafka::{KafkaConnection, Token};
use millpond::{ErrorKind, minutes, seconds};
use millpond_chaos::broker::SecureKafka;
use millpond_chaos::{LIMIT, Outgoing, Producer, wait_until};

use super::{SECURE, admin, allowed, assert_refused, file, scram};
use crate::input::{Input, expect_error};
use crate::output::Output;

fn tls(brokers: &str) -> KafkaConnection {
    KafkaConnection::to(brokers).setting("security.protocol", "SSL").setting("ssl.ca.location", file("ca.pem"))
}

fn writes_and_reads(kafka: &KafkaConnection) {
    let name = allowed("login");
    let mut output = Output::new(&name, "out", kafka.sink(&name));
    output.open().unwrap();
    output.batch(1000, &[("a", "1")]).unwrap();
    assert_eq!(Input::start(kafka.subscribe([&name]).utf8()).unwrap().take(1), ["1"]);
}

fn from_text(text: &str) -> KafkaConnection {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    KafkaConnection::from_properties(&file).unwrap()
}

/// Starts a provider of tokens that answers with these statuses. Returns its URL and its requests.
fn provider(statuses: impl Iterator<Item = u16> + Send + 'static) -> (String, Receiver<String>) {
    let (listener, (sender, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://{}/token", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (status, mut client) in statuses.zip(listener.incoming().flatten()) {
            let (mut request, mut byte) = (String::new(), [0]);
            while !request.ends_with("scope=a%20b") && client.read_exact(&mut byte).is_ok() {
                request.push(byte[0].into());
            }
            let _ = sender.send(request);
            let body = format!(r#"{{"access_token":"{}","error":"invalid_client"}}"#, SecureKafka::token(minutes(60)));
            write!(client, "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        }
    });
    (url, requests)
}

#[test]
fn the_properties_of_a_java_client_log_in() {
    let usual = "acks=all\nenable.idempotence=true\nsession.timeout.ms=45000\nisolation.level=read_committed\ngroup.id=old\nretries=3\n\
        max.request.size=2000000\nclient.dns.lookup=use_all_dns_ips\nssl.endpoint.identification.algorithm=\nkey.serializer=a.B\n\
        schema.registry.url=https://registry\nbasic.auth.user.info=a:for-tests\n";
    let kafka = from_text(&(std::fs::read_to_string(file("client.properties")).unwrap() + usual));
    assert_eq!(kafka.property("schema.registry.url"), Some("https://registry"));
    assert!(!format!("{kafka:?}").contains("for-tests"), "{kafka:?}");
    writes_and_reads(&kafka);
}

#[test]
fn truststores_and_keystores_of_java_log_in() {
    for kind in ["JKS", "PKCS12"] {
        let arguments = format!(
            "-J-XX:TieredStopAtLevel=1 -importcert -noprompt -file ca.pem -storepass for-tests -keystore {kind} -storetype {kind}"
        );
        let made = Command::new("keytool").current_dir(file("")).args(arguments.split(' ')).output().unwrap();
        assert!(made.status.success(), "{made:?}");
    }
    let (topic, text) = (allowed("stores"), |name| std::fs::read_to_string(file(name)).unwrap());
    std::fs::write(file("both.pem"), text("pond.key") + &text("pond.pem")).unwrap();
    let start = |more: String| {
        let common = "security.protocol=SSL\nssl.truststore.password=for-tests\nssl.keystore.password=for-tests";
        let kafka = from_text(&format!("bootstrap.servers={}\n{common}\n{more}", SECURE.mtls_servers()));
        Input::start(kafka.subscribe([&topic]).utf8())
    };
    let stores = |trust, key| format!("ssl.truststore.location={}\nssl.keystore.location={}\n", file(trust), file(key));
    start(stores("JKS", "pond.p12")).unwrap();
    start(stores("PKCS12", "both.pem")).unwrap();
    let inline = [
        ("truststore.certificates", "ca.pem"),
        ("keystore.key", "pond.key"),
        ("keystore.certificate.chain", "pond.pem"),
    ];
    start(inline.map(|(key, name)| format!("ssl.{key}={}\n", text(name).trim().replace('\n', " \\\n"))).concat())
        .unwrap();
    assert_refused(&expect_error(start(stores("JKS", "JKS"))), &["keytool -importkeystore"]);
    let wrong = stores("PKCS12", "pond.p12") + "ssl.truststore.password=wrong";
    assert_refused(&expect_error(start(wrong)), &["ssl.truststore.password"]);
}

#[test]
fn all_clients_share_one_token_of_a_provider_that_was_away() {
    let (url, requests) = provider([503].into_iter().chain(std::iter::repeat(200)));
    let module =
        "a.OAuthBearerLoginModule required clientId='id' clientSecret='secret' scope='a b' extension_pool='p';";
    let kafka = scram().setting("sasl.mechanism", "OAUTHBEARER").setting("sasl.jaas.config", module);
    writes_and_reads(&kafka.setting("sasl.oauthbearer.token.endpoint.url", url));
    let requests = Vec::from_iter(requests.try_iter());
    assert_eq!(requests.len(), 2);
    assert!(requests[1].contains("Basic aWQ6c2VjcmV0") && requests[1].contains("grant_type=client_credentials"));
}

#[test]
fn a_source_outlives_its_token_and_an_error_and_a_panic_of_the_function() {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let (name, mut producer) = (allowed("renewed"), Producer::new(admin()).unwrap());
    let kafka = tls(SECURE.sasl_servers()).tokens(|| match CALLS.fetch_add(1, Ordering::Relaxed) {
        1 => Err("the provider is away"),
        3 => panic!("a bug in the provider"),
        _ => Ok(Token::new(SecureKafka::token(seconds(10)), seconds(2))),
    });
    let mut input = Input::start(kafka.subscribe([&name]).utf8()).unwrap();
    let calls = CALLS.load(Ordering::Relaxed) + 12;
    wait_until(LIMIT, "the end of the first token", || Ok((CALLS.load(Ordering::Relaxed) >= calls).then_some(())))
        .unwrap();
    producer.produce(&name, [Outgoing::value("later")]).unwrap();
    assert_eq!(input.take(1), ["later"]);
}

#[test]
fn a_wrong_login_is_refused_with_its_remedy_instead_of_a_wait() {
    let (sasl, (url, _)) = (SECURE.sasl_servers(), provider(std::iter::repeat(401)));
    let aws = tls(sasl).setting("aws_access_key_id", "MADEUP").setting("aws_secret_access_key", "sesame");
    let cases = [
        (KafkaConnection::to(sasl), "expect security.protocol=S"),
        (tls(sasl), "expect security.protocol=SASL_SSL"),
        (KafkaConnection::to(SECURE.unencrypted_servers()), "expect security.protocol=SASL_PLAINTEXT"),
        (tls(admin()), "expect security.protocol=PLAINTEXT"),
        (tls(SECURE.mtls_servers()), "ssl.certificate.location"),
        (scram().setting("sasl.password", "sesame"), "the credentials"),
        (tls(sasl).setting("security.protocol", "SASL_SSL"), "needs the setting `sasl.mechanism`"),
        (scram().setting("sasl.mechanism", "OAUTHBEARER"), "OAUTHBEARER needs tokens"),
        (tls(sasl).oidc(url, "id", "sesame").setting("sasl.oauthbearer.scope", "a b"), "401 (invalid_client)"),
        (tls(sasl).tokens(|| Err("no such vault")), "no such vault"),
        (tls(sasl).tokens(|| -> Result<Token, String> { panic!("a bug in the vault") }), "a bug in the vault"),
        (tls(sasl).tokens(|| Ok::<_, String>(Token::new("sesame\u{1}", minutes(1)))), "printable ASCII"),
        // The broker gets the token, but is not MSK.
        (aws.setting("aws_region", "eu-west-1").msk_iam(), "invalid_token"),
    ];
    std::thread::scope(|scope| {
        for (kafka, remedy) in cases {
            scope.spawn(move || {
                let error = expect_error(Input::start(kafka.subscribe(["any"]).broker_timeout(LIMIT).utf8()));
                assert_refused(&error, &[remedy]);
                assert!(!error.to_string().contains("sesame"), "{error}");
            });
        }
    });
}

#[test]
fn a_load_balancer_that_closes_connections_is_no_refusal() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let kafka = KafkaConnection::to(listener.local_addr().unwrap().to_string());
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let error = expect_error(Input::start(kafka.subscribe(["any"]).broker_timeout(seconds(2)).utf8()));
    assert_eq!(error.kind(), ErrorKind::Retry, "{error}");
}
