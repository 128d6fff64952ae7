//! Measures the resource usage of this process or another one: time, CPU, memory and disk.

use std::time::{Duration, Instant};

use crate::Failure;

/// Resource usage between two points in time.
#[derive(Debug, Default)]
pub struct Used {
    /// Time by the clock.
    pub wall: Duration,
    /// Time of all threads.
    pub cpu: Duration,
    /// Maximum resident memory during the run.
    pub max_resident_bytes: u64,
    /// Number of bytes written to disk, including compactions.
    pub bytes_written: u64,
}

/// The start of a measurement.
pub struct Meter {
    process: String,
    started: Instant,
    cpu: Duration,
    written: u64,
}

impl Meter {
    /// Starts to measure this process. Resets its maximum memory.
    pub fn start() -> Result<Meter, Failure> {
        // 5 resets the high-water mark of the resident set.
        std::fs::write("/proc/self/clear_refs", "5")?;
        Meter::of("self".into())
    }

    /// Starts to measure another process. Its maximum memory is that since its start.
    pub fn of_process(id: u32) -> Result<Meter, Failure> {
        Meter::of(id.to_string())
    }

    fn of(process: String) -> Result<Meter, Failure> {
        let (cpu, written) = (cpu(&process)?, written(&process)?);
        Ok(Meter { process, started: Instant::now(), cpu, written })
    }

    /// Returns the usage since the start.
    pub fn used(&self) -> Result<Used, Failure> {
        Ok(Used {
            wall: self.started.elapsed(),
            cpu: cpu(&self.process)?.saturating_sub(self.cpu),
            max_resident_bytes: number(&self.process, "status", "VmHWM:")? * 1024,
            bytes_written: self.written()?,
        })
    }

    /// Returns the number of bytes written to disk so far.
    pub fn written(&self) -> Result<u64, Failure> {
        Ok(written(&self.process)?.saturating_sub(self.written))
    }
}

fn written(process: &str) -> Result<u64, Failure> {
    number(process, "io", "write_bytes:")
}

/// Returns the CPU time of all threads, in user and kernel mode.
fn cpu(process: &str) -> Result<Duration, Failure> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The fields after the name, which is in parentheses and may contain any character. They start with field 3; 14 and
    // 15 are the CPU times.
    let fields = stat.rsplit_once(')').map(|(_, rest)| rest.split_whitespace().collect::<Vec<_>>());
    let ticks = |field: usize| -> Option<u64> { fields.as_ref()?.get(field - 3)?.parse().ok() };
    let (user, system) = ticks(14).zip(ticks(15)).ok_or("/proc: unexpected format of a stat line")?;
    let per_second = rustix::param::clock_ticks_per_second();
    Ok(Duration::from_secs_f64((user + system) as f64 / per_second as f64))
}

/// Returns the number after `name` in one of the process's files.
fn number(process: &str, file: &str, name: &str) -> Result<u64, Failure> {
    let text = std::fs::read_to_string(format!("/proc/{process}/{file}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let value = line.and_then(|line| line.split_whitespace().next()).and_then(|value| value.parse().ok());
    value.ok_or_else(|| format!("/proc/{process}/{file} does not contain {name}").into())
}
