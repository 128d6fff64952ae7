//! Tokens for client credentials (RFC 6749, 4.4). librdkafka could ask too, but needs libcurl, and asks for each client.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use millpond_connector::http::{self, Roots};
use millpond_connector::{Error, ErrorKind, Result};
use serde_json::Value;
use ureq::Agent;

use super::{Login, Token, URL, in_url};
use crate::client::REQUEST_LIMIT;
use crate::java::read_file;

/// Maximum size of an answer.
const ANSWER_BYTES: u64 = 1 << 20;
/// Lifetime of a token that has none.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);

pub(super) fn fetch(login: &Login, now: Duration) -> Result<Token> {
    let needed = |key| login.get(key).ok_or_else(|| Error::configuration(format!("OIDC needs the setting `{key}`")));
    if let Some(path) = needed(URL)?.strip_prefix("file:") {
        let path = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
        let token = String::from_utf8_lossy(&read_file("the token in", (*path).as_ref())?).trim().to_owned();
        return token_in(200, &serde_json::json!({"access_token": token}), now);
    }
    let mut client =
        [needed("sasl.oauthbearer.client.id")?, needed("sasl.oauthbearer.client.secret")?].map(String::from);
    // Like the Java client, because providers differ in whether they decode them.
    if login.get("sasl.oauthbearer.header.urlencode") == Some("true") {
        client = client.map(|part| in_url(&part));
    }
    let scope = login.get("sasl.oauthbearer.scope").map(|scope| format!("&scope={}", in_url(scope)));
    let no_answer = |error: ureq::Error| {
        let what = format!("the provider at `{URL}` cannot be reached");
        match error {
            // Their texts quote the URL, which may have a secret.
            ureq::Error::BadUri(_) | ureq::Error::Http(_) => Error::configuration(format!("`{URL}` is no URL of HTTP")),
            _ if error.to_string().contains("certificate verify failed") => {
                Error::configuration(format!("{what}. Set `https.ca.location` to its CA")).with_source(error)
            }
            _ => Error::new(ErrorKind::Retry, what).with_source(error),
        }
    };
    let mut answer = agent(login)?
        .post(needed(URL)?)
        .header("authorization", format!("Basic {}", BASE64_STANDARD.encode(client.join(":"))))
        .header("accept", "application/json")
        .content_type("application/x-www-form-urlencoded")
        .send(format!("grant_type=client_credentials{}", scope.unwrap_or_default()))
        .map_err(no_answer)?;
    let body = answer.body_mut().with_config().limit(ANSWER_BYTES).read_to_vec().map_err(no_answer)?;
    token_in(answer.status().as_u16(), &serde_json::from_slice(&body).unwrap_or_default(), now)
}

fn agent(login: &Login) -> Result<Agent> {
    let file = login.get("https.ca.location").map(|path| read_file("https.ca.location", path.as_ref())).transpose()?;
    let roots = Roots(file.or(login.get("https.ca.pem").map(Vec::from)));
    Ok(http::client(&roots).timeout_global(Some(REQUEST_LIMIT)).build().into())
}

fn token_in(status: u16, body: &Value, now: Duration) -> Result<Token> {
    let Some(value) = body["access_token"].as_str().filter(|_| status == 200) else {
        let what =
            format!("the provider answers {status} ({:.100})", body["error"].as_str().unwrap_or("no access_token"));
        return Err(match status {
            408 | 429 | 500.. => Error::new(ErrorKind::Retry, what),
            _ => Error::configuration(format!("{what}. Check `{URL}`, the client's id and secret, and the scope")),
        });
    };
    let seconds =
        |number: &Value| Duration::try_from_secs_f64(number.as_f64().or_else(|| number.as_str()?.parse().ok())?).ok();
    let by_claim = || {
        let claims: Value =
            serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(value.split('.').nth(1)?).ok()?).ok()?;
        seconds(&claims["exp"])?.checked_sub(now)
    };
    Ok(Token::new(value, seconds(&body["expires_in"]).into_iter().chain(by_claim()).min().unwrap_or(DEFAULT_LIFETIME)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lifetime_is_the_shorter_one_of_answer_and_claim() {
        let signed = format!("a.{}.b", BASE64_URL_SAFE_NO_PAD.encode(r#"{"exp":1030}"#));
        for (token, stated, seconds) in
            [(&*signed, Value::Null, 30), (&signed, 90.into(), 30), ("opaque", "20".into(), 20)]
        {
            let body = serde_json::json!({ "access_token": token, "expires_in": stated });
            assert_eq!(token_in(200, &body, Duration::from_secs(1000)).expect(token).lifetime.as_secs(), seconds);
        }
    }
}
