//! Windows with early results and with corrections.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::error::Result;

use super::EventStream;
use super::logic::{CallOf, Rules};
use super::open_windows::{Kept, OpenWindows, Revision, Triggers};
use super::watermarks::ms;
use super::window::{Window, Windowed};
use crate::compute::rdd::{Key, Value};
use crate::graph::stream::DStream;
use crate::operators::calls::{Show, json};
use crate::operators::collections::keep_best;
use crate::operators::replacements::GraphReplacements;
use crate::operators::state::Part;
use crate::operators::tables::MaterializedTable;

pub(super) type Revisions<'g, K, A> = EventStream<'g, ((K, Window), Revision<A>)>;

/// Windows that can have several results, at most one in each batch. A record is added to each of its windows.
#[must_use = "choose what to compute for each window: reduce or fold"]
pub struct Revised<'g, K, V> {
    pub(super) stream: EventStream<'g, (K, V)>,
    pub(super) triggers: Triggers,
}

impl<'g, K: Key, V: Clone + Send + 'static> Windowed<'g, K, V> {
    /// Also puts out each open window after every batch that changes it.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(sales: EventStream<'_, (String, u64)>) {
    /// sales.tumbling(minutes(60)).early_results().reduce("by-hour", |a, b| a + b).into_stream().print();
    /// # }
    /// ```
    pub fn early_results(self) -> Revised<'g, K, V> {
        self.allowed_lateness(Duration::ZERO).early_results()
    }

    /// Keeps each window for this much event time after its end, and puts it out again after every batch that changes it. Only
    /// records after that are late. Operators that follow wait as much longer.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(sales: EventStream<'_, (String, u64)>) {
    /// sales.tumbling(minutes(60)).allowed_lateness(minutes(30)).reduce("by-hour", |a, b| a + b).into_stream().print();
    /// # }
    /// ```
    pub fn allowed_lateness(self, lateness: Duration) -> Revised<'g, K, V> {
        Revised { stream: self.stream, triggers: Triggers::on_time(self.extent) }.allowed_lateness(lateness)
    }
}

impl<'g, K: Key, V: Clone + Send + 'static> Revised<'g, K, V> {
    /// See [`Windowed::early_results`].
    pub fn early_results(mut self) -> Self {
        self.triggers.is_early = true;
        self
    }

    /// See [`Windowed::allowed_lateness`].
    pub fn allowed_lateness(mut self, lateness: Duration) -> Self {
        self.triggers.lateness_ms = ms(lateness);
        self
    }

    /// Like [`Windowed::reduce`].
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(sales: EventStream<'_, (String, u64)>) {
    /// let sums = sales.tumbling(minutes(60)).early_results().reduce("by-hour", |a, b| a + b).map_values(|sum| sum.value);
    /// # }
    /// ```
    pub fn reduce(
        self,
        name: &str,
        f: impl Fn(V, V) -> V + Send + Sync + 'static,
    ) -> EventStream<'g, ((K, Window), Revision<V>)>
    where
        V: Value,
    {
        let f = Arc::new(f);
        let merge = f.clone();
        self.compute(
            name,
            move |before, _, value| before.into_iter().fold(value, |value, before| f(before, value)),
            move |a, b| merge(a, b),
        )
    }

    /// Like [`Windowed::fold`].
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(sales: EventStream<'_, (String, u64)>) {
    /// let counts = sales.session(minutes(5)).early_results().fold("visits", 0_u64, |count, _| count + 1, |a, b| a + b);
    /// # }
    /// ```
    pub fn fold<A: Value + Sync>(
        self,
        name: &str,
        zero: A,
        add: impl Fn(A, V) -> A + Send + Sync + 'static,
        merge: impl Fn(A, A) -> A + Send + Sync + 'static,
    ) -> EventStream<'g, ((K, Window), Revision<A>)> {
        self.compute(name, move |before, _, value| add(before.unwrap_or_else(|| zero.clone()), value), merge)
    }

    /// Like [`Windowed::top`].
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(sales: EventStream<'g, (String, u64)>) {
    /// let best = sales.tumbling(minutes(60)).early_results().top("best", 3, |cents| *cents);
    /// # }
    /// ```
    pub fn top<R: Ord>(
        self,
        name: &str,
        n: usize,
        rank: impl Fn(&V) -> R + Send + Sync + 'static,
    ) -> Revisions<'g, K, Vec<V>>
    where
        V: Value,
    {
        let rank = Arc::new(rank);
        let of_merge = rank.clone();
        let add = move |best: Option<_>, _, value| keep_best(best.unwrap_or_default(), [value], n, &*rank);
        let tops = self.compute(name, add, move |best, more| keep_best(best, more, n, &*of_merge));
        tops.records.graph.set_top(name, n);
        tops
    }

    /// Like [`Windowed::group`]. Each window stores all its values with their times, as a `Vec<(u64, V)>`.
    pub fn group(self, name: &str) -> Revisions<'g, K, Vec<V>>
    where
        V: Value,
    {
        let append = |mut values: Vec<(u64, V)>, more: Vec<(u64, V)>| {
            values.extend(more);
            values
        };
        let in_order = |mut values: Vec<(u64, V)>| {
            values.sort_by_key(|(time_ms, _)| *time_ms);
            values.into_iter().map(|(_, value)| value).collect()
        };
        let groups = self.compute(
            name,
            move |values, time_ms, value| append(values.unwrap_or_default(), vec![(time_ms, value)]),
            append,
        );
        groups.convert(|groups| groups.map_values(move |revision| revision.map(in_order)))
    }

    fn compute<A: Value>(
        self,
        name: &str,
        add: impl Fn(Option<A>, u64, V) -> A + Send + Sync + 'static,
        merge: impl Fn(A, A) -> A + Send + Sync + 'static,
    ) -> EventStream<'g, ((K, Window), Revision<A>)> {
        self.stream.allow_lateness(self.triggers.slack_ms());
        let held_ms = self.triggers.lateness_ms;
        self.stream
            .keyed(name, Revising { triggers: self.triggers, add, merge, value: PhantomData }, held_ms)
            .by_window()
            .convert(|results| results.apply(DStream::replacing))
    }
}

impl<'g, K: Value, A: Value> EventStream<'g, ((K, Window), Revision<A>)> {
    /// Keeps the newest result of each window as a table. A session that has grown into another one is removed.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # use millpond::event::EventStream;
    /// # fn f<'g>(sales: EventStream<'g, (String, u64)>) {
    /// let hours = sales.tumbling(minutes(60)).early_results().reduce("sums", |a, b| a + b).into_table("hours");
    /// # }
    /// ```
    pub fn into_table(self, name: &str) -> MaterializedTable<'g, (K, Window), A> {
        let revisions = self.into_stream();
        let results = revisions.lineage.results.clone();
        let mut edits = revisions.flat_map(|((key, window), revision)| {
            let replaced = revision.replaces.into_iter().map(|window| (window, None));
            replaced.chain([(window, Some(revision.value))]).map(move |(window, row)| ((key.clone(), window), row))
        });
        // This step leaves no result out.
        edits.lineage.results = results;
        edits.to_table(name)
    }
}

struct Revising<A, Add, Merge> {
    triggers: Triggers,
    add: Add,
    merge: Merge,
    value: PhantomData<fn() -> A>,
}

impl<V: Clone, A: Value, Add, Merge> Rules<V> for Revising<A, Add, Merge>
where
    Add: Fn(Option<A>, u64, V) -> A + Send + Sync + 'static,
    Merge: Fn(A, A) -> A + Send + Sync + 'static,
{
    const KIND: &'static str = "event_time_revised";
    type State = OpenWindows<A>;
    type Output = (Window, Revision<A>);
    const SHOW: Show<Self::Output> = json;
    type First = Kept<A>;
    type Second = u64;

    fn parts() -> Vec<Part> {
        vec![Part::at::<A>(&["state", "windows", "*", "1", "value", "?"])]
    }

    fn pages() -> Vec<Vec<Part>> {
        vec![vec![Part::at::<A>(&["Leaf", "*", "1", "value", "?"])]]
    }

    fn settings(&self) -> String {
        self.triggers.settings()
    }

    fn is_late(&self, open: Option<&Self::State>, time_ms: u64, watermark_ms: u64) -> bool {
        self.triggers.is_late(open, time_ms, watermark_ms)
    }

    fn add(&self, open: &mut Self::State, time_ms: u64, value: V, call: &mut CallOf<Self, V>) {
        self.triggers.add(
            open,
            &mut call.first,
            (time_ms, call.before_ms),
            |before| (self.add)(before, time_ms, value.clone()),
            &self.merge,
        );
    }

    fn due_ms(&self, open: &Self::State) -> Option<u64> {
        self.triggers.due_ms(open)
    }

    fn complete(&self, open: &mut Self::State, _: &[u8], until_ms: u64, call: &mut CallOf<Self, V>) -> Result<()> {
        self.triggers.complete(open, &mut call.first, [call.before_ms, until_ms, call.after_ms], |window, result| {
            call.out.push((window.end_ms - 1, (window, result)));
        });
        Ok(())
    }
}
