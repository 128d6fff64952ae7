//! A broker as companies run it: with TLS, logins, an authorizer and a policy for new topics.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use millpond_connector::clock::{Clock, SystemClock};

use super::builder::START_TRIES;
use super::transactions::exchange;
use super::{Error, ErrorKind, KafkaBroker, Launch, Ports, Result, classes, distribution, wait_until};
use crate::install::finish_within;

/// Maximum time of a tool, and until the broker applies a right.
const LIMIT: Duration = Duration::from_secs(120);
const SECURITY: &str = "org.apache.kafka.common.security";
/// With their numbers in Kafka's protocol.
const RESOURCES: &[(&str, u8)] = &[("topic", 2), ("group", 3), ("transactional-id", 5)];
const OPERATIONS: &[(&str, u8)] =
    &[("All", 2), ("Read", 3), ("Write", 4), ("Create", 5), ("Delete", 6), ("Describe", 8), ("DescribeConfigs", 10)];

/// A Kafka whose user `pond` logs in with a certificate, a token or the password `for-tests`, and has no rights at first.
///
/// New topics whose names begin with `cloud` need segments of 50 MiB, and those that begin with `serverless` accept no tuning.
///
/// ```no_run
/// use millpond::kafka::KafkaConnection;
/// use millpond_chaos::broker::SecureKafka;
///
/// let secure = SecureKafka::start()?;
/// secure.broker().create_topic("orders", 1, &[])?;
/// secure.allow("topic", "ord*", &["All"])?;
/// secure.deny("topic", "orders", &["Write"])?;
/// let kafka = KafkaConnection::from_properties(secure.file("client.properties"))?;
/// println!("{} takes the token {}", secure.sasl_servers(), SecureKafka::token(millpond::minutes(1)));
/// println!("{} takes a certificate, and {} none", secure.mtls_servers(), secure.unencrypted_servers());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct SecureKafka {
    broker: KafkaBroker,
    sasl: String,
    mtls: String,
    unencrypted: String,
}

impl SecureKafka {
    /// Starts the broker, and blocks until it answers clients.
    ///
    /// # Errors
    /// Like [`KafkaBrokerBuilder::start`](super::KafkaBrokerBuilder::start). It also needs the program `openssl`.
    pub fn start() -> Result<Self> {
        let (mut builder, mut tries) = (KafkaBroker::builder(), 1);
        builder.format_arguments = &["--add-scram", "SCRAM-SHA-512=[name=pond,password=for-tests]"];
        loop {
            let (broker, ports) = (KafkaBroker::prepare(distribution::fetch()?, &builder)?, Ports::free()?);
            if ports.overlap(&broker.ports) {
                continue;
            }
            let [sasl, mtls, unencrypted] =
                [ports.clients, ports.controller, ports.behind_proxy].map(|port| format!("127.0.0.1:{port}"));
            let secure = SecureKafka { broker, sasl, mtls, unencrypted };
            secure.make_files()?;
            secure.configure()?;
            match secure.broker.launch() {
                Ok(()) => return Ok(secure),
                Err(Launch::PortTaken(_)) if tries < START_TRIES => tries += 1,
                Err(Launch::PortTaken(error) | Launch::Failed(error)) => return Err(error),
            }
        }
    }

    /// Returns the broker. Clients of its own address need no login, and may do everything.
    pub fn broker(&self) -> &KafkaBroker {
        &self.broker
    }

    /// Returns the address for TLS with SCRAM-SHA-512 or OAUTHBEARER. A session ends when its token does.
    pub fn sasl_servers(&self) -> &str {
        &self.sasl
    }

    /// Returns the address for TLS with a client certificate.
    pub fn mtls_servers(&self) -> &str {
        &self.mtls
    }

    /// Returns the address for OAUTHBEARER without TLS, where a connection costs the least CPU time.
    pub fn unencrypted_servers(&self) -> &str {
        &self.unencrypted
    }

    /// Returns the path of `client.properties` (SCRAM, as for a Java client), `ca.pem`, `pond.pem`, `pond.key` or `pond.p12`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.broker.directory.join(name)
    }

    /// Returns an unsigned token of the user.
    pub fn token(lifetime: Duration) -> String {
        let end = (Duration::from_millis(SystemClock::new().wall_ms()) + lifetime).as_secs_f64();
        let parts = [r#"{"alg":"none"}"#.to_owned(), format!(r#"{{"sub":"pond","exp":{end}}}"#), String::new()];
        parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part)).join(".")
    }

    /// Grants the user operations on a `topic`, `group` or `transactional-id`. A name that ends with `*` is a prefix.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`] for an unknown resource or operation, [`ErrorKind::Retry`] after two minutes.
    pub fn allow(&self, resource: &str, name: &str, operations: &[&str]) -> Result<()> {
        operations.iter().try_for_each(|operation| self.add_acl(resource, name, operation, 3))
    }

    /// Forbids operations, whatever is granted.
    ///
    /// # Errors
    /// Like [`allow`](Self::allow).
    pub fn deny(&self, resource: &str, name: &str, operations: &[&str]) -> Result<()> {
        operations.iter().try_for_each(|operation| self.add_acl(resource, name, operation, 2))
    }

    /// rdkafka has no calls for rights, so these are raw requests: CreateAcls and DescribeAcls, version 1.
    fn add_acl(&self, resource: &str, name: &str, operation: &str, permission: u8) -> Result<()> {
        let number = |known: &[(&str, u8)], word: &str| {
            let found = known.iter().find(|(name, _)| *name == word).map(|(_, number)| vec![*number]);
            found.ok_or_else(|| Error::new(ErrorKind::Configuration, format!("`{word}` is none of {known:?}")))
        };
        let text = |text: &str| [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat();
        let (name, pattern) = name.strip_suffix('*').filter(|_| name != "*").map_or((name, 3), |prefix| (prefix, 4));
        let entry = [text("User:pond"), text("*"), number(OPERATIONS, operation)?, vec![permission]].concat();
        let acl = [number(RESOURCES, resource)?, text(name), vec![pattern], entry.clone()].concat();
        let ask = |key: u8, count: &[u8]| {
            let request = [&[0, key, 0, 1, 0, 0, 0, 1, 0xff, 0xff], count, &acl].concat();
            exchange(SocketAddr::from(([127, 0, 0, 1], self.broker.ports.clients)), &request)
                .map_err(|error| self.broker.cannot("change the rights of", error))
        };
        ask(30, &[0, 0, 0, 1])?;
        let is_applied = wait_until(LIMIT, || ask(29, &[]).map(|answer| answer.ends_with(&entry)))?;
        if is_applied { Ok(()) } else { Err(self.broker.timed_out("did not apply a right")) }
    }

    fn make_files(&self) -> Result<()> {
        let run = |program: &str, mut command: Command, arguments: &str| {
            command.current_dir(&self.broker.directory).args(arguments.split(' '));
            finish_within(LIMIT, program, command).map(drop)
        };
        let openssl = |arguments: String| run("OpenSSL (openssl)", Command::new("openssl"), &arguments);
        let new = |who| {
            format!(
                "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN={who} -keyout {who}.key -out {who}.pem"
            )
        };
        openssl(new("ca"))?;
        for who in ["broker", "pond"] {
            openssl(new(who) + " -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1")?;
            openssl(format!("pkcs12 -export -in {who}.pem -inkey {who}.key -out {who}.p12 -passout pass:for-tests"))?;
        }
        self.broker.write(&self.file("TopicRules.java"), include_str!("TopicRules.java"))?;
        // Debian's runtime has the compiler's module, but no `javac`.
        let compile = format!("com.sun.tools.javac.Main -proc:none -d {} TopicRules.java", classes::PLUGINS);
        run("Java's compiler", self.broker.kafka.java(128), &compile)?;
        let properties = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config={SECURITY}.scram.ScramLoginModule required username=\"pond\" password=\"for-tests\";\n\
             ssl.truststore.type=PEM\nssl.truststore.location={}\n",
            self.sasl,
            self.file("ca.pem").display()
        );
        self.broker.write(&self.file("client.properties"), &properties)
    }

    fn configure(&self) -> Result<()> {
        let SecureKafka { broker, sasl, mtls, unencrypted } = self;
        let advertised =
            format!("PLAINTEXT://{},SASL://{sasl},MTLS://{mtls},TOKEN://{unencrypted}", broker.bootstrap_servers);
        let tokens =
            format!("{SECURITY}.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"broker\";");
        [
            ("listeners", &*format!("{advertised},CONTROLLER://127.0.0.1:{}", broker.ports.controller)),
            ("advertised.listeners", &advertised),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_SSL,MTLS:SSL,TOKEN:SASL_PLAINTEXT",
            ),
            ("num.network.threads", "1"),
            // The broker must not count as dead while handshakes keep a busy machine's cores.
            ("broker.session.timeout.ms", "9000"),
            ("ssl.keystore.location", &self.file("broker.p12").to_string_lossy()),
            ("ssl.keystore.password", "for-tests"),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &self.file("ca.pem").to_string_lossy()),
            ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
            ("listener.name.mtls.ssl.client.auth", "required"),
            ("listener.name.sasl.sasl.enabled.mechanisms", "SCRAM-SHA-512,OAUTHBEARER"),
            (
                "listener.name.sasl.scram-sha-512.sasl.jaas.config",
                &format!("{SECURITY}.scram.ScramLoginModule required;"),
            ),
            ("listener.name.sasl.oauthbearer.sasl.jaas.config", &tokens),
            ("listener.name.sasl.oauthbearer.connections.max.reauth.ms", "3600000"),
            ("listener.name.token.sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("listener.name.token.oauthbearer.sasl.jaas.config", &tokens),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:ANONYMOUS"),
            ("create.topic.policy.class.name", "TopicRules"),
        ]
        .into_iter()
        .try_for_each(|(key, value)| broker.set(key, value))
    }
}
