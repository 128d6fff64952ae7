//! The chaos suite on a pipeline with SQL stages, between two topics of a real Kafka.
//!
//! `MILLPOND_SQL_FAULTS=100` applies that many faults at random, instead of each once.

#[expect(dead_code, unreachable_pub, reason = "the list also has the points of clusters and of other sinks")]
#[path = "../../../../testing/fault-injection/src/points.rs"]
mod points;

use std::convert::Infallible;
use std::path::Path;
use std::process::Command;

use millpond::prelude::*;
use millpond::sink::Records;
use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::{Chaos, Dice, Outgoing, Record, faults, oracle};
use millpond_sql::{Sql, Tables};

use crate::Order;

const CARDS: u64 = 20;

/// Depends on everything that could differ between attempts: the order of rows, groups and branches, rounding, and the time.
const FRAGILE: &str = "
    with mixed as (select value, row_number() over () as n from (select * from recent union all select * from beats)),
         groups as (select value, sum(1.0 / n) as share from mixed group by value limit 7)
    select concat(batch_time(), ' ', string_agg(left(value, 6), ','), ' ', sum(share)) from groups";

fn encode((card, count): &(String, u64), at: BatchTime, out: &mut Records) -> Result<(), Infallible> {
    out.record().key(card).value(count.to_string()).header("batch", at.as_ms().to_string()).end();
    Ok(())
}

fn serve(name: &str, brokers: &str, directory: &Path) -> millpond::Result<()> {
    millpond::failpoints::arm_from_env()?;
    let (pusher, beats) = millpond::source::channel::<String>();
    let builder = StreamingContext::builder(name).directory(directory).batch_interval(milliseconds(200)).partitions(2);
    let builder = builder.checkpoint_interval(milliseconds(600)).retained_checkpoints(2).log_segment_bytes(64 << 10);
    let context = builder.open(|graph| {
        let visits = graph.source("visits", KafkaSource::subscribe(brokers, [format!("{name}-in")]).utf8());
        let cards = graph.batch().parallelize((0..CARDS).map(|n| Order { card: format!("card{n}"), cents: 1 }), 2);
        Tables::new()
            .stream("visits", visits.clone())?
            .data_set("cards", &cards)?
            .query::<Order>("select card, cents from visits join cards on value = card")?
            .sql::<(String, u64)>("select card, sum(cents) from batch group by card")?
            .update_active_by_key("counts", |new, total: Option<u64>| Some(total.unwrap_or(0) + new.sum()))
            .sink_records("out", KafkaSink::to(brokers, format!("{name}-out")), encode);
        Tables::new()
            .stream("recent", visits.window("recent", milliseconds(600), milliseconds(200)))?
            .stream("beats", graph.source("beats", beats))?
            .query::<String>(FRAGILE)?
            .sink("fragile", FileSink::json(directory.with_extension("files")));
        Ok(())
    })?;
    context.run_until_signal_with(|_| {
        eprintln!("ready");
        // Takes the process through the failpoints of receivers, and fills segments of the log.
        std::thread::spawn(move || {
            while pusher.push_blocking("beat".repeat(1000)).is_ok() {
                std::thread::sleep(milliseconds(50));
            }
        });
    })
}

#[test]
#[ignore = "the process that the other test kills"]
fn victim() {
    let [name, brokers, directory] = ["NAME", "BROKERS", "DIRECTORY"].map(|name| std::env::var(name).expect(name));
    if let Err(error) = serve(&name, &brokers, Path::new(&directory)) {
        eprintln!("Error: {error}");
        std::process::exit(1);
    }
}

fn chaos<'a>(name: &str, broker: &'a KafkaBroker, place: &Path) -> Chaos<'a> {
    let (input, output, directory) = (format!("{name}-in"), format!("{name}-out"), place.join(name));
    broker.create_topic(&input, 2, &[]).unwrap();
    broker.create_topic(&output, 2, &[]).unwrap();
    let mut victim = Command::new(std::env::current_exe().unwrap());
    victim.args(["--ignored", "--exact", "--nocapture", "chaos::victim"]);
    victim.env("NAME", name).env("BROKERS", broker.bootstrap_servers()).env("DIRECTORY", &directory);
    Chaos::new(victim)
        .application(name, directory)
        .kafka(broker)
        .topics(input, output)
        .input(|n| Outgoing::value(format!("card{}", n * 7 % CARDS)))
        .oracle(|input, output| oracle::running_counts(input.iter().map(Record::value_text), output))
}

#[test]
fn a_pipeline_with_sql_is_exactly_once_when_killed_at_every_failpoint() {
    use points::{ENGINE, FILE_SINK, KAFKA_SINK, RECEIVER, RECOVERY, SINK};
    let (broker, place) = (KafkaBroker::builder().start().unwrap(), tempfile::tempdir().unwrap());
    let number = |name| std::env::var(name).ok().map(|number| number.parse().expect(name));
    let seed = number("MILLPOND_SEED").unwrap_or_else(Dice::seed_of_now);
    println!("MILLPOND_SEED={seed}");
    let points = [ENGINE, RECEIVER, FILE_SINK, KAFKA_SINK, SINK, RECOVERY].concat();
    // A frozen process catches up with the input, so that the next ones have records to compute.
    let kills =
        points.chunks(3).flat_map(|points| points.iter().copied().map(faults::killed_at).chain([faults::frozen()]));
    let mut run = chaos("cards", &broker, place.path()).seed(seed).faults(kills);
    if let Some(count) = number("MILLPOND_SQL_FAULTS") {
        run = run.faults(faults::of_processes()).at_random(count);
    }
    let report = run.run();
    println!("{} kills, {} results, {:?}", report.kill_count(), report.results_judged, report.faults);
    report.assert_clean();
}
