//! The requests to a registry. They are rare, so each has a connection of its own.

use std::collections::BTreeSet;
use std::time::Duration;

use millpond_connector::http::{self, Roots};
use millpond_connector::{Error, ErrorKind, Result};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value as Json, json};
use ureq::Agent;
use ureq::http::{Method, Request};

use super::SchemaRegistry;
use crate::schema::{AVRO, Schema};

/// Maximum time of a request.
const LIMIT: Duration = Duration::from_secs(5);
/// Maximum number of schemas that one refers to, directly or not, and maximum length of a chain of them.
const REFERENCES: (usize, usize) = (1_000, 32);
/// The codes for a missing subject, version and schema. A 404 without one comes from a gateway.
const NOT_FOUND: [u64; 3] = [40401, 40402, 40403];
const IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

impl SchemaRegistry {
    /// Returns the schema at a path, with all that it refers to. Ids count per context, which the registry finds by the subject.
    pub(super) fn fetch(&self, path: &str, subject: &str) -> Result<Option<Schema>> {
        let fetch = |path: &str| self.fetch_with_references(path, &mut BTreeSet::new(), 0);
        // Some registries know an id only under the subject that has it.
        fetch(&format!("{path}?subject={}", utf8_percent_encode(subject, IN_PATH)))
            .transpose()
            .or_else(|| fetch(path).transpose())
            .transpose()
    }

    fn fetch_with_references(&self, path: &str, seen: &mut BTreeSet<String>, depth: usize) -> Result<Option<Schema>> {
        let Some(answer) = self.send(path, None, "schema")? else { return Ok(None) };
        let text = |json: &Json| json.as_str().unwrap_or_default().to_owned();
        let mut schema = Schema::new(answer["schemaType"].as_str().unwrap_or(AVRO), text(&answer["schema"]));
        for reference in answer["references"].as_array().into_iter().flatten() {
            let (name, subject) = (text(&reference["name"]), text(&reference["subject"]));
            if !seen.insert(name.clone()) {
                continue;
            }
            if seen.len() > REFERENCES.0 || depth == REFERENCES.1 {
                return Err(Error::configuration(format!(
                    "a schema has more than {} references, or {} levels of them",
                    REFERENCES.0, REFERENCES.1
                )));
            }
            let context = answer["subject"]
                .as_str()
                .and_then(|own| own.strip_prefix(":.")?.split_once(':'))
                .filter(|_| !subject.starts_with(":."));
            let subject = context.map_or(subject.clone(), |(context, _)| format!(":.{context}:{subject}"));
            let version = reference["version"].as_i64().unwrap_or(-1);
            let path = format!("subjects/{}/versions/{version}?deleted=true", utf8_percent_encode(&subject, IN_PATH));
            let lacks = || {
                Error::new(
                    ErrorKind::Retry,
                    format!("the schema registry lacks version {version} of {subject}, which a schema refers to"),
                )
            };
            let found = self.fetch_with_references(&path, seen, depth + 1)?.ok_or_else(lacks)?;
            schema = schema.reference(name, subject, found);
        }
        Ok(Some(schema))
    }

    /// Returns the entry of a schema in a subject, which has its `id` and `version`.
    pub(super) fn entry(&self, subject: &str, schema: &Schema, may_register: bool) -> Result<Json> {
        let mut references = Vec::new();
        for one in &schema.references {
            let version = &self.entry(&one.subject, &one.schema, may_register)?["version"];
            references.push(json!({"name": one.name, "subject": one.subject, "version": version}));
        }
        let body = json!({"schema": schema.text, "schemaType": schema.kind, "references": references});
        let path = format!("subjects/{}", utf8_percent_encode(subject, IN_PATH));
        // Looking first needs no right to write.
        if let Some(entry) = self.send(&path, Some(&body), "id")? {
            return Ok(entry);
        }
        if !may_register {
            return Err(Error::configuration(format!(
                "subject {subject} of the schema registry lacks the schema of this sink. Register it there"
            )));
        }
        self.send(&format!("{path}/versions"), Some(&body), "id")?;
        let entry = self.send(&path, Some(&body), "id")?;
        entry.ok_or_else(|| {
            Error::new(ErrorKind::Retry, format!("the schema registry does not show the new version of {subject} yet"))
        })
    }

    /// Tries each server until one answers. Returns JSON that has the field `wanted`, or `None` if the registry knows no such thing.
    fn send(&self, path: &str, body: Option<&Json>, wanted: &str) -> Result<Option<Json>> {
        let mut outcome = Ok(None);
        for url in &self.urls {
            if !["http://", "https://"].iter().any(|scheme| url.starts_with(scheme)) {
                return Err(Error::configuration("the URL of a schema registry must begin with http:// or https://"));
            }
            let url = format!("{url}/{path}");
            outcome = self.request(&url, body).and_then(|(status, answer)| judge(status, answer, wanted));
            outcome = outcome.map_err(|error| error.context(format!("the schema registry at {url}")));
            if !outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::Retry) {
                break;
            }
        }
        outcome
    }

    fn request(&self, url: &str, body: Option<&Json>) -> Result<(u16, Json)> {
        let mut request = Request::builder().method(if body.is_some() { Method::POST } else { Method::GET }).uri(url);
        request = request.header("content-type", "application/vnd.schemaregistry.v1+json");
        if let Some(authorization) = &self.authorization {
            let header = authorization()
                .map_err(|error| Error::new(ErrorKind::Retry, "there is no token").with_source(error))?;
            request = request.header("authorization", header);
        }
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
        let request = request
            .body(())
            .map_err(|error| Error::configuration("the URL or a header is invalid").with_source(error))?;
        let agent = Agent::from(
            http::client(&Roots::of_file(self.root_certificate.as_deref())?).timeout_global(Some(LIMIT)).build(),
        );
        let answer = match body {
            Some(body) => agent.run(request.map(|()| body.to_string())),
            None => agent.run(request),
        };
        let answer = answer.and_then(|mut answer| Ok((answer.status().as_u16(), answer.body_mut().read_to_vec()?)));
        let (status, bytes) =
            answer.map_err(|error| match error.to_string().contains("certificate verify failed") {
                true => Error::configuration("its certificate is not trusted. Set root_certificate").with_source(error),
                false => Error::new(ErrorKind::Retry, "it is away").with_source(error),
            })?;
        Ok((status, serde_json::from_slice(&bytes).unwrap_or_default()))
    }
}

fn judge(status: u16, answer: Json, wanted: &str) -> Result<Option<Json>> {
    let (kind, advice) = match (status, answer["error_code"].as_u64()) {
        (200, _) if !answer[wanted].is_null() => return Ok(Some(answer)),
        (404, Some(code)) if NOT_FOUND.contains(&code) => return Ok(None),
        (401 | 403, _) => (ErrorKind::Configuration, "Check the login, and its rights"),
        (400 | 409 | 422, Some(_)) => (ErrorKind::Configuration, "Change the schema, or the rules of its subject"),
        _ => (ErrorKind::Retry, "If that lasts, check the URL"),
    };
    let message = answer["message"].as_str().unwrap_or("not as a registry does");
    Err(Error::new(kind, format!("it answers {status}, {message:.1000}. {advice}")))
}
