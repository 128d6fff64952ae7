//! [`KillTest`]: kills a pipeline at random, and compares it with an undisturbed run of the same plans.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{env, fmt, fs, io, thread};

use millpond::source::{
    PartitionPosition, Plan, PlanRequest, Replay, Source, SourceOutput, SourcePartition, SourceStart,
};
use millpond::{BatchTime, BoxError, DStream, Result, Running, StreamingContext, seconds};
use millpond_connector::bytes::Reader;

use crate::ManualClock;
use crate::conformance::Random;

/// Set in the process that is killed: its directory.
const VICTIM: &str = "MILLPOND_KILL_TEST_DIRECTORY";
/// The end of the line that this process prints before its start, and after each commit.
const STEP: &str = "kill test: step";
/// Maximum time for a start or a batch.
const LIMIT: Duration = Duration::from_secs(180);
const PARTITIONS: u64 = 3;

type Pipeline = Box<dyn Fn(DStream<'_, u64>, &Path)>;

/// Checks that SIGKILL changes no bit of a pipeline's output and state.
///
/// The test starts its own program again, and kills that process at random moments. It then copies only the log into a fresh
/// directory, and computes all recorded plans there, without a kill and on another number of threads.
///
/// The pipeline receives the numbers from 0, in batches of one second with random sizes. Some batches are empty or missed. It
/// writes to `FileSink`s in subdirectories of the given path.
///
/// ```no_run
/// use millpond::prelude::*;
/// use millpond_testkit::KillTest;
///
/// // In the test `sums_survive_kills` of the module `sums`:
/// let test = KillTest::new("sums::sums_survive_kills", |numbers, out| {
///     let sums = numbers.map(|n| (n % 10, n as f64 / 7.0)).fold_state("sums", 0.0, |sum, x| sum + x);
///     sums.sink("out", FileSink::json(out.join("sums")));
/// });
/// let output = test.batch_records(50).before_batch(|time| println!("{time}")).run().unwrap();
/// assert!(output["sums"].len() > 10);
/// ```
pub struct KillTest {
    test: String,
    pipeline: Pipeline,
    before_batch: Box<dyn Fn(BatchTime)>,
    batch_records: u64,
}

impl KillTest {
    /// Creates a test. `test` is the name of the calling test with its modules, as `cargo test` prints it.
    pub fn new(test: &str, pipeline: impl Fn(DStream<'_, u64>, &Path) + 'static) -> Self {
        KillTest { test: test.into(), pipeline: Box::new(pipeline), before_batch: Box::new(drop), batch_records: 200 }
    }

    /// Maximum number of records per batch. Default: 200.
    pub fn batch_records(self, batch_records: u64) -> Self {
        KillTest { batch_records, ..self }
    }

    /// Calls a function before each new batch of the processes that are killed, for example to push into a channel.
    pub fn before_batch(self, f: impl Fn(BatchTime) + 'static) -> Self {
        KillTest { before_batch: Box::new(f), ..self }
    }

    /// Kills five processes, or `MILLPOND_KILLS`, which commit at least 12 batches. Returns the lines of each subdirectory of the
    /// output, batch after batch. Call it once per test.
    ///
    /// # Errors
    /// If output or state differ, a process fails, or a state is `hidden`.
    pub fn run(self) -> Result<BTreeMap<String, Vec<String>>, BoxError> {
        let mut random = Random::new(&self.test);
        if let Some(directory) = env::var_os(VICTIM) {
            let Err(error) = self.run_until_killed(directory.as_ref(), random);
            println!("{error}");
            std::process::exit(1);
        }
        let place = tempfile::tempdir()?;
        let (killed, fresh) = (place.path().join("killed"), place.path().join("fresh"));
        // A log fits only the deployment that wrote it, so both begin as the same empty directory.
        self.start(&killed, 1, None)?.0.stop()?;
        copy(&killed, &fresh)?;
        let kills: u32 = env::var("MILLPOND_KILLS").map_or(Ok(5), |kills| kills.parse())?;
        for kill in 0..kills {
            let commits = if kill == 0 || kill + 1 == kills { 6 } else { 0 } + random.below(6);
            self.kill(&killed, commits, &mut random)?;
        }
        fs::remove_dir_all(fresh.join("pond/log"))?;
        copy(&killed.join("pond/log"), &fresh.join("pond/log"))?;
        self.start(&killed, 3, None)?.0.stop_gracefully()?;
        self.start(&fresh, 1, None)?.0.stop_gracefully()?;

        let batches = output(&killed)?;
        compare("the output", &batches, &output(&fresh)?)?;
        compare("the state", &state(&killed)?, &state(&fresh)?)?;
        let mut lines = BTreeMap::<String, Vec<String>>::new();
        for ((sink, _), text) in batches {
            lines.entry(sink).or_default().extend(text.lines().map(String::from));
        }
        Ok(lines)
    }

    /// Starts the pipeline, and waits for its replay. It gets new records only with `sizes`.
    fn start(&self, directory: &Path, threads: usize, sizes: Option<Random>) -> Result<(Running, Arc<ManualClock>)> {
        // The engine continues from its newest plan if the clock is behind.
        let clock = Arc::new(ManualClock::at_ms(0));
        let builder = StreamingContext::builder("kill-test")
            .directory(directory.join("pond"))
            .batch_interval(seconds(1))
            .checkpoint_interval(seconds(4))
            // The log reaches back to the oldest checkpoint.
            .retained_checkpoints(1_000_000)
            .graceful_stop_timeout(LIMIT)
            .threads(threads)
            .clock(clock.clone());
        let context = builder.open(|graph| {
            let numbers = Numbers { next: 0, limit: self.batch_records, sizes };
            (self.pipeline)(graph.source("numbers", numbers), &directory.join("out"));
            Ok(())
        })?;
        let running = context.start()?;
        running.await_committed(running.progress().planned, LIMIT)?;
        Ok((running, clock))
    }

    fn run_until_killed(&self, directory: &Path, mut random: Random) -> Result<std::convert::Infallible> {
        println!("{STEP}");
        let (running, clock) = self.start(directory, 3, Some(Random::new("batch sizes")))?;
        loop {
            let step = seconds(if random.below(7) == 0 { 3 } else { 1 });
            let next = running.progress().planned + step;
            (self.before_batch)(next);
            clock.advance(step);
            running.await_committed(next, LIMIT)?;
            // Panics if the test has ended, so no process is left behind.
            println!("{STEP}");
        }
    }

    /// Starts a process, and kills it some time after this many commits.
    fn kill(&self, directory: &Path, commits: u64, random: &mut Random) -> Result<(), BoxError> {
        let mut command = Command::new(env::current_exe()?);
        command.args([&self.test, "--exact", "--include-ignored", "--nocapture"]).stdout(Stdio::piped());
        let mut child =
            command.env(VICTIM, directory).env("MILLPOND_SEED", random.below(u64::MAX).to_string()).spawn()?;
        let stdout = BufReader::new(child.stdout.take().ok_or("the process has no output")?);
        let (sender, lines) = mpsc::sync_channel(1000);
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        let (began, mut steps, mut said) = (Instant::now(), 0, String::new());
        while steps <= commits {
            match lines.recv_timeout(LIMIT) {
                Ok(line) if line.ends_with(STEP) => steps += 1,
                Ok(line) => said += &format!("\n{line}"),
                Err(_) => break,
            }
        }
        // The moment is the fault, so this waits for no event: up to the average time of a step.
        thread::sleep(Duration::from_micros(random.below(began.elapsed().as_micros() as u64 / (commits + 1) + 1)));
        child.kill()?;
        if child.wait()?.code().is_some() || steps <= commits {
            said.extend(lines.iter().map(|line| format!("\n{line}")));
            return Err(
                format!("the process for the test `{}` hung, or ended before its kill:{said}", self.test).into()
            );
        }
        Ok(())
    }
}

impl fmt::Debug for KillTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KillTest({})", self.test)
    }
}

/// Texts by sink and batch, or by operator and key.
type Contents = BTreeMap<(String, String), String>;

fn compare(what: &str, killed: &Contents, fresh: &Contents) -> Result<(), String> {
    let Some(key) = killed.keys().chain(fresh.keys()).find(|key| killed.get(key) != fresh.get(key)) else {
        return Ok(());
    };
    let [killed, fresh] = [killed, fresh].map(|contents| contents.get(key).map_or("nothing", String::as_str));
    Err(format!("{what} of `{}` differs at {}:\nwith kills: {killed:.2000}\nwithout: {fresh:.2000}", key.0, key.1))
}

fn output(directory: &Path) -> io::Result<Contents> {
    let mut contents = Contents::new();
    for (sink, path) in entries(&directory.join("out"))? {
        for (batch, path) in entries(&path)?.into_iter().filter(|(name, _)| name.starts_with("batch-")) {
            let text: String = entries(&path)?.values().map(fs::read_to_string).collect::<io::Result<_>>()?;
            // The order within a batch has no meaning.
            let mut lines: Vec<String> = text.lines().map(with_sorted_objects).collect();
            lines.sort_unstable();
            contents.insert((sink.clone(), batch), lines.join("\n"));
        }
    }
    Ok(contents)
}

/// Sorts the objects in a line's value, if that is JSON. A flattened hash map has another order in each process.
fn with_sorted_objects(line: &str) -> String {
    let (key, value) = line.split_at(line.rfind('\t').map_or(0, |tab| tab + 1));
    let Ok(mut value) = millpond::json::from_slice::<serde_json::Value>(value.as_bytes()) else { return line.into() };
    value.sort_all_objects();
    format!("{key}{value}")
}

/// Returns the state as JSON, in which different finite numbers have different texts.
fn state(directory: &Path) -> Result<Contents, BoxError> {
    let saved = millpond::inspect::read_state(&directory.join("pond"))?;
    let mut entries = Vec::new();
    for operator in saved.operators() {
        saved.scan(&operator.name, |entry| {
            entries.push((operator.name.clone(), serde_json::to_string(&entry.key), serde_json::to_string(&entry)));
            Ok(true)
        })?;
    }
    entries.into_iter().map(|(operator, key, entry)| Ok(((operator, key?), entry?))).collect()
}

fn entries(directory: &Path) -> io::Result<BTreeMap<String, PathBuf>> {
    let named = |entry: fs::DirEntry| (entry.file_name().to_string_lossy().into_owned(), entry.path());
    fs::read_dir(directory)?.map(|entry| entry.map(named)).collect()
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        return fs::copy(from, to).map(drop);
    }
    fs::create_dir(to)?;
    entries(from)?.iter().try_for_each(|(name, path)| copy(path, &to.join(name)))
}

/// The numbers from 0. Only the plans know which of them a batch has.
struct Numbers {
    next: u64,
    limit: u64,
    sizes: Option<Random>,
}

impl Source for Numbers {
    type Item = u64;

    fn kind(&self) -> &'static str {
        "numbers"
    }

    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        Replay::ByPosition
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        for stored in start.positions.iter().flatten() {
            self.next = Reader::new("the next number", &stored.position).u64()?;
        }
        Ok(())
    }

    fn plan(&mut self, _: &PlanRequest) -> Result<Plan> {
        let size = |sizes: &mut Random| sizes.below(8).min(1) * (self.limit - sizes.below(self.limit / 2 + 1));
        let records = self.sizes.as_mut().map_or(0, size);
        let read = self.next.to_le_bytes().to_vec();
        self.next += records;
        let next = PartitionPosition { partition: "numbers".into(), position: self.next.to_le_bytes().to_vec() };
        Ok(Plan { read, positions: vec![next], records, ..Plan::default() })
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<u64>>>> {
        if plan.records == 0 {
            return Ok(Vec::new());
        }
        let first = Reader::new("the first number", &plan.read).u64()?;
        let bound = |partition| first + plan.records * partition / PARTITIONS;
        Ok((0..PARTITIONS).map(|partition| Arc::new(Part(bound(partition)..bound(partition + 1))) as _).collect())
    }

    fn release(&mut self, _: BatchTime) {}
}

struct Part(Range<u64>);

impl SourcePartition<u64> for Part {
    fn compute(&self, out: &mut dyn SourceOutput<u64>) -> Result<()> {
        let numbers: Vec<u64> = self.0.clone().collect();
        numbers.chunks(millpond::source::chunk_len::<u64>()).try_for_each(|chunk| out.records(chunk.to_vec()))
    }

    fn records(&self) -> u64 {
        self.0.end - self.0.start
    }
}
