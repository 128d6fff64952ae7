//! The number of different values in windows with several results.

use std::time::Duration;

use millpond_connector::error::Result;

use super::groups::{COUNTS, distinct};
use super::logic::{CallOf, Holds, Rules};
use super::open_windows::Triggers;
use super::revised::{Revised, Revisions};
use super::window::{Extent, Window};
use crate::compute::rdd::{Key, Value};
use crate::operators::replacements::GraphReplacements;
use crate::operators::state::Part;

impl<'g, K: Key, V: Value> Revised<'g, K, V> {
    /// Like [`Windowed::count_distinct`](super::Windowed::count_distinct).
    pub fn count_distinct(self, name: &str) -> Revisions<'g, K, u64> {
        if let Extent::Session { .. } = self.triggers.extent {
            let groups = self.group(name);
            groups.records.graph.add_parameter(name, "sessions", "with distinct values");
            return groups.convert(|groups| groups.map_values(|revision| revision.map(|values| distinct(&values))));
        }
        let Revised { stream, triggers } = self;
        let (is_early, lateness_ms) = (triggers.is_early, triggers.lateness_ms);
        stream.allow_lateness(triggers.slack_ms());
        stream.records.graph.accumulates(name);
        stream.records.graph.with_program(|parts| parts.state.companions.push((name.to_owned(), COUNTS.into())));
        let pairs = stream.map(|pair| (pair, ())).shuffle(&format!("{name}.pairs"));
        pairs.keyed(name, Firsts(triggers), 0).convert(|mut firsts| {
            firsts.trail.slacks.clear();
            let ones = firsts.map(|((key, _), window)| ((key, window), 1_u64)).shuffle(&format!("{name}.windows"));
            // All records of a window have its last millisecond as their time.
            let mut windows =
                ones.tumbling(Duration::from_millis(1)).allowed_lateness(Duration::from_millis(lateness_ms));
            windows.triggers.is_early = is_early;
            windows.reduce(&format!("{name}{COUNTS}"), |a, b| a + b).map(|((of_window, _), count)| (of_window, count))
        })
    }
}

/// Puts out each window in which a key has its first record, at once.
struct Firsts(Triggers);

impl Rules<()> for Firsts {
    const KIND: &'static str = "event_time_firsts";
    const FORGETS_ROWS: bool = false;
    /// The ends of these windows, ascending.
    type State = Vec<u64>;
    type Output = Window;
    type First = u64;
    type Second = u64;

    fn parts() -> Vec<Part> {
        Vec::new()
    }

    fn settings(&self) -> String {
        self.0.settings()
    }

    fn holds(&self) -> Holds {
        Holds::Nothing
    }

    fn is_late(&self, _: Option<&Vec<u64>>, time_ms: u64, watermark_ms: u64) -> bool {
        self.0.is_late::<()>(None, time_ms, watermark_ms)
    }

    fn add(&self, ends_ms: &mut Vec<u64>, time_ms: u64, (): (), call: &mut CallOf<Self, ()>) {
        for window in self.0.windows_of(time_ms, call.before_ms) {
            if let Err(place) = ends_ms.binary_search(&window.end_ms) {
                ends_ms.insert(place, window.end_ms);
                call.out.push((window.end_ms - 1, window));
            }
        }
    }

    fn due_ms(&self, ends_ms: &Vec<u64>) -> Option<u64> {
        Some(ends_ms.first()?.saturating_add(self.0.lateness_ms))
    }

    fn complete(&self, ends_ms: &mut Vec<u64>, _: &[u8], watermark_ms: u64, _: &mut CallOf<Self, ()>) -> Result<()> {
        ends_ms.retain(|end_ms| !self.0.is_over(*end_ms, watermark_ms));
        Ok(())
    }
}
