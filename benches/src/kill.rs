//! `kill`: the time from the start of a process, after `kill -9` under load, until it has committed new work.
//!
//! The load is a backlog that the pipeline works off as fast as it can, or records at a fixed rate.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use crate::Failure;
use crate::cluster::{self, Input, PARTITIONS};
use crate::generated::{mix, uniform};
use crate::pipeline::{APPLICATION, INPUT, Kind, Pipeline};
use crate::report::{Report, spread_ms};
use crate::usage::{Meter, Used};

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of records written before the pipeline starts.
    #[arg(long, default_value_t = 30_000_000)]
    records: u64,
    /// Number of keys, uniformly distributed.
    #[arg(long, default_value_t = 10_000_000)]
    keys: u64,
    /// Size of each value in bytes.
    #[arg(long, default_value_t = 20)]
    value_bytes: usize,
    /// Number of records per second written while the pipeline runs.
    #[arg(long, default_value_t = 0)]
    rate: u64,
    /// Number of kills.
    #[arg(long, default_value_t = 20)]
    kills: u64,
    /// Each process is killed at random between one and three times this duration after it has committed something new.
    #[arg(long, default_value_t = 2000)]
    life_ms: u64,
    /// Then wait for the next commit, and kill the process right after it.
    #[arg(long)]
    at_commit: bool,
    /// The pipeline: `count` has text keys, and `bytes` and `structs` have others.
    #[arg(long, default_value = "count")]
    kind: Kind,
    /// Instead, kill each process this long after its start, whatever it has committed.
    #[arg(long)]
    after_start_ms: Option<u64>,
    /// Number of records that a new process must commit.
    #[arg(long, default_value_t = 50_000)]
    committed: u64,
    /// Memory of the pipeline's context in bytes. Without it, half of the machine's.
    #[arg(long)]
    memory_bytes: Option<u64>,
    /// Time between two batches in ms.
    #[arg(long, default_value_t = 1000)]
    batch_ms: u64,
    /// Maximum time between two full checkpoints in ms.
    #[arg(long, default_value_t = 10_000)]
    checkpoint_ms: u64,
    /// Runs the pipeline of another build of this program.
    #[arg(long, value_name = "PROGRAM")]
    program: Option<PathBuf>,
}

/// Maximum time for a step.
const LIMIT: Duration = Duration::from_secs(300);
/// Time until the committed offsets are asked for again: after a commit has appeared, and at the most. Each request takes
/// processor time from the restart.
const LOOK: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));
/// Time for the broker to complete a commit of the killed process, which must not count for the next one.
const LAST_COMMIT: Duration = Duration::from_millis(50);

pub(crate) fn run(options: &Options, directory: &Path) -> Result<Report, Failure> {
    let broker = cluster::start()?;
    let input = Input::new(&broker, 20)?;
    let value = crate::disk::filler(7, options.value_bytes);
    let send = |n: u64| input.send(&cluster::key(uniform(n, options.keys)), value.as_bytes());
    for n in 0..options.records {
        send(n)?;
        if n % 1024 == 0 {
            input.poll();
        }
    }
    input.flush()?;
    // The broker has written in seconds what would take hours to arrive. Every sync of the pipeline would wait for that.
    rustix::fs::sync();

    let pipeline = Pipeline {
        kind: options.kind,
        brokers: broker.bootstrap_servers().to_owned(),
        directory: directory.join("kill"),
        batch_ms: options.batch_ms,
        checkpoint_ms: options.checkpoint_ms,
        records: None,
        memory_bytes: options.memory_bytes,
        value_bytes: options.value_bytes,
    };
    let progress = Progress::new(broker.bootstrap_servers())?;
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| input.send_at_rate(options.rate, &done, &|n| send(options.records + n)));
        let report = kill_again_and_again(options, &pipeline, &progress);
        done.store(true, Ordering::Relaxed);
        writer.join().map_err(|_| "the thread that writes the input panicked")??;
        report
    })
}

fn kill_again_and_again(options: &Options, pipeline: &Pipeline, progress: &Progress) -> Result<Report, Failure> {
    let mut recoveries_us = Vec::new();
    let (mut records, mut used) = (0, Used::default());
    // How many estimates of the process were within a factor of 1.5.
    let mut right = 0;
    let mut running = pipeline.spawn_program(options.program.as_deref())?;
    progress.wait_for(progress.committed()? + 1, &mut running)?;
    if let Some(life_ms) = options.after_start_ms {
        return kill_after_start(options, Duration::from_millis(life_ms), pipeline, progress, running);
    }
    for kill in 0..options.kills {
        // What happens between a commit and the kill counts as undisturbed work.
        let (meter, before) = (Meter::of_process(running.id())?, progress.committed()?);
        std::thread::sleep(Duration::from_millis(options.life_ms + mix(kill) % (2 * options.life_ms)));
        running.check()?;
        if options.at_commit {
            progress.wait_for(progress.committed()? + 1, &mut running)?;
        }
        records += progress.committed()? - before;
        let life = meter.used()?;
        used = Used {
            wall: used.wall + life.wall,
            cpu: used.cpu + life.cpu,
            max_resident_bytes: used.max_resident_bytes.max(life.max_resident_bytes),
            bytes_written: used.bytes_written + life.bytes_written,
        };
        let estimated_ms = running.crash_cost_ms();
        running.kill()?;
        std::thread::sleep(LAST_COMMIT);
        let committed = progress.committed()?;
        if options.rate == 0 && committed + 2 * options.committed > options.records {
            return Err(format!("the backlog was worked off after {kill} kills: raise --records").into());
        }
        let started = Instant::now();
        running = pipeline.spawn_program(options.program.as_deref())?;
        progress.wait_for(committed + options.committed, &mut running)?;
        let took = started.elapsed();
        let ratio = estimated_ms as f64 / took.as_secs_f64() / 1000.0;
        right += u64::from((1.0 / 1.5..=1.5).contains(&ratio));
        eprintln!(
            "kill {kill}: {committed} records were committed, {took:?} to the next {}, {estimated_ms} ms estimated",
            options.committed
        );
        recoveries_us.push(took.as_micros() as u64);
    }
    Ok(Report::new("kill", records, &used, &[], &[])
        .with("committed_ms", spread_ms(&recoveries_us))
        .with("right_estimates", right))
}

/// Kills each process a fixed time after its start. Reports how many of them have committed something.
fn kill_after_start(
    options: &Options,
    life: Duration,
    pipeline: &Pipeline,
    progress: &Progress,
    mut running: crate::pipeline::Running,
) -> Result<Report, Failure> {
    running.kill()?;
    let (began, first) = (Instant::now(), progress.committed()?);
    let (mut before, mut with_progress) = (first, 0_u64);
    for kill in 0..options.kills {
        running = pipeline.spawn_program(options.program.as_deref())?;
        std::thread::sleep(life);
        running.check()?;
        running.kill()?;
        let committed = progress.committed()?;
        eprintln!("kill {kill}: {} more records are committed", committed - before);
        with_progress += u64::from(committed > before);
        before = committed;
    }
    let used = Used { wall: began.elapsed(), ..Used::default() };
    Ok(Report::new("kill", before - first, &used, &[], &[]).with("lives_with_progress", with_progress))
}

fn is_moving(error: &KafkaError) -> bool {
    use RDKafkaErrorCode::{CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator};
    let code = error.rdkafka_error_code();
    matches!(code, Some(CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator))
}

/// Reads the offsets that the pipeline has committed.
struct Progress {
    group: BaseConsumer,
    /// Reads the topic in which the broker keeps offsets, only to learn when they have changed.
    commits: BaseConsumer,
}

impl Progress {
    fn new(brokers: &str) -> Result<Self, Failure> {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", brokers)
            .set("group.id", format!("{APPLICATION}.millpond"))
            .set("enable.auto.commit", "false");
        let commits = config.create()?;
        // Offsets of an open transaction are not waited for.
        let progress = Progress { commits, group: config.set("isolation.level", "read_uncommitted").create()? };
        // The first request for offsets creates their topic, with one partition.
        progress.committed()?;
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset("__consumer_offsets", 0, Offset::Beginning)?;
        progress.commits.assign(&offsets)?;
        Ok(progress)
    }

    /// Returns the number of committed input records.
    fn committed(&self) -> Result<u64, Failure> {
        let mut partitions = TopicPartitionList::new();
        for partition in 0..PARTITIONS {
            partitions.add_partition(INPUT, partition);
        }
        let started = Instant::now();
        let offsets = loop {
            match self.group.committed_offsets(partitions.clone(), LIMIT) {
                // The broker appoints a coordinator when the group is first asked for.
                Err(error) if is_moving(&error) && started.elapsed() < LIMIT => std::thread::sleep(LOOK.0),
                offsets => break offsets?,
            }
        };
        let offset = |offset| if let Offset::Offset(offset) = offset { offset as u64 } else { 0 };
        Ok(offsets.elements().iter().map(|partition| offset(partition.offset())).sum())
    }

    fn wait_for(&self, records: u64, running: &mut crate::pipeline::Running) -> Result<(), Failure> {
        let (started, mut wait) = (Instant::now(), LOOK.1);
        while self.committed()? < records {
            running.check()?;
            if started.elapsed() > LIMIT {
                return Err(format!("{records} records were not committed within {LIMIT:?}").into());
            }
            // The coordinator may answer with the old offsets for a moment.
            wait = if self.commits.poll(wait).transpose()?.is_some() { LOOK.0 } else { LOOK.1.min(8 * wait) };
            while self.commits.poll(Duration::ZERO).transpose()?.is_some() {}
        }
        Ok(())
    }
}
