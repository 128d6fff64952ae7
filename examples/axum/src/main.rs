//! A payments service. It looks up the risk of each payment, books it unless that overdraws the card, and charges the card once
//! the booking has committed. You can `kill -9` it at any time.
//!
//! ```sh
//! cargo run &
//! curl -N http://127.0.0.1:3000/results &
//! curl -H 'Idempotency-Key: order-1' --json '{"card": "ada", "amount": "12.50"}' http://127.0.0.1:3000/payments
//! curl http://127.0.0.1:3000/balances/ada
//! xdg-open http://127.0.0.1:3000/pipeline/
//! ```
//!
//! `PARTNERS` is the URL of the risk service and the bank. Without it, the program starts a mock of both.

mod console;
mod partners;
mod pipeline;
#[cfg(test)]
mod soak;
#[cfg(test)]
mod tests;

use std::path::Path;

use axum::extract::{Path as UrlPath, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::response::sse::{Event, Sse};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::{FutureExt, StreamExt};
use millpond::{BoxError, ErrorKind, StreamingContext, seconds};
use rust_decimal::Decimal;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use partners::Partners;
use pipeline::{Decision, Payment, Pipeline};

type Refusal = (StatusCode, &'static str);

#[derive(serde::Deserialize)]
struct NewPayment {
    card: String,
    amount: Decimal,
}

/// Books a payment, and returns the balance of its card. For a day, a request with the same key gets the same answer.
async fn pay(
    State(pipeline): State<Pipeline>,
    headers: HeaderMap,
    Json(new): Json<NewPayment>,
) -> Result<impl IntoResponse, Refusal> {
    let id = headers.get("idempotency-key").and_then(|id| id.to_str().ok()).filter(|id| (1..=100).contains(&id.len()));
    let id = id.ok_or((StatusCode::BAD_REQUEST, "send an Idempotency-Key of up to 100 characters"))?;
    if new.amount <= Decimal::ZERO || new.amount > Decimal::from(1_000_000) || new.card.len() > 100 {
        return Err((
            StatusCode::BAD_REQUEST,
            "send an amount above 0 and up to 1000000, and a card of up to 100 bytes",
        ));
    }
    let payment = Payment { id: id.into(), card: new.card, amount: new.amount };
    match pipeline.payments.ask(id, payment, seconds(30)).await.map_err(failure)? {
        Decision::Booked { balance } => Ok((StatusCode::ACCEPTED, Json(balance))),
        Decision::OverLimit => Err((StatusCode::PAYMENT_REQUIRED, "this payment would overdraw the card")),
        Decision::TooRisky => Err((StatusCode::FORBIDDEN, "this payment is too risky")),
    }
}

async fn balance(State(pipeline): State<Pipeline>, UrlPath(card): UrlPath<String>) -> Result<Json<Decimal>, Refusal> {
    Ok(Json(pipeline.balances.get_async(&card).await.map_err(failure)?.unwrap_or_default()))
}

/// Streams what becomes of the payments from now on. The folder `results` has all of it.
async fn results(State(pipeline): State<Pipeline>) -> impl IntoResponse {
    Sse::new(pipeline.results.subscribe().map(|result| match result {
        Ok(result) => Event::default().json_data(result),
        Err(missed) => Event::default().event("missed").json_data(missed.0),
    }))
}

fn failure(error: millpond::Error) -> Refusal {
    eprintln!("a request has failed: {error}");
    match error.kind() {
        // The payment is among the dead letters, and a repetition would get the same error.
        ErrorKind::Program => (StatusCode::INTERNAL_SERVER_ERROR, "this request cannot be processed"),
        ErrorKind::Configuration => (StatusCode::UNPROCESSABLE_ENTITY, "this Idempotency-Key belongs to another payment"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "try again"),
    }
}

/// Serves until `stop` completes or the pipeline fails.
async fn serve(listener: TcpListener, directory: &Path, partners: Partners, stop: impl Future) -> Result<(), BoxError> {
    let pipeline = Pipeline::start(StreamingContext::builder("payments"), directory, partners).await?;
    let running = pipeline.running.clone();
    let router = Router::new()
        .route("/payments", post(pay))
        .route("/balances/{card}", get(balance))
        .route("/results", get(results))
        .with_state(pipeline)
        .merge(console::router(running.clone()));
    // The pipeline stops first. That answers the waiting requests, and ends the streams of results.
    let server = tokio::spawn(
        axum::serve(listener, router).with_graceful_shutdown(running.terminated().map(drop)).into_future(),
    );
    tokio::select! {
        _ = stop => running.stop_gracefully_async().await?,
        failed = running.terminated() => failed?,
    }
    Ok(tokio::time::timeout(seconds(10), server).await???)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt::init();
    let partners = match std::env::var("PARTNERS") {
        Ok(url) => Partners::at(url),
        Err(_) => partners::mock().await?,
    };
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let stop = futures_util::future::select(Box::pin(terminate.recv()), Box::pin(interrupt.recv()));
    serve(TcpListener::bind("127.0.0.1:3000").await?, Path::new("."), partners, stop).await
}
