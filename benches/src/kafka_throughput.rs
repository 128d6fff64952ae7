//! `kafka-count` and its relatives: from Kafka to Kafka, exactly once, with the broker on the same machine.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use millpond_connector::clock::{Clock, SystemClock};

use crate::Failure;
use crate::cluster::{self, Input, Output};
use crate::event_count::DISORDER_MS;
use crate::generated::{mix, uniform};
use crate::pipeline::{Kind, Pipeline, WINDOW_MS};
use crate::report::Report;
use crate::sales;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of input records.
    #[arg(long, default_value_t = 10_000_000)]
    records: u64,
    /// Number of keys, uniformly distributed.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Size of each key in bytes.
    #[arg(long, default_value_t = cluster::KEY_BYTES)]
    key_bytes: usize,
    /// Size of each value in bytes.
    #[arg(long, default_value_t = 100)]
    value_bytes: usize,
    /// Memory of the pipeline's context in bytes. Without it, half of the machine's.
    #[arg(long)]
    memory_bytes: Option<u64>,
    /// Time between two batches in ms.
    #[arg(long, default_value_t = 1000)]
    batch_ms: u64,
    /// Time between two checkpoints in ms.
    #[arg(long, default_value_t = 1000)]
    checkpoint_ms: u64,
    /// For `kafka-count`: keeps a text of this size with each count.
    #[arg(long)]
    kept_bytes: Option<usize>,
    /// Instead of random keys, uses one key after the other.
    #[arg(long)]
    in_turn: bool,
    /// Runs the pipeline of another build of this program.
    #[arg(long, value_name = "PROGRAM")]
    program: Option<PathBuf>,
}

pub(crate) fn run(kind: Kind, options: &Options, directory: &Path) -> Result<Report, Failure> {
    let workload = match kind {
        Kind::Pass => "kafka-pass",
        Kind::Stamp => "kafka-stamp",
        Kind::Events => "kafka-events",
        Kind::Avro => "kafka-avro",
        Kind::Json => "kafka-json",
        Kind::Count | Kind::Bytes | Kind::Structs | Kind::Keep => "kafka-count",
    };
    let Options { records, keys, value_bytes, batch_ms, checkpoint_ms, .. } = *options;
    let broker = cluster::start()?;
    let input = Input::new(&broker, 20)?;
    // Brokers delete records that are too old, and refuse those from the future.
    let begin_ms = SystemClock::new().now_ms() - 1000 * records / EVENTS_PER_S - DISORDER_MS;
    let key_of = |n: u64| if options.in_turn { n % keys } else { uniform(n, keys) };
    let time_of = |n: u64| begin_ms + 1000 * n / EVENTS_PER_S + mix(!n) % DISORDER_MS;
    let registry = (kind == Kind::Avro).then(millpond_chaos::RegistryServer::start).transpose()?;
    let url = registry.as_ref().map_or("", |registry| registry.url());
    std::fs::write(directory.join(workload).with_extension("registry"), url)?;
    let avro = sales::avro(url)?;
    for n in 0..records {
        let key = cluster::key_of(key_of(n), options.key_bytes);
        let time_ms = (kind == Kind::Events).then(|| time_of(n));
        let value = match kind {
            Kind::Avro => sales::encoded(n, &key, &avro)?,
            Kind::Json => sales::encoded(n, &key, &millpond::sink::Json)?,
            _ => crate::disk::filler(n, value_bytes).into_bytes(),
        };
        input.send_at(&key, &value, time_ms)?;
        if n % 1024 == 0 {
            input.poll();
        }
    }
    input.flush()?;
    drop(input);

    let pipeline = Pipeline {
        kind: if kind == Kind::Count && options.kept_bytes.is_some() { Kind::Keep } else { kind },
        brokers: broker.bootstrap_servers().to_owned(),
        directory: directory.join(workload),
        batch_ms,
        checkpoint_ms,
        records: Some(records),
        memory_bytes: options.memory_bytes,
        value_bytes: options.kept_bytes.unwrap_or_default(),
    };
    let report = pipeline.spawn_program(options.program.as_deref())?.finish()?;

    let output = Output::new(&broker)?;
    let report_of = |output_records: u64| {
        let per_million = report.used.cpu.as_secs_f64() * 1e6 / records as f64;
        Report::new(workload, records, &report.used, &report.checkpoints_us, &report.batches_us)
            .with("cpu_seconds_per_million", per_million)
            .with("output_records", output_records)
    };
    if kind == Kind::Events {
        let events = (0..records).map(|n| (key_of(n), time_of(n)));
        return Ok(report_of(check_windows(&output, events)?));
    }
    let (output_records, counted) = output.counted(keys)?;
    let arrived = if matches!(kind, Kind::Pass | Kind::Stamp) { output_records } else { counted };
    if arrived != records {
        return Err(format!("the output accounts for {arrived} of {records} records").into());
    }
    Ok(report_of(output_records))
}

/// Number of records per second of event time.
const EVENTS_PER_S: u64 = 100_000;

/// Checks that each key and window has one result with the right count, up to the newest window with results. Returns the number of
/// results.
fn check_windows(output: &Output, events: impl Iterator<Item = (u64, u64)>) -> Result<u64, Failure> {
    let mut windows: BTreeMap<u64, HashMap<u64, u64>> = BTreeMap::new();
    events.for_each(|(key, time_ms)| {
        *windows.entry(time_ms / WINDOW_MS * WINDOW_MS).or_default().entry(key).or_default() += 1;
    });
    let (mut results, mut wrong, mut newest_ms) = (0, Vec::new(), 0);
    output.read_all(|key, value| {
        let result = || {
            let (start, count) = std::str::from_utf8(value).ok()?.split_once(' ')?;
            Some((key.get(3..)?.parse::<u64>().ok()?, start.parse::<u64>().ok()?, count.parse::<u64>().ok()?))
        };
        let wanted = result().and_then(|(key, start_ms, count)| {
            newest_ms = start_ms.max(newest_ms);
            (windows.get_mut(&start_ms)?.remove(&key)? == count).then_some(())
        });
        results += 1;
        if wanted.is_none() {
            wrong.push(format!("{key} {}", String::from_utf8_lossy(value)));
        }
    })?;
    let missing: usize = windows.range(..=newest_ms).map(|(_, window)| window.len()).sum();
    let (first, last) = (windows.keys().next().copied(), windows.keys().next_back().copied());
    if !wrong.is_empty() || missing > 0 || last.is_some_and(|last| newest_ms + 2 * WINDOW_MS < last) {
        let wrong = (wrong.len(), wrong.first());
        return Err(format!(
            "windows {first:?} to {last:?}: up to {newest_ms}, {missing} are missing, wrong: {wrong:?}"
        )
        .into());
    }
    Ok(results)
}
