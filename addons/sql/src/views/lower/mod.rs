//! Builds the operators of a plan. Each step keeps only the columns that later ones need.
//!
//! This file has the steps without state. `stateful` has the others, and `windows`, `ordered` and `look_ups` those over event time.
//! `routes` spreads them over the tasks of a cluster.

mod look_ups;
mod ordered;
mod routes;
mod stateful;
mod windows;

use std::collections::BTreeSet;
use std::rc::Rc;

use datafusion::arrow::array::{Array, AsArray, UInt32Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result;

use datafusion::logical_expr::Expr;

use super::arrays;
use super::edge::{Chunk, Edge};
use super::formula::Formula;
use super::plan::columns::{Columns, Id, Ids, column, digest, ids_in};
use super::plan::{Node, Step};
use super::table_rows::TableRows;

pub(super) use routes::{Place, Route};
pub(super) use stateful::or_fail;

/// The changes of a step's result.
#[derive(Clone)]
pub(super) struct Flow<'g> {
    pub(super) edge: Edge<'g>,
    pub(super) columns: Vec<Id>,
    pub(super) facts: Facts,
}

#[derive(Clone, Default)]
pub(super) struct Facts {
    pub(super) only_appends: bool,
    pub(super) place: Place,
    /// A stream whose rows these are, and that a join may not keep.
    pub(super) endless: Option<String>,
    /// Digests of everything that decides which rows there are.
    pub(super) definition: BTreeSet<u64>,
    /// The columns that name a closed window, each with its distance to the end in ms. All rows of a window come together.
    pub(super) bounds: Vec<(Id, u64)>,
    /// Columns in which any two changes of a batch differ.
    pub(super) distinct_in: Option<Vec<Id>>,
}

impl Flow<'_> {
    fn positions(&self, ids: &[Id]) -> Vec<usize> {
        ids.iter()
            .map(|id| self.columns.iter().position(|own| own == id).expect("a step keeps the columns that are needed"))
            .collect()
    }
}

pub(super) struct Lowering<'a, 'g> {
    pub(super) view: &'a str,

    pub(super) columns: &'a Columns,
    /// For each input, a handle for each step that reads it.
    pub(super) inputs: Vec<Vec<(Edge<'g>, Facts)>>,
    /// For each input, its rows if it is a table that can be searched.
    pub(super) tables: Vec<Option<(Rc<dyn TableRows<'g> + 'g>, Facts)>>,
    /// The steps that follow need rows that never change.
    pub(super) must_append: bool,
    /// All steps run in the first task of a cluster.
    pub(super) must_gather: bool,
    /// The definition of each state so far.
    pub(super) states: Vec<u64>,
    /// A line for each state so far.
    pub(super) explanation: Vec<String>,
    /// The inputs and the positions of the columns that are needed.
    pub(super) read: BTreeSet<(usize, usize)>,
}

impl<'a, 'g> Lowering<'a, 'g> {
    pub(super) fn new(view: &'a str, columns: &'a Columns) -> Self {
        let (inputs, tables, states, explanation, read) = Default::default();
        Lowering { view, columns, inputs, tables, must_append: false, must_gather: false, states, explanation, read }
    }

    /// Says what the newest stage stores.
    fn keeps(&mut self, what: &str) {
        self.explanation.last_mut().into_iter().for_each(|line| line.extend([" keeps ", what]));
    }

    /// Like [`lower`](Self::lower), for a step that takes no changes.
    fn appending(&mut self, node: &Node, needed: &Ids) -> Result<Flow<'g>> {
        let before = std::mem::replace(&mut self.must_append, true);
        let flow = self.lower(node, needed);
        self.must_append = before;
        flow
    }

    /// Returns a flow with exactly these columns.
    pub(super) fn select(&mut self, node: &Node, ids: &[Id]) -> Result<Flow<'g>> {
        let flow = self.lower(node, &ids.iter().copied().collect())?;
        self.pick(flow, ids)
    }

    fn pick(&self, flow: Flow<'g>, ids: &[Id]) -> Result<Flow<'g>> {
        self.project(flow, ids.iter().map(|id| (*id, column(*id))).collect())
    }

    /// Returns a flow with at least those of the `needed` columns that the step has.
    fn lower(&mut self, node: &Node, needed: &Ids) -> Result<Flow<'g>> {
        let needed = &(needed & &node.columns());
        match &node.step {
            Step::Scan { input, columns, .. } => {
                let (edge, facts) = self.inputs[*input].pop().expect("each scan has a handle");
                self.read.extend((0..columns.len()).filter(|at| needed.contains(&columns[*at])).map(|at| (*input, at)));
                let (flow, columns) =
                    (Flow { edge, columns: columns.clone(), facts }, Vec::from_iter(needed.iter().copied()));
                let (positions, schema) = (flow.positions(&columns), self.columns.schema(&columns));
                let edge = flow.edge.map_and_join(move |Chunk { rows, weights }| {
                    let values = positions
                        .iter()
                        .zip(schema.fields())
                        .map(|(at, field)| arrays::cast(rows.column(*at), field.data_type()));
                    Ok(Chunk { rows: arrays::batch(&schema, values.collect::<Result<_>>()?, weights.len())?, weights })
                });
                Ok(Flow { edge, columns, facts: flow.facts })
            }
            Step::Compute(computed) => {
                let value = |id: &Id| computed.iter().find(|(own, _)| own == id).cloned().unwrap_or((*id, column(*id)));
                let values = Vec::from_iter(needed.iter().map(value));
                let flow =
                    self.lower(&node.inputs[0], &values.iter().flat_map(|(_, value)| ids_in(value)).collect())?;
                self.project(flow, values)
            }
            Step::Filter(_) => {
                let (mut input, mut conditions) = (node, Vec::new());
                while let Step::Filter(condition) = &input.step {
                    conditions.insert(0, condition.clone());
                    input = &input.inputs[0];
                }
                let flow = self.lower(input, &(needed | &conditions.iter().flat_map(ids_in).collect()))?;
                self.filter(flow, &conditions)
            }
            Step::Unnest { list, element } => {
                let flow = self.lower(&node.inputs[0], &(needed | &[*list].into()))?;
                Ok(self.unnest(flow, *list, *element))
            }
            Step::Union(columns) => self.union(&node.inputs, columns, needed),
            Step::Aggregate(aggregate) => self.aggregate(&node.inputs[0], aggregate, needed),
            Step::Join(join) => self.join(&node.inputs, join, needed),
            Step::LookUp(look_up) => self.look_up(&node.inputs[0], look_up, needed),
            Step::Top(top) => self.top(&node.inputs[0], top, needed),
            Step::Over(over) => self.over(&node.inputs[0], over, needed),
            Step::Pattern(pattern) => self.pattern(&node.inputs[0], pattern),
            Step::Window(window) => self.hold(&node.inputs[0], window, window.partition.as_deref(), needed),
        }
    }

    fn project(&self, flow: Flow<'g>, values: Vec<(Id, Expr)>) -> Result<Flow<'g>> {
        let formulas = values
            .iter()
            .map(|(_, value)| Formula::new(value, self.columns.schema(&flow.columns)))
            .collect::<Result<Vec<_>>>()?;
        let columns = Vec::from_iter(values.iter().map(|(id, _)| *id));
        let schema = self.columns.schema(&columns);
        let edge = flow.edge.map(move |Chunk { rows, weights }| {
            let values = formulas.iter().map(|formula| formula.values(&rows)).collect::<Result<_>>()?;
            Ok(Chunk { rows: arrays::batch(&schema, values, weights.len())?, weights })
        });
        Ok(Flow { edge, columns, facts: flow.facts })
    }

    fn filter(&self, mut flow: Flow<'g>, conditions: &[Expr]) -> Result<Flow<'g>> {
        if conditions.is_empty() {
            return Ok(flow);
        }
        flow.facts.definition.extend(self.meanings_of(conditions)?);
        let condition = Formula::all(conditions, self.columns.schema(&flow.columns))?;
        Ok(Flow { edge: flow.edge.map(move |chunk| condition.filter(chunk)), ..flow })
    }

    fn meanings_of(&self, conditions: &[Expr]) -> Result<BTreeSet<u64>> {
        conditions.iter().map(|condition| self.columns.meaning_of(condition)).collect()
    }

    fn unnest(&self, mut flow: Flow<'g>, list: Id, element: Id) -> Flow<'g> {
        flow.facts.definition = [digest(&(&flow.facts.definition, self.columns.meanings(&[element])))].into();
        flow.facts.distinct_in = None;
        flow.columns.push(element);
        let (at, schema) = (flow.positions(&[list])[0], self.columns.schema(&flow.columns));
        let of = DataType::List(self.columns.field(element).clone());
        let edge = flow.edge.map(move |chunk| {
            let lists = arrays::cast(chunk.rows.column(at), &of)?;
            let lists = lists.as_list::<i32>();
            let ranges = (0..lists.len())
                .filter(|row| lists.is_valid(*row))
                .map(|row| (row, lists.offsets()[row]..lists.offsets()[row + 1]));
            let (owners, elements): (Vec<_>, Vec<_>) =
                ranges.flat_map(|(row, range)| range.map(move |at| (row, at as u32))).unzip();
            let Chunk { rows, weights } = chunk.take(owners.into_iter())?;
            let columns = [rows.columns(), &[take(lists.values(), &UInt32Array::from(elements), None)?]].concat();
            Ok(Chunk { rows: arrays::batch(&schema, columns, weights.len())?, weights })
        });
        Flow { edge, ..flow }
    }

    fn union(&mut self, inputs: &[Node], columns: &[(Id, Vec<Id>)], needed: &Ids) -> Result<Flow<'g>> {
        let mut flows = Vec::new();
        for (at, input) in inputs.iter().enumerate() {
            let own = columns.iter().filter(|(id, _)| needed.contains(id)).map(|(id, parts)| (*id, parts[at]));
            let flow = self.lower(input, &own.clone().map(|(_, part)| part).collect())?;
            flows.push(self.project(flow, own.map(|(id, part)| (id, column(part))).collect())?);
        }
        let unite = |one: Flow<'g>, other: Flow<'g>| Flow {
            edge: one.edge.union(other.edge),
            columns: one.columns,
            facts: Facts {
                only_appends: one.facts.only_appends && other.facts.only_appends,
                place: if one.facts.place == other.facts.place && one.facts.place == Place::First {
                    Place::First
                } else {
                    Place::Any
                },
                endless: one.facts.endless.or(other.facts.endless),
                definition: [digest(&("union", one.facts.definition, other.facts.definition))].into(),
                bounds: Vec::new(),
                distinct_in: None,
            },
        };
        Ok(flows.into_iter().reduce(unite).expect("a union has inputs"))
    }
}
