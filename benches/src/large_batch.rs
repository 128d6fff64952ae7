//! `large-batch`: the memory of one batch whose changes and whose output each exceed `memory`, and of a start from its result.
//!
//! Input cannot make such a batch, because sources obey a limit. So a first run fills the state, and the second changes all keys at once.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond::sink::{
    Cursor, Encoded, Guarantee, Json, Records, Sink, SinkCapabilities, SinkStart, SourcePositions, at_least_once,
};
use millpond::stream::Values;
use millpond::{BatchTime, Error, ErrorKind, Result, StreamingContext, minutes};

use crate::Failure;
use crate::disk::filler;
use crate::generated::{Generated, batches, mix};
use crate::report::Report;
use crate::usage::Meter;

const VALUE_BYTES: usize = 4096;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Memory of the context in MiB.
    #[arg(long, default_value_t = 128)]
    memory_mib: u64,
    /// Size of the changes, as a multiple of the memory.
    #[arg(long, default_value_t = 10)]
    times: u64,
    /// Does only this run, in `place`. Each needs a process of its own, because the allocator keeps what an earlier one has freed.
    #[arg(long, hide = true, requires = "place")]
    run: Option<Run>,
    #[arg(long, hide = true)]
    place: Option<PathBuf>,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq)]
enum Run {
    Fill,
    Change,
    Recover,
}

/// Counts its records. Its commit can fail, which leaves the batch to the next start.
struct Counter {
    records: Arc<AtomicU64>,
    fails: bool,
}

impl Sink for Counter {
    fn guarantee(&self) -> Guarantee {
        Guarantee::AtLeastOnce
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { takes_pieces: true, ..SinkCapabilities::default() }
    }

    fn describe(&self) -> String {
        "a counter".into()
    }

    fn read_cursor(&mut self, _: &SinkStart) -> Result<Option<Cursor>> {
        Ok(None)
    }

    fn fence(&mut self, _: &SinkStart) -> Result<Option<Cursor>> {
        Ok(None)
    }

    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        Ok(())
    }

    fn write(&mut self, _: BatchTime, records: Records) -> Result<()> {
        self.records.fetch_add(records.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn prepare(&mut self, _: &Cursor) -> Result<()> {
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        if self.fails { Err(Error::new(ErrorKind::Restart, "the second run ends here")) } else { Ok(()) }
    }

    fn abort(&mut self) -> Result<()> {
        Ok(())
    }
}

pub(crate) fn run(options: &Options, directory: &Path) -> Result<Report, Failure> {
    let keys = options.times * (options.memory_mib << 20) / VALUE_BYTES as u64;
    let meter = Meter::start()?;
    if let Some((run, place)) = options.run.zip(options.place.as_ref()) {
        run_alone(options, run, keys, place)?;
        return Ok(Report::new("large-batch", keys, &meter.used()?, &[], &[]));
    }
    let resident_bytes = |run: &str| -> Result<_, Failure> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("--within")
            .arg(directory)
            .args(["large-batch", "--run", run, "--place"])
            .arg(directory.join("pond"));
        command.args([format!("--memory-mib={}", options.memory_mib), format!("--times={}", options.times)]);
        let output = command.stderr(Stdio::inherit()).output()?;
        let report: serde_json::Value =
            serde_json::from_slice(&output.stdout).map_err(|_| format!("the run `{run}` has failed"))?;
        Ok(report["max_resident_bytes"].clone())
    };
    resident_bytes("fill")?;
    let (batch, recovery) = (resident_bytes("change")?, resident_bytes("recover")?);
    Ok(Report::new("large-batch", keys, &meter.used()?, &[], &[])
        .with("batch_resident_bytes", batch)
        .with("recovery_resident_bytes", recovery))
}

fn run_alone(options: &Options, run: Run, keys: u64, place: &Path) -> Result<(), Failure> {
    let (calls, delivered) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let builder = StreamingContext::builder("large-batch").directory(place).recovery_attempts(0);
    let context = builder.graceful_stop_timeout(minutes(10)).memory(options.memory_mib << 20).open(|graph| {
        let (calls, is_changed) = (calls.clone(), run != Run::Fill);
        let renew = move |_: Values<'_, ()>, row: Option<(bool, String)>| {
            let new = || (is_changed, filler(mix(calls.fetch_add(1, Ordering::Relaxed)), VALUE_BYTES));
            Some(row.filter(|row| row.0 == is_changed).unwrap_or_else(new))
        };
        let pairs = graph.source("keys", Generated::new(batches(keys, keys / (4 * options.times)), 8, |key| (key, ())));
        let counter = Counter { records: delivered.clone(), fails: run == Run::Change };
        let rows = pairs.update_state_by_key("rows", renew).filter(move |_| is_changed);
        rows.sink("out", at_least_once(Encoded(counter, Json)));
        Ok(())
    });
    let running = context?.start()?;
    let expected = match run {
        Run::Fill => running.stop_gracefully().map(|()| [keys, 0])?,
        Run::Change => running.await_termination().err().map(|_| [keys, keys]).ok_or("the commit has not failed")?,
        Run::Recover => running.stop().map(|()| [0, keys])?,
    };
    let counts = [&calls, &delivered].map(|count| count.load(Ordering::Relaxed));
    if counts == expected { Ok(()) } else { Err(format!("changes and rows are {counts:?}, not {expected:?}").into()) }
}
