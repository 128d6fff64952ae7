//! Adds a keyed operator over event time to a graph, with its state and the origins of its watermark.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError};

use millpond_connector::codec;
use millpond_connector::error::{Error, Result};
use millpond_state::Operator;

use super::floors::Floors;
use super::inputs::{InputKind, Inputs, InputsOf, Origin};
use super::keyed::{EventRdd, KeepLate, Noted, OfKey, Paged};
use super::late::{Late, Lates};
use super::logic::{Holds, Rules};
use super::pass::EventBatch;
use super::progress::Progress;
use super::watermarks::{END_MS, Silences};
use super::{EventStream, Trail};
use crate::compute::rdd::{Key, Rdd};
use crate::graph::Graph;
use crate::graph::run::BatchRun;
use crate::graph::scope::Scope;
use crate::graph::stream::{DStream, Node};
use crate::operators::replacements::GraphReplacements;
use crate::operators::stale_keys::{IsSpent, Schedule};
use crate::operators::state::{Item, KeyedState, PageTable, Row, ShowKey, Stateful, Trees, Types, forgets, whole_rows};

/// Merges records before the exchange, given the operator's name, the codec of its keys and the watermark before the batch.
pub(super) type Combine<T> =
    Box<dyn Fn(Rdd<'static, T>, &Arc<str>, codec::KeyCodec, u64) -> Rdd<'static, T> + Send + Sync>;

/// Returns the highest watermark of any partition before a batch.
fn watermark_ms(noted: &Operator<Noted>) -> Result<u64> {
    let mut highest_ms = None;
    for partition in 0..noted.partitions() {
        noted.partition(partition).visit_all(|row| {
            highest_ms = highest_ms.max(row.get().and_then(|row| row.watermark_ms));
            Ok::<_, Error>(())
        })?;
    }
    Ok(highest_ms.unwrap_or(0))
}

impl<'g, K: Key, V: Send + 'static> EventStream<'g, (K, V)> {
    /// Makes the operators before a window take the records that are up to `slack_ms` behind the watermark.
    pub(super) fn allow_lateness(&self, slack_ms: u64) {
        self.trail.slacks.iter().for_each(|slack| _ = slack.fetch_max(slack_ms, Ordering::Relaxed));
    }

    /// Creates the stream of a named operator. Its results are at most `held_ms` older than the watermark.
    pub(super) fn keyed<R: Rules<V>>(self, name: &str, rules: R, held_ms: u64) -> EventStream<'g, (K, R::Output)> {
        self.keyed_with(name, rules, held_ms, None, Some)
    }

    /// Like [`keyed`](Self::keyed), for records that can be merged. `as_late` returns what `split_late` shows of a value.
    pub(super) fn keyed_with<R: Rules<V>, L: Send + 'static>(
        self,
        name: &str,
        rules: R,
        held_ms: u64,
        combine: Option<Combine<(K, (u64, V))>>,
        as_late: fn(V) -> Option<L>,
    ) -> EventStream<'g, (K, R::Output)> {
        let (keyed, wiring, downstream) = self.wire(Lates::of::<(K, L)>(name), rules.holds(), combine);
        let (settings, rules) = (rules.settings(), Arc::new(rules));
        let pages = Arc::<Paged<R::First, R::Second>>::default();
        let (of_batches, ends, of_sweeps) = (pages.clone(), wiring.ends.clone(), rules.clone());
        let results = keyed.keyed_operator(name, R::KIND, KeyedState::add_rows, move |batch, run| {
            let late = keep_late(&wiring.lates, run, as_late)?;
            let event = wiring.batch(run, rules.table_ms(run)?)?;
            Ok(EventRdd { batch, event, late, rules: rules.clone(), pages: of_batches.clone() })
        });
        let graph = &results.graph;
        if let Some(operator) = results.operator()
            && let Some(types) = operator.stored_types()
        {
            types.set_parts(R::parts());
            let owner = KeyedState::<K, OfKey<R::State>>::of(&**operator).any.clone();
            let is_spent: IsSpent = Arc::new(move |row| {
                let state = row.downcast_ref::<OfKey<R::State>>().map(|row| &row.state);
                state.is_some_and(|state| of_sweeps.due_ms(state).is_none() && of_sweeps.is_empty(state))
            });
            graph.sweep_schedule(Box::new(move || {
                Ok(Some(Schedule {
                    entries: ends.operator()?,
                    owners: vec![(owner.opened()?.states, is_spent.clone())],
                }))
            }));
            let (mut used, mut trees) = (R::pages().into_iter(), Vec::<Arc<dyn Trees>>::new());
            if let Some(parts) = used.next() {
                trees.push(add_pages(graph, name, types.followed_at(parts), &pages.0));
            }
            if let Some(parts) = used.next() {
                let second = add_pages(graph, &format!("{name}/second"), types.followed_at(parts), &pages.1);
                R::obey(graph, operator.clone(), second.clone());
                trees.push(second);
            }
            // The keys of a distinct count are not those of the program.
            if R::FORGETS_ROWS && !graph.has_companion(name) {
                forgets::<K>(
                    graph,
                    name,
                    whole_rows(KeyedState::<K, OfKey<R::State>>::of(&**operator).any.clone(), trees),
                );
            }
        }
        graph.add_parameter(&results.label, R::KIND, &settings);
        downstream.stream(results, held_ms)
    }

    /// Adds the parts of an operator that are the same for all rules. Returns its input first.
    fn wire(
        self,
        lates: Arc<Lates>,
        holds: Holds,
        combine: Option<Combine<(K, (u64, V))>>,
    ) -> (ByKey<'g, K, V>, Wiring, Downstream) {
        let EventStream { records, origins, in_silence, trail, .. } = self;
        let mut downstream = Downstream { origins, in_silence, trail, scope: records.scope.clone(), lates };
        let wiring = Wiring::attach(&records.graph, &mut downstream, holds);
        let keyed = records.map(|(time_ms, (key, value))| (key, (time_ms, value))).in_scope(downstream.scope.clone());
        if let Some(combine) = combine {
            let (node, noted, label) = (keyed.node(), wiring.noted.clone(), wiring.lates.operator.clone());
            // Equal keys under this codec are equal under that of the state.
            let keys = codec::KeyCodec::of::<K>().with_exact_decimals();
            keyed.set_node(Node::new(move |run| {
                let records = node.rdd(run)?;
                Ok(if run.is_missed {
                    records
                } else {
                    combine(records, &label, keys, watermark_ms(&noted.operator()?)?)
                })
            }));
        }
        (keyed, wiring, downstream)
    }
}

type ByKey<'g, K, V> = DStream<'g, (K, (u64, V))>;

/// What the stream of an operator's results has besides its records.
struct Downstream {
    origins: Vec<Origin>,
    in_silence: Silences,
    trail: Trail,
    scope: Scope,
    lates: Arc<Lates>,
}

impl Downstream {
    fn stream<T: Send + 'static>(self, results: DStream<'_, (u64, T)>, held_ms: u64) -> EventStream<'_, T> {
        let Downstream { origins, in_silence, trail, scope, lates } = self;
        let (records, origins) = (results.in_scope(scope), held_back(origins, held_ms));
        EventStream { records, origins, in_silence, trail, lates: Some(lates) }
    }
}

/// Creates the [`EventBatch`] of each batch.
struct Wiring {
    holds: Holds,
    inputs: InputsOf,
    /// Set if the application has several tasks.
    progress: Option<Arc<Stateful<Progress>>>,
    own: Origin,
    ends: Arc<Stateful<Row>>,
    noted: Arc<Stateful<Noted>>,
    floors: Arc<Floors>,
    lates: Arc<Lates>,
    slack_ms: Arc<AtomicU64>,
    stands_still: Arc<AtomicBool>,
}

impl Wiring {
    /// Adds the operator's tables to the graph, and the operator to the origins and the trail of `downstream`.
    fn attach(graph: &Graph<'_>, downstream: &mut Downstream, holds: Holds) -> Self {
        let Downstream { origins, in_silence, trail, scope, lates } = downstream;
        let name = &*lates.operator;
        let (ends, noted) = add_tables(graph, name);
        let names = origins.iter().filter(|origin| origin.is_source()).map(|origin| origin.source.name.clone());
        let floors = Floors::new(name, &noted, names.collect());
        graph.add_operator(floors.clone());
        let inputs = Inputs::register(graph, name, origins.clone(), in_silence.clone());
        let has_tasks = graph.tasks().is_some();
        let progress = has_tasks.then(|| Progress::register(graph, name));
        let sources = origins.iter().filter(|origin| origin.is_source()).count();
        let own =
            Origin::reported(graph, name, if has_tasks { InputKind::Operator } else { InputKind::Limit { sources } });
        if !has_tasks {
            origins.push(own.clone());
        } else if !graph.is_elsewhere(scope) {
            // Tasks advance at different moments, so later operators follow this one, and not its inputs.
            *origins = vec![own.clone()];
        }
        let slack_ms = Arc::<AtomicU64>::default();
        trail.name = name.into();
        if holds == Holds::Windows {
            graph.accumulates(name);
            trail.slacks.clear();
        } else {
            trail.slacks.push(slack_ms.clone());
        }
        let stands_still = schedule(graph, name);
        Wiring { holds, inputs, progress, own, ends, noted, floors, lates: lates.clone(), slack_ms, stands_still }
    }

    fn batch(&self, run: &BatchRun, table_ms: Option<u64>) -> Result<EventBatch> {
        let is_cancelled = run.env.legacy().operators.cancelled_lateness.has(&self.lates.operator);
        let inputs = (self.inputs)(run)?;
        Ok(EventBatch {
            holds: self.holds,
            slack_ms: if is_cancelled { 0 } else { self.slack_ms.load(Ordering::Relaxed) },
            table_ms: table_ms.map(|table_ms| if inputs.is_end { END_MS } else { table_ms }),
            inputs,
            has_tasks: self.progress.is_some(),
            progress: self.progress.as_ref().filter(|_| !run.is_missed).map(|state| state.operator()).transpose()?,
            own: (self.own.source.reading)(run)?,
            ends: self.ends.operator()?,
            noted: self.noted.operator()?,
            floors: self.floors.clone(),
            lates: self.lates.clone(),
            stands_still: self.stands_still.clone(),
        })
    }
}

/// Returns where the late records of a batch go, if the program reads them.
fn keep_late<K: Key, V: 'static, L: Send + 'static>(
    lates: &Lates,
    run: &BatchRun,
    as_late: fn(V) -> Option<L>,
) -> Result<Option<KeepLate<(K, V)>>> {
    let Some(records) = lates.of_batch::<(K, L)>(run)? else { return Ok(None) };
    Ok(Some(Box::new(move |partition, late| {
        let mut shown = Vec::new();
        for Late { record: (key, value), time_ms, watermark_ms } in late {
            if let Some(value) = as_late(value) {
                shown.push(Late { record: (key, value), time_ms, watermark_ms });
            }
        }
        records.set(partition, shown)
    })))
}

/// Adds the table of a timeline, and keeps it in `cell`.
fn add_pages<T: Item>(
    graph: &Graph<'_>,
    owner: &str,
    types: Types,
    cell: &OnceLock<Arc<PageTable<T>>>,
) -> Arc<PageTable<T>> {
    let pages = cell.get_or_init(|| PageTable::overflow(owner, Some(types)));
    graph.add_operator(pages.clone());
    pages.clone()
}

/// Adds the tables of an operator that have its due keys and its watermark.
fn add_tables(graph: &Graph<'_>, name: &str) -> (Arc<Stateful<Row>>, Arc<Stateful<Noted>>) {
    let ends = Stateful::schedule(format!("{name}/due"), "due");
    let noted = Stateful::<Noted>::new::<(u8, u32)>(format!("{name}/watermark").into(), "watermark");
    graph.add_operator(ends.clone());
    graph.add_operator(noted.clone());
    (ends, noted)
}

fn held_back(origins: Vec<Origin>, held_ms: u64) -> Vec<Origin> {
    origins.into_iter().map(|origin| origin.held_back(held_ms)).collect()
}

/// Returns the flag with which an operator says that it needs no batch before the next record.
fn schedule(graph: &Graph<'_>, name: &str) -> Arc<AtomicBool> {
    let flag = Arc::<AtomicBool>::default();
    let stands_still = flag.clone();
    graph.schedule(Box::new(move |_| Ok(if stands_still.load(Ordering::Relaxed) { u64::MAX } else { 0 })));
    graph.with_program(|parts| parts.calls.delaying.push(name.into()));
    flag
}

impl Graph<'_> {
    fn has_companion(&self, name: &str) -> bool {
        self.with_program(|parts| parts.state.companions.iter().any(|(of, _)| of == name))
    }
}

/// Methods of `EventStream` for extensions.
#[easy_ext::ext(EventKeyTexts)]
impl<T> EventStream<'_, T> {
    /// Says how orders write the encoded keys of an operator that follows. It is public for the views of SQL.
    pub fn writes_keys(&self, operator: &str, show: Arc<ShowKey>) {
        let outside = self.records.graph.outside();
        outside.written_keys.lock().unwrap_or_else(PoisonError::into_inner).insert(operator.into(), show);
    }
}
