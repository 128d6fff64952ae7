//! Our side of `reference/speed.py`: whole pipelines, with log and checkpoints, on records in memory.
#![cfg(not(debug_assertions))]

use std::sync::Arc;
use std::time::Instant;

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_ml::prelude::*;
use millpond_ml::{Decay, Deployable, KMeans, Random, Regression, Trees};
use millpond_testkit::ManualClock;

const BATCH_RECORDS: u64 = 500_000;
const BATCHES: u64 = 12;

fn measure<T: Clone + Send + Sync + 'static>(
    threads: usize,
    record: fn(Random) -> T,
    pipeline: fn(DStream<'_, T>, FileSink),
) {
    let (place, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::at_ms(0)));
    let records = (0..BATCH_RECORDS).map(|number| record(Random::new(1).fork(number))).collect();
    let source = QueueSource::one_at_a_time(&Queue::new()).default(records).partitions(4).replayable();
    let builder = StreamingContext::builder("speed").directory(place.path().join("pond")).batch_interval(seconds(1));
    let context = builder.threads(threads).clock(clock.clone()).open(|graph| {
        pipeline(graph.source("records", source), FileSink::text(place.path().join("out")));
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    let commit = |batch: u64| {
        clock.set_ms(1000 * batch);
        running.await_committed(BatchTime::from_ms(1000 * batch), minutes(1)).unwrap();
    };
    commit(1);
    let began = Instant::now();
    (2..2 + BATCHES).for_each(commit);
    println!("speed: {:.0} records/s", (BATCHES * BATCH_RECORDS) as f64 / began.elapsed().as_secs_f64());
    running.stop().unwrap();
}

#[test]
#[ignore = "a measurement: make bench-ml"]
fn speed_logistic() {
    let record = |mut random: Random| {
        let label = random.below(2) as f64;
        Labeled { features: [(); 10].map(|()| label + random.normal()), label }
    };
    measure(1, record, |examples, sink| {
        let model = examples.clone().train("model", Regression::logistic(10)).unwrap();
        let errors = examples.with_model(&model, |model, x| (model.predict(&x.features).unwrap() - x.label).abs());
        errors.filter(|error| *error > 0.5).count().sink("mistakes", sink);
    });
}

#[test]
#[ignore = "a measurement: make bench-ml"]
fn speed_kmeans() {
    for threads in [1, 2] {
        let point = |mut random: Random| [(); 16].map(|()| random.normal());
        measure(threads, point, |points, sink| {
            let kmeans = KMeans::new(10, 16).decay(Decay::Factor(0.9)).random_centers(0.0);
            points.train("model", kmeans).unwrap().changes().map(|clusters| clusters.weights()[0]).sink("weight", sink);
        });
    }
}

/// `reference/speed_trees.py` runs this in a directory with the model and the rows.
#[test]
#[ignore = "a measurement: make bench-ml"]
fn speed_trees() {
    let trees = Trees::parse(&std::fs::read("model.txt").unwrap()).unwrap();
    let bytes = std::fs::read("rows").unwrap();
    let values: Vec<f64> = bytes.as_chunks::<8>().0.iter().copied().map(f64::from_ne_bytes).collect();
    let began = Instant::now();
    let scores: Vec<f64> = values.chunks(trees.feature_count()).map(|row| trees.score(row)).collect();
    let speed = scores.len() as f64 / began.elapsed().as_secs_f64();
    println!("speed: {speed:.0} records/s, sum {}", scores.iter().sum::<f64>());
}
