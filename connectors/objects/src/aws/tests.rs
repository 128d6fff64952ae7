//! Logins against a local mock, which is STS, single sign-on, the container and the instance in every test.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use object_store::ObjectStoreExt;
use object_store::aws::AmazonS3ConfigKey;
use tempfile::TempDir;

use super::*;

const KEYS: &str = "AWS_ACCESS_KEY_ID=environment AWS_SECRET_ACCESS_KEY=dummy AWS_SESSION_TOKEN=its-token";
const PROFILES: &str = r#"
[profile plain]
region = cn-north-1
s3 =
  # Indented.
  max_concurrent_requests = 4
[profile process]
credential_process = echo '{"Version": 1, "AccessKeyId": "process", "SecretAccessKey": "dummy"}'
[profile failing]
credential_process = exit 3
[profile sso]
sso_session = shop
sso_account_id = 123456789012
sso_role_name = writer
[sso-session shop]
sso_region = eu-west-1
sso_start_url = https://login.example
[profile role]
role_arn = ARN
source_profile = process
external_id = partner
[profile chain]
role_arn = ARN
source_profile = role
[profile own-source]
role_arn = ARN
source_profile = own-source
aws_access_key_id = own
aws_secret_access_key = dummy
[profile machine]
role_arn = ARN
credential_source = Ec2InstanceMetadata
[profile web]
role_arn = ARN
web_identity_token_file = DIRECTORY/token
[profile cycle]
role_arn = ARN
source_profile = cycle
[profile mfa]
role_arn = ARN
mfa_serial = 1
[profile denied]
role_arn = ARN-denied
source_profile = process
"#;

struct Mock {
    home: TempDir,
    url: String,
    requests: Receiver<String>,
}

fn answer(request: &str) -> (u16, String) {
    let until = "2100-01-01T00:00:00Z";
    if request.contains("-denied") {
        return (
            403,
            "<ErrorResponse><Error><Code>AccessDenied</Code><Message>no</Message></Error></ErrorResponse>".into(),
        );
    }
    let body = if let Some(action) =
        ["AssumeRoleWithWebIdentity", "AssumeRole"].into_iter().find(|action| request.contains(action))
    {
        format!(
            "<{action}Response><{action}Result><Credentials><AccessKeyId>KEYOFTHEASSUMEDROLE</AccessKeyId>\
             <SecretAccessKey>dummy</SecretAccessKey><SessionToken>t</SessionToken><Expiration>{until}</Expiration>\
             </Credentials></{action}Result></{action}Response>"
        )
    } else if request.contains("/federation/") {
        r#"{"roleCredentials": {"accessKeyId": "sso", "secretAccessKey": "dummy", "sessionToken": "t", "expiration": 4102444800000}}"#.into()
    } else if request.contains("/name ") {
        format!(r#"{{"AccessKeyId": "machine", "SecretAccessKey": "dummy", "Token": "t", "Expiration": "{until}"}}"#)
    } else {
        "name".into()
    };
    (200, body)
}

impl Mock {
    fn new() -> Self {
        let (listener, (seen, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
        let mock =
            Mock { home: TempDir::new().unwrap(), url: format!("http://{}", listener.local_addr().unwrap()), requests };
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let (mut reader, mut request) = (BufReader::new(&stream), String::new());
                while reader.read_line(&mut request).unwrap() > 2 {}
                let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                reader.take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
                let (status, body) = answer(&request);
                seen.send(request).unwrap();
                let head =
                    format!("HTTP/1.1 {status} X\r\netag: 1\r\nconnection: close\r\ncontent-length: {}", body.len());
                stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
            }
        });
        fs::create_dir_all(mock.home.path().join(".aws/sso/cache")).unwrap();
        for (path, content) in [
            (".aws/config", PROFILES),
            (".aws/credentials", "[plain]\naws_access_key_id = plain\n aws_secret_access_key=dummy=\n"),
            // The SHA-1 of the session's name.
            (
                ".aws/sso/cache/5042d146667518a1a5017644946b8650aafca44c.json",
                r#"{"accessToken": "sso-token", "expiresAt": "2100-01-01T00:00:00Z"}"#,
            ),
            ("token", "web-token"),
        ] {
            fs::write(mock.home.path().join(path), mock.filled(content)).unwrap();
        }
        mock
    }

    fn filled(&self, text: &str) -> String {
        let text = text.replace("ARN", "arn:aws:iam::123456789012:role/writer").replace("MOCK", &self.url);
        text.replace("DIRECTORY", self.home.path().to_str().unwrap())
    }

    fn config(&self, settings: &str, variables: &str) -> Config {
        let pairs = |text: &str| {
            Vec::from_iter(
                text.split(' ')
                    .filter_map(|pair| pair.split_once('='))
                    .map(|(key, value)| (key.to_owned(), self.filled(value))),
            )
        };
        let local = "HOME=DIRECTORY AWS_REGION=eu-west-1 AWS_METADATA_ENDPOINT=MOCK AWS_ENDPOINT_URL_STS=MOCK AWS_ENDPOINT_URL_SSO=MOCK";
        Config::new(&pairs(settings), pairs(&format!("{local} {variables}")).into_iter().collect()).unwrap()
    }

    fn key(&self, settings: &str, variables: &str) -> Result<String> {
        Ok(AwsClient::with("kinesis", &self.config(settings, variables))?.credentials()?.1.key_id.clone())
    }

    fn seen(&self) -> String {
        self.requests.try_iter().collect()
    }
}

#[test]
fn the_programs_address_gets_the_programs_keys_without_a_foreign_token() {
    let mock = Mock::new();
    for (keys, has_token) in [("aws_access_key_id=program aws_secret_access_key=other", false), ("", true)] {
        let config = mock.config(
            &format!("aws_endpoint=MOCK/own aws_allow_http=true {keys}"),
            &format!("{KEYS} AWS_ENDPOINT_URL_S3=MOCK/other"),
        );
        let store = config.s3("shop").unwrap().build().unwrap();
        Requests::start().unwrap().run("put", store.put(&"a".into(), "".into())).unwrap();
        let seen = mock.seen();
        assert!(seen.starts_with("PUT /own/shop/a "), "{seen}");
        assert_eq!([seen.contains("its-token"), seen.contains("Credential=program/")], [has_token, !has_token]);
    }
}

#[test]
fn each_service_has_its_own_address() {
    let mock = Mock::new();
    let china = mock.config("aws_profile=plain", "AWS_ENDPOINT=MOCK");
    assert_eq!(
        china.service_endpoint("kinesis", china.region().unwrap()),
        "https://kinesis.cn-north-1.amazonaws.com.cn"
    );
    let s3 = mock.config("aws_profile=plain", "").s3("shop").unwrap();
    assert_eq!(s3.get_config_value(&AmazonS3ConfigKey::Endpoint).unwrap(), "https://s3.cn-north-1.amazonaws.com.cn");
    for (settings, expected) in [("", "b"), ("aws_endpoint=c", "c")] {
        assert_eq!(
            mock.config(settings, "AWS_ENDPOINT_URL=a AWS_ENDPOINT_URL_KINESIS=b").service_endpoint("kinesis", ""),
            expected
        );
    }
}

#[test]
fn each_kind_of_login_gives_its_own_identity() {
    let (mock, role) = (Mock::new(), "KEYOFTHEASSUMEDROLE");
    for (settings, variables, key, request) in [
        ("", "AWS_PROFILE=plain", "plain", ""),
        ("", &*format!("{KEYS} AWS_PROFILE=plain"), "environment", ""),
        ("aws_profile=process", KEYS, "process", ""),
        ("", "AWS_PROFILE=sso", "sso", "bearer_token: sso-token"),
        ("", "AWS_PROFILE=role", role, "ExternalId=partner"),
        ("", "AWS_PROFILE=chain", role, "Credential=KEYOFTHEASSUMEDROLE/"),
        ("", "AWS_PROFILE=own-source", role, "Credential=own/"),
        ("", "AWS_PROFILE=machine", role, "Credential=machine/"),
        ("", "AWS_PROFILE=web", role, "web-token"),
        ("", "AWS_ROLE_ARN=ARN AWS_WEB_IDENTITY_TOKEN_FILE=DIRECTORY/token", role, "web-token"),
        ("aws_role_arn=ARN aws_web_identity_token_file=DIRECTORY/token", KEYS, role, "web-token"),
        ("aws_role_arn=ARN", KEYS, role, "Credential=environment/"),
        ("", "AWS_CONTAINER_CREDENTIALS_FULL_URI=MOCK/container/name", "machine", "/container/"),
        ("", "", "machine", "/latest/meta-data/"),
    ] {
        let (found, seen) = (mock.key(settings, variables).map_err(|error| error.to_string()), mock.seen());
        assert_eq!(found.as_deref(), Ok(key), "{settings} {variables}");
        assert!(seen.contains(request) && seen.is_empty() == request.is_empty(), "{variables}: {seen}");
    }
}

#[test]
fn a_login_that_fails_is_not_replaced_by_the_role_of_the_machine() {
    let mock = Mock::new();
    fs::remove_dir_all(mock.home.path().join(".aws/sso")).unwrap();
    for (variables, kind, says) in [
        ("AWS_PROFILE=plian", ErrorKind::Configuration, "no AWS profile `plian`"),
        ("AWS_PROFILE=failing", ErrorKind::Retry, "status 3"),
        ("AWS_PROFILE=sso", ErrorKind::Configuration, "sso login"),
        ("AWS_PROFILE=cycle", ErrorKind::Configuration, "Remove the cycle"),
        ("AWS_PROFILE=mfa", ErrorKind::Configuration, "mfa_serial"),
        ("AWS_PROFILE=denied", ErrorKind::Configuration, "writer-denied"),
        ("AWS_EC2_METADATA_DISABLED=true", ErrorKind::Configuration, "set keys or a profile"),
    ] {
        let error = mock.key("", variables).unwrap_err();
        assert!(error.to_string().contains(says) && error.kind() == kind, "{variables}: {error:?}");
        assert!(!mock.seen().contains("/latest/"));
    }
}

#[test]
fn credentials_are_renewed_early_and_outlast_a_failed_renewal() {
    let (mock, requests) = (Mock::new(), Requests::start().unwrap());
    let context =
        host::context(&mock.config("", "")).unwrap().with_command_execute(host::Shell(mock.filled("DIRECTORY/keys")));
    let cache = cache::Cache::of("test", context, reqsign_aws_v4::ProcessCredentialProvider::new().with_command("cat"));
    for (minute, offered, expected) in [
        (0, "a", Some("a")),
        (50, "b", Some("a")),
        (56, "b", Some("b")),
        (56, "c", Some("b")),
        (58, "", Some("b")),
        (61, "d", None),
    ] {
        let keys = format!(
            r#"{{"Version": 1, "AccessKeyId": "{offered}", "SecretAccessKey": "dummy", "Expiration": "1970-01-01T01:00:00Z"}}"#
        );
        fs::write(mock.home.path().join("keys"), keys).unwrap();
        let now = reqsign_core::time::Timestamp::from_second(0).unwrap() + Duration::from_secs(60 * minute);
        let found = requests.run("renew", async { Ok(cache.at(now).await.ok()) }).unwrap();
        assert_eq!(found.map(|found| found.access_key_id).as_deref(), expected, "minute {minute}");
    }
}
