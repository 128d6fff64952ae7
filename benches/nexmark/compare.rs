//! Measures each query in each system. `benches/views` uses this file too, and adds its views.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use millpond_benches::Failure;
use millpond_chaos::broker::KafkaBroker;
use nexmark::event::Event;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::json;

use crate::pond::{self, Describe, Origin};
use crate::{events, peers, queries};

const IN_DBSP: [u8; 6] = [3, 4, 5, 7, 8, 9];

/// Prints a line of JSON for each query with the events per CPU second of each system, and then the geometric means of the ratios.
#[derive(Parser)]
struct Arguments {
    /// The queries. Without any, all of them.
    #[arg(value_parser = clap::value_parser!(u8).range(0..=28))]
    queries: Vec<u8>,
    /// Number of events of the measured runs. They are held in memory, which takes 400 bytes each.
    #[arg(long, default_value_t = 10_000_000)]
    events: usize,
    /// Number of events of the run before each of them, whose results are checked.
    #[arg(long, default_value_t = 150_000)]
    checked_events: usize,
    /// Reads the events from memory instead of Kafka.
    #[arg(long, conflicts_with = "flink")]
    in_process: bool,
    /// Compares with Flink: benches/flink/run.
    #[arg(long, value_name = "PROGRAM")]
    flink: Option<PathBuf>,
    /// The state backend of Flink.
    #[arg(long, default_value = "rocksdb", value_parser = ["rocksdb", "hashmap"])]
    flink_state: String,
    /// Compares with the program of benches/dbsp.
    #[arg(long, value_name = "PROGRAM", requires = "in_process")]
    dbsp: Option<PathBuf>,
}

/// The events of a run.
pub(crate) struct Input {
    pub(crate) events: Arc<[Event]>,
    pub(crate) topic: &'static str,
    pub(crate) is_checked: bool,
}

impl Input {
    fn publish(&self, broker: &KafkaBroker) -> Result<(), Failure> {
        broker.create_topic(self.topic, events::PARTITIONS as u32, &[])?;
        let mut config = rdkafka::ClientConfig::new();
        let producer: BaseProducer =
            config.set("bootstrap.servers", broker.bootstrap_servers()).set("enable.idempotence", "true").create()?;
        for chunk in self.events.chunks(20_000 * events::PARTITIONS) {
            for (event, partition) in chunk.iter().zip((0..events::PARTITIONS as i32).cycle()) {
                let value = serde_json::to_vec(event)?;
                producer
                    .send(BaseRecord::<(), _>::to(self.topic).partition(partition).payload(&value))
                    .map_err(|(error, _)| error)?;
            }
            producer.flush(Duration::from_secs(300))?;
        }
        Ok(())
    }
}

/// `views` has the queries that there are views for.
pub(crate) fn run(views: Option<(Describe, &[u8])>) -> Result<(), Failure> {
    let arguments = Arguments::parse();
    let place = tempfile::Builder::new().prefix("millpond-bench-").tempdir_in(".")?;
    let within = place.path();
    let [warm, checked, measured] = [
        (arguments.events / 5, "warm", false),
        (arguments.checked_events, "checked", true),
        (arguments.events, "measured", false),
    ]
    .map(|(count, topic, is_checked)| Input { events: events::generate(count).into(), topic, is_checked });
    let broker = (!arguments.in_process).then(|| KafkaBroker::builder().heap_limit_mib(1024).start()).transpose()?;
    broker.iter().try_for_each(|broker| checked.publish(broker).and_then(|()| measured.publish(broker)))?;
    let brokers = broker.as_ref().map(KafkaBroker::bootstrap_servers);
    let mut flink =
        arguments.flink.zip(brokers).map(|(program, brokers)| peers::Flink::start(&program, brokers)).transpose()?;
    broker.iter().filter(|_| flink.is_some()).try_for_each(|broker| warm.publish(broker))?;
    let rate = |run: &mut dyn FnMut(&Input) -> Result<f64, Failure>| {
        run(&checked)?;
        run(&measured).map(|cpu_seconds| (arguments.events as f64 / cpu_seconds).round())
    };
    let mut ratios = BTreeMap::<_, Vec<f64>>::new();
    let all = BTreeSet::from_iter(queries::all().chain(views.into_iter().flat_map(|(_, all)| all.iter().copied())));
    for query in all.into_iter().filter(|query| arguments.queries.is_empty() || arguments.queries.contains(query)) {
        let origin = brokers.map_or(Origin::Memory { batch: events::BATCH }, Origin::Brokers);
        let ours = |describe| rate(&mut |input| pond::run(describe, query, input, origin, within));
        let mut rates = BTreeMap::new();
        if queries::all().any(|own| own == query) {
            rates.insert("rust", ours(queries::describe)?);
        }
        // Flink's SQL cannot express query 6.
        if let Some(flink) = flink.as_mut().filter(|_| query != 6) {
            // The first run lets the JVM compile the query.
            flink.run(query, &arguments.flink_state, &warm, within)?;
            rates.insert("flink", rate(&mut |input| flink.run(query, &arguments.flink_state, input, within))?);
        }
        if let Some(program) = arguments.dbsp.as_ref().filter(|_| IN_DBSP.contains(&query)) {
            rates.insert("dbsp", rate(&mut |input| peers::dbsp(program, query, input, within))?);
        }
        if let Some((describe, _)) = views.filter(|(_, all)| all.contains(&query)) {
            rates.insert("views", ours(describe)?);
        }
        for pair in [("rust", "flink"), ("views", "flink"), ("rust", "dbsp")] {
            if let Some((ours, theirs)) = rates.get(pair.0).zip(rates.get(pair.1)) {
                ratios.entry(pair).or_default().push(ours / theirs);
            }
        }
        println!("{}", json!({ "query": query, "events_per_cpu_second": rates }));
    }
    for ((ours, peer), ratios) in ratios {
        let mean = ratios.iter().product::<f64>().powf(1.0 / ratios.len() as f64);
        let lowest = ratios.into_iter().reduce(f64::min);
        println!("{}", json!({ "of": ours, "against": peer, "geometric_mean": mean, "lowest": lowest }));
    }
    Ok(())
}
