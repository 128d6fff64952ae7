//! Tokens for IAM of Amazon MSK: a URL with a signature of version 4, in base64. `object_store` signs URLs only for S3.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use millpond_connector::{Error, Result};
use millpond_objects::aws::{AwsClient, AwsCredential};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::sha::sha256;
use openssl::sign::Signer;

use super::{Login, Token, in_url};

const SERVICE: &str = "kafka-cluster";
/// The signature lasts for 15 minutes, but temporary credentials may have only this time left.
const LIFETIME: Duration = Duration::from_secs(300);

pub(super) fn fetch(login: &Login, now: Duration) -> Result<Token> {
    let region = login.get("bootstrap.servers").and_then(region_of).map(|region| ("aws_region".into(), region.into()));
    let given = login.properties.clone().into_iter().filter(|(key, _)| key.starts_with("aws_"));
    let client = AwsClient::open(SERVICE, &Vec::from_iter(region.into_iter().chain(given)))?;
    let (region, credential) = client.credentials()?;
    let url = signed_url(region, &credential, now)
        .map_err(|error| Error::configuration("cannot sign with the credentials of AWS").with_source(error))?;
    Ok(Token::new(BASE64_URL_SAFE_NO_PAD.encode(url + "&User-Agent=millpond"), LIFETIME))
}

fn region_of(brokers: &str) -> Option<&str> {
    let mut labels = brokers.split_once(".amazonaws.com")?.0.rsplit('.');
    labels.next().filter(|_| labels.next().is_some_and(|service| service.starts_with("kafka")))
}

fn signed_url(region: &str, credential: &AwsCredential, now: Duration) -> Result<String, ErrorStack> {
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    let time = (chrono::DateTime::UNIX_EPOCH + now).format("%Y%m%dT%H%M%SZ").to_string();
    let (host, scope) =
        (format!("kafka.{region}.amazonaws.com"), format!("{}/{region}/{SERVICE}/aws4_request", &time[..8]));
    let session = credential.token.as_deref().map(|token| format!("&X-Amz-Security-Token={}", in_url(token)));
    let query = format!(
        "Action={SERVICE}%3AConnect&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={}&X-Amz-Date={time}&X-Amz-Expires=900{}\
         &X-Amz-SignedHeaders=host",
        in_url(&format!("{}/{scope}", credential.key_id)),
        session.unwrap_or_default()
    );
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", hex(&sha256(b"")));
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex(&sha256(request.as_bytes())));
    let mut signature = format!("AWS4{}", credential.secret_key).into_bytes();
    for part in scope.split('/').chain([&*text]) {
        let key = PKey::hmac(&signature)?;
        signature = Signer::new(MessageDigest::sha256(), &key)?.sign_oneshot_to_vec(part.as_bytes())?;
    }
    Ok(format!("https://{host}/?{query}&X-Amz-Signature={}", hex(&signature)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_has_the_signature_that_the_sdk_of_aws_computes() {
        let properties = [
            ("bootstrap.servers", "boot-1.c2.kafka-serverless.eu-west-1.amazonaws.com:9098"),
            ("aws_access_key_id", "MADEUP"),
            ("aws_secret_access_key", "made/up"),
            ("aws_session_token", "a+b/c="),
        ];
        let properties = properties.map(|(key, value)| (key.into(), value.into())).into();
        let token = Login { issuer: super::super::Issuer::Msk, properties }.fetch(Duration::from_secs(1_700_000_000));
        let url = BASE64_URL_SAFE_NO_PAD.decode(token.expect("signed without a request").value).expect("base64");
        let url = String::from_utf8_lossy(&url);
        assert!(url.starts_with("https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&"), "{url}");
        assert!(
            url.contains("&X-Amz-Signature=599148e751a380e51524130a449776fba75d1c6f1bceb3fd064b55025e1a6a0e&"),
            "{url}"
        );
    }
}
