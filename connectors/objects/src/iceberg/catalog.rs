//! A client for one table of a REST catalog (`rest-catalog-open-api.yaml` of apache/iceberg).

use std::fmt;
use std::time::Duration;

use millpond_connector::http::{self, Roots};
use millpond_connector::{Error, ErrorKind, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::{Value, json};
use ureq::http::{Request, Response, Uri};
use ureq::{Agent, Body};

use super::metadata::Metadata;

/// Maximum time of a request.
const LIMIT: Duration = Duration::from_secs(60);
/// Maximum size of an answer. That to a commit lists all snapshots.
const ANSWER_LIMIT_BYTES: u64 = 256 << 20;
const IN_URL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The format of an [`IcebergSink`](crate::IcebergSink).
#[derive(Clone, Default)]
pub struct Iceberg {
    pub(super) url: String,
    pub(super) table: String,
    pub(super) warehouse: Option<String>,
    pub(super) root_certificate: Option<std::path::PathBuf>,
    pub(super) headers: Vec<(String, String)>,
    /// URL, client id, secret and scope.
    pub(super) oauth: Option<[String; 4]>,
    pub(super) storage: Vec<(String, String)>,
    /// The service of AWS for which requests are signed.
    #[cfg(feature = "s3")]
    pub(super) signing_name: Option<&'static str>,
}

impl fmt::Debug for Iceberg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The other settings may contain credentials.
        f.debug_struct("Iceberg").field("table", &self.table).finish_non_exhaustive()
    }
}

pub(super) struct Catalog {
    settings: Iceberg,
    agent: Agent,
    token: Option<String>,
    #[cfg(feature = "s3")]
    signer: Option<crate::aws::AwsClient>,
    /// What all URLs begin with.
    base: String,
    namespace: Vec<String>,
    /// What URLs have between the levels of a namespace.
    separator: String,
    name: String,
}

struct Answer {
    status: u16,
    body: Vec<u8>,
}

impl Answer {
    fn of(response: Result<Response<Body>, ureq::Error>) -> Result<Self> {
        let failed = |error| match error {
            ureq::Error::BadUri(_) | ureq::Error::Http(_) => malformed(),
            error => Error::new(ErrorKind::Retry, "the catalog does not answer").with_source(error),
        };
        let mut response = response.map_err(failed)?;
        let body = response.body_mut().with_config().limit(ANSWER_LIMIT_BYTES).read_to_vec().map_err(failed)?;
        Ok(Answer { status: response.status().as_u16(), body })
    }

    /// Fails unless the request to do `what` has succeeded.
    fn check(&self, what: &str) -> Result<()> {
        let kind = match self.status {
            200..300 => return Ok(()),
            408 | 409 | 429 | 500.. => ErrorKind::Retry,
            _ => ErrorKind::Configuration,
        };
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let start = String::from_utf8_lossy(&self.body[..self.body.len().min(300)]);
        let reason = body["error"]["message"].as_str().unwrap_or(&start);
        Err(Error::new(kind, format!("the catalog refuses to {what}, with status {}: {reason}", self.status)))
    }

    fn json(&self, what: &str) -> Result<Value> {
        self.check(what)?;
        let body = serde_json::from_slice(&self.body).ok().filter(Value::is_object);
        body.ok_or_else(|| {
            Error::configuration(format!("cannot {what}: the answer is no JSON. Check the catalog's URL"))
        })
    }
}

fn malformed() -> Error {
    Error::configuration("a URL or a header for the catalog is malformed")
}

impl Catalog {
    pub(super) fn connect(settings: &Iceberg) -> Result<Self> {
        let mut namespace: Vec<String> = settings.table.split('.').map(str::to_owned).collect();
        if namespace.len() < 2 || namespace.iter().any(String::is_empty) {
            return Err(Error::configuration("name the table with its namespace, such as `shop.orders`"));
        }
        let name = namespace.pop().unwrap_or_default();
        let agent = http::client(&Roots::of_file(settings.root_certificate.as_deref())?)
            .timeout_global(Some(LIMIT))
            .build()
            .into();
        let base = format!("{}/v1", settings.url.trim_end_matches('/'));
        let mut catalog = Catalog {
            settings: settings.clone(),
            agent,
            token: None,
            #[cfg(feature = "s3")]
            signer: settings
                .signing_name
                .map(|service| crate::aws::AwsClient::open(service, &settings.storage))
                .transpose()?,
            base,
            namespace,
            separator: "\u{1f}".into(),
            name,
        };
        let query = settings.warehouse.iter().map(|name| format!("?warehouse={}", utf8_percent_encode(name, IN_URL)));
        let config = catalog.send(&format!("config{}", String::from_iter(query)), None)?.json("send its settings")?;
        let setting = |key| {
            config["overrides"][key].as_str().or(config["defaults"][key].as_str()).filter(|text| !text.is_empty())
        };
        // A catalog behind a proxy for TLS may name its plain address, which must not get the credentials.
        let is_tls = |url: &str| url.parse::<Uri>().is_ok_and(|url| url.scheme_str() == Some("https"));
        if let Some(url) = config["overrides"]["uri"].as_str().filter(|url| is_tls(url) || !is_tls(&settings.url)) {
            catalog.base = format!("{}/v1", url.trim_end_matches('/'));
        }
        if let Some(separator) = setting("namespace-separator") {
            catalog.separator = percent_decode_str(separator).decode_utf8_lossy().into();
        }
        if let Some(prefix) = setting("prefix") {
            catalog.base += &format!("/{prefix}");
        }
        Ok(catalog)
    }

    fn tables(&self) -> String {
        let levels = Vec::from_iter(self.namespace.iter().map(|level| utf8_percent_encode(level, IN_URL).to_string()));
        format!(
            "namespaces/{}/tables",
            levels.join(&utf8_percent_encode(&self.separator, NON_ALPHANUMERIC).to_string())
        )
    }

    fn table(&self) -> String {
        format!("{}/{}", self.tables(), utf8_percent_encode(&self.name, IN_URL))
    }

    /// Returns `None` if the table does not exist.
    pub(super) fn load(&mut self) -> Result<Option<Metadata>> {
        let answer = self.send(&self.table(), None)?;
        if answer.status == 404 {
            let is_catalog = serde_json::from_slice::<Value>(&answer.body).is_ok_and(|body| body["error"].is_object());
            let gateway = Error::new(ErrorKind::Retry, "a server in front of the catalog answers with status 404");
            return if is_catalog { Ok(None) } else { Err(gateway) };
        }
        Ok(Some(Metadata(answer.json("load the table")?["metadata"].take())))
    }

    /// Creates the table and its namespaces, unless another task is faster.
    pub(super) fn create(&mut self, mut table: Value) -> Result<Metadata> {
        for depth in 1..=self.namespace.len() {
            // It may exist, and the right to create one may be missing. If that matters, the next request fails.
            self.send("namespaces", Some(&json!({"namespace": self.namespace[..depth]})))?;
        }
        table["name"] = self.name.as_str().into();
        let answer = self.send(&self.tables(), Some(&table))?;
        match self.load()? {
            Some(metadata) => Ok(metadata),
            None => Ok(Metadata(answer.json("create the table")?["metadata"].take())),
        }
    }

    /// Returns false if a requirement does not hold. After an error the outcome is unknown.
    pub(super) fn commit(&mut self, change: &Value) -> Result<bool> {
        let answer = self.send(&self.table(), Some(change))?;
        if answer.status == 409 { Ok(false) } else { answer.check("commit").map(|()| true) }
    }

    fn send(&mut self, path: &str, body: Option<&Value>) -> Result<Answer> {
        let answer = self.send_once(path, body)?;
        let has_expired = matches!(answer.status, 401 | 419) && self.token.take().is_some();
        if has_expired { self.send_once(path, body) } else { Ok(answer) }
    }

    fn send_once(&mut self, path: &str, body: Option<&Value>) -> Result<Answer> {
        if let (Some([url, id, secret, scope]), None) = (&self.settings.oauth, &self.token) {
            let form =
                [("grant_type", "client_credentials"), ("client_id", id), ("client_secret", secret), ("scope", scope)];
            let answer = Answer::of(self.agent.post(url).send_form(form))?.json("issue a token")?;
            self.token = answer["access_token"].as_str().map(str::to_owned);
        }
        let mut request = Request::builder().uri(format!("{}/{path}", self.base));
        for (name, value) in &self.settings.headers {
            request = request.header(name, value);
        }
        if let Some(token) = &self.token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        if body.is_some() {
            request = request.method("POST").header("content-type", "application/json");
        }
        #[cfg_attr(not(feature = "s3"), expect(unused_mut, reason = "nothing signs it"))]
        let mut request = request.body(body.map(Value::to_string).unwrap_or_default()).map_err(|_| malformed())?;
        #[cfg(feature = "s3")]
        self.signer.iter().try_for_each(|signer| signer.sign(&mut request))?;
        Answer::of(if body.is_some() { self.agent.run(request) } else { self.agent.run(request.map(drop)) })
    }
}
