//! Windows: streams that bring the last batches of their parent together, at every slide.
//!
//! The window of batch t covers the parent's batches in (t - window, t]; a stream with a slide has something in the batches whose time
//! is a multiple of it after zero time. What a batch of the parent leaves in a window is a *pane*, kept in the state store
//! (`panes`): a restart reads no input again.
//!
//! - `run`: how any window takes panes in and puts out
//! - `rescale`: its panes after a rescale
//! - `records`: the window of any records
//! - `inverse`, `stacks`: the value of each key over a window, with and without an inverse function; `keys` is what both need
//! - `relatives`: counts, groups and reductions of windows, made of these

mod inverse;
mod keys;
mod panes;
mod records;
mod relatives;
pub(crate) mod rescale;
mod rows;
mod run;
mod stacks;

use std::sync::Arc;
use std::time::Duration;

use run::Place;

use super::state::{Part, Stateful, Types, WindowValues};
use crate::compute::exec::pulsing;
use crate::compute::rdd::{Key, Value};
use crate::graph::lineage::Results;
use crate::graph::scope::{Home, Scope};
use crate::graph::stream::DStream;

/// Kind of a keyed window with an inverse function. Checkpoints contain it, so it keeps the name that the method had in
/// version 0.1. The same is true of the kind without.
pub(crate) const WINDOW: &str = "reduce_by_key_and_window";

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Registers a window of this stream, and checks its durations.
    fn place<K: Key>(&self, name: &str, kind: &'static str, values: Part, window: Duration, slide: Duration) -> Place {
        let name = self.graph.name(name, kind, &format!("of {window:?} every {slide:?}"), &self.upstream);
        let parent = self.slide();
        for (what, duration) in [("length", window), ("slide", slide)] {
            if duration.is_zero() || !duration.as_nanos().is_multiple_of(parent.as_nanos().max(1)) {
                self.graph.fail(format!(
                    "the {what} of window `{name}` is {duration:?}, the slide of its parent `{}` is {parent:?}: one must be a \
                     multiple of the other, and not zero",
                    self.label
                ));
            }
        }
        let as_ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).max(1);
        self.graph.set_slide_ms(&name, as_ms(slide));
        Place { types: Types::new(self.graph.key_type::<K>(&name), values), name, kind, window_ms: as_ms(window) }
    }

    /// The records of the last batches together: at every `slide` those of the batches that lie within `length` before it, the oldest
    /// first within a partition. Early windows hold what there is. Both are multiples of this stream's [slide](DStream::slide), else
    /// the context does not open; a slide longer than the window leaves gaps.
    ///
    /// The name is the place of the window's state in the checkpoint: keep it when the code around it changes. The records of a batch are
    /// stored once, and read again at each slide that covers them, so that a restart reads no input again. What is wanted of the
    /// records is often less than all of them: [`reduce_by_key_and_window_incremental`](DStream::reduce_by_key_and_window_incremental) and its relatives
    /// cost what enters and leaves, this costs the window.
    ///
    /// ```
    /// # use millpond::{DStream, seconds, minutes};
    /// # fn f<'g>(clicks: DStream<'g, String>) {
    /// clicks.window("recent", minutes(10), seconds(30)).transform(|rdd, _at| rdd.filter(|click| click.starts_with("buy"))).print();
    /// # }
    /// ```
    pub fn window(self, name: &str, length: Duration, slide: Duration) -> DStream<'g, T>
    where
        T: Value,
    {
        let place = self.place::<()>(name, "window", Part::at::<T>(&["Chunk", "*"]), length, slide);
        let lives = |home| self.graph.with_program(|parts| _ = parts.state.plain_windows.insert(name.into(), home));
        let shuffled_by = self.lineage.keys.clone().filter(|_| self.scope != Scope::CoPartitioned);
        match self.scope.combined() {
            Scope::Gathered => self.graph.set_home(name, Home::FirstTask),
            Scope::Any => lives(None),
            Scope::WholeKeys if shuffled_by.is_some() => lives(Some(Home::ByShard)),
            Scope::CoPartitioned => lives(Some(Home::ByRecordKey)),
            _ => {}
        }
        let scope = self.scope.clone();
        let spread = self.divisible(false).apply("window", |rdd, _, run| Ok(rdd.spread(run.env.partitions)));
        run::stream(spread, place, records::AsTheyAre { shuffled_by }).in_scope(scope)
    }
}

impl<'g, K: Key + Clone, V: Value> DStream<'g, (K, V)> {
    /// Like `reduce_by_key`, with the keys of a window.
    fn reduce_for(self, place: &Place, f: Arc<impl Fn(V, V) -> V + Send + Sync + 'static>) -> Self {
        let keys = place.types.keys.clone();
        self.divisible(false).apply("reduce_by_key", move |rdd, label, _| {
            let (add, merge) = (f.clone(), f.clone());
            Ok(rdd.combine(label, Some(keys.codec()), |value| value, move |a, b| add(a, b), move |a, b| merge(a, b)))
        })
    }

    /// The values of each key over a window, folded into one: at every `slide` for the batches that lie within `length` before it.
    /// For durations and the name see [`window`](DStream::window).
    ///
    /// `inverse(value, leaving)` takes out of a value what `f` has put in: `inverse(f(a, b), a)` is `b`. With it a key's value is kept, and
    /// a slide folds in the batches that enter and takes out those that leave, each reduced to one value a key before. The output is every key
    /// that was ever in a window, also with what is left when nothing is: to forget such keys use
    /// [`reduce_by_key_and_window_incremental_filtered`](DStream::reduce_by_key_and_window_incremental_filtered). Both functions must be deterministic, `f`
    /// associative. Floating-point sums are not exactly inverted: use
    /// [`reduce_by_key_and_window`](DStream::reduce_by_key_and_window).
    ///
    /// ```
    /// # use millpond::{DStream, seconds, minutes};
    /// # fn f<'g>(tags: DStream<'g, String>) {
    /// tags.map(|tag| (tag, 1))
    ///     .reduce_by_key_and_window_incremental("trend", |a, b| a + b, |a, b| a - b, minutes(10), seconds(10))
    ///     .transform(|rdd, _| rdd.top_by(10, |(_, n)| *n))
    ///     .print();
    /// # }
    /// ```
    pub fn reduce_by_key_and_window_incremental(
        self,
        name: &str,
        f: impl Fn(V, V) -> V + Send + Sync + 'static,
        inverse: impl Fn(V, V) -> V + Send + Sync + 'static,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, (K, V)> {
        let mut all = self.reduce_by_key_and_window_incremental_filtered(name, f, inverse, |_, _| true, length, slide);
        all.lineage.results = Results::Replacing(name.into());
        all
    }

    /// As [`reduce_by_key_and_window_incremental`](DStream::reduce_by_key_and_window_incremental); only keys for which `keep(key, value)` is true are in the output,
    /// and a key that is not is forgotten as soon as no batch of the window has it.
    ///
    /// ```
    /// # use millpond::{DStream, seconds, minutes};
    /// # fn f<'g>(tags: DStream<'g, String>) {
    /// tags.map(|tag| (tag, 1))
    ///     .reduce_by_key_and_window_incremental_filtered("trend", |a, b| a + b, |a, b| a - b, |_, n| *n > 0, minutes(10), seconds(10))
    ///     .print();
    /// # }
    /// ```
    pub fn reduce_by_key_and_window_incremental_filtered(
        mut self,
        name: &str,
        f: impl Fn(V, V) -> V + Send + Sync + 'static,
        inverse: impl Fn(V, V) -> V + Send + Sync + 'static,
        keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, (K, V)> {
        self.combines_whole_keys(name);
        let scope = self.scope.clone();
        let place = self.place::<K>(name, WINDOW, Part::at::<V>(&["Chunk", "*", "1"]), length, slide);
        let types = place.types.also_at(vec![Part::at::<V>(&["value"])]);
        let keys = Stateful::with_types::<K>(place.name.clone(), place.kind, Some(types));
        self.graph.add_operator(keys.clone());
        let keep = Arc::new(keep);
        let is_put_out = keep.clone();
        self.graph.add_readable(WindowValues::readable(&keys, move |key: &K, held: &inverse::Held<V>| {
            is_put_out(key, &held.value).then(|| held.value.clone())
        }));
        let keep = move |key: &K, value: &V| keep(key, value);
        let reduce = Arc::new(f);
        let each = reduce.clone();
        let reduce = pulsing(self.graph.watch(), move |a, b| reduce(a, b));
        let inverse = pulsing(self.graph.watch(), inverse);
        let work = inverse::WithInverse { name: place.name.clone(), keys, reduce, inverse, keep };
        run::stream(self.reduce_for(&place, each), place, work).in_scope(scope)
    }

    /// As [`reduce_by_key_and_window_incremental`](DStream::reduce_by_key_and_window_incremental)
    /// for a function that has no inverse, like the maximum. A key is in the output while a batch
    /// of the window has it. The function must be associative; older values come first.
    ///
    /// A slide costs what enters and leaves here too, but for one in each length of the window, which costs the window.
    ///
    /// ```
    /// # use millpond::{DStream, seconds, minutes};
    /// # fn f<'g>(temperatures: DStream<'g, (String, i64)>) {
    /// temperatures.reduce_by_key_and_window("highest", |a, b| a.max(b), minutes(10), seconds(10)).print();
    /// # }
    /// ```
    pub fn reduce_by_key_and_window(
        mut self,
        name: &str,
        f: impl Fn(V, V) -> V + Send + Sync + 'static,
        length: Duration,
        slide: Duration,
    ) -> DStream<'g, (K, V)> {
        self.combines_whole_keys(name);
        let scope = self.scope.clone();
        let values = Part::at::<V>(&["Chunk", "*", "1", "?"]);
        let place = self.place::<K>(name, "reduce_by_key_and_window_without_inverse", values, length, slide);
        let types = place.types.also_at(vec![Part::at::<V>(&["front", "?"]), Part::at::<V>(&["back", "?"])]);
        let keys = Stateful::with_types::<K>(place.name.clone(), place.kind, Some(types));
        self.graph.add_operator(keys.clone());
        let reduce = Arc::new(f);
        let (each, whole) = (reduce.clone(), reduce.clone());
        self.graph.add_readable(WindowValues::readable(&keys, move |_: &K, stacks: &stacks::Stacks<V>| {
            stacks.value(&*whole)
        }));
        let reduce = pulsing(self.graph.watch(), move |a, b| reduce(a, b));
        let work = stacks::WithoutInverse { name: place.name.clone(), keys, reduce };
        let reduced = self.reduce_for(&place, each).map(|(key, value)| (key, Some(value)));
        run::stream(reduced, place, work).in_scope(scope)
    }
}
