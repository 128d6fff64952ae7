//! [`PlannedView`]: a query that has no operators yet, because they depend on the form of its result.

use std::rc::Rc;

use datafusion::arrow::datatypes::SchemaRef;
use millpond::extend::GraphTasks;
use millpond::{Error, Result};

use super::edge::Edge;
use super::lower::{Facts, Lowering};
use super::plan::columns::{Columns, Id};
use super::plan::translate::Order;
use super::plan::{Node, Step};
use super::table_rows::TableRows;
use super::view::{Explain, UntypedView, key_counts};
use crate::engine::refused;

/// An input of a view.
pub(super) struct Read<'g> {
    pub(super) edge: Edge<'g>,
    pub(super) facts: Facts,
    pub(super) table: Option<Rc<dyn TableRows<'g> + 'g>>,
}

/// A [`View`](super::View) with columns in place of records.
pub struct PlannedView<'g> {
    pub(super) name: String,
    pub(super) schema: SchemaRef,
    pub(super) key: Option<Vec<usize>>,
    pub(super) inputs: Vec<Read<'g>>,
    pub(super) node: Node,
    /// The columns of the result.
    pub(super) ids: Vec<Id>,
    pub(super) order: Order,
    pub(super) columns: Columns,
    pub(super) explain: Option<Explain<'g>>,
}

impl<'g> PlannedView<'g> {
    /// Declares the columns that tell its rows apart.
    pub fn key(self, names: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        let position = |name: &str| {
            let missing = format!("view `{}`: its result has no column `{name}` for the key", self.name);
            self.schema.index_of(name).map_err(|_| Error::configuration(missing))
        };
        let key = Some(names.into_iter().map(|name| position(name.as_ref())).collect::<Result<_>>()?);
        Ok(PlannedView { key, ..self })
    }

    /// Calls `show` with a line for each operator that keeps state, once they are built.
    pub fn explain(self, show: impl FnOnce(&str) + 'g) -> Self {
        PlannedView { explain: Some(Box::new(show)), ..self }
    }

    /// Builds the operators for a table or for changes.
    pub fn changing(self) -> Result<UntypedView<'g>> {
        self.lower(false)
    }

    /// Builds the operators for a stream. A top by event time then waits until its rows are certain.
    pub fn appending(self) -> Result<UntypedView<'g>> {
        self.lower(true)
    }

    fn lower(self, must_append: bool) -> Result<UntypedView<'g>> {
        let PlannedView { name, schema, key, inputs, node, ids, order, columns, explain } = self;
        // A single task has not counted the copies of its rows, which a table needs whose rows move between tasks.
        let can_move = |key: &[usize]| !node.is_steady(key.iter().map(|at| ids[*at]).collect(), &columns);
        let inherits = |part: &str| inputs.iter().any(|input| input.edge.graph().inherits_undivided(part));
        let must_gather = inherits(&name) && !inherits(&key_counts(&name)) && key.as_deref().is_some_and(can_move);
        let mut lowering = Lowering { must_append, must_gather, ..Lowering::new(&name, &columns) };
        for (at, Read { edge, facts, table }) in inputs.into_iter().enumerate() {
            let scans = node.count(&|step| matches!(step, Step::Scan { input, .. } if *input == at));
            lowering.tables.push(table.zip(Some(facts.clone())));
            lowering.inputs.push(vec![(edge, facts); scans]);
        }
        let reads_streams = lowering.inputs.iter().flatten().any(|(_, facts)| facts.only_appends);
        // A further column would change what these steps have stored.
        let stores = |step: &Step| matches!(step, Step::Aggregate(_) | Step::Join(_) | Step::Top(_) | Step::Window(_));
        let hidden = order.iter().map(|(id, _)| *id).filter(|id| !ids.contains(id) && node.count(&stores) == 0);
        let flow = lowering.select(&node, &Vec::from_iter(ids.iter().copied().chain(hidden)));
        let flow = flow.map_err(|error| refused(error).context(format!("view `{name}`")))?;
        let Lowering { states, explanation, read, .. } = lowering;
        Ok(UntypedView {
            name,
            schema,
            key,
            flow,
            order,
            node,
            columns,
            states,
            explanation,
            explain,
            reads_streams,
            must_gather,
            read,
        })
    }
}
