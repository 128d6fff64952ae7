//! All values of a window, the best ones, and the number of different ones.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;

use super::EventStream;
use super::logic::{CallOf, Rules};
use super::open_windows::{Kept, OpenWindows, Triggers};
use super::window::{Extent, Window, Windowed};
use crate::compute::rdd::{Key, Value};
use crate::operators::calls::{Show, json};
use crate::operators::collections::keep_best;
use crate::operators::replacements::GraphReplacements;
use crate::operators::state::{Part, Timeline, or_fail};

/// Follows the name of `count_distinct` in that of its second operator.
pub(super) const COUNTS: &str = ".counts";

impl<'g, K: Key, V: Value> Windowed<'g, K, V> {
    /// Collects the values of each key and window, in the order of their times. Each is stored once, and only a result must fit
    /// into memory.
    pub fn group(self, name: &str) -> EventStream<'g, ((K, Window), Vec<V>)> {
        self.stream.keyed(name, Groups(Triggers::on_time(self.extent)), 0).by_window()
    }

    /// Returns the `n` values of each key and window with the highest rank, best first. The stored value is the `Vec<V>`.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(sales: EventStream<'_, (String, u64)>) {
    /// sales.tumbling(minutes(60)).top("largest", 3, |cents| *cents).into_stream().print();
    /// # }
    /// ```
    pub fn top<R: Ord>(
        self,
        name: &str,
        n: usize,
        rank: impl Fn(&V) -> R + Send + Sync + 'static,
    ) -> EventStream<'g, ((K, Window), Vec<V>)> {
        let rank = Arc::new(rank);
        let of_merge = rank.clone();
        let add = move |best: Option<_>, value| keep_best(best.unwrap_or_default(), [value], n, &*rank);
        let tops = self.compute(name, add, move |best, more| keep_best(best, more, n, &*of_merge), None);
        tops.records.graph.set_top(name, n);
        tops
    }

    /// Counts the different values of each key and window, exactly. Values are compared like [keys](Key).
    ///
    /// Except in sessions, each pair of key and value is a key of its own. A cluster then adds the shuffles `NAME.pairs` and
    /// `NAME.windows`, and the records of [`split_late`](EventStream::split_late) are `((K, V), ())`.
    pub fn count_distinct(self, name: &str) -> EventStream<'g, ((K, Window), u64)> {
        if let Extent::Session { .. } = self.extent {
            let groups = self.group(name);
            // Python stores the values in another form than `group` does.
            groups.records.graph.add_parameter(name, "sessions", "with distinct values");
            return groups.convert(|groups| groups.map_values(|values| distinct(&values)));
        }
        self.stream.records.graph.with_program(|parts| parts.state.companions.push((name.to_owned(), COUNTS.into())));
        let stream = self.stream.map(|pair| (pair, ())).shuffle(&format!("{name}.pairs"));
        Windowed { stream, extent: self.extent }.reduce(name, |(), ()| ()).convert(|pairs| {
            let ones = pairs.map(|(((key, _), window), ())| ((key, window), 1_u64)).shuffle(&format!("{name}.windows"));
            // All results of a window have the same time.
            let counts = ones.tumbling(Duration::from_millis(1)).reduce(&format!("{name}{COUNTS}"), |a, b| a + b);
            counts.map(|((of_window, _), count)| (of_window, count))
        })
    }
}

pub(super) fn distinct<V: Value>(values: &[V]) -> u64 {
    let codec = KeyCodec::of::<V>();
    let encoded = |value| {
        let mut bytes = Vec::new();
        or_fail(codec.encode(value, &mut bytes));
        bytes
    };
    values.iter().map(encoded).collect::<HashSet<_>>().len() as u64
}

struct Groups(Triggers);

impl<V: Value> Rules<V> for Groups {
    const KIND: &'static str = "event_time_groups";
    type State = (Vec<(u64, V)>, OpenWindows<()>);
    type Output = (Window, Vec<V>);
    const SHOW: Show<Self::Output> = json;
    type First = (u64, V);
    type Second = Kept<()>;

    fn parts() -> Vec<Part> {
        vec![Part::at::<V>(&["state", "0", "*", "1"])]
    }

    fn pages() -> Vec<Vec<Part>> {
        vec![vec![Part::at::<V>(&["Leaf", "*", "1"])], Vec::new()]
    }

    fn settings(&self) -> String {
        self.0.settings()
    }

    fn is_late(&self, state: Option<&Self::State>, time_ms: u64, watermark_ms: u64) -> bool {
        self.0.is_late(state.map(|(_, open)| open), time_ms, watermark_ms)
    }

    fn add(&self, (records, open): &mut Self::State, time_ms: u64, value: V, call: &mut CallOf<Self, V>) {
        self.0.add(open, &mut call.second, (time_ms, call.before_ms), |_| (), |(), ()| ());
        Timeline::new(records, &mut call.first).add((time_ms, value));
    }

    fn due_ms(&self, (_, open): &Self::State) -> Option<u64> {
        self.0.due_ms(open)
    }

    fn complete(
        &self,
        (records, open): &mut Self::State,
        _: &[u8],
        until_ms: u64,
        call: &mut CallOf<Self, V>,
    ) -> Result<()> {
        let mut records = Timeline::new(records, &mut call.first);
        self.0.complete(open, &mut call.second, [call.before_ms, until_ms, call.after_ms], |window, _| {
            let (mut values, shared_ms) = (Vec::new(), self.0.shared_from_ms(window));
            records.drain(|(at_ms, _)| *at_ms < shared_ms, |(_, value)| values.push(value));
            values.extend((0..records.position(window.end_ms)).filter_map(|place| Some(records.get(place)?.1.clone())));
            call.out.push((window.end_ms - 1, (window, values)));
        });
        Ok(())
    }
}
