//! The pipelines of the Kafka workloads. Each runs in a separate process, so that its resource usage can be measured
//! separately and it can be killed.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use millpond::event::Watermarks;
use millpond::kafka::{KafkaSink, KafkaSource};
use millpond::schemas::SchemaRegistry;
use millpond::sink::Records;
use millpond::{ContextState, ErrorKind, StreamingContext, milliseconds};
use serde_json::{Value, json};

use crate::Failure;
use crate::disk::filler;
use crate::event_count::DISORDER_MS;
use crate::sales::Sale;
use crate::usage::{Meter, Used};

/// Settings of a pipeline process.
#[derive(clap::Args, Clone)]
pub(crate) struct Pipeline {
    /// The pipeline to run.
    pub(crate) kind: Kind,
    #[arg(long)]
    pub(crate) brokers: String,
    #[arg(long)]
    pub(crate) directory: PathBuf,
    #[arg(long)]
    pub(crate) batch_ms: u64,
    #[arg(long)]
    pub(crate) checkpoint_ms: u64,
    /// Stops gracefully after this many input records and prints the resource usage. Without it, runs until it is
    /// killed.
    #[arg(long)]
    pub(crate) records: Option<u64>,
    /// Memory of the context in bytes. Without it, the default.
    #[arg(long)]
    pub(crate) memory_bytes: Option<u64>,
    /// For `keep`: size of the stored value in bytes.
    #[arg(long, default_value_t = 90)]
    pub(crate) value_bytes: usize,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq)]
pub(crate) enum Kind {
    /// Counts records per key. After each batch, outputs the counts of the touched keys.
    Count,
    /// Like `count`, with keys of the type `Vec<u8>`.
    Bytes,
    /// Like `count`, with keys that are structs.
    Structs,
    /// Converts values to upper case, without state.
    Pass,
    /// Like `pass`, and sets the timestamps of the records.
    Stamp,
    /// Counts records per key and window of event time, which is the timestamp of the records.
    Events,
    /// Like `count`, but stores a value with each count.
    Keep,
    /// Like `count`, by a field of records in Avro. The file beside the directory has the URL of their registry.
    Avro,
    /// The same in JSON.
    Json,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Kind::Count => "count",
            Kind::Bytes => "bytes",
            Kind::Structs => "structs",
            Kind::Pass => "pass",
            Kind::Stamp => "stamp",
            Kind::Events => "events",
            Kind::Keep => "keep",
            Kind::Avro => "avro",
            Kind::Json => "json",
        }
    }
}

/// The application id, which is also the consumer group.
pub(crate) const APPLICATION: &str = "bench";
pub(crate) const INPUT: &str = "input";
pub(crate) const OUTPUT: &str = "output";

/// Size of the windows of `events`.
pub(crate) const WINDOW_MS: u64 = 20_000;

/// Maximum time without progress before the run fails.
const STALL_LIMIT: Duration = Duration::from_secs(120);

impl Pipeline {
    /// Starts a process with this pipeline.
    pub(crate) fn spawn(&self) -> Result<Running, Failure> {
        self.spawn_program(None)
    }

    /// Like [`spawn`](Self::spawn), but can run the pipeline of another build of this program.
    pub(crate) fn spawn_program(&self, program: Option<&Path>) -> Result<Running, Failure> {
        let mut command = Command::new(program.map_or_else(std::env::current_exe, |program| Ok(program.to_owned()))?);
        command.arg("pipeline").arg(self.kind.name()).args(["--brokers", &self.brokers]);
        command.arg("--directory").arg(&self.directory);
        command.args(["--batch-ms", &self.batch_ms.to_string(), "--checkpoint-ms", &self.checkpoint_ms.to_string()]);
        command.args(["--value-bytes", &self.value_bytes.to_string()]);
        if let Some(bytes) = self.memory_bytes {
            command.args(["--memory-bytes", &bytes.to_string()]);
        }
        if let Some(records) = self.records {
            command.args(["--records", &records.to_string()]);
        }
        let mut running = Running::spawn(&mut command)?;
        if self.records.is_none() {
            running.read_numbers();
        }
        Ok(running)
    }

    /// Runs the pipeline in this process. The last line of the output contains the resource usage.
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let meter = Meter::start()?;
        let value_bytes = self.value_bytes;
        let registry = std::fs::read_to_string(self.directory.with_extension("registry")).unwrap_or_default();
        let mut builder = StreamingContext::builder(APPLICATION);
        if let Some(bytes) = self.memory_bytes {
            builder = builder.memory(bytes);
        }
        let context = builder
            .directory(&self.directory)
            .batch_interval(milliseconds(self.batch_ms))
            .checkpoint_interval(milliseconds(self.checkpoint_ms))
            .graceful_stop_timeout(Duration::from_secs(600))
            .open(|graph| {
                let source = KafkaSource::subscribe(&self.brokers, [INPUT]);
                let sink = KafkaSink::to(&self.brokers, OUTPUT);
                match self.kind {
                    Kind::Avro | Kind::Json => {
                        let sales = match self.kind {
                            Kind::Json => graph.source("records", source.json::<Sale>()),
                            _ => graph.source("records", source.with_decoder(SchemaRegistry::at(&registry).decoder())),
                        };
                        sales
                            .map(|sale| (sale.card, 1_u64))
                            .update_active_by_key("counts", |ones, count| Some(count.unwrap_or(0) + ones.sum()))
                            .sink("out", sink);
                    }
                    Kind::Pass => graph
                        .source("records", source.decode(|record| pair(record.key(), record.value())))
                        .map(|(key, value)| (key, value.to_uppercase()))
                        .sink_key_value("out", sink, |(key, value): &(String, String)| (key.clone(), value.clone())),
                    Kind::Stamp => graph
                        .source("records", source.decode(|record| pair(record.key(), record.value())))
                        .map(|(key, value)| (key, value.to_uppercase()))
                        .sink_records("out", sink, |(key, value): &(String, String), at, out: &mut Records| {
                            out.record().key(key).value(value).timestamp_ms(at).end();
                            Ok::<_, Failure>(())
                        }),
                    Kind::Events => {
                        let timed = |key: Option<&[u8]>, time_ms: Option<i64>| {
                            Ok::<_, Failure>((text(key)?, time_ms.ok_or("no timestamp")?.cast_unsigned()))
                        };
                        let marks = Watermarks::bounded_out_of_orderness(milliseconds(DISORDER_MS)).wait_for_idle();
                        graph
                            .source("records", source.decode(move |record| timed(record.key(), record.timestamp_ms())))
                            .event_time("time", |(_, time_ms)| *time_ms, marks)
                            .map(|(key, _)| (key, 1_u64))
                            .tumbling(milliseconds(WINDOW_MS))
                            .reduce("counts", |a, b| a + b)
                            .map(|((key, window), count)| (key, format!("{} {count}", window.start_ms)))
                            .sink("out", sink);
                    }
                    Kind::Count => count(graph, source, sink, |key| key, |key| key.clone().into()),
                    Kind::Bytes => count(graph, source, sink, String::into_bytes, Vec::clone),
                    Kind::Structs => count(graph, source, sink, |name| Named { name }, |key| key.name.clone().into()),
                    Kind::Keep => graph
                        .source("records", source.decode(|record| text(record.key())))
                        .map(|key| (key.clone(), key))
                        .update_active_by_key("counts", move |keys, state: Option<(u64, String)>| {
                            let (mut count, mut kept) = state.unwrap_or_default();
                            for key in keys {
                                count += 1;
                                if kept.is_empty() {
                                    kept = filler(number(&key), value_bytes);
                                }
                            }
                            Some((count, kept))
                        })
                        .sink_key_value("out", sink, |(key, (count, _)): &(String, (u64, String))| {
                            (key.clone(), count.to_string())
                        }),
                }
                Ok(())
            })?;
        let running = context.start()?;
        let Some(records) = self.records else {
            // The estimate is of interest when the process is killed.
            while running.context_state() != ContextState::Stopped {
                println!("{}", running.progress().crash_cost_ms);
                std::thread::sleep(Duration::from_millis(20));
            }
            return Ok(running.await_termination()?);
        };
        let mut last = (0, Instant::now());
        loop {
            let planned = running.progress().records;
            if planned >= records {
                break;
            }
            if planned > last.0 {
                last = (planned, Instant::now());
            }
            if last.1.elapsed() > STALL_LIMIT {
                return Err(format!("no input for {STALL_LIMIT:?} after {planned} of {records} records").into());
            }
            // Wait for the next commit, because plans are made at the same pace.
            let next = millpond::BatchTime::from_ms(running.progress().committed.as_ms() + 1);
            match running.await_committed(next, Duration::from_secs(1)) {
                Err(error) if error.kind() != ErrorKind::Retry => return Err(error.into()),
                _ => {}
            }
        }
        running.stop_gracefully()?;
        let used = meter.used()?;
        let (batches_us, checkpoints_us) = running.durations_us();
        print_usage(&used, &batches_us, &checkpoints_us);
        Ok(())
    }
}

/// Prints the last line of a process, which [`Running::finish`] reads.
pub(crate) fn print_usage(used: &Used, batches_us: &[u64], checkpoints_us: &[u64]) {
    let usage = json!({
        "wall_us": used.wall.as_micros() as u64, "cpu_us": used.cpu.as_micros() as u64,
        "max_resident_bytes": used.max_resident_bytes, "bytes_written": used.bytes_written,
        "batches_us": batches_us, "checkpoints_us": checkpoints_us,
    });
    println!("{usage}");
}

fn text(bytes: Option<&[u8]>) -> Result<String, Failure> {
    Ok(std::str::from_utf8(bytes.ok_or("no key or value")?)?.to_owned())
}

fn pair(key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(String, String), Failure> {
    Ok((text(key)?, text(value)?))
}

fn number(key: &str) -> u64 {
    key.bytes().fold(7, |number, byte| number.wrapping_mul(31).wrapping_add(byte.into()))
}

/// A pipeline process. Dropping it kills the process.
pub(crate) struct Running {
    child: Child,
    /// The newest number that it has printed.
    newest: Arc<AtomicU64>,
}

/// The resource usage reported by a pipeline process at its end.
pub(crate) struct ProcessReport {
    pub(crate) used: Used,
    pub(crate) batches_us: Vec<u64>,
    pub(crate) checkpoints_us: Vec<u64>,
}

impl Running {
    pub(crate) fn spawn(command: &mut Command) -> Result<Running, Failure> {
        Ok(Running { child: command.stdout(Stdio::piped()).spawn()?, newest: Arc::default() })
    }

    /// Returns the process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn kill(&mut self) -> Result<(), Failure> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Closes the standard input of the process, if it is a pipe.
    pub(crate) fn close_input(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Reads what the process prints, so that it never waits for a reader.
    fn read_numbers(&mut self) {
        let Some(stdout) = self.child.stdout.take() else { return };
        let newest = Arc::clone(&self.newest);
        std::thread::spawn(move || {
            let lines = BufReader::new(stdout).lines().map_while(Result::ok);
            lines.filter_map(|line| line.parse().ok()).for_each(|number| newest.store(number, Ordering::Relaxed));
        });
    }

    /// Returns the pipeline's newest estimate of what a crash costs, in ms. For pipelines that run until they are killed.
    pub(crate) fn crash_cost_ms(&self) -> u64 {
        self.newest.load(Ordering::Relaxed)
    }

    /// Returns an error if the process has ended unexpectedly.
    pub(crate) fn check(&mut self) -> Result<(), Failure> {
        match self.child.try_wait()? {
            None => Ok(()),
            Some(status) => Err(format!("the pipeline process ended: {status}").into()),
        }
    }

    pub(crate) fn finish(mut self) -> Result<ProcessReport, Failure> {
        let mut output = String::new();
        if let Some(mut stdout) = self.child.stdout.take() {
            std::io::Read::read_to_string(&mut stdout, &mut output)?;
        }
        let status = self.child.wait()?;
        if !status.success() {
            return Err(format!("the pipeline process failed: {status}").into());
        }
        let report: Value = serde_json::from_str(output.lines().last().unwrap_or_default())?;
        let number = |name: &str| report[name].as_u64().unwrap_or_default();
        let list = |name: &str| -> Vec<u64> {
            report[name].as_array().into_iter().flatten().filter_map(Value::as_u64).collect()
        };
        Ok(ProcessReport {
            used: Used {
                wall: Duration::from_micros(number("wall_us")),
                cpu: Duration::from_micros(number("cpu_us")),
                max_resident_bytes: number("max_resident_bytes"),
                bytes_written: number("bytes_written"),
            },
            batches_us: list("batches_us"),
            checkpoints_us: list("checkpoints_us"),
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[derive(Clone, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
struct Named {
    name: String,
}

fn count<K: millpond::rdd::Key>(
    graph: &millpond::Graph<'_>,
    source: KafkaSource,
    sink: KafkaSink,
    key: fn(String) -> K,
    bytes: fn(&K) -> Vec<u8>,
) {
    graph
        .source("records", source.decode(move |record| Ok::<_, Failure>((key(text(record.key())?), 1_u64))))
        .update_active_by_key("counts", |ones, count| Some(count.unwrap_or(0) + ones.sum()))
        .sink_key_value("out", sink, move |(key, count): &(K, u64)| (bytes(key), count.to_string()));
}
