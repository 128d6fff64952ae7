//! `kafka-moves`: how long tasks with large state pause when their process is killed or stopped, and when they move to a new one.
//!
//! A pause is the longest time between two commits of a task, so it includes one batch interval.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use millpond::kafka::{KafkaSink, KafkaSource};
use millpond::{Cluster, ClusterStatus, StreamingContext, TaskStatus, milliseconds};
use millpond_chaos::read_committed;
use millpond_connector::clock::{Clock, SystemClock};
use xxhash_rust::xxh3::xxh3_64;

use crate::Failure;
use crate::cluster::{self, Input, Output};
use crate::disk::filler;
use crate::generated::uniform;
use crate::pipeline::{APPLICATION, INPUT, OUTPUT, Running};
use crate::report::Report;
use crate::usage::Used;

/// Maximum time of a step.
const LIMIT: Duration = Duration::from_secs(900);
/// Time under steady load before each event, and after it. Longer than the interval of uploads.
const CALM: Duration = Duration::from_secs(12);

#[derive(clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    program: Program,
    /// Number of processes.
    #[arg(long, default_value_t = 4)]
    processes: usize,
    /// Size of the state of each task in MiB.
    #[arg(long, default_value_t = 1024)]
    state_mib: u64,
    /// Number of records per second once the state is complete. Each changes a random key.
    #[arg(long, default_value_t = 1000)]
    rate: u64,
    /// Number of processes that are ended and replaced, one after the other.
    #[arg(long, default_value_t = 3)]
    events: usize,
    /// Stop them gracefully instead of killing them.
    #[arg(long)]
    graceful: bool,
}

/// What all processes have in common.
#[derive(clap::Args, Clone, Copy)]
struct Program {
    /// Number of tasks.
    #[arg(long, default_value_t = 4)]
    tasks: u32,
    /// Number of followers of each task.
    #[arg(long, default_value_t = 0)]
    followers: usize,
    /// Size of the state of a key in bytes.
    #[arg(long, default_value_t = 4096)]
    value_bytes: usize,
    /// Time between two batches in ms.
    #[arg(long, default_value_t = 100)]
    batch_ms: u64,
}

/// Settings of one process.
#[derive(clap::Args)]
pub(crate) struct Member {
    brokers: String,
    /// Has the directories of all processes, and the uploaded checkpoints.
    place: PathBuf,
    name: String,
    #[command(flatten)]
    program: Program,
}

/// The processes of a run, and their input.
struct Run<'a> {
    options: &'a Options,
    brokers: &'a str,
    place: &'a Path,
    input: Input,
    keys: u64,
    sent: u64,
    members: BTreeMap<String, Running>,
}

pub(crate) fn run(options: &Options, place: &Path) -> Result<Report, Failure> {
    let Program { tasks, value_bytes, .. } = options.program;
    let broker = cluster::start_with(tasks)?;
    let keys = (options.state_mib << 20) * u64::from(tasks) / value_bytes as u64;
    let (brokers, input, began) = (broker.bootstrap_servers(), Input::new(&broker, 20)?, Instant::now());
    let mut run = Run { options, brokers, place, input, keys, sent: 0, members: BTreeMap::new() };
    (0..options.processes).try_for_each(|number| run.start(number))?;
    run.settle()?;
    (0..keys).try_for_each(|key| run.send(key))?;
    run.input.flush()?;
    let output = Output::new(&broker)?;
    for _ in 0..keys {
        output.next(LIMIT, |_, _| ())?.ok_or("the state was not completed in time")?;
    }
    drop(output);
    eprintln!("the state is complete after {:?}", began.elapsed());
    run.load(CALM)?;

    let (mut ended_ms, mut joined_ms) = (Vec::new(), Vec::new());
    for event in 0..options.events {
        let owner = run.settle()?.tasks[event % tasks as usize].owner.clone().unwrap_or_default();
        let mut process = run.members.remove(&owner).ok_or("an unknown process owns a task")?;
        ended_ms.push(run.longest_pause_ms(|run| {
            if options.graceful {
                process.close_input();
            } else {
                process.kill()?;
            }
            run.until("the end of a process", |_| Ok(process.check().is_err()))
        })?);
        std::fs::remove_dir_all(place.join(&owner))?;
        joined_ms.push(run.longest_pause_ms(|run| run.start(options.processes + event))?);
        eprintln!("pauses after the end of a process: {ended_ms:?} ms; after a start: {joined_ms:?} ms");
    }
    run.input.flush()?;
    let records = keys + run.sent;
    let counted = || Ok::<_, Failure>(Output::new(&broker)?.counted(keys)?.1);
    let waiting = Instant::now();
    while counted()? != records {
        if waiting.elapsed() > CALM {
            return Err(format!("the output accounts for {} of {records} records", counted()?).into());
        }
    }
    Ok(Report::new("kafka-moves", records, &Used { wall: began.elapsed(), ..Used::default() }, &[], &[])
        .with("pause_after_end_ms", ended_ms)
        .with("pause_after_start_ms", joined_ms))
}

impl Run<'_> {
    fn start(&mut self, number: usize) -> Result<(), Failure> {
        let (name, Program { tasks, followers, value_bytes, batch_ms }) = (format!("m{number}"), self.options.program);
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["member", self.brokers]).arg(self.place).arg(&name).stdin(Stdio::piped());
        command.args([format!("--tasks={tasks}"), format!("--followers={followers}")]);
        command.args([format!("--value-bytes={value_bytes}"), format!("--batch-ms={batch_ms}")]);
        self.members.insert(name, Running::spawn(&mut command)?);
        Ok(())
    }

    /// Writes a record whose value is its key, from which the pipeline makes a text that cannot be compressed.
    fn send(&self, key: u64) -> Result<(), Failure> {
        let key = cluster::key(key);
        self.input.send(&key, key.as_bytes())
    }

    /// Writes records at the steady rate for a time.
    fn load(&mut self, time: Duration) -> Result<(), Failure> {
        let (began, before) = (Instant::now(), self.sent);
        while began.elapsed() < time {
            let due = before + (began.elapsed().as_secs_f64() * self.options.rate as f64) as u64;
            (self.sent..due).try_for_each(|n| self.send(uniform(n, self.keys)))?;
            self.sent = due;
            self.input.poll();
            std::thread::sleep(Duration::from_millis(10));
        }
        self.members.values_mut().try_for_each(Running::check)
    }

    /// Writes records until a condition holds.
    fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> Result<bool, Failure>) -> Result<(), Failure> {
        let began = Instant::now();
        while !holds(self)? {
            if began.elapsed() > LIMIT {
                return Err(format!("waited {LIMIT:?} for {what}").into());
            }
            self.load(Duration::from_secs(1))?;
        }
        Ok(())
    }

    /// Waits until the tasks are spread over the processes, and have their followers.
    fn settle(&mut self) -> Result<ClusterStatus, Failure> {
        let Program { tasks, followers, .. } = self.options.program;
        let inspect = |run: &Self| Cluster::on(run.brokers).inspect(APPLICATION);
        self.until("the owners and followers of all tasks", |run| {
            // The topics do not exist before the first process has created them.
            let Ok(status) = inspect(run) else { return Ok(false) };
            let is_placed = |task: &TaskStatus| {
                task.owner.as_ref().is_some_and(|owner| run.members.contains_key(owner))
                    && task.moving_to.is_none()
                    && task.followers.len() == followers.min(run.members.len() - 1)
            };
            let alive = || status.members.iter().filter(|member| run.members.contains_key(&member.address));
            let owners = alive().filter(|member| !member.tasks.is_empty()).count();
            let is_spread = alive().count() == run.members.len() && owners == run.members.len().min(tasks as usize);
            Ok(is_spread && status.tasks.iter().all(is_placed))
        })?;
        Ok(inspect(self)?)
    }

    /// Returns the longest pause of any task from an event until some time after everything has settled.
    fn longest_pause_ms(&mut self, event: impl FnOnce(&mut Self) -> Result<(), Failure>) -> Result<u64, Failure> {
        let now_ms = || SystemClock::new().now_ms();
        let since_ms = now_ms();
        event(self)?;
        self.settle()?;
        self.load(CALM)?;
        let until_ms = now_ms();
        let (mut newest_ms, mut longest_ms) = (vec![since_ms; self.options.program.tasks as usize], 0);
        let cursors = read_committed(self.brokers, &format!("{APPLICATION}.millpond-cursor"))?;
        // A takeover commits a cursor too, but not that of the output.
        for cursor in cursors.iter().filter(|cursor| cursor.key_text() == "out") {
            let time_ms = cursor.timestamp_ms.unwrap_or_default().unsigned_abs().clamp(since_ms, until_ms);
            let before_ms = std::mem::replace(&mut newest_ms[cursor.partition as usize], time_ms);
            longest_ms = longest_ms.max(time_ms.saturating_sub(before_ms));
        }
        Ok(newest_ms.iter().map(|time_ms| until_ms - time_ms).fold(longest_ms, u64::max))
    }
}

impl Member {
    /// Takes part in the application until its standard input is closed.
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let (brokers, Program { tasks, followers, value_bytes, batch_ms }) = (self.brokers.clone(), self.program);
        let cluster = Cluster::on(&brokers).tasks(tasks).followers(followers).member_address(&self.name);
        let cluster = cluster.checkpoints(self.place.join("uploaded").display().to_string());
        let running = StreamingContext::builder(APPLICATION)
            .directory(self.place.join(&self.name))
            .batch_interval(milliseconds(batch_ms))
            .memory(2 << 30)
            .graceful_stop_timeout(LIMIT)
            .cluster(cluster.program_version("1").handover_timeout(LIMIT / 2))
            .open(move |graph| {
                graph
                    .source("records", KafkaSource::subscribe(&brokers, [INPUT]).utf8().co_partitioned())
                    .update_active_by_key("counts", move |keys, state: Option<(u64, String)>| {
                        keys.fold(state, |state, key| match state {
                            Some((count, kept)) => Some((count + 1, kept)),
                            None => Some((1, filler(xxh3_64(key.as_bytes()), value_bytes))),
                        })
                    })
                    .map_values(|(count, _)| count)
                    .sink("out", KafkaSink::to(&brokers, OUTPUT));
                Ok(())
            })?
            .start()?;
        std::io::stdin().read_to_end(&mut Vec::new())?;
        Ok(running.stop_gracefully()?)
    }
}
