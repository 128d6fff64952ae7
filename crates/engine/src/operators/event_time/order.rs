//! Records in the order of their times, and each only once.

use std::time::Duration;

use millpond_connector::error::Result;

use super::EventStream;
use super::logic::{CallOf, Holds, Rules};
use super::watermarks::ms;
use crate::compute::rdd::{Key, Value};
use crate::operators::calls::{Show, json};
use crate::operators::state::{Part, Timeline};

impl<'g, K: Key, V: Value> EventStream<'g, (K, V)> {
    /// Returns the records of each key in the order of their times. Each waits until the watermark has passed its time, so the result
    /// does not depend on how the input was divided into batches.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f<'g>(steps: EventStream<'g, (String, String)>) {
    /// // What each order went through, however late its messages came.
    /// steps.in_time_order("steps").into_stream().map_with_state("last", |_at, _order, step, state| {
    ///     let before = state.get().cloned();
    ///     step.map(|step: String| {
    ///         state.update(step.clone());
    ///         format!("{before:?} -> {step}")
    ///     })
    /// }).print();
    /// # }
    /// ```
    pub fn in_time_order(self, name: &str) -> EventStream<'g, (K, V)> {
        self.keyed(name, InOrder, 0)
    }
}

impl<'g, T: Send + 'static> EventStream<'g, T> {
    /// Drops a record if one with the same id and a time within `length`, before or after, was kept. The one that arrives first is kept.
    ///
    /// An id is remembered until the watermark is `length` past its time, and until then its duplicates are dropped, however late
    /// they are. Any other record that is older than the watermark is late. [`split_late`](EventStream::split_late) returns it as
    /// `(I, T)`, and it then counts as kept.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # struct Payment { id: u64, cents: u64 }
    /// # fn f<'g>(payments: EventStream<'g, Payment>) {
    /// // The app sends a payment again if it gets no answer.
    /// payments.drop_duplicates_within("payments", |payment| payment.id, minutes(10)).map(|payment| payment.cents).into_stream().print();
    /// # }
    /// ```
    pub fn drop_duplicates_within<I: Key>(
        self,
        name: &str,
        id: impl Fn(&T) -> I + Send + Sync + 'static,
        length: Duration,
    ) -> EventStream<'g, T> {
        let first = self.key_for(name, id).keyed(name, Once { length_ms: ms(length) }, 0);
        first.convert(|first| first.map_in_scope(|(_, record)| record))
    }
}

struct InOrder;

impl<V: Value> Rules<V> for InOrder {
    const KIND: &'static str = "event_time_order";
    const FORGETS_ROWS: bool = false;
    type State = Vec<(u64, V)>;
    type First = (u64, V);
    type Second = u64;
    type Output = V;
    const SHOW: Show<Self::Output> = json;

    fn parts() -> Vec<Part> {
        vec![Part::at::<V>(&["state", "*", "1"])]
    }

    fn pages() -> Vec<Vec<Part>> {
        vec![vec![Part::at::<V>(&["Leaf", "*", "1"])]]
    }

    fn settings(&self) -> String {
        "records in time order".to_owned()
    }

    fn holds(&self) -> Holds {
        Holds::Records
    }

    fn add(&self, state: &mut Self::State, time_ms: u64, value: V, call: &mut CallOf<Self, V>) {
        Timeline::new(state, &mut call.first).add((time_ms, value));
    }

    fn due_ms(&self, state: &Self::State) -> Option<u64> {
        state.first().map(|(at_ms, _)| at_ms.saturating_add(1))
    }

    fn complete(&self, state: &mut Self::State, _: &[u8], watermark_ms: u64, call: &mut CallOf<Self, V>) -> Result<()> {
        Timeline::new(state, &mut call.first).drain(|(at_ms, _)| *at_ms < watermark_ms, |record| call.out.push(record));
        Ok(())
    }
}

/// Keeps the first record of each key within a length of time.
struct Once {
    length_ms: u64,
}

impl<V: Send + 'static> Rules<V> for Once {
    const KIND: &'static str = "event_time_duplicates";
    const CHECKS_LATE: bool = true;
    /// The times of the records that were kept, ascending.
    type State = Vec<u64>;
    type First = u64;
    type Second = u64;
    type Output = V;

    fn parts() -> Vec<Part> {
        Vec::new()
    }

    fn pages() -> Vec<Vec<Part>> {
        vec![Vec::new()]
    }

    fn settings(&self) -> String {
        format!("duplicates within {} ms", self.length_ms)
    }

    fn holds(&self) -> Holds {
        Holds::Nothing
    }

    fn repeats(&self, state: &mut Vec<u64>, time_ms: u64, is_kept: bool, call: &mut CallOf<Self, V>) -> bool {
        let mut kept = Timeline::new(state, &mut call.first);
        let nearest_ms = kept.next(time_ms.saturating_sub(self.length_ms));
        let repeats = nearest_ms.is_some_and(|kept_ms| kept_ms.abs_diff(time_ms) <= self.length_ms);
        if is_kept && !repeats {
            kept.add(time_ms);
        }
        repeats
    }

    fn add(&self, state: &mut Vec<u64>, time_ms: u64, value: V, call: &mut CallOf<Self, V>) {
        if !Rules::<V>::repeats(self, state, time_ms, true, call) {
            call.out.push((time_ms, value));
        }
    }

    fn due_ms(&self, state: &Vec<u64>) -> Option<u64> {
        state.first().map(|kept_ms| kept_ms.saturating_add(self.length_ms).saturating_add(1))
    }

    fn complete(&self, state: &mut Vec<u64>, _: &[u8], watermark_ms: u64, call: &mut CallOf<Self, V>) -> Result<()> {
        Timeline::new(state, &mut call.first)
            .drain(|kept_ms| kept_ms.saturating_add(self.length_ms) < watermark_ms, drop);
        Ok(())
    }
}
