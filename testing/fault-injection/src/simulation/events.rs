//! Windows over event time. Producers write on while the application is down or stalled, so records wait for it, but only some
//! are older than the windows allow. Each record must be in one result or be late, and only those may be late.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millpond::event::{EventStream, Watermarks, Window};
use millpond::stream::{DStream, State};

use super::judge::lines;
use super::world::{PARTITIONS, World, word};
use crate::program::Name;

/// The sinks of the results, of the late records, and of the results behind a join and timers.
pub(super) const EVENTS: [Name; 3] = ["events-out", "events-late", "events-met"];

/// By how much other records are out of order.
const DISORDER_MS: u64 = 1500;
const WINDOW_MS: u64 = 2000;
/// Longer than a batch, and shorter than most downtime.
const IDLE: Duration = Duration::from_secs(3);
/// Records of the past are at least this much older than others.
const PAST_MS: u64 = 20_000;
/// Maximum number of records that are written during downtime.
const BACKLOG: u64 = 30;

/// Returns the time of a record, in ms.
fn time_ms(record: &str) -> u64 {
    let time = record.split(['@', ' ']).nth(1);
    time.and_then(|time| time.parse().ok()).unwrap_or_default()
}

fn window_of(record: &str) -> String {
    format!("{} {}", word(record), time_ms(record) / WINDOW_MS * WINDOW_MS)
}

/// Returns whether a record may be late.
fn is_past(record: &str) -> bool {
    record.contains("-past-")
}

fn count<'g>(words: EventStream<'g, (String, String)>, name: &str) -> EventStream<'g, ((String, Window), u64)> {
    let windows = words.tumbling(Duration::from_millis(WINDOW_MS));
    windows.fold(name, 0_u64, |count, _| count + 1, |a, b| a + b)
}

fn line(((word, window), count): ((String, Window), u64)) -> String {
    format!("{word} {} {count}", window.start_ms)
}

impl World {
    /// Writes a record whose time is about the given one, or far in the past.
    pub(super) fn feed_event(&mut self, number: u64, word: u64, about_ms: u64) {
        let partition = self.scheduler.below(PARTITIONS as u64) as usize;
        let time_ms = about_ms - self.scheduler.below(DISORDER_MS);
        let (time_ms, age) = if self.scheduler.one_in(10) { (time_ms - PAST_MS, "past-") } else { (time_ms, "") };
        self.input.push(partition, format!("{partition}-{age}{number}@{time_ms} w{word}"));
    }

    /// Writes what producers have written since a time at which the application was the last to plan a batch.
    pub(super) fn feed_backlog(&mut self, since_ms: u64) {
        let now_ms = self.scheduler.outside_ms();
        if !self.plan.events || now_ms - since_ms < 1000 {
            return;
        }
        let count = self.scheduler.below(BACKLOG);
        for nth in 1..=count {
            let (number, word) = self.next_record();
            self.feed_event(number, word, since_ms + (now_ms - since_ms) * nth / count);
        }
    }

    pub(super) fn describe_events(&self, input: DStream<'_, String>) {
        let marks =
            Watermarks::bounded_out_of_orderness(Duration::from_millis(DISORDER_MS)).idle_after(IDLE).keep_pace();
        let timed = |name| input.clone().event_time(name, |record| time_ms(record), marks.at_most_ahead(Duration::MAX));
        let words = timed("times").map(|record| (word(&record).to_owned(), record));
        let (counts, late) = count(words, "events").split_late::<(String, String)>();
        self.put(counts.map(line).into_stream(), EVENTS[0]);
        self.put(late.map(|late| late.record.1), EVENTS[1]);

        // Each record meets itself, and then waits for a timer that is called at once.
        let recent = |name| timed(name).filter(|record| !is_past(record)).map(|record| (record, ()));
        let met = recent("left-times").join_between("met", recent("right-times"), Duration::ZERO, Duration::ZERO);
        let waited = met.map(|(record, _)| (word(&record).to_owned(), record)).map_with_state(
            "waiting",
            |time_ms, word, record, waiting: &mut State<'_, String>| match record {
                Some(record) => {
                    waiting.update(record);
                    waiting.set_timer(time_ms);
                    None
                }
                None => {
                    let record = waiting.get().cloned()?;
                    waiting.remove();
                    Some((word.clone(), record))
                }
            },
        );
        self.put(count(waited, "events-met-counts").map(line).into_stream(), EVENTS[2]);
    }

    /// Returns the windows with results in this sink, each once, and compares them with the records. Returns whether all have one.
    fn has_windows_of<'r>(&self, sink: Name, records: impl Iterator<Item = &'r String>) -> Result<bool, String> {
        let mut windows: BTreeMap<String, u64> = BTreeMap::new();
        records.for_each(|record| *windows.entry(window_of(record)).or_default() += 1);
        for result in lines(&self.outside.committed(sink))?.into_values().flatten() {
            let (window, count) = result.rsplit_once(' ').unwrap_or_default();
            let wanted = windows.remove(window);
            if wanted.is_none_or(|wanted| wanted.to_string() != count) {
                return Err(format!("`{sink}`: window `{window}` has {count} records, expected {wanted:?}"));
            }
        }
        Ok(windows.is_empty())
    }

    /// Checks the results so far. Returns whether all records are there.
    pub(super) fn judge_events(&self) -> Result<bool, String> {
        let all: BTreeSet<String> = self.input.all().into_iter().flatten().collect();
        let mut counted = all.clone();
        for late in lines(&self.outside.committed(EVENTS[1]))?.into_values().flatten() {
            if !counted.remove(&late) {
                return Err(format!("record `{late}` was late twice"));
            }
            if !is_past(&late) {
                return Err(format!("record `{late}` was late, although the watermark allows for its disorder"));
            }
        }
        let recent = all.iter().filter(|record| !is_past(record));
        Ok(self.has_windows_of(EVENTS[0], counted.iter())? & self.has_windows_of(EVENTS[2], recent)?)
    }
}
