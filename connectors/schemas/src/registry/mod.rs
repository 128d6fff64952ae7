//! [`SchemaRegistry`]: the settings of a registry, and its decoders and formats.

mod client;
mod decoder;
mod format;
mod prefix;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use millpond_connector::{BoxError, Error};

pub use decoder::{Decoded, SchemaDecoder};
pub use format::{SchemaFormat, Subject};

type Authorization = dyn Fn() -> Result<String, BoxError> + Send + Sync;

/// A server with the API of Confluent's Schema Registry. Constructing it does not connect.
///
/// While the server is away, a pipeline that needs it waits.
///
/// ```
/// # use millpond::prelude::*;
/// use millpond::schemas::{Schema, SchemaRegistry};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Order {
///     cents: i64,
/// }
///
/// # fn f(graph: &Graph<'_>) -> millpond::Result<()> {
/// let registry = SchemaRegistry::at("https://registry:8081").basic_auth("key", "secret").root_certificate("ca.pem");
/// let schema = Schema::protobuf(r#"syntax = "proto3"; message Order { int64 cents = 1; }"#);
/// graph
///     .source("orders", KafkaSource::subscribe("kafka:9092", ["orders"]).with_decoder(registry.decoder::<Order>()))
///     .sink("copies", KafkaSink::to("kafka:9092", "copies").values(registry.format(schema)?));
/// # Ok(()) }
/// let other = SchemaRegistry::at("https://other:8081").bearer_token(|| std::fs::read_to_string("token")).header("x-team", "shop");
/// ```
#[derive(Clone)]
pub struct SchemaRegistry {
    urls: Vec<String>,
    authorization: Option<Arc<Authorization>>,
    headers: Vec<(String, String)>,
    root_certificate: Option<PathBuf>,
}

impl SchemaRegistry {
    /// Takes a URL, or those of several servers of one registry with commas between them. A URL may have a user and a password.
    pub fn at(urls: impl AsRef<str>) -> Self {
        let mut registry =
            SchemaRegistry { urls: Vec::new(), authorization: None, headers: Vec::new(), root_certificate: None };
        for url in urls.as_ref().split(',') {
            let (scheme, mut rest) = url.trim().trim_end_matches('/').split_once("://").unwrap_or_default();
            if let Some((login, server)) = rest.rsplit_once('@') {
                let login = percent_encoding::percent_decode_str(login).decode_utf8_lossy();
                let (user, password) = login.split_once(':').unwrap_or((&login, ""));
                (registry, rest) = (registry.basic_auth(user, password), server);
            }
            registry.urls.push(format!("{scheme}://{rest}"));
        }
        registry
    }

    /// Logs in with a user and a password, or with an API key and its secret.
    pub fn basic_auth(self, user: impl AsRef<str>, password: impl AsRef<str>) -> Self {
        let header = format!("Basic {}", BASE64_STANDARD.encode([user.as_ref(), password.as_ref()].join(":")));
        SchemaRegistry { authorization: Some(Arc::new(move || Ok(header.clone()))), ..self }
    }

    /// Logs in with a token. The function is called for each request, and its error counts as an outage.
    pub fn bearer_token<E: Into<BoxError>>(
        self,
        token: impl Fn() -> Result<String, E> + Send + Sync + 'static,
    ) -> Self {
        let header = move || Ok(format!("Bearer {}", token().map_err(Into::into)?.trim()));
        SchemaRegistry { authorization: Some(Arc::new(header)), ..self }
    }

    /// Adds a header to each request.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Trusts the certificates in a PEM file, instead of those of the system.
    pub fn root_certificate(self, path: impl Into<PathBuf>) -> Self {
        SchemaRegistry { root_certificate: Some(path.into()), ..self }
    }
}

impl fmt::Debug for SchemaRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SchemaRegistry").field("urls", &self.urls).finish_non_exhaustive()
    }
}

fn lacks_feature(kind: &str) -> BoxError {
    format!("build Millpond with its feature `{}`", kind.to_lowercase().replace("json", "json-schema")).into()
}

fn unusable(schema: &crate::Schema, why: BoxError) -> Error {
    Error::configuration(format!("a schema of the type {} cannot be used", schema.kind)).with_source(why)
}
