//! `kafka-moves`: how long tasks with large state pause when their process is killed or stopped, and when they move to a new one.
//!
//! A pause is the longest time in which a reader of committed records gets no result of a task, so it includes one batch interval.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use millpond::kafka::{KafkaSink, KafkaSource};
use millpond::{Cluster, ClusterStatus, StreamingContext, TaskStatus, milliseconds};
use xxhash_rust::xxh3::xxh3_64;

use crate::Failure;
use crate::cluster::{self, Input, Output};
use crate::disk::filler;
use crate::generated::uniform;
use crate::pauses::Pauses;
use crate::pipeline::{APPLICATION, INPUT, OUTPUT, Running};
use crate::report::Report;
use crate::usage::{Meter, Used};

/// Maximum time of a step.
const LIMIT: Duration = Duration::from_secs(900);
/// Time under steady load before each event, and after it. Longer than the interval of uploads.
const CALM: Duration = Duration::from_secs(12);
/// Maximum number of times that a changed value is written under steady load: saved, merged and uploaded.
const STEADY_WRITES: u64 = 20;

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
    /// Give each new process another `program_version`, as a deployment of a changed pipeline does.
    #[arg(long)]
    upgrade: bool,
    /// Runs another program instead, such as `benches/streams/run`.
    #[arg(long = "program", value_name = "PROGRAM")]
    other: Option<PathBuf>,
}

/// What all processes have in common.
#[derive(clap::Args, Clone, Copy)]
struct Program {
    /// Number of tasks: 1, 2 or 4.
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
    #[arg(long)]
    program_version: String,
    #[command(flatten)]
    program: Program,
}

/// The results of a run, with one number for each event.
#[derive(Default)]
struct Times {
    /// From a kill until each task of that process has results again.
    takeover_ms: Vec<u64>,
    pause_after_end_ms: Vec<u64>,
    pause_after_start_ms: Vec<u64>,
}

/// The processes of a run, and their input.
struct Run<'a> {
    options: &'a Options,
    brokers: &'a str,
    place: &'a Path,
    pauses: Pauses,
    members: BTreeMap<String, Running>,
}

pub(crate) fn run(options: &Options, place: &Path) -> Result<Report, Failure> {
    let Program { tasks, value_bytes, .. } = options.program;
    let broker = cluster::start_with(tasks)?;
    let keys = (options.state_mib << 20) * u64::from(tasks) / value_bytes as u64;
    let (input, began, is_done) = (Input::new(&broker, 20)?, Instant::now(), AtomicBool::new(false));
    // The value is the key, from which the pipeline makes a text that cannot be compressed.
    let send = |key: u64| input.send(&cluster::key(key), cluster::key(key).as_bytes());
    let (brokers, pauses) = (broker.bootstrap_servers(), Pauses::watch(&broker, tasks)?);
    let mut run = Run { options, brokers, place, pauses, members: BTreeMap::new() };
    let (sent, times) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| input.send_at_rate(options.rate, &is_done, &|n| send(uniform(n, keys))));
        let times = run.fill(keys, &send).and_then(|()| run.measure());
        is_done.store(true, Ordering::Relaxed);
        (writer.join(), times)
    });
    let times = times?;
    let records = keys + sent.map_err(|_| "the thread that writes the input panicked")??;
    let counted = || Ok::<_, Failure>(Output::new(&broker)?.counted(keys)?.1);
    let waiting = Instant::now();
    while counted()? != records {
        if waiting.elapsed() > CALM {
            return Err(format!("the output accounts for {} of {records} records", counted()?).into());
        }
    }
    Ok(Report::new("kafka-moves", records, &Used { wall: began.elapsed(), ..Used::default() }, &[], &[])
        .with("takeover_ms", times.takeover_ms)
        .with("pause_after_end_ms", times.pause_after_end_ms)
        .with("pause_after_start_ms", times.pause_after_start_ms))
}

impl Run<'_> {
    /// Starts the processes, and waits until they have all keys.
    fn fill(&mut self, keys: u64, send: &dyn Fn(u64) -> Result<(), Failure>) -> Result<(), Failure> {
        let began = Instant::now();
        (0..self.options.processes).try_for_each(|number| self.start(number))?;
        self.settle()?;
        (0..keys).try_for_each(send)?;
        self.until("the complete state", |run| Ok(run.pauses.keys()? == keys))?;
        eprintln!("the state is complete after {:?}", began.elapsed());
        self.settle()?;
        // RocksDB is still compacting the new state, and all processes share one disk.
        while self.options.other.is_none() && began.elapsed() < LIMIT && !self.is_steady(2 * CALM)? {}
        eprintln!("the events begin after {:?}", began.elapsed());
        self.watch(CALM)
    }

    /// Watches the processes for some time. Returns whether they had no long pause, and wrote no more than the load explains.
    fn is_steady(&mut self, time: Duration) -> Result<bool, Failure> {
        let meters: Result<Vec<_>, _> = self.members.values().map(|member| Meter::of_process(member.id())).collect();
        self.pauses.take_longest()?;
        self.watch(time)?;
        let written_bytes = meters?.iter().map(Meter::written).sum::<Result<u64, _>>()?;
        let Program { followers, value_bytes, batch_ms, .. } = self.options.program;
        let changed_bytes = self.options.rate * time.as_secs() * ((1 + followers) * value_bytes) as u64;
        let has_paused = self.pauses.take_longest()?.0 > Duration::from_millis(3 * batch_ms);
        Ok(!has_paused && written_bytes <= STEADY_WRITES * changed_bytes)
    }

    /// Ends and replaces processes.
    fn measure(&mut self) -> Result<Times, Failure> {
        let (options, mut times) = (self.options, Times::default());
        for event in 0..options.events {
            let mut tasks: Vec<usize> = (0..options.program.tasks as usize).collect();
            // The first processes of another program have got a task each.
            let mut owner = format!("m{event}");
            if options.other.is_none() {
                let status = self.status()?;
                owner = status.tasks[event % tasks.len()].owner.clone().unwrap_or_default();
                tasks.retain(|task| status.tasks[*task].owner.as_ref() == Some(&owner));
            }
            let mut process = self.members.remove(&owner).ok_or("an unknown process owns a task")?;
            times.pause_after_end_ms.push(self.longest_pause_ms(|run| {
                if options.graceful {
                    process.close_input();
                } else {
                    process.kill()?;
                }
                run.until("the end of a process", |_| Ok(process.check().is_err()))
            })?);
            if !options.graceful {
                times.takeover_ms.push(self.pauses.back_after(&tasks)?.as_millis() as u64);
            }
            std::fs::remove_dir_all(self.place.join(&owner))?;
            times.pause_after_start_ms.push(self.longest_pause_ms(|run| run.start(options.processes + event))?);
        }
        Ok(times)
    }

    fn start(&mut self, number: usize) -> Result<(), Failure> {
        let (name, Program { tasks, followers, value_bytes, batch_ms }) = (format!("m{number}"), self.options.program);
        let mut command = Command::new(self.options.other.clone().map_or_else(std::env::current_exe, Ok)?);
        command.args(["member", self.brokers]).arg(self.place).arg(&name).stdin(Stdio::piped());
        command.args([format!("--tasks={tasks}"), format!("--followers={followers}")]);
        command.args([format!("--value-bytes={value_bytes}"), format!("--batch-ms={batch_ms}")]);
        let version = if self.options.upgrade && number >= self.options.processes { number } else { 0 };
        command.arg(format!("--program-version={version}"));
        self.members.insert(name, Running::spawn(&mut command)?);
        Ok(())
    }

    /// Lets time pass. Fails if a process has ended.
    fn watch(&mut self, time: Duration) -> Result<(), Failure> {
        std::thread::sleep(time);
        self.members.values_mut().try_for_each(Running::check)
    }

    /// Waits until a condition holds.
    fn until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> Result<bool, Failure>) -> Result<(), Failure> {
        let began = Instant::now();
        while !holds(self)? {
            if began.elapsed() > LIMIT {
                return Err(format!("waited {LIMIT:?} for {what}").into());
            }
            self.watch(Duration::from_secs(1))?;
        }
        Ok(())
    }

    fn status(&self) -> Result<ClusterStatus, Failure> {
        Ok(Cluster::on(self.brokers).inspect(APPLICATION)?)
    }

    /// Waits until the tasks are spread over the processes, and have their followers.
    fn settle(&mut self) -> Result<(), Failure> {
        if self.options.other.is_some() {
            // Only its results can be seen.
            self.watch(CALM)?;
            return self.until("results of all tasks", |run| run.pauses.all_have_results());
        }
        let Program { tasks, followers, .. } = self.options.program;
        self.until("the owners and followers of all tasks", |run| {
            // The topics do not exist before the first process has created them.
            let Ok(status) = run.status() else { return Ok(false) };
            let is_placed = |task: &TaskStatus| {
                task.owner.as_ref().is_some_and(|owner| run.members.contains_key(owner))
                    && task.moving_to.is_none()
                    // Another version cannot follow, and is a standby instead.
 && task.followers.len() + task.standbys.len() * usize::from(run.options.upgrade) == followers.min(run.members.len() - 1)
            };
            let alive = || status.members.iter().filter(|member| run.members.contains_key(&member.address));
            let owners = alive().filter(|member| !member.tasks.is_empty()).count();
            let is_spread = alive().count() == run.members.len() && owners == run.members.len().min(tasks as usize);
            Ok(is_spread && status.tasks.iter().all(is_placed))
        })
    }

    /// Returns the longest pause of any task from an event until some time after everything has settled.
    fn longest_pause_ms(&mut self, event: impl FnOnce(&mut Self) -> Result<(), Failure>) -> Result<u64, Failure> {
        self.pauses.take_longest()?;
        self.pauses.begin_event()?;
        event(self)?;
        self.settle()?;
        self.watch(CALM)?;
        self.until("results of all tasks", |run| run.pauses.all_have_results())?;
        let (longest, ended) = self.pauses.take_longest()?;
        eprintln!("a pause of {longest:?} ended {:?} ago", ended.elapsed());
        Ok(longest.as_millis() as u64)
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
            .cluster(cluster.program_version(&self.program_version).handover_timeout(LIMIT / 2))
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
