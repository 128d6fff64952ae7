//! Copies the rows that existed before the slot, in ranges of the primary key, while the log is being read.
//!
//! Each range is read between two marks in the log; the mark that ends one range begins the next. What happens to a change
//! depends on its key:
//!
//! - Up to the highest copied key, the change is passed on.
//! - In the current range, it is applied to the rows that were read. At the second mark they are exactly the rows of that position.
//! - Above, it is dropped, because a later range will see its result.
//!
//! If rows are appended faster than they are read, the copy would never end. So once it has passed the rows that it began with, one
//! range also covers all keys above the highest one. Changes above that ceiling are passed on from then on.
//!
//! So each row enters the stream once. The server compares the keys, because only it knows their types and collations.
//!
//! A refresh is a copy after rows have changed outside the log. It passes all changes on, so none is lost.

use millpond_connector::Result;
use millpond_connector::source::OwnedRecord;
use postgres_protocol::escape::escape_identifier;
use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::types::{ToSql, Type};

use super::catalog::{Read, Server, Table};
use super::record::{Column, Header, Kind, complete, key_texts};
use super::rows::Rows;

/// A range that inserts have grown beyond this size is read again. A range must fit into one group of the log.
const RANGE_LIMIT_BYTES: usize = 7 << 20;
/// More than a row needs in the log besides its key and values.
const ROW_OVERHEAD_BYTES: usize = 48;
/// Ranges start small and double, because the size of the rows is unknown.
const FIRST_RANGE_ROWS: usize = 128;

/// Rows that wait for their second mark.
pub(super) struct Range {
    pub(super) columns: Vec<Column>,
    pub(super) rows: Rows,
    /// The highest key; `None` in the last range, which has no bound.
    pub(super) end: Option<Vec<String>>,
    /// Keys above it are copied, or belong to this range.
    pub(super) ceiling: Option<Vec<String>>,
    bytes: usize,
    row_overhead_bytes: usize,
}

impl Range {
    /// Applies a change, even if the query has seen it already. All later changes of the row follow, so the result is the same.
    fn apply(&mut self, record: &OwnedRecord) -> Result<()> {
        let (header, row) = Header::split(record.value.as_deref().unwrap_or_default())?;
        let key = record.key.clone().unwrap_or_default();
        let before = self.rows.get(&key);
        let after = match (header.kind, before) {
            (Kind::Delete, _) => None,
            (Kind::Update, Some(before)) => Some(complete(row, before)?),
            _ => Some(row.to_vec()),
        };
        let size = |row: Option<&[u8]>| row.map_or(0, |row| self.row_overhead_bytes + key.len() + row.len());
        self.bytes = self.bytes + size(after.as_deref()) - size(before);
        self.rows.set(key, after);
        Ok(())
    }
}

pub(super) struct Copy<'a> {
    server: &'a Server<'a>,
    table: &'a Table,
    /// `None` before the first mark, and if the range has to be read again.
    pub(super) range: Option<Range>,
    range_rows: usize,
    /// The highest key at the first range of this connection.
    goal: Option<Vec<String>>,
}

impl<'a> Copy<'a> {
    pub(super) fn new(server: &'a Server<'a>, table: &'a Table) -> Self {
        Copy { server, table, range: None, range_rows: FIRST_RANGE_ROWS, goal: None }
    }

    /// Reads the range above the `copied` key.
    pub(super) fn read_range(&mut self, copied: &[String], ceiling: Option<&[String]>) -> Result<()> {
        if copied.is_empty() {
            self.server.wait_for_writers(self.table)?;
        }
        let limit_rows = self.range_rows.min(self.server.source.range_rows);
        let ceiling = ceiling.map_or_else(|| self.new_ceiling(copied), |ceiling| Ok(Some(ceiling.to_vec())))?;
        let condition = format!("{} AND {}", self.table.compare(">", copied), self.up_to(ceiling.as_deref()));
        let Read { columns, rows, has_more } = self.server.read(self.table, &condition, limit_rows)?;
        let count = rows.as_read().len();
        self.range_rows = if has_more && count < limit_rows { count } else { limit_rows * 2 };
        let end = rows.as_read().next_back().filter(|_| has_more).map(|[key, _]| key_texts(key)).transpose()?;
        let row_overhead_bytes = ROW_OVERHEAD_BYTES + self.table.key_prefix.len();
        let bytes = rows.as_read().map(|[key, row]| row_overhead_bytes + key.len() + row.len()).sum();
        self.range = Some(Range { columns, rows, end, ceiling, bytes, row_overhead_bytes });
        Ok(())
    }

    fn up_to(&self, key: Option<&[String]>) -> String {
        key.map_or("true".into(), |key| self.table.compare("<=", key))
    }

    /// Returns the highest key, if all that is left to copy was appended since the first range.
    fn new_ceiling(&mut self, copied: &[String]) -> Result<Option<Vec<String>>> {
        let left = self.table.compare(">", copied);
        if self.goal.is_none() {
            self.goal = self.highest(&left)?;
            return Ok(None);
        }
        let has_old_rows = self.highest(&format!("{left} AND {}", self.up_to(self.goal.as_deref())))?.is_some();
        if has_old_rows { Ok(None) } else { self.highest(&left) }
    }

    fn highest(&self, condition: &str) -> Result<Option<Vec<String>>> {
        let (name, rows, key) = (&self.table.name, &self.table.rows, self.table.key_list());
        let order: Vec<String> = (1..=self.table.key.len()).map(|column| format!("{column} DESC")).collect();
        let sql = format!("SELECT {key} FROM {rows} WHERE {condition} ORDER BY {} LIMIT 1", order.join(", "));
        let session = &self.server.session;
        let answer = session.run(&format!("cannot read table {name}"), session.client().simple_query(&sql))?;
        Ok(answer.iter().find_map(|message| match message {
            SimpleQueryMessage::Row(row) => (0..row.len()).map(|at| row.get(at).map(String::from)).collect(),
            _ => None,
        }))
    }

    /// Applies the changes of the current range. Returns for each change whether its key is copied.
    pub(super) fn sort(
        &mut self,
        changes: &[&OwnedRecord],
        copied: &[String],
        ceiling: Option<&[String]>,
    ) -> Result<Vec<bool>> {
        if changes.is_empty() {
            return Ok(Vec::new());
        }
        let mut keys = vec![Vec::new(); self.table.key.len()];
        for change in changes {
            let texts = key_texts(change.key.as_deref().unwrap_or_default())?;
            keys.iter_mut().zip(texts).for_each(|(column, text)| column.push(text));
        }
        let columns = self.table.key.iter().zip(1..);
        let columns = columns.map(|((name, cast), n)| format!("unnest(${n}){cast} AS {}", escape_identifier(name)));
        let range = self.range.as_ref();
        let sql = format!(
            "SELECT {} OR NOT {}, {} OR NOT {} FROM (SELECT {}, generate_series(1, {}) AS millpond_place) keys ORDER BY millpond_place",
            self.table.compare("<=", copied),
            self.up_to(ceiling),
            self.up_to(range.and_then(|range| range.end.as_deref())),
            self.up_to(range.and_then(|range| range.ceiling.as_deref())),
            columns.collect::<Vec<_>>().join(", "),
            changes.len()
        );
        let parameters: Vec<_> = keys.iter().map(|column| (column as &(dyn ToSql + Sync), Type::TEXT_ARRAY)).collect();
        let session = &self.server.session;
        let places = session.run("cannot compare keys", session.client().query_typed(&sql, &parameters))?;
        for (change, place) in changes.iter().zip(&places) {
            if let (false, true, Some(range)) = (place.get(0), place.get(1), &mut self.range) {
                range.apply(change)?;
            }
        }
        self.range.take_if(|range| range.bytes > RANGE_LIMIT_BYTES);
        Ok(places.iter().map(|place| place.get(0)).collect())
    }
}
