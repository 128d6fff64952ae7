//! Writes the statements that copy rows into a table, or into a temporary one from which they are merged.

use millpond_connector::Result;

use super::{Column, Insert, Staged, Table, list, quoted};
use crate::parts::Target;
use crate::rivals::Rivals;
use crate::session::Session;

/// Column of a temporary table with the number of a row.
const NUMBER: &str = "millpond_number";

impl Table {
    /// Prepares the statements for rows with these columns.
    pub(super) fn prepare(&self, session: &Session, target: Target) -> Result<Insert> {
        let columns: Vec<&Column> = target.filled.iter().map(|at| &self.columns[*at]).collect();
        let what = format!("cannot write to table {}", self.options.table);
        let all = list(columns.iter().map(|column| column.name.as_str()));
        let prepare = |sql: String| session.run(&what, async move { session.client().prepare(&sql).await });
        let table = &self.sql_name;
        if !self.is_staged || target.is_new {
            return Ok(Insert { target, copy: prepare(format!("COPY {table} ({all}) FROM STDIN"))?, staged: None });
        }
        let (kind, end) = if self.drops_staging { ("pooled_", "DROP") } else { ("", "DELETE ROWS") };
        let staging = format!("pg_temp.millpond_{kind}{}", session.next_number());
        // Without the constraints of the target, which are checked when the rows are moved. The number keeps the order:
        // Postgres may put a later row into a gap before earlier ones.
        let create = format!(
            "CREATE TEMPORARY TABLE {staging} ON COMMIT {end} AS SELECT {all} FROM {table} WITH NO DATA; \
             ALTER TABLE {staging} ADD COLUMN {NUMBER} bigint GENERATED ALWAYS AS IDENTITY"
        );
        session.execute(&what, &create)?;
        // An identity takes the record's value, as with `COPY`.
        let insert = format!("INSERT INTO {table} ({all}) OVERRIDING SYSTEM VALUE");
        let (merge, has_unclear_values) = match &self.options.upsert {
            None => (format!("{insert} SELECT {all} FROM {staging} ORDER BY {NUMBER}"), None),
            Some(_) if target.is_removal => {
                (format!("DELETE FROM {table} WHERE ({all}) IN (SELECT {all} FROM {staging})"), None)
            }
            Some(keys) => {
                // `excluded` has the default of an optional column that is not filled.
                let changed = self.columns.iter().enumerate().filter(|(at, column)| {
                    column.is_optional || target.filled.contains(at) || target.reset.contains(at)
                });
                let others = changed
                    .map(|(_, column)| column)
                    .filter(|column| !keys.contains(&column.name) && !column.is_identity);
                let changes: Vec<_> =
                    others.map(|column| format!("{0} = excluded.{0}", quoted(&column.name))).collect();
                let action = match changes.is_empty() {
                    true => "NOTHING".to_owned(),
                    false => format!("UPDATE SET {}", changes.join(", ")),
                };
                let keys = list(keys.iter().map(String::as_str));
                // In the order of the keys, so that two writers do not wait for each other.
                let mut merge = format!(
                    "{insert} SELECT DISTINCT ON ({keys}) {all} FROM {staging} ORDER BY {keys}, {NUMBER} DESC ON \
                     CONFLICT ({keys}) DO {action}"
                );
                if self.has_rivals {
                    let is_whole = self.columns.iter().filter(|column| !column.is_computed()).count() == columns.len()
                        && !self.notices_deletion;
                    let some =
                        |columns: &str| format!("SELECT {columns} FROM {staging} WHERE ctid = ANY (millpond_rows)");
                    merge = Rivals {
                        all: merge,
                        newest: format!(
                            "SELECT DISTINCT ON ({keys}) ctid FROM {staging} ORDER BY {keys}, {NUMBER} DESC"
                        ),
                        upsert: format!("{insert} {} ON CONFLICT ({keys}) DO {action}", some(&all)),
                        delete: is_whole.then(|| format!("DELETE FROM {table} WHERE ({keys}) IN ({})", some(&keys))),
                    }
                    .statement();
                }
                let unclear = list(target.unclear.iter().map(|at| self.columns[*at].name.as_str()));
                let check = format!(
                    "SELECT count(*) > 0 FROM {table} JOIN {staging} USING ({keys}) WHERE num_nonnulls({unclear}) > 0"
                );
                (merge, (!unclear.is_empty()).then(|| prepare(check)).transpose()?)
            }
        };
        let copy = prepare(format!("COPY {staging} ({all}) FROM STDIN"))?;
        let staged = Staged { merge: prepare(merge)?, has_unclear_values, staging, is_used: false };
        Ok(Insert { target, copy, staged: Some(staged) })
    }
}
