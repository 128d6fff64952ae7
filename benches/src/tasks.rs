//! `kafka-tasks`: the CPU time of a keyed count that is divided into tasks, by the number of processes that share them.
//!
//! The input has a partition for each task and needs no shuffle. One context without a cluster does the same work first.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use millpond::event::Watermarks;
use millpond::kafka::{KafkaSink, KafkaSource};
use millpond::stream::Values;
use millpond::{Cluster, Graph, Running, StreamingContext, milliseconds};
use millpond_chaos::wait_until;

use crate::Failure;
use crate::cluster::{self, Input, Output, PARTITIONS};
use crate::generated::uniform;
use crate::pipeline::{self, INPUT, OUTPUT};
use crate::report::Report;
use crate::usage::{Meter, Used};

/// Maximum time of a run.
const LIMIT: Duration = Duration::from_secs(1800);
/// Time for a process to claim its tasks before its follower starts.
const HEAD_START: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of input records.
    #[arg(long, default_value_t = 20_000_000)]
    records: u64,
    /// Number of keys, uniformly distributed.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Number of tasks, and of partitions of the input.
    #[arg(long, default_value_t = 32)]
    tasks: u32,
    /// Time between two batches in ms.
    #[arg(long, default_value_t = 1000)]
    batch_ms: u64,
    /// The numbers of processes to measure. 0 stands for one context without a cluster.
    #[arg(long, value_delimiter = ',', default_value = "0,1,2,4,8")]
    processes: Vec<u32>,
    /// Afterwards runs two processes of another program, such as `benches/streams/run`.
    #[arg(long, value_name = "PROGRAM")]
    program: Option<PathBuf>,
    /// What the tasks keep beside their counts.
    #[arg(long)]
    keeps: Option<Kept>,
    /// Lets a further process follow the first one, and reports its share of that one's CPU time.
    #[arg(long)]
    follower: bool,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum Kept {
    /// All records, in a window of five batches.
    Window,
    /// All records, in a join with a tenth of themselves by the time of their computation.
    Join,
    /// One value of 1 MB for each task, which each batch changes.
    Model,
}

/// Settings of one process.
#[derive(clap::Args, Clone)]
pub(crate) struct Share {
    brokers: String,
    application: String,
    /// Has the directories of all processes, and the uploaded checkpoints.
    place: PathBuf,
    /// Number of tasks of the application; 0 without a cluster.
    tasks: u32,
    /// The first task of this process, and the one after its last.
    from: u32,
    to: u32,
    /// Number of records after which the process stops.
    records: u64,
    batch_ms: u64,
    #[arg(long)]
    keeps: Option<Kept>,
    #[arg(long, default_value_t = 0)]
    followers: usize,
    /// Tells its directory from that of the process which it follows.
    #[arg(long, default_value = "")]
    suffix: String,
}

pub(crate) fn run(options: &Options, directory: &Path) -> Result<Report, Failure> {
    let Options { records, keys, tasks, .. } = *options;
    let broker = cluster::start_with(tasks)?;
    let input = Input::new(&broker, 20)?;
    for n in 0..records {
        input.send(&cluster::key(uniform(n, keys)), b"")?;
        if n % 1024 == 0 {
            input.poll();
        }
    }
    input.flush()?;
    let ends = input.ends(tasks)?;

    let (mut runs, mut shares_of_followers) = (Vec::new(), Vec::new());
    let own = options.processes.iter().map(|processes| (*processes, None));
    for (run, (processes, other)) in own.chain(options.program.iter().map(|other| (2, Some(other)))).enumerate() {
        let (application, shares) = (format!("tasks-{run}"), processes.max(1));
        let start = |number: u32, suffix: &str| {
            let (from, to) = (number * tasks / shares, (number + 1) * tasks / shares);
            let mut command = Command::new(other.cloned().map_or_else(std::env::current_exe, Ok)?);
            command.args(["share", broker.bootstrap_servers(), &application]).arg(directory.join(&application));
            command.args([if processes == 0 { 0 } else { tasks }, from, to].map(|number| number.to_string()));
            // Another program divides the partitions itself.
            let records = if other.is_some() { records } else { ends[from as usize..to as usize].iter().sum() };
            command.args([records, options.batch_ms].map(|number| number.to_string()));
            command.args(options.keeps.map(|kept| format!("--keeps={kept:?}").to_lowercase()));
            command.args(
                options.follower.then(|| ["--followers=1".into(), format!("--suffix={suffix}")]).into_iter().flatten(),
            );
            pipeline::Running::spawn(&mut command)
        };
        let mut all = Used::default();
        let owners = (0..shares).map(|number| start(number, "")).collect::<Result<Vec<_>, _>>()?;
        let mut follower = None;
        if options.follower {
            std::thread::sleep(HEAD_START);
            follower = Some(start(0, "-follower")?);
        }
        for process in owners {
            let used = process.finish()?.used;
            if let Some(follower) = follower.take() {
                shares_of_followers.push(cpu_seconds(follower.id())? / used.cpu.as_secs_f64());
            }
            (all.wall, all.cpu) = (all.wall.max(used.wall), all.cpu + used.cpu);
            all.max_resident_bytes += used.max_resident_bytes;
            all.bytes_written += used.bytes_written;
        }
        let (results, counted) = Output::new(&broker)?.counted(keys)?;
        if counted != records {
            return Err(format!("{processes} processes have counted {counted} of {records} records").into());
        }
        broker.delete_topic(OUTPUT)?;
        broker.create_topic(OUTPUT, PARTITIONS as u32, &[])?;
        eprintln!(
            "{processes} processes: {:?}, CPU time {:?}, {} MiB, {results} results",
            all.wall,
            all.cpu,
            all.max_resident_bytes >> 20
        );
        runs.push(all);
    }
    let per_million = |used: &Used| (used.cpu.as_secs_f64() * 1e8 / records as f64).round() / 100.0;
    Ok(Report::new("kafka-tasks", records, runs.last().ok_or("no number of processes is given")?, &[], &[])
        .with("processes", options.processes.clone())
        .with("follower_to_owner", shares_of_followers)
        .with("cpu_seconds_per_million", runs.iter().map(per_million).collect::<Vec<_>>()))
}

/// Returns the CPU time of a running process. The kernel counts it in hundredths of a second.
fn cpu_seconds(process: u32) -> Result<f64, Failure> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    Ok(fields.skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()? / 100.0)
}

impl Share {
    /// Counts in this process. The last line of the output contains the resource usage.
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let (meter, brokers) = (Meter::start()?, self.brokers.clone());
        let (keeps, batch) = (self.keeps, milliseconds(self.batch_ms));
        let describe = move |graph: &Graph<'_>| {
            let records = graph.source("records", KafkaSource::subscribe(&brokers, [INPUT]).utf8().co_partitioned());
            match keeps {
                Some(Kept::Window) => {
                    records.clone().window("window", batch * 5, batch * 5).filter(|_| false).discard()
                }
                Some(Kept::Join) => {
                    let now = |_: &_| u64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(0);
                    let events =
                        records.clone().event_time("time", now, Watermarks::bounded_out_of_orderness(batch * 5));
                    let others = events.clone().filter(|(key, _)| key.ends_with('7'));
                    events.join_between("join", others, batch, batch).into_stream().discard();
                }
                Some(Kept::Model) => {
                    let learn = |lengths: Values<'_, usize>, model: Option<Vec<f32>>| {
                        let mut model = model.unwrap_or_else(|| vec![0.5; 1 << 18]);
                        lengths.enumerate().for_each(|(n, length)| model[n % (1 << 18)] += length as f32);
                        Some(model)
                    };
                    let lengths = records.clone().map(|(_, value)| ((), value.len())).per_task();
                    lengths.update_active_by_key("model", learn).discard();
                }
                None => {}
            }
            records
                .map_values(drop)
                .fold_state("counts", 0_u64, |count, ()| count + 1)
                .sink("out", KafkaSink::to(&brokers, OUTPUT));
            Ok(())
        };
        let builder = StreamingContext::builder(&self.application)
            .directory(self.place.join(format!("{}{}", self.from, self.suffix)));
        let builder = builder.batch_interval(milliseconds(self.batch_ms)).graceful_stop_timeout(LIMIT);
        let await_records = |tasks: &dyn Fn() -> Vec<Running>| {
            let read = || tasks().iter().map(|task| task.progress().records).sum::<u64>();
            wait_until(LIMIT, "all records", || {
                // Asking all tasks more often would show in the CPU time.
                std::thread::sleep(Duration::from_millis(100));
                Ok((read() >= self.records).then_some(()))
            })
        };
        if self.tasks == 0 {
            let running = builder.open(describe)?.start()?;
            await_records(&|| vec![running.clone()])?;
            running.stop_gracefully()?;
        } else {
            let cluster =
                Cluster::on(&self.brokers).tasks(self.tasks).only(self.from..self.to).followers(self.followers);
            let cluster = cluster.checkpoints(self.place.join("uploaded").display().to_string());
            let running = builder.cluster(cluster.program_version("1")).open(describe)?.start()?;
            await_records(&|| running.tasks().into_values().collect())?;
            running.stop_gracefully()?;
        }
        pipeline::print_usage(&meter.used()?, &[], &[]);
        Ok(())
    }
}
