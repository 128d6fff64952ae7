//! Logins with OAUTHBEARER.
//!
//! - `oidc` and `msk` get tokens
//! - `renewer` is the thread that passes them to all clients
//! - `pace` keeps new clients below the limit of MSK

#[cfg(feature = "msk")]
mod msk;
#[cfg(feature = "oidc")]
mod oidc;
mod pace;
mod renewer;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::{BoxError, Error, ErrorKind, Result};
use rdkafka::ClientConfig;

pub(crate) use self::renewer::Renewer;

const URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// What a function of [`KafkaConnection::tokens`](crate::KafkaConnection::tokens) returns.
#[derive(Clone)]
pub struct Token {
    value: String,
    lifetime: Duration,
}

impl Token {
    /// Creates a token that is valid for `lifetime` from now on.
    pub fn new(value: impl Into<String>, lifetime: Duration) -> Self {
        Token { value: value.into().trim().to_owned(), lifetime }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("lifetime", &self.lifetime).finish_non_exhaustive()
    }
}

/// The program's function for tokens. It is equal only to its clones.
#[derive(Clone)]
pub(crate) struct Function(Arc<dyn Fn() -> Result<Token, BoxError> + Send + Sync>);

// `call` catches its panics, and a public type that holds it has these traits.
impl std::panic::UnwindSafe for Function {}
impl std::panic::RefUnwindSafe for Function {}

impl Function {
    pub(crate) fn new(get: impl Fn() -> Result<Token, BoxError> + Send + Sync + 'static) -> Self {
        Function(Arc::new(get))
    }

    fn call(&self) -> Result<Token> {
        let returned = millpond_connector::guard::caught(|| (self.0)()).unwrap_or_else(|panic| Err(panic.into()));
        returned.map_err(|error| {
            let kind = error.downcast_ref::<Error>().map_or(ErrorKind::Program, Error::kind);
            Error::new(kind, "the function for tokens has failed").with_source(error)
        })
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

#[derive(Clone, PartialEq)]
enum Issuer {
    Function(Function),
    Oidc,
    Msk,
}

/// Where tokens come from. Clients with equal logins share them.
#[derive(Clone, PartialEq)]
pub(crate) struct Login {
    issuer: Issuer,
    properties: BTreeMap<String, String>,
}

impl Login {
    /// Returns the login of a client with SASL, or `None` if its mechanism needs no tokens.
    pub(crate) fn of(config: &ClientConfig, function: Option<&Function>) -> Result<Option<Login>> {
        let is_iam = ["sasl.login.callback.handler.class", "sasl.client.callback.handler.class"]
            .iter()
            .any(|key| config.get(key).is_some_and(|class| class.contains(".msk.auth.iam.")));
        let issuer = match (config.get("sasl.mechanism").map(str::to_ascii_uppercase).as_deref(), function) {
            (Some("OAUTHBEARER"), Some(function)) => Issuer::Function(function.clone()),
            (Some("AWS_MSK_IAM"), _) => Issuer::Msk,
            (Some("OAUTHBEARER"), _) if is_iam => Issuer::Msk,
            (Some("OAUTHBEARER"), _) if config.get(URL).is_some() => Issuer::Oidc,
            (Some("OAUTHBEARER"), _) => {
                let what = format!("OAUTHBEARER needs tokens: set `{URL}`, or use `tokens` on a KafkaConnection");
                return Err(Error::configuration(what));
            }
            (Some(_), _) => return Ok(None),
            (None, _) => {
                return Err(Error::configuration(format!("SASL needs the setting `sasl.mechanism`: {MECHANISMS}")));
            }
        };
        let is_read = |key: &str| {
            ["sasl.oauthbearer.", "https.ca.", "aws_", "bootstrap."].iter().any(|start| key.starts_with(start))
        };
        // The map hides the values of secrets.
        let keys = config.config_map().into_keys().filter(|key| is_read(key));
        let properties = keys.filter_map(|key| Some((key.to_owned(), config.get(key)?.to_owned()))).collect();
        Ok(Some(Login { issuer, properties }))
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.properties.get(key).map(String::as_str)
    }

    /// Returns the names and values of SASL extensions, in turn.
    fn extensions(&self) -> Vec<&str> {
        let pairs = self.get("sasl.oauthbearer.extensions").unwrap_or_default().split_terminator(',');
        pairs.flat_map(|pair| pair.trim().splitn(2, '=')).collect()
    }

    #[cfg_attr(not(any(feature = "oidc", feature = "msk")), allow(unused_variables))]
    fn fetch(&self, now: Duration) -> Result<Token> {
        match &self.issuer {
            Issuer::Function(function) => function.call(),
            #[cfg(feature = "oidc")]
            Issuer::Oidc => oidc::fetch(self, now),
            #[cfg(not(feature = "oidc"))]
            Issuer::Oidc => Err(Error::configuration(format!("build with the feature `oidc` to use `{URL}`"))),
            #[cfg(feature = "msk")]
            Issuer::Msk => msk::fetch(self, now),
            #[cfg(not(feature = "msk"))]
            Issuer::Msk => Err(Error::configuration("build with the feature `msk` to log in with IAM")),
        }
    }
}

pub(crate) const MECHANISMS: &str = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER and AWS_MSK_IAM are supported";

/// Encodes all but the unreserved characters of a URL.
#[cfg(any(feature = "oidc", feature = "msk"))]
fn in_url(text: &str) -> String {
    use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}
