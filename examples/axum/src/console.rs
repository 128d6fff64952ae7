//! The pipeline's console, on the port of the service.

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::any;
use millpond::{Running, console};

/// Where the console begins. With the slash at the end, because the page asks for its figures relative to its own address.
const CONSOLE: &str = "/pipeline/";
const MAX_BODY_BYTES: usize = 1 << 20;

pub fn router(pipeline: Running) -> Router {
    Router::new().route(CONSOLE, any(show)).route(&format!("{CONSOLE}{{*path}}"), any(show)).with_state(pipeline)
}

/// Passes a request on to the console. The console does no I/O, so it does not block the server.
async fn show(State(pipeline): State<Running>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let header = |(name, value): (&axum::http::HeaderName, &axum::http::HeaderValue)| {
        Some((name.to_string(), value.to_str().ok()?.to_owned()))
    };
    let Ok(body) = to_bytes(Body::new(body), MAX_BODY_BYTES).await else {
        return answer(console::Response::text(413, "too large"));
    };
    let target = head.uri.path_and_query().map_or("", |target| target.as_str());
    answer(pipeline.console().respond(&console::Request {
        method: head.method.to_string(),
        target: format!("/{}", target.trim_start_matches(CONSOLE)),
        headers: head.headers.iter().filter_map(header).collect(),
        body: body.into(),
    }))
}

fn answer(from: console::Response) -> Response {
    let response = Response::builder().status(from.status);
    let response = from.headers.into_iter().fold(response, |response, (name, value)| response.header(name, value));
    response.body(Body::from(from.body)).expect("the console's headers are valid")
}
