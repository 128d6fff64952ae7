//! Runs a window of any kind: each parent batch adds a pane, and each slide produces output.
//!
//! If an output reads the window's `Rdd` at a slide, one task does both. Otherwise the window's upkeep adds the pane
//! after the outputs have run.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::rescale as inherit;
use super::rescale::{Inherited, KeyOf};
use super::rows::List;
use crate::compute::exec::{Effect, Task, run_stages};
use crate::graph::Graph;
use crate::operators::calls::{Due, DueCalls, json};
use crate::operators::program::Program;
use crate::operators::replacements::GraphReplacements;
use millpond_state::{KeyBytes, Operator, Partition};

use super::panes::{Chunks, Panes, Row, UNGROUPED};
use crate::compute::rdd::{Compute, Feed, Key, Out, Rdd, Value, filled};
use crate::graph::lineage::Results;
use crate::graph::output::{BatchOutputs, Output};
use crate::graph::run::BatchRun;
use crate::graph::stream::{DStream, Node};
use crate::operators::state::{ComputeOnce, PartitionKeys, Rescaled, Salts, Stateful, Types};
use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;

/// Computes the output of a kind of window from its panes.
pub(super) trait Slide<T: Value>: Send + Sync + 'static {
    type Output: Send + 'static;

    /// Number of groups into which the records are divided. 0: they are not.
    const GROUPS: u32 = 0;

    /// Whether panes enter rows of keys, as [`List::entering`](super::rows::List) records.
    const HAS_ROWS_OF_KEYS: bool = false;

    /// Whether a slide subtracts the panes that leave. It adds all others again if [`List::turned`] is set.
    const SUBTRACTS: bool = false;

    /// Returns the key that decides which task inherits a record. `codec` is that of the window's own keys.
    fn key_of(&self, codec: &KeyCodec, record: &T) -> Result<KeyBytes>;

    /// Prepares the panes of an old task for their merge with those of others. The last slide is at `slid_ms` now.
    fn settle(&self, _: &mut Inherited, _slid_ms: u64, _: KeyOf<'_>) -> Result<()> {
        Ok(())
    }

    /// Does the same for the rows of its keys.
    fn settle_keys(&self, _: &Rescaled<'_>) -> Result<()> {
        Ok(())
    }

    /// See [`Stateful::set_repair`].
    const AFTER_LOST_KEYS: Option<fn(&mut Row<T>)> = None;

    /// Returns the group of a record, beginning with 1.
    fn group_of(_: &KeyCodec, _: &T) -> Result<u32> {
        Ok(UNGROUPED)
    }

    /// Returns whether to pass on a result. Only those that combine records can be left out.
    fn admits(_: &mut Due, _: &KeyCodec, _result: &Self::Output, _end_ms: u64) -> bool {
        true
    }

    /// Returns the first batch time at which a slide changes a group, if no pane enters. 0 if every slide needs its panes.
    fn next_change_ms(list: &List, _partition: usize, _group: u32, _length_ms: u64) -> u64 {
        list.oldest.map_or(u64::MAX, |_| 0)
    }

    /// Returns whether a partition can have output without a look at its panes.
    fn has_keys(&self, _partition: usize) -> bool {
        false
    }

    /// Lets the rows of keys judge those that enter a pane, before that is committed.
    fn show_keys(&self, _: &mut dyn Iterator<Item = KeyBytes>) {}

    /// Like [`slide`](Self::slide), before the next change.
    fn repeat(&self, _partition: usize, _: &Task, _: &mut Out<'_, Self::Output>) -> Result<()> {
        Ok(())
    }

    /// Outputs the window of the batches after `start_ms` up to `end_ms`, and deletes the panes that have left it.
    /// Returns additional changes to stage, if any.
    fn slide(
        &self,
        panes: &mut Panes<T>,
        times: Times,
        task: &Task,
        out: &mut Out<'_, Self::Output>,
    ) -> Result<Option<Box<dyn Effect>>>;
}

/// [`Slide::admits`] for one result of each key.
pub(super) fn admits_pair<K: Key, V: Value>(due: &mut Due, codec: &KeyCodec, pair: &(K, V), end_ms: u64) -> bool {
    let hash = millpond_state::hash::hash_with(codec, &pair.0).unwrap_or_default();
    due.admits("a window that ends", &hash.to_le_bytes(), end_ms, &|| json(pair))
}

/// The time range of a window: batches after `start_ms`, up to `end_ms`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times {
    pub(super) start_ms: u64,
    pub(super) end_ms: u64,
    /// The length of a full window, which the first ones of a clock that begins at 0 do not have.
    pub(super) length_ms: u64,
}

/// The validated parameters of a window.
pub(super) struct Place {
    pub(super) name: Arc<str>,
    pub(super) kind: &'static str,
    pub(super) window_ms: u64,
    /// The types in the panes.
    pub(super) types: Types,
}

/// Creates the stream of a window. `parent` must have as many partitions as the state.
pub(super) fn stream<'g, T: Value, W: Slide<T>>(
    parent: DStream<'g, T>,
    place: Place,
    work: W,
) -> DStream<'g, W::Output> {
    let Place { name, kind, window_ms, types } = place;
    let panes = Stateful::<Row<T>>::with_types::<(u64, u32, u32)>(format!("{name}/panes").into(), kind, Some(types));

    panes.set_repair(|| Box::new(Row::<T>::Pane { chunks: 0, next: None }), W::AFTER_LOST_KEYS);
    parent.graph.add_operator(panes.clone());
    let asked = parent.graph.next_memo();
    let parent_slide_ms = parent.slide_ms;
    let slide_ms = parent.graph.slide_ms_of(&name, std::slice::from_ref(&name));
    let window = Arc::new(Window {
        name: name.clone(),
        parent: parent.node(),
        panes: panes.clone(),
        salts: Arc::default(),
        due: ["due", "results"].map(|kind| DueCalls::without_keys(&parent.graph, &name, kind)),
        subtractions: W::SUBTRACTS.then(|| DueCalls::without_keys(&parent.graph, &name, "inverse")),
        window_ms,
        slide_ms,
        work: Arc::new(work),
    });
    let (work, tumbles) = (window.work.clone(), window_ms <= slide_ms);
    panes
        .divide
        .get_or_init(|| Box::new(move |panes, heritage| inherit::panes(panes, heritage, &*work, slide_ms, tumbles)));
    let (rows, work) = (panes.clone(), window.work.clone());
    parent.graph.schedule_by_arrival(Box::new(move |env| {
        // A window can put out keys whose panes have all left.
        let has_keys = (0..env.partitions).any(|partition| work.has_keys(partition));
        Ok(if rows.operator()?.keys() == 0 && !has_keys {
            u64::MAX
        } else {
            env.batch.floor_from(Duration::from_millis(slide_ms), env.zero_of_slides()).as_ms() + slide_ms
        })
    }));
    let upkeep = Upkeep { window: window.clone(), asked, parent_slide_ms };
    parent.graph.add_window(&name, Box::new(upkeep));
    let upstream = parent.as_upstream().operator(name.clone()).window(window_ms);
    if !tumbles {
        parent.graph.with_program(|parts| parts.replacements.overlapping.push(name.clone()));
    }
    let mut stream = DStream::new(parent.graph, name, upstream, move |run| {
        run.once(asked, || Ok(()))?;
        window.rdd(run, true)
    });
    stream.set_operator(panes);
    stream.lineage.results = Results::OfWindow(stream.label.clone());
    stream
}

struct Window<T: Value, W> {
    name: Arc<str>,
    parent: Node<T>,
    panes: Arc<Stateful<Row<T>>>,
    salts: Arc<Salts>,
    /// For what enters a window, and for its results.
    due: [DueCalls; 2],
    subtractions: Option<DueCalls>,
    window_ms: u64,
    slide_ms: u64,
    work: Arc<W>,
}

impl<T: Value, W: Slide<T>> Window<T, W> {
    /// Returns the window's `Rdd` in this batch. If it does not slide, it only adds the pane and is empty.
    fn rdd(&self, run: &Arc<BatchRun>, slides: bool) -> Result<Rdd<'static, W::Output>> {
        let rdd = WindowRdd {
            label: self.name.clone(),
            parent: self.parent.rdd(run)?,
            panes: self.panes.operator()?,
            key_codec: self.panes.key_codec(),
            salts: self.salts.clone(),
            due: self.due.clone(),
            subtractions: self.subtractions.clone(),
            window_ms: self.window_ms,
            slide_ms: self.slide_ms,
            work: self.work.clone(),
            slides,
            computed: ComputeOnce::flags(run.env.partitions),
        };
        Ok(Rdd::new(run.env.clone(), rdd))
    }
}

/// Adds the panes of batches in which no output reads the window.
struct Upkeep<T: Value, W> {
    window: Arc<Window<T, W>>,
    asked: usize,
    parent_slide_ms: u64,
}

impl<T: Value, W: Slide<T>> Output for Upkeep<T, W> {
    fn name(&self) -> &str {
        &self.window.name
    }

    fn run(&self, run: &Arc<BatchRun>, _: &BatchOutputs) -> Result<()> {
        if !run.env.is_slide(self.parent_slide_ms) || run.has(self.asked) {
            return Ok(());
        }
        let rdd = self.window.rdd(run, false)?;
        run_stages(&run.env.executor, run.env.batch, rdd.op.dependencies())?;
        if (0..rdd.partitions()).all(|partition| rdd.op.is_idle(partition)) {
            return Ok(());
        }
        rdd.run(|rdd, partition, task| rdd.op.compute(partition, task, &mut |_| Ok(())))?;
        Ok(())
    }
}

struct WindowRdd<T: Value, W> {
    label: Arc<str>,
    parent: Rdd<'static, T>,
    panes: Operator<Row<T>>,
    key_codec: KeyCodec,
    salts: Arc<Salts>,
    /// For what enters a window, and for its results.
    due: [DueCalls; 2],
    subtractions: Option<DueCalls>,
    window_ms: u64,
    slide_ms: u64,
    work: Arc<W>,
    slides: bool,
    computed: Vec<Arc<AtomicBool>>,
}

impl<T: Value, W: Slide<T>> WindowRdd<T, W> {
    /// Returns whether slides must not overlap, so that the end of each is noted.
    fn is_tumbling(&self) -> bool {
        self.window_ms <= self.slide_ms && self.slide_ms > self.parent.env.interval_ms
    }

    fn open(&self, partition: usize) -> Result<Panes<T>> {
        let keys = PartitionKeys::new(&self.salts, partition, &self.parent.env);
        Panes::open(self.panes.partition(partition), partition, keys, self.key_codec, W::GROUPS, &self.label)
    }

    /// Returns whether a missed batch leaves the panes of a partition as they are.
    fn is_unchanged(&self, partition: usize) -> bool {
        let env = &self.parent.env;
        if !env.executor.is_catching_up() || !self.parent.op.is_idle(partition) {
            return false;
        }
        if !(self.slides || self.is_tumbling() && env.has_common_zero) {
            return true;
        }
        let known_ms = *self.panes.partition(partition).remembered();
        // The task reports an error.
        known_ms.or_else(|| self.next_change_ms(partition).ok()).is_some_and(|next_ms| env.batch.as_ms() < next_ms)
    }

    fn next_change_ms(&self, partition: usize) -> Result<u64> {
        let (mut panes, mut next_ms) = (self.open(partition)?, u64::MAX);
        for group in 0..=W::GROUPS {
            panes.select(group);
            let list = panes.list();
            let is_busy = list.oldest.is_some() && (list.entering.is_some() || self.is_tumbling());
            next_ms = if is_busy { 0 } else { next_ms.min(W::next_change_ms(list, partition, group, self.window_ms)) };
        }
        Ok(*panes.finish()?.remembered().insert(next_ms))
    }
}

impl<T: Value, W: Slide<T>> Compute<W::Output> for WindowRdd<T, W> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn partitions(&self) -> usize {
        self.computed.len()
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, W::Output>) -> Result<()> {
        let mut results = self.due[1].begin(&self.parent.env, partition)?;
        let out = &mut |mut chunk: Vec<W::Output>| {
            if results.screens() {
                chunk.retain(|result| W::admits(&mut results, &self.key_codec, result, task.batch.as_ms()));
            }
            if chunk.is_empty() { Ok(()) } else { out(chunk) }
        };
        if self.is_unchanged(partition) {
            task.enter(&self.label);
            return if self.slides { self.work.repeat(partition, task, out) } else { Ok(()) };
        }
        let once = ComputeOnce::begin(&self.computed[partition], &self.label)?;
        let (end_ms, mut panes) = (task.batch.as_ms(), self.open(partition)?);
        if W::GROUPS > 0 && panes.list().oldest.is_some() {
            panes.divide(|record| W::group_of(&self.key_codec, record))?;
        }
        let mut entering: Vec<Chunks<T>> = filled(W::GROUPS as usize + 1, || Chunks::new(end_ms));
        self.parent.op.compute(partition, task, &mut |chunk| {
            task.enter_with(&self.label, chunk.len());
            self.work.show_keys(&mut chunk.iter().filter_map(|record| self.work.key_of(&self.key_codec, record).ok()));
            for record in chunk {
                let group = W::group_of(&self.key_codec, &record)?;
                panes.select(group);
                entering[group as usize].push(&mut panes, record)?;
            }
            Ok(())
        })?;
        task.enter(&self.label);
        let mut due = self.due[0].begin(&self.parent.env, partition)?;
        for (group, entering) in (0..).zip(entering) {
            panes.select(group);
            panes.enter(entering)?;
            if due.screens() && self.slides {
                panes.screen_entering(&mut due)?;
            }
        }
        panes.select(UNGROUPED);
        if let Some(subtractions) = self.subtractions.as_ref().filter(|_| self.slides) {
            let what = "the inverse function, which was not needed for the window that ends";
            if !subtractions.begin(&self.parent.env, partition)?.admits(what, &[], end_ms, &|| None) {
                panes.list().turned = 1;
            }
        }
        let mut start_ms = end_ms.saturating_sub(self.window_ms);
        if self.is_tumbling() {
            let previous_ms = panes.previous_end(&self.parent.env, self.slide_ms, self.slides)?;
            // Where the slides have moved, one window is longer or shorter than the others.
            let has_moved = previous_ms > 0 && !end_ms.saturating_sub(previous_ms).is_multiple_of(self.slide_ms);
            let is_longer =
                has_moved && self.window_ms == self.slide_ms && !task.legacy.operators.moved_windows_keep_length;
            start_ms = if is_longer { previous_ms } else { start_ms.max(previous_ms) };
        }
        let times = Times { start_ms, end_ms, length_ms: self.window_ms };
        let beside = if self.slides { self.work.slide(&mut panes, times, task, out)? } else { None };
        task.stage(StagedPanes { panes: panes.finish()?, beside, once });
        Ok(())
    }

    fn is_idle(&self, partition: usize) -> bool {
        self.is_unchanged(partition) && !(self.slides && self.work.has_keys(partition))
    }

    fn repeatable(&self) -> bool {
        false
    }
}

/// Staged changes of a task, which are kept if it succeeds.
struct StagedPanes<T: Value> {
    panes: Partition<Row<T>>,
    beside: Option<Box<dyn Effect>>,
    once: ComputeOnce,
}

impl<T: Value> Effect for StagedPanes<T> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        self.once.kept();
        self.panes.commit_task()?;
        self.beside.map_or(Ok(()), Effect::keep)
    }

    fn undo(mut self: Box<Self>) {
        if let Some(beside) = self.beside {
            beside.undo();
        }
        self.panes.rollback_task();
    }
}

/// Staged changes of a window's keys.
pub(super) struct StagedKeys<V: Value>(pub(super) Partition<V>);

impl<V: Value> Effect for StagedKeys<V> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        Ok(self.0.commit_task()?)
    }

    fn undo(mut self: Box<Self>) {
        self.0.rollback_task();
    }
}

impl Graph<'_> {
    /// Registers a window, with the upkeep that adds its panes in each batch.
    fn add_window(&self, name: &Arc<str>, upkeep: Box<dyn Output>) {
        self.accumulates(name);
        let slide_ms = self.slide_ms_of(name, std::slice::from_ref(name));
        self.with_program(|Program { graph, state, calls, .. }| {
            state.windows.push(name.clone());
            calls.delaying.push(name.clone());
            graph.batch_needs.is_regular = true;
            // Before its upstream windows: computing this window also adds their panes, and adding a pane twice would be wrong.
            graph.upkeep.insert(0, upkeep);
            graph.slides_ms.push(slide_ms);
            graph.longest_slide_ms = graph.longest_slide_ms.max(slide_ms);
        });
    }
}
