//! [`Views`]: queries whose results stay up to date.
//!
//! Layers, from the lowest: `row` and `arrays` store values, and `keys` applies changes to one key. `edge` and `formula` carry and
//! compute columns, and `table_rows` finds rows. `plan` decides what is stored, `lower` builds its operators when `planned` knows the form
//! of the result, and `view` makes a table or a stream of them.

mod arrays;
mod edge;
mod formula;
mod keys;
mod lower;
mod plan;
mod planned;
mod row;
mod table_rows;
mod view;

use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::TableReference;
use millpond::event::EventStream;
use millpond::rdd::{Key, Value};
use millpond::{DStream, Error, MaterializedTable, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::engine::{self, Table, checks, failed, refused};
use crate::records::{Input, Mapping};
use millpond::extend::{DerivedTable, TableHandles};

use crate::tables::Tables;
use edge::Edge;
use lower::Facts;
use plan::columns::digest;
use plan::spelling::Words;
use plan::translate::{Declared, translate};
use plan::{look_ups, recognize, windows};
use planned::Read;
use table_rows::{ToColumns, Typed};

pub use edge::Chunk;
pub use planned::PlannedView;
pub use table_rows::{TableKey, ToKeys};
pub use view::{UntypedView, View};

/// The inputs of a view: a query whose result equals, after each batch, that over all input so far.
///
/// ```
/// use millpond::{MaterializedTable, prelude::*};
/// use millpond_sql::Views;
///
/// fn turnover<'g>(orders: DStream<'g, (String, i64)>) -> millpond::Result<MaterializedTable<'g, String, (String, i64)>> {
///     let query = "select shop, sum(cents) from orders as o(shop, cents) group by shop";
///     Views::new().stream("orders", orders)?.view("turnover", query)?.table()
/// }
/// ```
#[derive(Default)]
#[must_use = "inputs do nothing before `view`"]
pub struct Views<'g> {
    declared: Vec<Declared>,
    inputs: Vec<Read<'g>>,
    retained: Vec<String>,
}

impl fmt::Debug for Views<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.declared.iter().map(|input| &input.name)).finish()
    }
}

fn to_batch<T: Serialize + DeserializeOwned>(input: &Input, records: &[T]) -> Result<RecordBatch> {
    concat_batches(&input.schema(), &input.chunks(records)?).map_err(failed)
}

impl<'g> Views<'g> {
    /// Creates an empty set of inputs.
    pub fn new() -> Self {
        Views::default()
    }

    /// Adds a stream. Each record is one more row.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if a part of `T` has no column type.
    pub fn stream<T: Serialize + DeserializeOwned + Send + 'static>(
        self,
        name: &str,
        stream: DStream<'g, T>,
    ) -> Result<Self> {
        let input = Input::of::<T>()?;
        Ok(self.stream_as(name, input.schema(), stream, move |records| to_batch(&input, &records)))
    }

    /// Adds a stream with event time, which can have windows, running figures and joins by time.
    ///
    /// # Errors
    /// Like [`stream`](Self::stream).
    pub fn events<T: Serialize + DeserializeOwned + Send + 'static>(
        self,
        name: &str,
        events: EventStream<'g, T>,
    ) -> Result<Self> {
        let input = Input::of::<T>()?;
        Ok(self.events_as(name, input.schema(), events, move |records| to_batch(&input, &records)))
    }

    /// Adds a table, with the columns of its key and then those of its row. A key that is no struct is called `key`, or `key_1`,
    /// `key_2` and so on. If both have a column of one name, it is that of the row.
    ///
    /// # Errors
    /// Like [`stream`](Self::stream).
    pub fn table<K: Key + Clone, R: Value>(self, name: &str, table: &MaterializedTable<'g, K, R>) -> Result<Self> {
        let (keys, rows) = (Input::of::<K>()?, Input::of::<R>()?);
        let (mut fields, mut shown, are_named) = (Vec::new(), Vec::new(), keys.are_named());
        let mut names = Vec::new();
        for (at, field) in keys.schema().fields().iter().enumerate() {
            let name = if are_named[at] {
                field.name().clone()
            } else {
                format!("key{}", field.name().trim_end_matches("value"))
            };
            names.push(name.clone());
            if rows.schema().index_of(&name).is_err() {
                fields.push(Arc::new((**field).clone().with_name(name)));
                shown.push(at);
            }
        }
        let schema = Arc::new(Schema::new([&fields[..], rows.schema().fields()].concat()));
        let key = (shown.len() == are_named.len()).then(|| shown.clone());
        let places = names.iter().filter_map(|name| schema.index_of(name).ok()).collect::<Vec<_>>();
        let of_key = Mapping::new::<K>(&schema.project(&places).map_err(failed)?).ok();
        let found_by = of_key.map(|of_key| (places, Arc::new(move |columns| of_key.to_records(&[columns])) as _));
        Ok(self.table_as(name, schema.clone(), TableKey { unique: key, found_by }, table, move |of_keys, of_rows| {
            let of_keys = to_batch(&keys, &of_keys)?.project(&shown).map_err(failed)?;
            arrays::batch(&schema, [of_keys.columns(), to_batch(&rows, &of_rows)?.columns()].concat(), of_rows.len())
                .map_err(failed)
        }))
    }

    /// Lets joins keep all rows of a stream, so that their state grows without end.
    pub fn retain_forever(mut self, stream: &str) -> Self {
        self.retained.push(stream.into());
        self
    }

    /// Plans a query whose rows fill a `T`, as in [`Sql::sql`](crate::Sql::sql). `name` identifies its state in checkpoints.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if the query is invalid, or if its result does not fit `T`. Choosing the form of
    /// the result refuses what a view cannot keep. If an edit does not fit the stored state, `open` fails.
    pub fn view<T: DeserializeOwned + Send + 'static>(self, name: &str, sql: &str) -> Result<View<'g, T>> {
        View::of(self.untyped(name, sql)?)
    }
}

/// The same for records whose columns are known only at run time. This is public for the Python package.
impl<'g> Views<'g> {
    /// Like `stream`, for records that a function turns into columns.
    pub fn stream_as<T: Send + 'static>(
        self,
        name: &str,
        schema: SchemaRef,
        stream: DStream<'g, T>,
        convert: impl Fn(Vec<T>) -> Result<RecordBatch> + Send + Sync + 'static,
    ) -> Self {
        let edge = Edge::of_records(stream, move |records| {
            convert(records).map(|rows| Chunk { weights: vec![1; rows.num_rows()], rows })
        });
        self.appending(name, schema, edge)
    }

    /// Like `events`, for records that a function turns into columns.
    pub fn events_as<T: Send + 'static>(
        self,
        name: &str,
        schema: SchemaRef,
        events: EventStream<'g, T>,
        convert: impl Fn(Vec<T>) -> Result<RecordBatch> + Send + Sync + 'static,
    ) -> Self {
        self.appending(name, schema, Edge::of_events(events, convert))
    }

    /// Like `table`, for rows that a function turns into columns.
    pub fn table_as<K: Key + Clone, R: Value>(
        mut self,
        name: &str,
        schema: SchemaRef,
        TableKey { unique: key, found_by }: TableKey<K>,
        table: &MaterializedTable<'g, K, R>,
        convert: impl Fn(Vec<K>, Vec<R>) -> Result<RecordBatch> + Send + Sync + 'static,
    ) -> Self {
        let to_columns: ToColumns<K, R> = Arc::new(convert);
        let (convert, (found_by, to_keys)) = (to_columns.clone(), found_by.unzip());
        let edge = Edge::of_records(table.weighted(), move |changes| {
            let (keys, (rows, weights)) = changes.into_iter().collect();
            Ok(Chunk { rows: convert(keys, rows)?, weights })
        });
        let facts = Facts { definition: [digest(&("table", name, table.schema_version()))].into(), ..Facts::default() };
        let rows = to_keys.map(|to_keys| Rc::new(Typed { table: table.handle(), to_columns, to_keys }) as _);
        self.declared.push(Declared { name: name.into(), schema, key, found_by });
        self.inputs.push(Read { edge, facts, table: rows });
        self
    }

    fn appending(mut self, name: &str, schema: SchemaRef, edge: Edge<'g>) -> Self {
        let definition = [digest(&("stream", name))].into();
        self.declared.push(Declared { name: name.into(), schema, key: None, found_by: None });
        let facts = Facts { only_appends: true, endless: Some(name.into()), definition, ..Facts::default() };
        self.inputs.push(Read { edge, facts, table: None });
        self
    }

    /// Plans a view whose rows have no Rust type.
    pub fn untyped(self, name: &str, sql: &str) -> Result<PlannedView<'g>> {
        self.build(name, sql).map_err(|error| error.context(format!("view `{name}`")))
    }

    fn build(self, name: &str, sql: &str) -> Result<PlannedView<'g>> {
        let Views { declared, mut inputs, retained } = self;
        for stream in retained {
            let unknown =
                || Error::configuration(format!("retain_forever names `{stream}`, which is no input of the view"));
            inputs[declared.iter().position(|input| input.name == stream).ok_or_else(unknown)?].facts.endless = None;
        }
        checks::size(sql).map_err(refused)?;
        let (session, words) = (Tables::new().session()?, Words::of(sql));
        session.register_udf(look_ups::AsOf.into());
        session
            .register_relation_planner(Arc::new(windows::Planner { adds_time: words.name_window_time() }))
            .map_err(refused)?;
        session.register_relation_planner(Arc::new(recognize::Planner)).map_err(refused)?;
        for (origin, Declared { name, schema, .. }) in declared.iter().enumerate() {
            let table = Table { origin, name: name.clone(), schema: schema.clone(), projection: None };
            session.register_table(TableReference::bare(&**name), Arc::new(table)).map_err(refused)?;
        }
        let state = session.state();
        let planned = engine::plan(async {
            let plan = checks::plan_replayable(&state, &words.rewritten()?).await?;
            if checks::uses_batch_time(&plan)? {
                return plan::unsupported(
                    "`batch_time()`, because a row must leave with the value that it came with. Use a time in the record",
                );
            }
            let plan = state.analyzer().execute_and_check(plan, state.config_options(), |_, _| {})?;
            // An edit of the constant would not fit the state any more.
            checks::constants(&plan)?;
            Ok((translate(&declared, &plan)?, plan.schema().clone()))
        });
        let ((node, ids, order, columns), names) = planned.map_err(refused)?;
        let fields =
            ids.iter().zip(names.fields()).map(|(id, field)| (**columns.field(*id)).clone().with_name(field.name()));
        let (schema, key) = (Arc::new(Schema::new(Vec::from_iter(fields))), node.key_among(&ids, &columns));
        Ok(PlannedView { name: name.into(), schema, key, inputs, node, ids, order, columns, explain: None })
    }
}
