//! What the source asks the server about its tables: whether they can be captured, their columns and their rows.

use std::pin::pin;
use std::time::{Duration, Instant};

use futures_util::TryStreamExt;
use millpond_connector::source::OwnedRecord;
use millpond_connector::{Error, ErrorKind, Result};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio_postgres::{Row, SimpleQueryMessage};

use super::names::{check_slot, without_only};
use super::origin::Database;
use super::position::Position;
use super::publication::Version;
use super::record::{Column, Layout, Value, table_field};
use super::rows::Rows;
use super::{Handle, PostgresSource, login, retry};
use crate::session::Session;

/// The rows of one query end at this size, unless there is only one.
const READ_LIMIT_BYTES: usize = 2 << 20;
/// Pause between two looks at a condition on the server.
const POLL: Duration = Duration::from_millis(20);

/// The connection for queries, with the names of slot and publication.
pub(super) struct Server<'a> {
    pub(super) source: &'a PostgresSource,
    pub(super) database: &'a Database,
    pub(super) session: Session,
    pub(super) slot: String,
    pub(super) publication: String,
    /// Whether the server has version 18 or later.
    pub(super) can_publish_generated: bool,
    /// Whether it has version 17 or later, and copies a slot to its standbys.
    pub(super) has_failover: bool,
}

#[derive(Default)]
pub(super) struct Table {
    pub(super) id: u32,
    /// Quoted for SQL.
    pub(super) name: String,
    /// The name that the program has given.
    pub(super) label: String,
    /// What follows `FROM` in a query of its rows.
    pub(super) rows: String,
    pub(super) is_partitioned: bool,
    /// The log has its stored generated columns.
    pub(super) has_generated: bool,
    /// Begins the key of each record.
    pub(super) key_prefix: Vec<u8>,
    pub(super) publication: Version,
    skipped: Vec<String>,
    /// The columns of a partitioned table. Each partition can have them in another order.
    order: Vec<Column>,
    /// The columns of the primary key, each with the SQL that gives a text its type and collation.
    pub(super) key: Vec<(String, String)>,
    /// Changes with the table, its key, its publication and the skipped columns. The log does not show these.
    pub(super) identity: String,
}

/// The encoded keys and rows that a query has read, in key order.
pub(super) struct Read {
    pub(super) columns: Vec<Column>,
    pub(super) rows: Rows,
    /// Whether further rows may match.
    pub(super) has_more: bool,
}

/// Begins a query with `tree`: a table and all its partitions, each with the transaction that has attached it. Takes no locks.
pub(super) fn tree(id: u32) -> String {
    format!(
        "WITH RECURSIVE tree (id, link) AS (SELECT {id}::oid, '0'::xid UNION ALL SELECT inhrelid, i.xmin FROM tree JOIN pg_inherits i \
         ON inhparent = id JOIN pg_class ON oid = inhrelid WHERE relispartition AND NOT inhdetachpending)"
    )
}

/// Returns a query for the index that is the key of a table: the primary key, or else the replica identity.
pub(super) fn key_index(table: &str) -> String {
    format!(
        "SELECT * FROM pg_index WHERE indrelid = {table} AND (indisprimary OR indisreplident) ORDER BY indisprimary DESC LIMIT 1"
    )
}

/// Returns a query for the columns of that key: the name, the SQL that gives a text its type and collation, and a digest.
pub(crate) fn key_columns(table: &str) -> String {
    format!(
        "SELECT attname::text, '::' || format_type(atttypid, -1) || coalesce(' COLLATE ' || nullif(attcollation, \
         0)::regcollation::text, ''), concat_ws(' ', attname, atttypid, attcollation) FROM ({}) i, unnest(indkey::int2[]) WITH \
         ORDINALITY k(number, place), pg_attribute WHERE place <= indnkeyatts AND attrelid = indrelid AND attnum = number ORDER BY place",
        key_index(table)
    )
}

impl<'a> Server<'a> {
    pub(super) fn open(source: &'a PostgresSource, database: &'a Database, handle: &Handle) -> Result<Self> {
        let session = login::session(&source.options)?;
        let sql =
            "SELECT current_database()::text, current_setting('wal_level'), current_setting('server_version_num')::int";
        let row = session.run("cannot read the server's settings", session.client().query_typed_one(sql, &[]))?;
        if row.get::<_, &str>(1) != "logical" || row.get::<_, i32>(2) < 140_000 {
            return Err(Error::configuration(
                "change data capture needs PostgreSQL 14 or later with wal_level = logical: set it, and restart the server",
            ));
        }
        let stored = handle.last_position().map(|stored| Position::decode(&stored)).transpose()?;
        let slot = source.slot.clone().or(stored.map(|position| position.slot));
        let slot = slot.unwrap_or_else(|| source.default_slot(handle.application(), row.get(0)));
        check_slot(&slot)?;
        let publication = source.publication.clone().unwrap_or_else(|| slot.clone());
        let [has_failover, can_publish_generated] = [170_000, 180_000].map(|first| row.get::<_, i32>(2) >= first);
        Ok(Server { source, database, session, publication, slot, can_publish_generated, has_failover })
    }

    pub(super) fn query(&self, what: &str, sql: &str) -> Result<Vec<Row>> {
        self.session.run(what, self.session.client().query_typed(sql, &[]))
    }

    pub(super) fn query_one(&self, what: &str, sql: &str) -> Result<Row> {
        self.session.run(what, self.session.client().query_typed_one(sql, &[]))
    }

    /// Blocks until a condition holds, up to the statement timeout.
    pub(super) fn wait_for(&self, what: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
        let (began, limit) = (Instant::now(), self.source.options.statement_timeout);
        while !holds()? {
            if began.elapsed() > limit {
                return Err(retry(format!("the source has waited {limit:?} (statement_timeout) for {what}")));
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    /// Blocks until queries see these transactions. A commit is in the log before it is visible: much earlier, if it waits for
    /// a synchronous standby.
    pub(super) fn wait_until_visible(&self, xids: &[u32]) -> Result<()> {
        self.wait_for_all("a committed transaction to become visible. Is a synchronous standby down?", xids)
    }

    /// Blocks until queries see all that has been written to a table. The log lacks what was written before it was published.
    pub(super) fn wait_for_writers(&self, table: &Table) -> Result<()> {
        let sql = format!(
            "{}, locks AS (TABLE pg_locks) SELECT DISTINCT x.transactionid::text::oid FROM tree JOIN locks l ON relation = id JOIN \
             pg_database d ON d.oid = l.database JOIN locks x USING (virtualtransaction) WHERE datname = current_database() AND \
             l.mode = 'RowExclusiveLock' AND x.locktype = 'transactionid' AND x.granted",
            tree(table.id)
        );
        let xids: Vec<u32> = self.query("cannot read the locks", &sql)?.iter().map(|row| row.get(0)).collect();
        let what = format!("a writer of table {} to end, or a committed transaction to become visible", table.label);
        self.wait_for_all(&what, &xids)
    }

    fn wait_for_all(&self, what: &str, xids: &[u32]) -> Result<()> {
        self.wait_for(what, || {
            let sql = "SELECT pg_snapshot_xmax(s)::text::int8, array(SELECT pg_snapshot_xip(s)::text::int8) FROM \
                       pg_current_snapshot() s";
            let row = self.query_one("cannot take a snapshot", sql)?;
            let (next, running) = (row.get::<_, i64>(0) as u32, row.get::<_, Vec<i64>>(1));
            // The log has only the low 32 bits of an id, which wrap around.
            Ok(xids
                .iter()
                .all(|xid| (xid.wrapping_sub(next) as i32) < 0 && running.iter().all(|id| *id as u32 != *xid)))
        })
    }

    /// Describes the tables, and publishes them if all are usable. Reports a publication that blocks writes.
    pub(super) fn tables(&self, handle: &Handle) -> Result<Vec<Table>> {
        // Each table is unblocked even if an earlier one is refused.
        let tables: Vec<_> = self.source.labels(&self.session)?.iter().map(|label| self.table(label, handle)).collect();
        let mut tables = tables.into_iter().collect::<Result<Vec<_>>>()?;
        for (at, table) in tables.iter().enumerate().filter(|_| self.source.is_list) {
            let ancestors = self.ancestors(table.id)?;
            if let Some(other) = (0..tables.len()).find(|other| *other != at && ancestors.contains(&tables[*other].id))
            {
                return Err(table.refusal(&format!("is part of table {}. Name only one of them", tables[other].label)));
            }
        }
        for table in &mut tables {
            table.publication = self.publish(table)?;
            table.has_generated = table.publication.has_stored_columns;
            self.check_generated(table)?;
            table.identity =
                format!("{},{},{},{}", table.id, table.publication.ids, table.identity, table.skipped.join(" "));
        }
        Ok(tables)
    }

    fn table(&self, label: &str, handle: &Handle) -> Result<Table> {
        let (what, plain) = (format!("cannot describe table {label}"), without_only(label));
        let mut table = Table { label: label.into(), skipped: self.source.skipped_of(label), ..Table::default() };
        let sql = format!(
            "SELECT oid, oid::regclass::text, relkind = 'p', EXISTS (SELECT FROM pg_inherits WHERE inhparent = oid) FROM pg_class \
             WHERE oid = to_regclass({})",
            escape_literal(&self.source.in_sql(plain))
        );
        let row = self.query(&what, &sql)?.pop().ok_or_else(|| table.refusal("does not exist"))?;
        (table.id, table.name, table.is_partitioned) = (row.get(0), row.get(1), row.get(2));
        table.rows = format!("{}{}", if table.is_partitioned { "" } else { "ONLY " }, table.name);
        let omits_children = !table.is_partitioned && plain == label && self.source.schema.is_none() && row.get(3);
        table.key_prefix = if self.source.is_list { table_field(label) } else { Vec::new() };
        let warning = self.unblock_writes(&table)?;
        warning.iter().for_each(|warning| handle.report_error(warning));
        let table = match (table.is_partitioned, plain != label) {
            (true, true) => Err(table.refusal("is partitioned, and has no rows of its own. Leave out ONLY")),
            _ if omits_children => Err(table.refusal(&format!(
                "has child tables, whose rows its primary key does not cover. To capture its own rows, name it `ONLY {label}`. \
                 Capture each child as a table of its own"
            ))),
            _ => self.usable_table(&what, table),
        };
        table.map_err(|error| match warning {
            Some(warning) if error.kind() == ErrorKind::Configuration => {
                Error::configuration(format!("{error}. As it is, {warning}"))
            }
            _ => error,
        })
    }

    /// Checks the table, and adds its key. A publication would make the server refuse updates of a table without a usable one.
    fn usable_table(&self, what: &str, mut table: Table) -> Result<Table> {
        let id = table.id;
        let sql = format!(
            "{} SELECT id, id::regclass::text, relkind = 'p' OR relkind = 'r' AND relpersistence = 'p', indimmediate, relkind = 'p' OR \
             relreplident IN ('d', 'f') OR indisreplident FROM tree JOIN pg_class c ON c.oid = id LEFT JOIN LATERAL ({}) i ON true \
             ORDER BY id <> {id}",
            tree(id),
            key_index("id")
        );
        for row in self.query(what, &sql)? {
            let why = match (row.get(2), row.get(3), row.get(4)) {
                (false, _, _) => "is unlogged, foreign or a view, so the log has none of its changes",
                (_, None, _) => "has no primary key, which the copy and deletes need. Add one",
                (_, Some(false), _) => "has a deferrable primary key, which cannot identify a row in the log",
                (_, _, Some(false)) => "does not log its primary key. Set its REPLICA IDENTITY to DEFAULT or FULL",
                _ => continue,
            };
            let why = format!("{why}{}", self.source.way_around());
            let partition = format!("has the partition {}, which {why}", row.get::<_, &str>(1));
            return Err(table.refusal(if row.get::<_, u32>(0) == id { &why } else { &partition }));
        }
        let key = self.query(what, &key_columns(&id.to_string()))?;
        table.identity = key.iter().map(|row| row.get(2)).collect::<Vec<&str>>().join(",");
        table.key = key.iter().map(|row| (row.get(0), row.get(1))).collect();
        let columns = self.present_layout(&table)?.columns;
        table.order = if table.is_partitioned { columns } else { Vec::new() };
        self.check_publishable(&table).map(|()| table)
    }

    /// Refuses a field for a column that the log lacks.
    fn check_generated(&self, table: &Table) -> Result<()> {
        let sql = format!(
            "SELECT attname::text FROM pg_attribute WHERE attrelid = {} AND NOT attisdropped AND NOT {} AND {}",
            table.id,
            table.is_logged(),
            table.is_kept("attname")
        );
        let names = self.query("cannot read the columns of the table", &sql)?.into_iter().map(|row| row.get(0));
        names.into_iter().find(|name| self.database.needs(&table.label, name)).map_or(Ok(()), |name: String| {
            Err(table.refusal(&format!(
                "generates column {name}, whose values the log lacks: only PostgreSQL 18 publishes stored ones. Remove the field, or \
                 accept that it stays empty by naming the column in `skip_columns`"
            )))
        })
    }

    /// Returns the columns that the log has of a row that is written now.
    pub(super) fn present_layout(&self, table: &Table) -> Result<Layout> {
        let sql = format!(
            "SELECT attname::text, atttypid, atttypmod, {} FROM pg_attribute WHERE attrelid = {} AND attnum > 0 AND \
             NOT attisdropped ORDER BY attnum",
            table.is_logged(),
            table.id
        );
        let mut rows = self.query("cannot read the columns of the table", &sql)?;
        // A misspelt name would let personal data through.
        if let Some(name) = table.skipped.iter().find(|name| rows.iter().all(|row| row.get::<_, &str>(0) != *name)) {
            return Err(table.refusal(&format!("has no column {name}, which `skip_columns` names")));
        }
        rows.retain(|row| row.get(3));
        let columns: Vec<Column> =
            rows.iter().map(|row| Column { name: row.get(0), type_id: row.get(1), modifier: row.get(2) }).collect();
        table
            .layout(self.types_of(&columns)?, columns)
            .ok_or_else(|| table.refusal("has a generated or skipped column in its primary key"))
    }

    /// Returns the types that the values of these columns have in records.
    pub(super) fn types_of(&self, columns: &[Column]) -> Result<Vec<u32>> {
        let of = |&Column { type_id, .. }: &Column| {
            if !self.source.resolves_domains || tokio_postgres::types::Type::from_oid(type_id).is_some() {
                return Ok(type_id);
            }
            let sql = format!(
                "WITH RECURSIVE nested (id, is_array, depth) AS (SELECT {type_id}::oid, false, 0 UNION ALL SELECT \
                 coalesce(nullif(typbasetype, 0), typelem), is_array OR typbasetype = 0, depth + 1 FROM nested JOIN pg_type t ON t.oid = id \
                 WHERE typbasetype <> 0 OR typcategory = 'A' AND NOT is_array) SELECT CASE WHEN is_array THEN typarray ELSE id END \
                 FROM nested JOIN pg_type t ON t.oid = id ORDER BY depth DESC LIMIT 1"
            );
            Ok(self.query("cannot read the type of a column", &sql)?.first().map_or(type_id, |row| row.get(0)))
        };
        columns.iter().map(of).collect()
    }

    /// Reads the first rows that fulfil a condition.
    pub(super) fn read(&self, table: &Table, condition: &str, limit_rows: usize) -> Result<Read> {
        let (what, name) = (format!("cannot read table {}", table.name), &table.rows);
        // The lock keeps the columns as they are between the two queries.
        self.session.execute(&what, &format!("BEGIN; LOCK {name} IN ACCESS SHARE MODE"))?;
        let layout = self.present_layout(table)?;
        let mut list = vec!["NULL".to_owned(); layout.columns.len()];
        layout.kept.iter().for_each(|at| list[*at] = escape_identifier(&layout.columns[*at].name));
        let (list, key) = (list.join(", "), table.key_list());
        let sql = format!("SELECT {list} FROM {name} WHERE {condition} ORDER BY {key} LIMIT {limit_rows}; COMMIT");
        let (mut rows, mut is_cut) = (Rows::default(), false);
        self.session.run(&what, async {
            let mut messages = pin!(self.session.client().simple_query_raw(&sql).await?);
            while let Some(message) = messages.try_next().await? {
                let SimpleQueryMessage::Row(row) = message else { continue };
                let mut values = Vec::with_capacity(row.len());
                for at in 0..row.len() {
                    values.push(row.try_get(at)?.map_or(Value::Null, Value::Text));
                }
                is_cut = is_cut || !rows.push(&layout, &values, READ_LIMIT_BYTES);
            }
            Ok(())
        })?;
        Ok(Read { has_more: rows.as_read().len() == limit_rows || is_cut, rows, columns: layout.columns })
    }

    /// Describes the difference between two lists of columns.
    pub(super) fn schema_change(&self, table: &Table, old: &[Column], new: &[Column]) -> Result<String> {
        let mut parts = Vec::new();
        for (verb, these, others) in [("lost", old, new), ("gained", new, old)] {
            for Column { name, type_id, modifier } in these.iter().filter(|column| !others.contains(column)) {
                let row =
                    self.query_one("cannot name a type", &format!("SELECT format_type({type_id}, {modifier})"))?;
                parts.push(format!("{verb} column {name} {}", row.get::<_, &str>(0)));
            }
        }
        let parts = if parts.is_empty() { "another order of columns".to_owned() } else { parts.join(", ") };
        Ok(format!("the schema of table {} has changed: it has {parts}", table.label))
    }
}

impl Table {
    pub(super) fn refusal(&self, why: &str) -> Error {
        Error::configuration(format!("table {} {why}", self.label))
    }

    /// Returns `None` if a column of the key is missing or skipped.
    pub(super) fn layout(&self, types: Vec<u32>, columns: Vec<Column>) -> Option<Layout> {
        let mut kept: Vec<usize> = (0..columns.len()).filter(|at| !self.skipped.contains(&columns[*at].name)).collect();
        kept.sort_by_cached_key(|at| self.order.iter().take_while(|other| other.name != columns[*at].name).count());
        let key = self.key.iter().map(|(name, _)| kept.iter().copied().find(|at| columns[*at].name == *name));
        Some(Layout { key: key.collect::<Option<_>>()?, kept, columns, types })
    }

    /// Returns whether rows with these columns have the same schema.
    pub(super) fn are_alike(&self, one: &[Column], two: &[Column]) -> bool {
        one == two || self.is_partitioned && one.len() == two.len() && one.iter().all(|column| two.contains(column))
    }

    /// Returns whether the log shows a change of columns that is gone from the catalog, so that no survey may have seen it.
    pub(super) fn was_undone(&self, before: &[Column], logged: &[Column], present: &[Column]) -> bool {
        let [was, then, is] =
            [before, logged, present].map(|all| Vec::from_iter(all.iter().map(|column| &column.name)));
        let were_swapped = !self.is_partitioned && is.starts_with(&was) && !then.starts_with(&was);
        were_swapped
            || before.iter().chain(logged).filter(|column| !self.skipped.contains(&column.name)).any(|column| {
                let type_in = |all: &[Column]| all.iter().find(|one| one.name == column.name).map(|one| one.type_id);
                let [was, then, is] = [before, logged, present].map(type_in);
                then != is && (was == is || was.is_none())
            })
    }

    /// Returns the SQL condition that the log has the values of a row of `pg_attribute`.
    pub(super) fn is_logged(&self) -> &'static str {
        if self.has_generated { "attgenerated IN ('', 's')" } else { "attgenerated = ''" }
    }

    /// Returns the SQL condition that the name of a column is not skipped.
    pub(super) fn is_kept(&self, name: &str) -> String {
        let skipped: Vec<String> = self.skipped.iter().map(|column| escape_literal(column)).collect();
        format!("{name} <> ALL (ARRAY[{}]::name[])", skipped.join(", "))
    }

    /// Adds the name of the table to a record, if the source has a list of tables.
    pub(super) fn named(&self, mut record: OwnedRecord) -> OwnedRecord {
        if !self.key_prefix.is_empty() {
            record.key = Some([&self.key_prefix, record.key.as_deref().unwrap_or_default()].concat());
        }
        record
    }

    pub(super) fn key_list(&self) -> String {
        self.key.iter().map(|(name, _)| escape_identifier(name)).collect::<Vec<_>>().join(", ")
    }

    /// Returns the SQL that compares the key of a row with these values. No values stand for a key below all others.
    pub(super) fn compare(&self, operator: &str, values: &[String]) -> String {
        if values.is_empty() {
            return (operator == ">").to_string();
        }
        let values = values.iter().zip(&self.key).map(|(value, (_, cast))| escape_literal(value) + cast);
        format!("({}) {operator} ({})", self.key_list(), values.collect::<Vec<_>>().join(", "))
    }
}
