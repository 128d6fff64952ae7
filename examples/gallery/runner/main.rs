//! Runs one service of the gallery until Ctrl-C or SIGTERM.

mod tail;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use clap::Parser;
use millpond::console::{Request, Response};
use millpond::prelude::*;
use millpond::{Error, Result};
use millpond_gallery::runner::{Io, Page, input_start_ms};
use millpond_gallery::*;
use serde_json::Value;

type Pipeline = fn(&Graph, &Io);
type Api = fn(&Running, &str) -> Result<Option<Value>>;

const SERVICES: &[(&str, Pipeline, Option<Api>, Option<Page>)] = &[
    ("fraud_flags", fraud_flags::pipeline, None, Some(fraud_flags::model::PAGE)),
    ("fraud_rings", fraud_rings::pipeline, None, Some(fraud_rings::PAGE)),
    ("shop_sessions", shop_sessions::pipeline, None, None),
    ("sensor_anomalies", sensor_anomalies::pipeline, None, Some(sensor_anomalies::PAGE)),
    ("trending_hashtags", trending_hashtags::pipeline, None, Some(trending_hashtags::PAGE)),
    ("live_kmeans", live_kmeans::pipeline, None, Some(live_kmeans::PAGE)),
    ("log_alerts", log_alerts::pipeline, None, None),
    ("order_book", order_book::pipeline, Some(order_book::api), None),
    ("model_features", model_features::pipeline, None, None),
    ("leaderboard", leaderboard::pipeline, Some(leaderboard::api), None),
];

/// Runs a service of the gallery
#[derive(Parser)]
struct Options {
    #[arg(value_parser = SERVICES.iter().map(|(name, ..)| *name).collect::<Vec<_>>())]
    service: String,
    /// Each service keeps its state and output in a subdirectory of this one
    #[arg(long, default_value = "target/gallery")]
    directory: PathBuf,
    /// Address of the console
    #[arg(long, default_value = "127.0.0.1:4040")]
    console: String,
    /// For fraud_flags: deploys this model whenever the file changes
    #[arg(long, value_name = "FILE")]
    model: Option<PathBuf>,
    /// Prints no results
    #[arg(long)]
    quiet: bool,
    /// Reads and writes Kafka topics instead of generated input and files
    #[cfg(feature = "kafka")]
    #[arg(long, value_name = "HOST:PORT")]
    brokers: Option<String>,
}

impl Options {
    fn io(&self, directory: &Path) -> Result<Io> {
        #[cfg(feature = "kafka")]
        if let Some(brokers) = &self.brokers {
            return Ok(Io::Kafka(brokers.clone()));
        }
        let failed = |error| Error::configuration(format!("cannot use {}", directory.display())).with_source(error);
        Ok(Io::Local { start_ms: input_start_ms(directory).map_err(failed)?, output: directory.join("out") })
    }
}

fn main() -> ExitCode {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    millpond::exit_code(run(&Options::parse()))
}

fn run(options: &Options) -> Result<()> {
    let service = SERVICES.iter().find(|(name, ..)| *name == options.service);
    let (name, pipeline, api, page) = *service.expect("clap accepts only these names");
    let directory = options.directory.join(name);
    let io = options.io(&directory)?;
    let mut builder = StreamingContext::builder(name)
        .directory(directory.join("pond"))
        .batch_interval(milliseconds(500))
        .console(&options.console);
    if !options.quiet {
        builder = builder.listener(tail::Tail(directory.join("out")));
    }
    // The console serves requests before the context is live.
    let live = Arc::new(OnceLock::new());
    if let Some(api) = api {
        let live = live.clone();
        builder = builder.console_mount("/api", move |request| respond(api, live.get(), request));
    }
    if let Some(page) = page {
        let live = live.clone();
        let data = move |running: &Running, _: &str| (page.data)(running).map(Some);
        builder = builder
            .console_mount("/results/data", move |request| respond(data, live.get(), request))
            .console_mount("/results", move |_| page.response())
            .console_link(page.title, "/results");
    }
    let context = builder.open(|graph| {
        pipeline(graph, &io);
        Ok(())
    })?;
    context.run_until_signal_with(|running| {
        live.get_or_init(|| running.clone());
        if let Some(address) = running.console_address() {
            eprintln!("console: http://{address}");
        }
        if let Some(path) = options.model.clone() {
            std::thread::spawn(move || fraud_flags::model::watch(&path));
        }
        eprintln!("ready");
    })
}

fn respond(
    api: impl Fn(&Running, &str) -> Result<Option<Value>>,
    running: Option<&Running>,
    request: &Request,
) -> Response {
    match running.map(|running| api(running, request.path())) {
        Some(Ok(Some(answer))) => Response::json(&answer),
        Some(Ok(None)) => Response::text(404, "not found"),
        Some(Err(error)) => Response::text(503, error.to_string()),
        None => Response::text(503, "the service is starting"),
    }
}
