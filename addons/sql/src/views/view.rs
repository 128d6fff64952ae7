//! [`View`]: the result of a query as a table, a stream of new rows, or a stream of changes.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, NullArray, RecordBatch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::exec_err;
use millpond::event::EventStream;
use millpond::extend::incidents::Incident;
use millpond::extend::incidents::Incidents;
use millpond::rdd::{Key, Value};
use millpond::{DStream, Error, MaterializedTable, Result, State};
use serde::de::DeserializeOwned;

use super::arrays;
use super::edge::{Chunk, Edge, Split};
use super::keys::counted;
use super::lower::{Flow, Lowering, Place, Route, or_fail};
use super::plan::Node;
use super::plan::columns::{Columns, Id, digest};
use super::plan::translate::Order;
use super::planned::PlannedView;
use super::row::{self, Change, Row, VERSION};
use crate::engine::{CHUNK_ROWS, external, failed, refused};
use crate::records::{Input, Mapping};
use millpond::extend::DerivedTable;
use millpond::extend::GraphTasks;
use millpond::extend::StreamPieces;
use millpond::extend::ViewChanges;

/// A planned query whose rows are of type `T`. [`Views::view`](crate::Views::view) creates it, and has an example.
#[must_use = "choose the form of the result: table, stream or weighted"]
pub struct View<'g, T> {
    untyped: PlannedView<'g>,
    mapping: Mapping,
    rows: PhantomData<fn() -> T>,
}

impl<T> fmt::Debug for View<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "View({})", self.untyped.name)
    }
}

impl<'g, T: DeserializeOwned + Send + 'static> View<'g, T> {
    pub(super) fn of(untyped: PlannedView<'g>) -> Result<Self> {
        let mapping =
            Mapping::new::<T>(&untyped.schema).map_err(|error| error.context(format!("view `{}`", untyped.name)))?;
        Ok(View { untyped, mapping, rows: PhantomData })
    }

    /// Names the columns that make the key of the [`table`](Self::table). Unless the query makes them unique, the view checks that
    /// they are, and two rows with one key fail the batch.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if the result has no such column.
    pub fn key(self, columns: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self> {
        Ok(View { untyped: self.untyped.key(columns)?, ..self })
    }

    /// Calls `show` with a line for each operator of the view that keeps state, when you choose the form of the result.
    pub fn explain(self, show: impl FnOnce(&str) + 'g) -> Self {
        View { untyped: self.untyped.explain(show), ..self }
    }

    /// Returns the result as a table with the name of the view, which you can serve, mirror or join.
    ///
    /// Its key has the first columns of the result that are unique, such as those of `group by`. A total has the key `()`.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if the result has no key, or if that does not fit `K`.
    pub fn table<K: Key>(self) -> Result<MaterializedTable<'g, K, T>>
    where
        T: Value,
    {
        let View { untyped, mapping, .. } = self;
        let untyped = untyped.changing()?;
        let key = untyped.key_columns()?.to_vec();
        let keys = key_of(&RecordBatch::new_empty(untyped.schema()), &key)
            .and_then(|empty| Mapping::new::<K>(empty.schema_ref()));
        let keys = keys.map_err(|error| untyped.at(error.context("its key")))?;
        let of_key = Vec::from_iter(keys.positions().iter().filter_map(|at| key.get(*at).copied()));
        if of_key.len() < key.len() {
            return Err(untyped.at(Error::configuration(format!(
                "its key has {} columns. Give its type a field for each",
                key.len()
            ))));
        }
        let names = Input::of::<T>()?.schema();
        let fields =
            names.fields().iter().map(|field| field.name().clone()).zip(mapping.positions().iter().copied()).collect();
        UntypedView { key: Some(of_key), ..untyped }.table(fields, move |rows| {
            Ok(keys
                .to_records::<K>(&[key_of(&rows, &key)?])?
                .into_iter()
                .zip(mapping.to_records::<T>(&[rows])?)
                .collect())
        })
    }

    /// Returns each row once, if rows never change or leave. That holds for filters and inner joins of streams, and for windows.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if rows can change.
    pub fn stream(self) -> Result<DStream<'g, T>> {
        Ok(self
            .untyped
            .appending()?
            .stream()?
            .try_map(move |rows| self.mapping.to_records::<T>(&[rows]))
            .flat_map(|records| records))
    }

    /// Like [`stream`](Self::stream), with the event time of each row, so that windows and other views by time can follow.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if rows can change, or have no event time.
    pub fn events(self) -> Result<EventStream<'g, T>> {
        self.untyped.appending()?.events(move |rows| self.mapping.to_records::<T>(&[rows]))
    }

    /// Returns the changes of each batch: a row, and how many copies of it have come. For a row that has left, that is negative.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if a column has a type that views cannot compare.
    pub fn weighted(self) -> Result<DStream<'g, (T, i64)>> {
        let changes = move |Chunk { rows, weights }| {
            self.mapping.to_records::<T>(&[rows]).map(|rows| rows.into_iter().zip(weights))
        };
        Ok(self.untyped.changing()?.weighted()?.try_map(changes).flat_map(|changes| changes))
    }
}

/// Returns the columns of the result, with their names.
fn renamed(schema: &SchemaRef, Chunk { rows, weights }: Chunk) -> datafusion::error::Result<Chunk> {
    let columns = rows.columns()[..schema.fields().len()].to_vec();
    Ok(Chunk { rows: arrays::batch(schema, columns, weights.len())?, weights })
}

/// The key of a total is one column for `()`.
fn key_of(rows: &RecordBatch, key: &[usize]) -> Result<RecordBatch> {
    let unit = || {
        RecordBatch::try_from_iter_with_nullable([("()", Arc::new(NullArray::new(rows.num_rows())) as ArrayRef, true)])
    };
    if key.is_empty() { unit() } else { rows.project(key) }.map_err(failed)
}

pub(super) type Explain<'g> = Box<dyn FnOnce(&str) + 'g>;

/// A [`PlannedView`] that has its operators.
pub struct UntypedView<'g> {
    pub(super) name: String,
    pub(super) schema: SchemaRef,
    pub(super) key: Option<Vec<usize>>,
    /// Columns that only `order` needs follow those of the result.
    pub(super) flow: Flow<'g>,
    pub(super) order: Order,
    pub(super) node: Node,
    pub(super) columns: Columns,
    pub(super) states: Vec<u64>,
    pub(super) explanation: Vec<String>,
    pub(super) explain: Option<Explain<'g>>,
    pub(super) reads_streams: bool,
    pub(super) must_gather: bool,
    pub(super) read: BTreeSet<(usize, usize)>,
}

impl<'g> UntypedView<'g> {
    /// Returns its columns.
    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// Returns whether the result depends on a column of an input. Both are given by their positions.
    pub fn reads(&self, input: usize, column: usize) -> bool {
        self.read.contains(&(input, column))
    }

    /// Returns whether it never changes or removes a row.
    pub fn only_appends(&self) -> bool {
        self.flow.facts.only_appends
    }

    /// Returns the places of the columns that tell its rows apart.
    pub fn key_columns(&self) -> Result<&[usize]> {
        let what = "a table needs a key, and no columns of the result are known to be unique. Select those of `group by`, the `key` of \
                    a table or the `row_number()`; or name some with `key`; or take the changes with `weighted`";
        self.key.as_deref().ok_or_else(|| self.at(Error::configuration(what)))
    }

    /// Refuses rows that can change, and brings the others into the order that the query asks for.
    fn in_order(mut self) -> Result<Self> {
        if !self.only_appends() {
            return Err(self.at(Error::configuration(
                "its rows can change or leave, so they are no stream. Take them with `table` or `weighted`",
            )));
        }
        if self.order.is_empty() {
            return Ok(self);
        }
        if self.columns.time_of(&self.order).is_none() || !matches!(self.flow.edge, Edge::Timed(_)) {
            let what = "a stream can only be sorted by its event time, ascending. Remove `order by`, or add a `limit`";
            return Err(self.at(Error::configuration(what)));
        }
        if self.order.iter().any(|(id, _)| !self.flow.columns.contains(id)) {
            return Err(self.at(Error::configuration("`order by` names a column that its result lacks. Select it")));
        }
        let (view, columns, states) = (&*self.name, &self.columns, self.states.clone());
        let mut lowering = Lowering { states, ..Lowering::new(view, columns) };
        let sorted = lowering.sort(self.flow, &self.order);
        let Flow { edge, columns, facts } = sorted.map_err(|error| refused(error).context(format!("view `{view}`")))?;
        // The order has an entry of its own, so that a view can get one and keep its other state.
        let order = format!("the order {:016x} in layout {VERSION}", digest(&lowering.states.last()));
        self.explanation.extend(lowering.explanation);
        self.flow = Flow { edge: edge.named(&format!("{view}.sql-order"), &order), columns, facts };
        Ok(self)
    }

    /// Returns the rows of a view that only appends, with their event times. `convert` returns one record for each row.
    pub fn events<T: Send + 'static>(
        self,
        convert: impl Fn(RecordBatch) -> Result<Vec<T>> + Send + Sync + 'static,
    ) -> Result<EventStream<'g, T>> {
        let (schema, what) =
            (self.schema(), "its rows have no event time. Call event_time on each stream that it reads");
        let missing = self.at(Error::configuration(what));
        let mut view = self.in_order()?;
        view.explain();
        let (name, query) = view.definition(None);
        let events = view.flow.edge.named(&name, &query).events(move |chunk| {
            let Chunk { rows, weights } = renamed(&schema, chunk)?;
            Ok(convert(rows).map_err(external)?.into_iter().zip(weights).collect())
        });
        events.ok_or(missing)
    }

    /// Returns the rows of a view that only appends.
    pub fn stream(self) -> Result<DStream<'g, RecordBatch>> {
        let copies = |chunk: Chunk| {
            let mut rows = chunk
                .weights
                .clone()
                .into_iter()
                .enumerate()
                .flat_map(|(at, copies)| std::iter::repeat_n(at, copies as usize))
                .peekable();
            std::iter::from_fn(move || {
                rows.peek()
                    .is_some()
                    .then(|| chunk.take(rows.by_ref().take(CHUNK_ROWS)).map(|chunk| vec![chunk.rows]).map_err(failed))
            })
        };
        Ok(self.in_order()?.weighted()?.try_map_pieces(move |chunks| chunks.into_iter().flat_map(copies)))
    }

    /// Returns its changes, each with a weight.
    pub fn weighted(self) -> Result<DStream<'g, Chunk>> {
        let (schema, all) = (self.schema(), Vec::from_iter(0..self.schema.fields().len()));
        let named = move |schema: SchemaRef| move |chunk| renamed(&schema, chunk);
        if self.only_appends() {
            return Ok(self.defined(None).map(named(schema)).chunks());
        }
        // A reader has rows that must leave as they have come.
        let result = digest(&(
            "weighted",
            self.schema.fields().iter().map(|field| field.name()).collect::<Vec<_>>(),
            self.meanings(&all),
        ));
        let name = self.name.clone();
        if self.is_net() {
            self.check_types()?;
            return Ok(self.defined(Some(result)).map(named(schema)).chunks().changes_of(&name));
        }
        let route = self.route(false);
        let totals = self
            .by_key(result, &route, all, Vec::new())?
            .changes_of(&name)
            .map(|(row, changes)| (row, changes.iter().map(|change| change.1).sum()));
        Ok(Edge::of_records(totals.filter(|change| change.1 != 0), move |changes| {
            Chunk::of(&schema, &changes).map_err(failed)
        })
        .chunks())
    }

    /// `fields` has the name of each part of an `R`, with the column that `convert` fills it from.
    pub fn table<K: Key, R: Value>(
        mut self,
        mut fields: Vec<(String, usize)>,
        convert: impl Fn(RecordBatch) -> Result<Vec<(K, R)>> + Send + Sync + 'static,
    ) -> Result<MaterializedTable<'g, K, R>> {
        let (name, schema, reads_streams, key) =
            (self.name.clone(), self.schema(), self.reads_streams, self.key_columns()?.to_vec());
        let is_unique = self.node.is_unique(self.ids(&key).into_iter().collect(), &self.columns);
        // Rows travel and wait in an order that an edit keeps.
        let mut stored = Vec::from_iter(0..schema.fields().len());
        stored.sort_by_key(|at| self.columns.place(self.flow.columns[*at]));
        let mut written = Vec::from_iter(0..stored.len());
        written.sort_by_key(|at| stored[*at]);
        fields.sort();
        let (names, positions): (Vec<_>, Vec<_>) = fields.into_iter().unzip();
        let result =
            digest(&("table", is_unique, names, [&key, &positions, &stored].map(|columns| self.meanings(columns))));
        let schema = Arc::new(schema.project(&stored).map_err(failed)?);
        self.explanation.push(format!("{name} keeps the rows of the result"));
        let can_move =
            !self.only_appends() && !self.node.is_steady(self.ids(&key).into_iter().collect(), &self.columns);
        let route = self.route(!is_unique || can_move);
        let changes = self.by_key(result, &route, key, stored)?;
        let last = if !is_unique || can_move && matches!(route, Route::Shuffle(_)) {
            counted_by_key(changes, &name, is_unique)
        } else {
            // A new row comes after the one that it replaces.
            changes.flat_map(|(_, changes)| row::net(changes).pop())
        };
        let edits = last.try_map_chunks(move |changes| {
            let Chunk { rows, weights } = Chunk::of(&schema, &changes).map_err(failed)?;
            let rows = convert(rows.project(&written).map_err(failed)?)?.into_iter().zip(weights);
            Ok::<_, Error>(rows.map(|((key, row), weight)| (key, (weight > 0).then_some(row))).collect())
        });
        // Only tables can give a new view their earlier rows.
        Ok(if reads_streams { edits.to_table(&name) } else { edits.to_table(&name).derived("a query", &name) })
    }

    /// Returns whether the changes of a batch need not be added up. The tasks of a cluster have stored the steps that do so.
    fn is_net(&self) -> bool {
        let Flow { edge, columns, facts } = &self.flow;
        matches!(edge, Edge::Plain(chunks) if chunks.graph().checkpoint_store().is_none())
            && facts.distinct_in.as_ref().is_some_and(|all| all.iter().all(|id| columns.contains(id)))
    }

    fn check_types(&self) -> Result<()> {
        Chunk::of(&self.schema, &[]).map(drop).map_err(|error| self.at(refused(error)))
    }

    fn at(&self, error: Error) -> Error {
        error.context(format!("view `{}`", self.name))
    }

    fn ids(&self, positions: &[usize]) -> Vec<Id> {
        positions.iter().map(|at| self.flow.columns[*at]).collect()
    }

    fn meanings(&self, positions: &[usize]) -> Vec<u64> {
        self.columns.meanings(&self.ids(positions))
    }

    /// Enters what the state depends on in the checkpoint, with the result if its rows are kept too. A start with anything else is refused.
    fn defined(mut self, result: Option<u64>) -> Edge<'g> {
        self.explain();
        let (name, query) = self.definition(result);
        Edge::Plain(self.flow.edge.chunks()).named(&name, &query)
    }

    fn explain(&mut self) {
        let text = if self.explanation.is_empty() {
            format!("{} keeps nothing", self.name)
        } else {
            self.explanation.join("\n")
        };
        self.explain.take().into_iter().for_each(|show| show(&text));
    }

    fn definition(&self, result: Option<u64>) -> (String, String) {
        let query = digest(&(&self.states, result.map(|result| (result, &self.flow.facts.definition))));
        (format!("{}.sql-query", self.name), format!("the query {query:016x} in layout {VERSION}"))
    }

    /// Returns the way of the result's changes to the task that adds them up. With `must_meet`, a key can have some in several tasks.
    fn route(&self, must_meet: bool) -> Route {
        let (graph, gather) = (self.flow.edge.graph(), format!("{}.sql-result", self.name));
        match self.flow.facts.place {
            Place::First => Route::Stay,
            _ if !graph.is_divided() => Route::Stay,
            _ if self.must_gather || graph.has_stored_shuffle(&gather) => Route::Gather(gather),
            Place::ByKey(_) if !must_meet => Route::Stay,
            _ => Route::Shuffle(format!("{gather}-by-key")),
        }
    }

    fn by_key(
        self,
        result: u64,
        route: &Route,
        key: Vec<usize>,
        row: Vec<usize>,
    ) -> Result<DStream<'g, (Row, Vec<Change>)>> {
        self.check_types()?;
        let retracts = !self.only_appends();
        let rows = self.defined(Some(result)).keyed(Split { key, row, side: None, summarized: None });
        Ok(route.changes(rows, retracts).group_by_key())
    }
}

/// Returns the name of the state that counts the rows of each key of a view's table.
pub(super) fn key_counts(view: &str) -> String {
    format!("{view}.sql-keys")
}

/// Returns the change of each key, which can have several rows for a while. Without `is_unique`, only the program says that it has one.
fn counted_by_key<'g>(changes: DStream<'g, (Row, Vec<Change>)>, view: &str, is_unique: bool) -> DStream<'g, Change> {
    let (name, is_cluster) = (key_counts(view), changes.graph().checkpoint_store().is_some());
    let last = changes.map_with_state(&name.clone(), move |_, _, changes, state: &mut State<'_, Vec<Change>>| {
        let before = state.get().cloned().unwrap_or_default();
        let after = row::net([before.clone(), changes?].concat());
        match or_fail(after.iter().try_fold(0, |rows, (_, copies)| counted(rows, *copies))) {
            0 => {
                state.remove();
                return before.into_iter().next().map(|(row, _)| (row, -1));
            }
            1 => {}
            // The task of the earlier row may not have sent its removal yet.
            _ if is_unique => {}
            _ if is_cluster => {
                Incidents::here().at(&*name).note(Incident::ContestedKey, 1, "several rows have the same key")
            }
            _ => {
                or_fail(exec_err!("several rows of the view have the same key. Add columns to `key`, under a new name"))
            }
        }
        let only = (after.len() == 1 || before.is_empty()).then(|| after[0].clone());
        state.update(after);
        only
    });
    last.hidden()
}
