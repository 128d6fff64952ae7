//! Finds the rows of an input table, whatever the types of its keys and rows are.

use std::sync::Arc;

use datafusion::arrow::array::{BooleanArray, RecordBatch, UInt32Array};
use datafusion::arrow::compute::{filter_record_batch, take_arrays};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use millpond::MaterializedTable;
use millpond::extend::TableHandles;
use millpond::rdd::{Key, Value};
use millpond::stream::RowsForEvents;

use super::arrays;
use super::edge::{Chunk, Edge};
use super::row::Row;
use crate::engine::{external, failed};

/// Turns keys and their rows into the columns of a table.
pub(super) type ToColumns<K, R> = Arc<dyn Fn(Vec<K>, Vec<R>) -> millpond::Result<RecordBatch> + Send + Sync>;
/// Turns the columns of keys into keys.
pub type ToKeys<K> = Arc<dyn Fn(RecordBatch) -> millpond::Result<Vec<K>> + Send + Sync>;

/// What the columns of a table say about its key.
pub struct TableKey<K> {
    /// The positions of columns that tell its rows apart.
    pub unique: Option<Vec<usize>>,
    /// The positions of columns from which a function makes keys.
    pub found_by: Option<(Vec<usize>, ToKeys<K>)>,
}

/// What a step looks for.
#[derive(Clone)]
pub(super) struct Search {
    pub(super) name: String,
    pub(super) is_by_time: bool,
    pub(super) keeps: bool,
    /// The positions of the key and of the row in the input, and those of the needed columns in the table.
    pub(super) key: Vec<usize>,
    pub(super) row: Vec<usize>,
    pub(super) wanted: Vec<usize>,
    /// The columns of the row, and then the wanted ones.
    pub(super) result: SchemaRef,
}

pub(super) trait TableRows<'g> {
    fn is_versioned(&self) -> bool;

    fn join(&self, rows: Edge<'g>, search: Search) -> Edge<'g>;
}

pub(super) struct Typed<'g, K, R: Value> {
    pub(super) table: MaterializedTable<'g, K, R>,
    pub(super) to_columns: ToColumns<K, R>,
    pub(super) to_keys: ToKeys<K>,
}

struct Versions<'t, 'g, K, R: Value>(&'t MaterializedTable<'g, K, R>, bool);

impl<'g, K, R: Value> RowsForEvents<'g, K, R> for Versions<'_, 'g, K, R> {
    fn rows(&self) -> (&MaterializedTable<'g, K, R>, bool) {
        (self.0, self.1)
    }
}

/// A row with its key, unless a part of that is null.
type Keyed<K> = (Option<K>, Row);
type Found<K, R> = (Row, Option<(K, R)>);

impl Search {
    fn keyed<K>(&self, to_keys: &ToKeys<K>, Chunk { rows, weights }: Chunk) -> Result<Vec<(Keyed<K>, i64)>> {
        let keys = rows.project(&self.key)?;
        let has_key = Vec::from_iter((0..weights.len()).map(|at| keys.columns().iter().all(|part| part.is_valid(at))));
        let keys = filter_record_batch(&keys, &BooleanArray::from(has_key.clone()))?;
        let mut keys = to_keys(keys).map_err(external)?.into_iter();
        let keys = has_key.into_iter().map(|has_key| if has_key { keys.next() } else { None });
        let rows = arrays::to_rows(self.row.iter().map(|at| rows.column(*at)), weights.len())?;
        Ok(keys.zip(rows).zip(weights).filter(|((key, _), _)| self.keeps || key.is_some()).collect())
    }

    fn columns<K, R>(&self, to_columns: &ToColumns<K, R>, found: Vec<Found<K, R>>) -> Result<RecordBatch> {
        let own = Arc::new(self.result.project(&Vec::from_iter(0..self.row.len()))?);
        let own = arrays::to_batch(&own, found.iter().map(|(row, _)| &**row))?;
        let mut numbers = 0..;
        let places = UInt32Array::from_iter(found.iter().map(|(_, row)| row.as_ref().and_then(|_| numbers.next())));
        let (keys, rows) = found.into_iter().filter_map(|(_, row)| row).unzip();
        let partners = to_columns(keys, rows).map_err(external)?.project(&self.wanted)?;
        let all = own.columns().iter().cloned().chain(take_arrays(partners.columns(), &places, None)?);
        let typed = all.zip(self.result.fields()).map(|(column, field)| arrays::cast(&column, field.data_type()));
        arrays::batch(&self.result, typed.collect::<Result<_>>()?, places.len())
    }
}

impl<'g, K: Key + Clone, R: Value> TableRows<'g> for Typed<'g, K, R> {
    fn is_versioned(&self) -> bool {
        self.table.is_versioned()
    }

    fn join(&self, rows: Edge<'g>, search: Search) -> Edge<'g> {
        let (Search { name, is_by_time, keeps, .. }, table) = (search.clone(), &self.table);
        let (of_keys, to_keys, to_columns) = (search.clone(), self.to_keys.clone(), self.to_columns.clone());
        let keyed = move |chunk| of_keys.keyed(&to_keys, chunk);
        let columns = move |found| search.columns(&to_columns, found).map_err(failed);
        let shuffle = format!("{name}-keys");
        let Edge::Plain(chunks) = rows else {
            let rows = rows.events(keyed).expect("they have event time");
            let keyless = keeps.then(|| rows.clone().flat_map(|(key, row)| key.is_none().then_some((row, None))));
            let rows = rows.flat_map(|(key, row)| key.zip(Some(row)));
            let found = rows.shuffle(&shuffle).named(&name, "").left_join_table(&Versions(table, is_by_time));
            let found = if is_by_time { found.hidden() } else { found };
            let found = found.flat_map(move |(key, (row, partner))| {
                (keeps || partner.is_some()).then(|| (row, Some(key).zip(partner)))
            });
            return Edge::of_events(keyless.into_iter().fold(found, |all, more| all.union(more)), columns);
        };
        let rows = chunks.try_map(move |chunk| keyed(chunk).map_err(failed)).flat_map(|rows| rows);
        let without_key = |((key, row), weight): (Keyed<K>, i64)| key.is_none().then_some(((row, None), weight));
        let keyless = keeps.then(|| rows.clone().flat_map(without_key));
        let rows = rows.flat_map(|((key, row), weight)| key.zip(Some((row, weight))));
        let found = rows.shuffle(&shuffle).left_join_table(table).flat_map(move |(key, ((row, weight), partner))| {
            (keeps || partner.is_some()).then(|| ((row, Some(key).zip(partner)), weight))
        });
        Edge::of_records(keyless.into_iter().fold(found, |all, more| all.union(more)), move |found| {
            let (found, weights) = found.into_iter().unzip();
            Ok(Chunk { rows: columns(found)?, weights })
        })
    }
}
