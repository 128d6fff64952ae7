//! The counterparts of Java's properties and login modules.

use std::sync::LazyLock;

use regex::Regex;

/// Compiles a regular expression once.
macro_rules! pattern {
    ($text:literal) => {{
        static PATTERN: LazyLock<Regex> = LazyLock::new(|| Regex::new($text).expect("the pattern is valid"));
        &*PATTERN
    }};
}

/// Maximum size of `sasl.jaas.config`.
const LOGIN_BYTES: usize = 4 << 20;

/// Names in Java, and aliases in librdkafka, with the name that we use.
const RENAMED: &[(&str, &str)] = &[
    ("delivery.timeout.ms", "message.timeout.ms"),
    ("fetch.max.wait.ms", "fetch.wait.max.ms"),
    ("max.request.size", "message.max.bytes"),
    ("metadata.broker.list", "bootstrap.servers"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
    ("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"),
    ("ssl.keystore.certificate.chain", "ssl.certificate.pem"),
    ("ssl.keystore.key", "ssl.key.pem"),
    ("ssl.truststore.certificates", "ssl.ca.pem"),
];

/// Options of login modules, Strimzi's included.
const OPTIONS: &[(&str, &str)] = &[
    ("username", "sasl.username"),
    ("password", "sasl.password"),
    ("clientId", "sasl.oauthbearer.client.id"),
    ("clientSecret", "sasl.oauthbearer.client.secret"),
    ("scope", "sasl.oauthbearer.scope"),
    ("oauth.client.id", "sasl.oauthbearer.client.id"),
    ("oauth.client.secret", "sasl.oauthbearer.client.secret"),
    ("oauth.scope", "sasl.oauthbearer.scope"),
    ("oauth.token.endpoint.uri", "sasl.oauthbearer.token.endpoint.url"),
];

/// Beginnings of names that librdkafka does not get: they are for Java's own tuning or for a registry, or we read them.
const UNUSED: &str = "auto.register.schemas aws_ basic.auth. bearer.auth. buffer.memory default.api.timeout.ms \
    key.deserializer key.serializer max.block.ms metadata.max.idle.ms metric.reporters metrics. receive.buffer.bytes \
    sasl.client.callback.handler.class sasl.login. sasl.oauthbearer. schema.registry. send.buffer.bytes https.ca. \
    socket.connection.setup.timeout.max.ms specific.avro.reader ssl.enabled.protocols ssl.keystore.type ssl.protocol \
    ssl.truststore.location ssl.truststore.password ssl.truststore.type use.latest.version value.deserializer value.serializer";

/// Beginnings of the further names of Java's clients, Kafka Streams and Confluent's serializers. A file that has one gets a warning.
const ONLY_JAVA: &str = "acceptable.recovery.lag allow.os. application. auto.include.jmx. avro. bootstrap.controllers buffered.records. \
    built.in. cache.max. commit.interval.ms composite. compression.gzip. compression.lz4. compression.zstd. \
    context.name. default. derive.type deserialization. dsl. ensure.explicit. errors. exclude.internal. \
    execution.environment http. id.compatibility. internal.leave. internal.throw. json. key.schema. key.subject. \
    latest. log.summary. max.retries max.schemas. max.task. max.warmup. missing. normalize.schemas num. \
    partitioner.adaptive. partitioner.availability. poll.ms probing. processing. processor. production. \
    propagate.schema. proxy. rack.aware. reference. repartition. replication.factor retries. rocksdb. rule. \
    sasl.kerberos. schema. security.providers share. skip.known. specific. ssl.engine.factory. ssl.keymanager. \
    ssl.secure.random. ssl.trustmanager. state. statestore. task. topology. transaction.two.phase. type.property \
    upgrade.from url.randomize use. validation. value.schema. value.subject. window. windowed. windowstore. \
    wrapped.";

/// Values that ask for nothing.
const NOTHING: [(&str, &str); 6] = [
    ("client.id", ""),
    ("config.providers", ""),
    ("interceptor.classes", ""),
    ("partitioner.class", ""),
    ("partitioner.ignore.keys", "false"),
    ("ssl.cipher.suites", ""),
];

pub(crate) fn is_only_java(key: &str) -> bool {
    key == "ssl.provider"
        || ONLY_JAVA.split(' ').any(|start| key.starts_with(start))
            && !UNUSED.split(' ').any(|start| key.starts_with(start))
}

pub(crate) fn is_unused(key: &str) -> bool {
    is_only_java(key) || UNUSED.split(' ').any(|start| key.starts_with(start))
}

/// Returns whether a property is about membership in a group. Only a cluster joins one, with values of its own.
pub(crate) fn is_for_members(key: &str) -> bool {
    ["heartbeat.interval.ms", "max.poll.", "session.timeout.ms"].iter().any(|start| key.starts_with(start))
}

/// Returns the properties that one stands for. What cannot be translated stays, and is refused at the start.
pub(crate) fn translate(key: String, value: String) -> Vec<(String, String)> {
    let key = RENAMED.iter().find(|(name, _)| *name == key).map_or(key, |(_, ours)| (*ours).to_owned());
    match &*key {
        _ if NOTHING.contains(&(&key, &value)) => Vec::new(),
        "sasl.jaas.config" => login(&value).unwrap_or_else(|_| vec![(key, value)]),
        "connections.max.idle.ms" if value == "-1" => vec![(key, "0".into())],
        "batch.size" if value == "0" => vec![(key, "1".into())],
        "ssl.endpoint.identification.algorithm" if value.is_empty() => vec![(key, "none".into())],
        // Continued lines of a file have lost their ends, which OpenSSL needs.
        _ if key.ends_with(".pem") && !value.contains('\n') => {
            let lines = pattern!("-----[A-Z ]+-----|[^-\\s]{1,64}");
            vec![(key, lines.find_iter(&value).flat_map(|line| [line.as_str(), "\n"]).collect())]
        }
        _ => vec![(key, value)],
    }
}

/// Returns why a property has no counterpart, without its secrets.
pub(crate) fn untranslatable(key: &str, value: &str) -> Option<String> {
    match key {
        "sasl.jaas.config" => login(value).err(),
        "partitioner.class" | "partitioner.ignore.keys" => {
            Some("use `partitioner` on the sink; the default is that of the Java client".into())
        }
        "interceptor.classes" | "config.providers" => Some("Java's classes cannot run here. Remove it".into()),
        _ => None,
    }
}

fn login(config: &str) -> Result<Vec<(String, String)>, String> {
    let advice = "Set `sasl.username` and `sasl.password`, or use `tokens` on a KafkaConnection";
    if config.len() > LOGIN_BYTES {
        return Err(format!("it is longer than {LOGIN_BYTES} bytes. {advice}"));
    }
    if !pattern!(r"^\s*\S*(Plain|Scram|OAuthBearer|IAM)LoginModule\s").is_match(config) {
        return Err(format!("only the login modules for PLAIN, SCRAM, OAUTHBEARER and IAM are understood. {advice}"));
    }
    let (mut found, mut extensions, escape) = (Vec::new(), Vec::new(), pattern!(r"\\(.)"));
    let options = pattern!(r#"([\w.]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;]+))"#);
    for (_, [option, value]) in options.captures_iter(config).map(|found| found.extract()) {
        let value = escape.replace_all(value, "$1").into_owned();
        match (OPTIONS.iter().find(|(name, _)| *name == option), option.strip_prefix("extension_")) {
            (Some((_, key)), _) => found.push(((*key).to_owned(), value)),
            (_, Some(name)) => extensions.push(format!("{name}={value}")),
            _ if matches!(option, "serviceName" | "awsDebugCreds") => {}
            _ if option == "awsProfileName" => return Err(format!("replace `{option}` by the variable AWS_PROFILE")),
            _ => return Err(format!("only Java has its option `{option}`. {advice}")),
        }
    }
    found.extend((!extensions.is_empty()).then(|| ("sasl.oauthbearer.extensions".into(), extensions.join(","))));
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_modules_become_properties() {
        let values = |config| Vec::from_iter(login(config).expect(config).into_iter().map(|(_, value)| value));
        assert_eq!(
            values(r#"a.PlainLoginModule required username='$Key' password = "a=b; \"c";"#),
            ["$Key", "a=b; \"c"]
        );
        assert_eq!(
            values("OAuthBearerLoginModule required clientId=a extension_b='c' extension_d=e;"),
            ["a", "b=c,d=e"]
        );
        let refused = login("a.IAMLoginModule required awsRoleArn=\"sesame\";").expect_err("another identity");
        assert!(refused.contains("`awsRoleArn`") && !refused.contains("sesame"), "{refused}");
        assert!(login(&"a".repeat(LOGIN_BYTES + 1)).expect_err("too long").contains("longer than"));
    }
}
