//! The bank of `requests` as a cluster in one process, with a real broker: what an answer takes, and what silence costs.

use std::time::Instant;

use millpond::Cluster;
use millpond::prelude::*;
use millpond::source::requests;
use millpond_chaos::broker::KafkaBroker;
use serde_json::json;

use crate::requests::bank;
use crate::{Failure, LIMIT, Meter, place};

/// Only the second half counts, because the broker compiles its code first.
const TIME: Duration = Duration::from_secs(20);
/// The first checkpoint is uploaded after this time, and the clients have become idle.
const SETTLING: Duration = Duration::from_secs(12);
const SILENCE: Duration = Duration::from_secs(10);

pub(crate) fn run(tasks: u32, intervals_ms: &[u64]) -> Result<(), Failure> {
    let broker = KafkaBroker::builder().heap_limit_mib(1024).start()?;
    for (number, batch_ms) in intervals_ms.iter().enumerate() {
        let (place, name, brokers) = (place()?, format!("bank{number}"), broker.bootstrap_servers());
        let (store, topic) = (place.path().join("store"), format!("{name}-payments"));
        std::fs::create_dir(&store)?;
        broker.create_topic(&topic, 1, &[])?;
        let (asker, source) = requests(minutes(60));
        let (source, of_tasks) = (source.through(KafkaTopic::on(brokers, topic)), asker.clone());
        let cluster = Cluster::on(brokers).tasks(tasks).checkpoints(store.display().to_string());
        let builder = StreamingContext::builder(&name)
            .directory(place.path().join("pond"))
            .batch_interval(milliseconds(*batch_ms));
        let context = builder.cluster(cluster).peers("127.0.0.1:0", "the token of a benchmark").open(move |graph| {
            bank(graph.source("payments", source.clone()), &of_tasks);
            Ok(())
        })?;
        let running = context.start()?;
        running.await_ready(LIMIT)?;
        let (began, mut waits) = (Instant::now(), Vec::new());
        for number in (0_u64..).take_while(|_| began.elapsed() < TIME) {
            let asked = Instant::now();
            assert_eq!(asker.ask(&number.to_string(), (number % 10, 1), LIMIT).wait()?, number / 10 + 1);
            waits.extend((began.elapsed() > TIME / 2).then(|| asked.elapsed().as_micros()));
        }
        waits.sort_unstable();
        std::thread::sleep(SETTLING);
        let meter = Meter::start()?;
        std::thread::sleep(SILENCE);
        let idle_core = meter.used()?.cpu.div_duration_f64(SILENCE);
        let [least_us, median_us, p99_us] = [0, 50, 99].map(|percent| waits.get(waits.len() * percent / 100));
        println!(
            "{}",
            json!({ "tasks": tasks, "batch_ms": batch_ms, "least_us": least_us, "median_us": median_us, "p99_us": p99_us, "idle_core": idle_core })
        );
        running.stop_gracefully()?;
    }
    Ok(())
}
