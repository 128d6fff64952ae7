//! A deployed model never strands its service: starts with another initial file, and rollbacks.

use std::sync::Arc;

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond::{Error, ErrorKind, Result};
use millpond_ml::prelude::*;
use millpond_ml::{Deploy, Trees};
use millpond_testkit::{Collection, ManualClock};
use tempfile::TempDir;

use crate::cluster::values;
use crate::trees::stump;

/// Multiplies values by their score, and fails if a product exceeds 100.
struct Service {
    directory: TempDir,
    clock: Arc<ManualClock>,
    queue: Queue<f64>,
    out: Collection,
}

impl Service {
    fn new() -> Self {
        let (directory, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::at_ms(0)));
        Service { directory, clock, queue: Queue::new(), out: Collection::new() }
    }

    fn start(&self, deploy: &Deploy<Trees>) -> Result<Running> {
        let builder = StreamingContext::builder("scores").directory(self.directory.path()).batch_interval(seconds(1));
        let context = builder.graceful_stop_timeout(minutes(2)).clock(self.clock.clone()).open(|graph| {
            let model = deploy.model(graph)?;
            let input = graph.source("values", QueueSource::one_at_a_time(&self.queue).replayable());
            let products = input.with_model_in_chunks(&model, |trees, chunk| {
                let products: Vec<f64> = chunk.into_iter().map(|value| value * trees.score(&[value])).collect();
                if products.iter().any(|product| *product > 100.0) {
                    return Err(Error::new(ErrorKind::Program, "the model fails"));
                }
                Ok(products)
            });
            products.sink("out", self.out.sink());
            Ok(())
        });
        context?.start()
    }

    fn score(&self, running: &Running, second: u64, value: f64) -> Result<()> {
        self.queue.push(vec![value]);
        self.clock.set_ms(1000 * second);
        running.await_committed(BatchTime::from_ms(1000 * second), minutes(1))?;
        Ok(())
    }

    /// Starts, scores one value, and stops.
    #[track_caller]
    fn live(&self, deploy: &Deploy<Trees>, second: u64, value: f64, stop: Stop) {
        let running = self.start(deploy).unwrap();
        self.score(&running, second, value).unwrap();
        stop(&running).unwrap();
    }
}

type Stop = fn(&Running) -> Result<()>;

/// The first writes no checkpoint, like a kill.
const STOPS: [Stop; 2] = [Running::stop, Running::stop_gracefully];

fn deploy(score: u64) -> Deploy<Trees> {
    Deploy::new("model", stump(score)).unwrap()
}

fn instead_of(failing: u64, score: u64) -> Deploy<Trees> {
    let version = format!("{:016x}", xxhash_rust::xxh3::xxh3_64(stump(failing).as_bytes()));
    deploy(score).instead_of(version.as_str())
}

#[test]
fn a_service_restarts_from_the_file_that_it_has_deployed() {
    for stop in STOPS {
        let (service, first) = (Service::new(), deploy(1));
        let running = service.start(&first).unwrap();
        service.score(&running, 1, 1.0).unwrap();
        first.replace(stump(2)).unwrap();
        service.score(&running, 2, 1.0).unwrap();
        stop(&running).unwrap();
        service.live(&first, 3, 1.0, Running::stop);
        service.live(&deploy(2), 4, 1.0, Running::stop);
        service.live(&deploy(9), 5, 1.0, Running::stop);
        assert_eq!(values(&service.out), [1.0, 2.0, 2.0, 2.0, 2.0]);
    }
}

#[test]
fn batches_of_the_initial_model_replay_without_its_file() {
    let service = Service::new();
    (1..=3).for_each(|life| service.live(&deploy(life), life, 1.0, Running::stop));
    let scores = values(&service.out);
    assert_eq!((scores.len(), scores[0]), (3, 1.0));
}

#[test]
fn an_initial_model_with_one_more_category_runs_or_is_refused_at_the_start() {
    let file = |score, categories: &str| format!("{}\npandas_categorical:[[{categories}]]\n", stump(score));
    let (service, first) = (Service::new(), Deploy::new("model", file(1, "5, 7")).unwrap());
    let running = service.start(&first).unwrap();
    first.replace(file(2, "5, 7")).unwrap();
    service.score(&running, 1, 1.0).unwrap();
    running.stop_gracefully().unwrap();
    let next = service.start(&Deploy::new("model", file(3, "5, 7, 9")).unwrap());
    let running = next.or_else(|_| service.start(&first)).unwrap();
    service.score(&running, 2, 1.0).unwrap();
    running.stop().unwrap();
    assert_eq!(values(&service.out), [2.0, 2.0]);
}

#[test]
fn a_replacement_must_keep_the_codes_of_the_model_in_use_also_after_a_restart() {
    let file = |categories: &str| format!("{}\npandas_categorical:[[{categories}]]\n", stump(1));
    let (service, deploy) = (Service::new(), || Deploy::new("model", file("5, 7")).unwrap());
    let (first, second) = (deploy(), deploy());
    let running = service.start(&first).unwrap();
    service.score(&running, 1, 1.0).unwrap();
    first.replace(file("5, 7, 9")).unwrap();
    let error = first.replace(file("5, 7, 8, 9")).unwrap_err().to_string();
    assert!(error.contains("which it replaces"), "{error}");
    service.score(&running, 2, 1.0).unwrap();
    running.stop_gracefully().unwrap();

    let running = service.start(&second).unwrap();
    service.score(&running, 3, 1.0).unwrap();
    second.replace(file("5, 7, 8, 9")).unwrap_err();
    second.replace(file("5, 7, 9, 8")).unwrap();
    second.replace(file("5, 7")).expect("a rollback fits");
    running.stop().unwrap();
}

/// Returns a service whose model 50 has scored one value, and has failed on the next.
fn stranded(initial: u64) -> Service {
    let (service, first) = (Service::new(), deploy(initial));
    let running = service.start(&first).unwrap();
    if initial != 50 {
        first.replace(stump(50)).unwrap();
    }
    service.score(&running, 1, 1.0).unwrap();
    let error = service.score(&running, 2, 3.0).unwrap_err().to_string();
    assert!(error.contains("the model fails"), "{error}");
    drop(running.stop());
    service
}

#[test]
fn a_rollback_keeps_committed_batches_and_skips_no_record() {
    for (initial, stop) in [1, 50].into_iter().flat_map(|initial| STOPS.map(|stop| (initial, stop))) {
        let service = stranded(initial);
        service.live(&instead_of(50, 1), 3, 4.0, stop);
        service.live(&instead_of(50, 1), 4, 5.0, stop);
        assert_eq!(values(&service.out), [50.0, 3.0, 4.0, 5.0]);
    }
}

#[test]
fn a_rollback_outlasts_the_program_that_asked_for_it() {
    for stop in STOPS {
        let service = stranded(1);
        service.live(&instead_of(50, 2), 3, 4.0, stop);
        service.live(&deploy(2), 4, 5.0, stop);
        assert_eq!(values(&service.out), [50.0, 6.0, 8.0, 10.0]);
    }
}

#[test]
fn a_rollback_leaves_later_models_alone() {
    let (service, rollback) = (stranded(1), instead_of(50, 1));
    let running = service.start(&rollback).unwrap();
    rollback.replace(stump(7)).unwrap();
    service.score(&running, 3, 1.0).unwrap();
    running.stop().unwrap();
    service.live(&instead_of(50, 7), 4, 2.0, Running::stop);
    assert_eq!(values(&service.out), [50.0, 3.0, 7.0, 14.0]);
}

#[test]
fn a_rollback_to_a_model_that_fails_too_can_be_rolled_back() {
    let service = stranded(1);
    if let Ok(running) = service.start(&instead_of(50, 40)) {
        running.await_committed(BatchTime::from_ms(2000), minutes(1)).unwrap_err();
        drop(running.stop());
    }
    // The second model was never committed, so the first one must still be named.
    let first = format!("{:016x}", xxhash_rust::xxh3::xxh3_64(stump(50).as_ref()));
    service.live(&instead_of(40, 1).instead_of(first), 3, 4.0, Running::stop);
    assert_eq!(values(&service.out), [50.0, 3.0, 4.0]);
}
