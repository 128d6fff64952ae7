//! Generated input that behaves like a topic: it grows with the clock, and a replay gets the same records.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use millpond::Result;
use millpond::source::{OwnedRecord, PartitionedLog};
use serde_json::Value;

/// Time between two offsets.
const TICK_MS: u64 = 50;
/// The first start finds this much history, so windows have results at once.
const HISTORY_MS: u64 = 10 * 60_000;

/// Returns the time of the first generated record. The first call stores it in `directory`.
///
/// # Errors
/// If the directory cannot be read or written.
pub fn input_start_ms(directory: &Path) -> io::Result<u64> {
    let path = directory.join("input-start-ms");
    if !path.exists() {
        fs::create_dir_all(directory)?;
        // A kill must not leave half a number.
        let unfinished = path.with_extension("new");
        fs::write(&unfinished, (now_ms() - HISTORY_MS).to_string())?;
        fs::rename(unfinished, &path)?;
    }
    fs::read_to_string(path)?.parse().map_err(io::Error::other)
}

fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

/// Everything that a generated record may depend on. There are 20 ticks per second.
#[derive(Clone, Copy)]
pub(crate) struct Tick {
    pub(crate) number: u64,
    pub(crate) at_ms: u64,
}

impl Tick {
    /// Returns the seconds since the first tick.
    pub(crate) fn second(self) -> u64 {
        self.number * TICK_MS / 1000
    }

    /// Returns a pseudorandom number below `limit` that depends only on the tick's number and on `purpose`.
    pub(crate) fn random(self, purpose: &str, limit: u64) -> u64 {
        let mix = |hash: u64, byte| (hash ^ (hash >> 29) ^ u64::from(byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (purpose.bytes().fold(self.number, mix) >> 32) % limit
    }

    /// Returns one of the items, pseudorandomly.
    pub(crate) fn pick<T: Copy>(self, purpose: &str, items: &[T]) -> T {
        items[self.random(purpose, items.len() as u64) as usize]
    }
}

/// A log with one partition and at most one record per tick.
pub(super) struct Generator {
    pub(super) topic: &'static str,
    pub(super) start_ms: u64,
    pub(super) generate: fn(Tick) -> Option<Value>,
}

impl Generator {
    fn record(&self, offset: i64) -> Option<OwnedRecord> {
        let number = offset as u64;
        let value = (self.generate)(Tick { number, at_ms: self.start_ms + number * TICK_MS })?;
        Some(OwnedRecord { offset, value: Some(value.to_string().into()), ..OwnedRecord::default() })
    }
}

impl PartitionedLog for Generator {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(vec![self.topic.into()])
    }

    fn fetch(&mut self, partition: &str, from: i64, max_records: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        if from >= self.ends(partition)?.end {
            std::thread::sleep(wait);
        }
        let offsets = from..self.ends(partition)?.end;
        Ok(offsets.filter_map(|offset| self.record(offset)).take(max_records).collect())
    }

    fn ends(&mut self, _: &str) -> Result<Range<i64>> {
        let ticks = (now_ms().saturating_sub(self.start_ms) / TICK_MS) as i64;
        let newest = (0..ticks).rfind(|offset| self.record(*offset).is_some());
        Ok(0..newest.map_or(0, |offset| offset + 1))
    }
}
