//! Meters usage, checks credit and writes invoices. You can `kill -9` it at any time. README.md shows how to run it.

mod customer;
mod pipeline;
mod records;

use std::collections::BTreeSet;
use std::path::PathBuf;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use chrono::{DateTime, Utc};
use clap::Parser;
use millpond::state::LiveState;
use millpond::{BoxError, ErrorKind, StreamingContext, minutes, seconds};
use rust_decimal::Decimal;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use customer::{Account, Customer};
use pipeline::Inlets;
use records::{CloudEvent, Command, Reply};

#[derive(Parser)]
struct Options {
    /// The database with the tables of tables.sql.
    #[arg(long, default_value = "postgres://localhost/billing")]
    database: String,
    #[arg(long, default_value = "localhost:9092")]
    brokers: String,
    /// The topic with events.
    #[arg(long, default_value = "events")]
    topic: String,
    /// Gets the alerts about quotas.
    #[arg(long, default_value = "http://127.0.0.1:3001/alerts")]
    webhook: String,
    #[arg(long, default_value = "127.0.0.1:3000")]
    listen: String,
    #[arg(long, default_value = "billing.pond")]
    directory: PathBuf,
    /// How long after its end a period is billed.
    #[arg(long, default_value_t = 3600)]
    grace_seconds: u32,
}

#[derive(Clone)]
struct Service {
    inlets: Inlets,
    customers: LiveState<String, Account>,
}

type Answer<T> = Result<Json<T>, (StatusCode, String)>;

fn refusal(error: millpond::Error) -> (StatusCode, String) {
    let is_final = matches!(error.kind(), ErrorKind::Program | ErrorKind::Configuration);
    (if is_final { StatusCode::UNPROCESSABLE_ENTITY } else { StatusCode::SERVICE_UNAVAILABLE }, error.to_string())
}

async fn ingest(State(service): State<Service>, Json(events): Json<Vec<CloudEvent>>) -> Answer<()> {
    let pushes = events.into_iter().map(|event| service.inlets.events.push(event));
    futures_util::future::try_join_all(pushes).await.map(|_| Json(())).map_err(refusal)
}

/// For a day, the same key of a customer gets the same answer.
async fn command(
    State(service): State<Service>,
    Path((customer, key)): Path<(String, String)>,
    Json(command): Json<Command>,
) -> Answer<Reply> {
    let (Command::Use { units } | Command::TopUp { units, .. }) = command;
    if units <= Decimal::ZERO || units > u32::MAX.into() {
        return Err((StatusCode::BAD_REQUEST, format!("send units above 0 and up to {}", u32::MAX)));
    }
    let id = json!([customer, key]).to_string();
    service.inlets.commands.ask(&id, (customer, command), seconds(30)).await.map(Json).map_err(refusal)
}

/// Returns the values of a meter by minute, and the number of distinct values in the whole range.
async fn report(
    State(service): State<Service>,
    Path((id, meter, from, to)): Path<(String, String, DateTime<Utc>, DateTime<Utc>)>,
) -> Answer<Value> {
    let read = move |customer: &mut Customer| {
        let minutes = customer.minutes.range((meter.clone(), from)..(meter.clone(), to));
        let minutes = Vec::from_iter(minutes.map(|((_, minute), value)| (minute, value)));
        let values =
            customer.in_minutes.range((meter.clone(), from, String::new())..(meter.clone(), to, String::new()));
        json!({"minutes": minutes, "distinct": BTreeSet::from_iter(values.map(|((.., value), ())| value)).len()})
    };
    service.customers.read_async(&id, read).await.map(Json).map_err(refusal)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let (options, mut terminate) = (Options::parse(), signal(SignalKind::terminate())?);
    // A customer that is deleted in Postgres is gone from the directory after a day.
    let builder = StreamingContext::builder("billing").directory(&options.directory).erase_within(minutes(24 * 60));
    let (context, inlets) =
        builder.open_with(|graph| Ok(pipeline::describe(graph, &options, tokio::runtime::Handle::current())))?;
    let running = context.start_async().await?;
    let router = Router::new()
        .route("/events", post(ingest))
        .route("/credits/{customer}/{key}", post(command))
        .route("/usage/{customer}/{meter}/{from}/{to}", get(report))
        .with_state(Service { inlets, customers: running.state("customers")? });
    let listener = tokio::net::TcpListener::bind(&options.listen).await?;
    eprintln!("listening on http://{}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, router).into_future());
    tokio::select! {
        _ = terminate.recv() => running.stop_gracefully_async().await?,
        failed = running.terminated() => failed?,
    }
    Ok(())
}
