//! Fetches the first batch of a replay while the context still starts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use millpond_connector::Result;
use millpond_connector::source::partitioned::ranges::{decode_ranges, with_ranges};
use millpond_connector::source::{Plan, Prefetch};

use super::options::Options;
use super::replay::{FETCHED_AHEAD, REPLAY_WAIT_MS, Replayer, Wanted};
use crate::position::decode_all;

/// A replayer that is being connected, and then fetches the first ranges of a plan. Dropping it ends that.
pub(super) struct Prefetched {
    connected: mpsc::Receiver<Arc<Replayer>>,
    goes_on: Arc<AtomicBool>,
}

impl Drop for Prefetched {
    fn drop(&mut self) {
        self.goes_on.store(false, Ordering::Relaxed);
    }
}

impl Prefetched {
    /// Begins to fetch. Returns `None` if there is nothing to fetch from a broker.
    pub(super) fn begin(options: &Options, prefetch: &Prefetch<'_>) -> Option<Self> {
        let mut wanted = ranges(prefetch.plan?).ok().filter(|ranges| !ranges.is_empty())?;
        // Each partition has a queue of its own.
        wanted.truncate(FETCHED_AHEAD);
        let (options, group) = (Arc::new(options.clone()), prefetch.application.to_owned());
        let (name, goes_on) = (prefetch.name.to_owned(), Arc::new(AtomicBool::new(true)));
        let (is_wanted, (connect, connected)) = (Arc::clone(&goes_on), mpsc::channel());
        let run = move || {
            let goes_on = || is_wanted.load(Ordering::Relaxed);
            // What fails here fails again when the range is read, and is reported then.
            let Ok(replayer) = Replayer::new(options, replay_of(&name), &group, REPLAY_WAIT_MS, goes_on) else {
                return;
            };
            let replayer = Arc::new(replayer);
            let _ = connect.send(Arc::clone(&replayer));
            for wanted in &wanted {
                if !goes_on() || replayer.prefetch(wanted).is_err() {
                    break;
                }
            }
        };
        let thread = std::thread::Builder::new().name(format!("kafka replay {}", prefetch.name)).spawn(run);
        thread.ok()?;
        Some(Prefetched { connected, goes_on })
    }

    /// Returns the replayer, unless it could not connect.
    pub(super) fn replayer(self) -> Option<Arc<Replayer>> {
        self.connected.recv().ok()
    }
}

/// Names a replayer in messages.
pub(super) fn replay_of(source: &str) -> String {
    format!("replay of source `{source}`")
}

/// Returns the ranges of a plan whose records are on a broker, not in the log.
fn ranges(plan: &Plan) -> Result<Vec<Wanted>> {
    let partitions = with_ranges(decode_all(&plan.positions)?, decode_ranges(&plan.read)?)?;
    let ranges = partitions.into_iter().filter_map(|((topic, partition, position), range)| {
        let range = range.filter(|range| range.blocks == 0)?;
        Some(Wanted::new((topic.into(), partition), position, range.start, range.end, range.records))
    });
    Ok(ranges.collect())
}
