//! Aggregates, joins and the first rows of partitions, on keyed state and collections.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray, RecordBatch};
use datafusion::common::plan_err;
use datafusion::error::Result;
use datafusion::logical_expr::Expr;
use millpond::collections::SortedMap;
use millpond::extend::guard;
use millpond::{DStream, State};
use serde::Serialize;

use super::{Facts, Flow, Lowering, Place, Route};
use crate::engine::failed;
use crate::views::arrays;
use crate::views::edge::{Chunk, Edge, Keyed, Split};
use crate::views::formula::Formula;
use crate::views::keys::collected::Collected;
use crate::views::keys::join::{self, Kind};
use crate::views::keys::totals::{Groups, Totals};
use crate::views::keys::{Operator, top};
use crate::views::plan::columns::{Id, Ids, digest, ids_in};
use crate::views::plan::windows::Window;
use crate::views::plan::{Aggregate, Join, Node, Step, Top, unsupported};
use crate::views::row::{Change, Row};
use millpond::extend::FirstRecord;
use millpond::extend::GraphReplacements;

/// Maximum number of rows that a top keeps in its result. Each change of a partition reads them.
const MAX_TOP: usize = 10_000;

pub(in crate::views) fn or_fail<T>(result: Result<T>) -> T {
    result.unwrap_or_else(|error| guard::fail(failed(error)))
}

/// A step with state, before its operator is chosen.
pub(super) struct Stage<'g> {
    pub(super) name: String,
    pub(super) inputs: Vec<(Edge<'g>, Split, Route)>,
    /// No input takes a row back.
    only_appends: bool,
    /// Each key has all its rows in one window, so nothing is kept beyond that.
    pub(super) is_windowed: bool,
    /// Those of the result.
    pub(super) facts: Facts,
}

impl<'g> Stage<'g> {
    fn by_key(&mut self) -> DStream<'g, Keyed> {
        let inputs =
            self.inputs.drain(..).map(|(edge, split, route)| route.changes(edge.keyed(split), !self.only_appends));
        let rows = inputs.reduce(DStream::union).expect("a step has an input");
        rows.graph().accumulates(&self.name);
        rows
    }
}

impl<'g> Lowering<'_, 'g> {
    /// Names a state, and notes its definition. Each input comes with the columns of its key and of its row.
    pub(super) fn stage(
        &mut self,
        kind: &str,
        settings: &impl Serialize,
        inputs: Vec<(Flow<'g>, &[Id], &[Id])>,
    ) -> Result<Stage<'g>> {
        self.placed_stage(kind, settings, inputs[0].1.is_empty(), inputs)
    }

    /// Like [`stage`](Self::stage). With `has_one_key`, it runs in the first task of a cluster.
    pub(super) fn placed_stage(
        &mut self,
        kind: &str,
        settings: &impl Serialize,
        has_one_key: bool,
        inputs: Vec<(Flow<'g>, &[Id], &[Id])>,
    ) -> Result<Stage<'g>> {
        let name = format!("{}.sql-{}-{kind}", self.view, self.states.len() + 1);
        let layouts = inputs
            .iter()
            .map(|(flow, key, row)| (&flow.facts.definition, self.columns.meanings(key), self.columns.meanings(row)));
        let definition = digest(&(kind, settings, Vec::from_iter(layouts)));
        self.states.push(definition);
        let key = Some(self.columns.names(inputs[0].1)).filter(|key| !key.is_empty());
        self.explanation.push(key.map_or_else(|| name.clone(), |key| format!("{name}, by {key},")));
        let is_windowed = (0..inputs[0].1.len()).any(|at| {
            let distance = |(flow, key, _): &(Flow<'g>, &[Id], _)| {
                flow.facts.bounds.iter().find(|bound| bound.0 == key[at]).map(|bound| bound.1)
            };
            inputs.iter().all(|input| distance(input).is_some() && distance(input) == distance(&inputs[0]))
        });
        let places = Vec::from_iter(inputs.iter().map(|(flow, key, _)| (&flow.facts.place, *key)));
        let (place, routes) =
            Route::of_step(&inputs[0].0.edge.graph(), &name, self.must_gather || has_one_key, &places);
        let facts = Facts {
            only_appends: is_windowed,
            place,
            endless: inputs.iter().filter(|_| is_windowed).find_map(|input| input.0.facts.endless.clone()),
            definition: [definition].into(),
            bounds: inputs.iter().filter(|_| is_windowed).flat_map(|input| input.0.facts.bounds.clone()).collect(),
            distinct_in: None,
        };
        let (is_join, only_appends) = (inputs.len() > 1, inputs.iter().all(|input| input.0.facts.only_appends));
        let mut stage = Stage { name, inputs: Vec::new(), only_appends, is_windowed, facts };
        for (side, ((flow, key, row), route)) in (0..).zip(inputs.into_iter().zip(routes)) {
            let split = Split {
                key: flow.positions(key),
                row: flow.positions(row),
                side: is_join.then_some(side),
                summarized: None,
            };
            // A type that cannot be stored is refused now.
            split.apply(Chunk {
                rows: RecordBatch::new_empty(self.columns.schema(&flow.columns)),
                weights: Vec::new(),
            })?;
            stage.inputs.push((flow.edge, split, route));
        }
        Ok(stage)
    }

    fn flow(&self, changes: DStream<'g, Change>, columns: Vec<Id>, facts: Facts) -> Flow<'g> {
        let schema = self.columns.schema(&columns);
        Flow {
            edge: Edge::of_records(changes, move |changes| Chunk::of(&schema, &changes).map_err(failed)),
            columns,
            facts,
        }
    }

    fn run(
        &mut self,
        mut stage: Stage<'g>,
        (operator, kept): (impl Operator, &str),
        columns: Vec<Id>,
    ) -> Result<Flow<'g>> {
        if stage.is_windowed {
            return self.run_by_window(stage, operator, columns);
        }
        self.keeps(kept);
        Ok(self.flow(with_collection(stage.by_key(), &stage.name, operator), columns, stage.facts))
    }

    pub(super) fn aggregate(&mut self, input: &Node, aggregate: &Aggregate, needed: &Ids) -> Result<Flow<'g>> {
        let mut calls = Vec::from_iter(aggregate.calls.iter().copied().filter(|call| needed.contains(&call.0)));
        calls.sort_by_key(|call| self.columns.place(call.0));
        let (results, calls, arguments): (Vec<_>, Vec<_>, Vec<_>) = calls.into_iter().collect();
        let (keys, mut groups) = (self.columns.sorted(aggregate.keys.clone()), Groups { calls, only_appends: true });
        let collected = Vec::from_iter(aggregate.collected.iter().filter(|call| needed.contains(&call.0)));
        if !collected.is_empty() {
            return self.collect(input, keys, (groups, [&arguments, &results]), &collected);
        }
        let flow = match grouped_window(input, &keys) {
            Some((window, others))
                if !groups.needs_collection() && !window.bounds.iter().any(|bound| arguments.contains(bound)) =>
            {
                return self.fold(&input.inputs[0], window, groups, [&others, &arguments, &results]);
            }
            _ => self.grouped(input, &keys, &arguments)?,
        };
        groups.only_appends = flow.facts.only_appends;
        let mut stage = self.stage("groups", &groups.calls, vec![(flow, &keys, &arguments)])?;
        stage.facts.only_appends |= groups.only_appends && groups.calls.is_empty();
        let columns = [&keys[..], &results].concat();
        (stage.facts.distinct_in, stage.facts.endless) = (Some(columns.clone()), None);
        if stage.is_windowed {
            return self.run_by_window(stage, groups, columns);
        }
        self.keeps(if groups.needs_collection() {
            "the totals and the different values of each group"
        } else {
            "the totals of each group"
        });
        stage.inputs[0].1.summarized = Some(Arc::new(groups.clone()));
        let rows = if keys.is_empty() { stage.by_key().beginning_with(Keyed::default()) } else { stage.by_key() };
        let changes = if groups.needs_collection() {
            with_collection(rows, &stage.name, groups)
        } else {
            with_totals(rows, &stage.name, groups)
        };
        Ok(self.flow(changes, columns, stage.facts))
    }

    /// Returns the rows that an aggregate reads.
    fn grouped(&mut self, input: &Node, keys: &[Id], arguments: &[Id]) -> Result<Flow<'g>> {
        let used = keys.iter().chain(arguments).copied().collect();
        match grouped_window(input, keys) {
            Some((window, others)) => self.hold(&input.inputs[0], window, Some(&others), &used),
            None => self.lower(input, &used),
        }
    }

    /// Like [`aggregate`](Self::aggregate), with calls that need all rows. They get them in the order of their times.
    fn collect(
        &mut self,
        input: &Node,
        mut keys: Vec<Id>,
        (groups, [arguments, results]): (Groups, [&[Id]; 2]),
        calls: &[&(Id, Expr)],
    ) -> Result<Flow<'g>> {
        let window = grouped_window(input, &keys).map(|(window, _)| window);
        // A session that is named by its start has one end too.
        keys.extend(window.map(|window| window.bounds[1]).filter(|end| !keys.contains(end)));
        let (more, calls): (Vec<_>, Vec<_>) = calls.iter().map(|(id, call)| (*id, call)).unzip();
        let time = window.map(|window| window.time);
        let read = self.columns.sorted(calls.iter().flat_map(|call| ids_in(call)).filter(|id| Some(*id) != time));
        let read = Vec::from_iter(time.into_iter().chain(read));
        let row = [arguments, &read].concat();
        let flow = self.grouped(input, &keys, &row)?;
        let mut stage =
            self.stage("groups", &(&groups.calls, self.columns.meanings(&more)), vec![(flow, &keys, &row)])?;
        if !stage.is_windowed {
            return unsupported(format!(
                "`{}` without a bound of a window in `group by`. There it has count, sum, avg, min, max, bool_and and bool_or",
                if let Expr::AggregateFunction(call) = calls[0] { call.func.name() } else { "this aggregate" }
            ));
        }
        stage.facts.endless = None;
        let operator = Collected::new(groups, self.columns.schema(&read), &calls)?;
        self.run_by_window(stage, operator, [&keys[..], results, &more].concat())
    }

    pub(super) fn top(&mut self, input: &Node, top: &Top, needed: &Ids) -> Result<Flow<'g>> {
        let Some(limit) = top.limit.filter(|limit| *limit <= MAX_TOP) else {
            return unsupported(format!(
                "`row_number()` without a condition such as `<= 10`, or a limit above {MAX_TOP}"
            ));
        };
        let (sorted_by, order): (Vec<_>, Vec<_>) = top.order.iter().copied().unzip();
        let key = self.columns.sorted(top.partition.clone());
        let rest = self.columns.sorted(needed.iter().copied().filter(|id| *id != top.number && !key.contains(id)));
        let row = [&sorted_by[..], &rest].concat();
        let flow = self.lower(input, &key.iter().chain(&row).copied().collect())?;
        let number = Vec::from_iter(needed.get(&top.number).copied());
        // The order of `distinct on` begins with its keys.
        let within = Vec::from_iter(top.order.iter().copied().skip_while(|(id, _)| key.contains(id)));
        let is_by_time = matches!(flow.edge, Edge::Timed(_)) && self.columns.time_of(&within).is_some();
        if self.must_append && is_by_time && !flow.facts.bounds.iter().any(|(bound, _)| key.contains(bound)) {
            return self.first_rows(flow, (&within, limit), [&key, &rest, &number]);
        }
        let kept = if flow.facts.only_appends { "the first rows of each partition" } else { "all rows" };
        let operator =
            top::Top { order, limit, is_numbered: !number.is_empty(), only_appends: flow.facts.only_appends };
        let mut stage = self.stage("top", &(&operator.order, limit), vec![(flow, &key, &row)])?;
        let columns = [key, rest, number].concat();
        stage.facts.distinct_in = Some(columns.iter().copied().filter(|id| limit > 1 || *id != top.number).collect());
        self.run(stage, (operator, kept), columns)
    }

    pub(super) fn join(&mut self, inputs: &[Node], join: &Join, needed: &Ids) -> Result<Flow<'g>> {
        let has_single_row = inputs.iter().any(|input| input.is_unique(Ids::new(), self.columns));
        let asks_for_any = join.kind == Kind::Mark && join.others.is_empty();
        if join.on.is_empty() && !has_single_row && !asks_for_any {
            return unsupported("a join without an equality between its sides");
        }
        let mut on = join.on.clone();
        on.sort_by_key(|(pair, _)| pair.map(|id| self.columns.place(id)));
        let own: Ids = join.others.iter().flat_map(ids_in).collect();
        let keys = [0, 1].map(|side| Vec::from_iter(on.iter().map(|(pair, _)| pair[side])));
        let rows = [0, 1].map(|side| self.columns.sorted(&(needed | &own) & &inputs[side].columns()));
        let mut sides = Vec::new();
        for ((input, key), row) in inputs.iter().zip(&keys).zip(&rows) {
            sides.push((self.lower(input, &key.iter().chain(row).copied().collect())?, &key[..], &row[..]));
        }
        // An inner join tests its pairs afterwards, many at a time.
        let (within, after) = join.others.split_at(if join.kind == Kind::Inner { 0 } else { join.others.len() });
        let test = (!within.is_empty()).then(|| self.test(within, &rows.concat())).transpose()?;
        let operator = join::Join {
            kind: join.kind,
            widths: [rows[0].len(), rows[1].len()],
            nulls_match: on.iter().map(|on| on.1).collect(),
            test,
        };

        let [left, right] = [0, 1].map(|side| sides[side].0.facts.clone());
        let has_times = join.kind != Kind::Full && sides.iter().all(|side| matches!(side.0.edge, Edge::Timed(_)));
        let columns = [&rows[0][..], if join.mark.is_some() { join.mark.as_slice() } else { &rows[1] }].concat();
        let mut stage = self.stage("join", &(join.kind, &operator.nulls_match, self.meanings_of(within)?), sides)?;
        // The left key of a row without a left side is null.
        if let (Kind::Full, Place::ByKey(columns)) = (join.kind, &mut stage.facts.place) {
            columns.clear();
        }
        if let Some(stream) = left.endless.or(right.endless).filter(|_| !stage.is_windowed) {
            if let Some(interval) = join.interval(inputs, self.columns).filter(|_| has_times) {
                let place =
                    |side: usize| keys[side].iter().chain(&rows[side]).position(|id| *id == interval.times[side]);
                let places = [0, 1].map(|side| place(side).expect("a join keeps the columns of its conditions"));
                stage.facts = Facts { only_appends: true, endless: Some(stream), ..stage.facts };
                let pairs = self.join_within(stage, operator, (interval, places), columns)?;
                return self.filter(pairs, after);
            }
            return plan_err!(
                "a join would keep all rows of the stream `{stream}` for ever. Ask for that with retain_forever(\"{stream}\"), bound the \
                 distance of both event times on both sides, or join windows or aggregates of it. To look up a row of a table for each record, write `for system_time as of`"
            );
        }
        stage.facts.only_appends |= join.kind == Kind::Inner && left.only_appends && right.only_appends;
        // A bound that can be null names no window.
        stage.facts.bounds.retain(|bound| !join.kind.keeps(usize::from(left.bounds.contains(bound))));
        let pairs = self.run(stage, (operator, "all rows of both sides"), columns)?;
        self.filter(pairs, after)
    }

    pub(super) fn test(&self, conditions: &[Expr], columns: &[Id]) -> Result<join::Test> {
        let schema = self.columns.schema(columns);
        let condition = Formula::all(conditions, schema.clone())?;
        Ok(Box::new(move |pairs| {
            let passed = condition.values(&arrays::to_batch(&schema, pairs.iter().map(|pair| &**pair))?)?;
            Ok(passed.as_boolean().iter().map(|passed| passed == Some(true)).collect())
        }))
    }
}

/// Returns the window whose bounds are among the keys of an aggregate, and the other keys.
fn grouped_window<'n>(input: &'n Node, keys: &[Id]) -> Option<(&'n Window, Vec<Id>)> {
    let Step::Window(window) = &input.step else { return None };
    let others = Vec::from_iter(keys.iter().copied().filter(|key| !window.bounds.contains(key)));
    let fits = others.len() < keys.len() && window.partition.as_ref().is_none_or(|partition| *partition == others);
    fits.then_some((window, others))
}

fn with_collection<'g, O: Operator>(rows: DStream<'g, Keyed>, name: &str, operator: O) -> DStream<'g, Change> {
    let apply = move |_, key: &Row, changes, entries: &mut SortedMap<Row, O::Entry>| {
        or_fail(operator.apply(key, changes, entries))
    };
    rows.group_by_key().map_with_collection(name, apply).hidden()
}

fn with_totals<'g>(rows: DStream<'g, Keyed>, name: &str, groups: Groups) -> DStream<'g, Change> {
    let changes = rows.group_by_key().map_with_state(name, move |_, key, changes, state: &mut State<'_, Totals>| {
        let (changes, before) = (changes?, state.get_mut().map(std::mem::take));
        let (totals, changes) = or_fail(groups.update(key, &changes, before, &mut BTreeMap::new()));
        match totals {
            Some(totals) => state.update(totals),
            None => state.remove(),
        }
        Some(changes)
    });
    changes.hidden().flat_map(|changes| changes.into_iter().flatten())
}
