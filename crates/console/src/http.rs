//! Requests and responses as plain data, independent of the server that carries them.

use serde::Serialize;

/// A request for the console, from its own server or from that of your service.
///
/// ```
/// use millpond_console::Request;
///
/// let request = Request::get("/status?pretty").with_header("Host", "localhost:4040");
/// assert_eq!((request.path(), request.query()), ("/status", "pretty"));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// `GET`, `POST` and so on.
    pub method: String,
    /// Path and query.
    pub target: String,
    /// Names and values of the headers.
    pub headers: Vec<(String, String)>,
    /// The body; empty for `GET`.
    pub body: Vec<u8>,
}

impl Request {
    /// Creates a request without a body.
    pub fn get(target: impl Into<String>) -> Self {
        Request { method: "GET".into(), target: target.into(), ..Request::default() }
    }

    /// Adds a header.
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Returns the value of a header, whatever the case of its name.
    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
    }

    pub(crate) fn only_reads(&self) -> bool {
        matches!(&*self.method, "GET" | "HEAD")
    }

    /// Returns the path without the query.
    pub fn path(&self) -> &str {
        self.target.split('?').next().unwrap_or_default()
    }

    /// Returns the part after `?`, or an empty text.
    pub fn query(&self) -> &str {
        self.target.split_once('?').map_or("", |(_, query)| query)
    }
}

/// The answer to a [`Request`].
///
/// ```
/// use millpond_console::{Request, Response};
///
/// let greet = |request: &Request| match request.header("accept") {
///     Some("text/html") => Response::new(200, "text/html", "<p>hello"),
///     _ => Response::text(200, "hello"),
/// };
/// let answer = greet(&Request::get("/").with_header("Accept", "text/html"));
/// assert_eq!(answer.header("content-type"), Some("text/html"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// Names and values of the headers, without `Content-Length`.
    pub headers: Vec<(&'static str, String)>,
    /// The body.
    pub body: Vec<u8>,
}

/// Headers of every answer. By default, a page may not load anything, or be embedded in a page of another origin.
const SAFE: [(&str, &str); 4] = [
    ("Cache-Control", "no-store"),
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "no-referrer"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
];
const NOTHING: &str = "default-src 'none'; frame-ancestors 'none'";

impl Response {
    /// Creates an answer of the given content type.
    pub fn new(status: u16, content_type: &str, body: impl Into<Vec<u8>>) -> Self {
        let mut headers = vec![("Content-Type", content_type.to_owned())];
        headers.extend(SAFE.map(|(name, value)| (name, value.to_owned())));
        headers.push(("Content-Security-Policy", NOTHING.to_owned()));
        Response { status, headers, body: body.into() }
    }

    /// Creates an answer of plain text.
    pub fn text(status: u16, text: impl Into<String>) -> Self {
        Response::new(status, "text/plain; charset=utf-8", text.into())
    }

    /// Creates an answer in JSON.
    pub fn json(value: &impl Serialize) -> Self {
        match serde_json::to_vec(value) {
            Ok(body) => Response::new(200, "application/json", body),
            Err(error) => Response::text(500, format!("cannot be written as JSON: {error}")),
        }
    }

    /// Sets a header, in place of an earlier one of the same name.
    pub fn with_header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.retain(|(other, _)| !other.eq_ignore_ascii_case(name));
        self.headers.push((name, value.into()));
        self
    }

    /// Returns the value of a header, whatever the case of its name.
    pub fn header(&self, name: &str) -> Option<&str> {
        header(&self.headers, name)
    }
}

fn header<'a>(headers: &'a [(impl AsRef<str>, String)], name: &str) -> Option<&'a str> {
    let header = headers.iter().find(|(other, _)| other.as_ref().eq_ignore_ascii_case(name));
    header.map(|(_, value)| value.as_str())
}
