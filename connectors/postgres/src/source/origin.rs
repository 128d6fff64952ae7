//! [`Database`]: describes the tables of a source for mirrors, and keeps what the program reads of them.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use millpond_connector::Result;
use millpond_connector::source::{ColumnDefinition, ColumnKind, ColumnValue, Origin, TableDefinition};
use postgres_protocol::escape::escape_literal;
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::catalog::key_columns;
use super::names::{plain_name, without_only};
use super::{PostgresSource, login, typed};

/// Lists the columns of a table. `b` is the type below all domains and arrays, with the modifier that is nearest to the column.
const COLUMNS: &str = "SELECT attname::text, format_type(atttypid, atttypmod) AS sql_type, b.id, b.is_array, b.modifier, attndims::int4, \
    CASE WHEN b.id < 16384 THEN format_type(b.id, b.modifier) ELSE 'text' END AS builtin_type, attgenerated::text, \
    (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = attrelid AND adnum = attnum) AS expression \
    FROM pg_attribute, LATERAL (WITH RECURSIVE nested (id, is_array, modifier, depth) AS (SELECT atttypid, false, atttypmod, 0 \
    UNION ALL SELECT coalesce(nullif(typbasetype, 0), typelem), is_array OR typbasetype = 0, greatest(modifier, typtypmod), depth + 1 \
    FROM nested JOIN pg_type t ON t.oid = id WHERE typbasetype <> 0 OR typcategory = 'A' AND typstorage <> 'p' AND NOT is_array) \
    SELECT * FROM nested ORDER BY depth DESC LIMIT 1) b WHERE attnum > 0 AND NOT attisdropped AND attrelid =";

pub(super) struct Database {
    source: PostgresSource,
    uses: Mutex<Uses>,
}

#[derive(Default)]
struct Uses {
    /// One for each type of rows, with the columns that it reads. `None` reads all.
    readers: Vec<(String, Option<Vec<String>>)>,
    mirrored: Vec<String>,
}

impl Database {
    pub(super) fn new(source: PostgresSource) -> Self {
        Database { source, uses: Mutex::default() }
    }

    fn uses(&self) -> MutexGuard<'_, Uses> {
        self.uses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn label(&self, table: Option<&str>) -> String {
        table.filter(|_| self.source.is_list).unwrap_or(&self.source.options.table).to_owned()
    }

    fn readers(&self, label: &str) -> Vec<Option<Vec<String>>> {
        self.uses().readers.iter().filter(|(table, _)| table == label).map(|(_, fields)| fields.clone()).collect()
    }

    /// Returns each of these columns once for each type of rows that does not read it.
    pub(super) fn unread<'c>(&self, label: &str, columns: impl Iterator<Item = &'c String> + Clone) -> Vec<String> {
        let lacking = |fields: Vec<String>| columns.clone().filter(move |column| !fields.contains(column)).cloned();
        self.readers(label).into_iter().flatten().flat_map(lacking).collect()
    }

    /// Returns whether a field would stay empty without this column. A mirror judges that by its target.
    pub(super) fn needs(&self, label: &str, column: &String) -> bool {
        let is_mirrored = self.uses().mirrored.iter().any(|table| table == label);
        !is_mirrored && self.readers(label).iter().flatten().any(|fields| fields.contains(column))
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(f)
    }
}

impl Origin for Database {
    fn describe(&self, table: Option<&str>) -> Result<Vec<TableDefinition>> {
        let (source, session) = (&self.source, login::session(&self.source.options)?);
        let query = |sql: String| {
            session.run("cannot describe the tables of the source", session.client().query_typed(&sql, &[]))
        };
        let publication = escape_literal(source.publication.as_deref().unwrap_or_default());
        let sql = format!(
            "SELECT current_setting('server_version_num')::int >= 180000 AND NOT EXISTS (SELECT FROM pg_publication p WHERE \
             pubname = {publication} AND to_jsonb(p) ->> 'pubgencols' <> 's')"
        );
        let has_stored: bool = query(sql)?[0].get(0);
        let labels = if table.is_some() { vec![self.label(table)] } else { source.labels(&session)? };
        let mut tables = Vec::new();
        for label in labels {
            let id = format!("to_regclass({})", escape_literal(&source.in_sql(without_only(&label))));
            let key = Vec::from_iter(query(key_columns(&id))?.iter().map(|row| row.get::<_, String>(0)));
            let (readers, skipped) = (self.readers(&label), source.skipped_of(&label));
            let is_read = |name: &String| {
                let reads = |fields: &Option<Vec<String>>| fields.as_ref().is_none_or(|fields| fields.contains(name));
                key.contains(name) || !skipped.contains(name) && (readers.is_empty() || readers.iter().any(reads))
            };
            let mut columns = Vec::from_iter(
                query(format!("{COLUMNS} {id} ORDER BY attnum"))?.iter().map(|row| column(row, has_stored)),
            );
            columns.retain(|column| is_read(&column.name));
            tables.extend((!columns.is_empty()).then(|| TableDefinition { name: plain_name(&label), columns, key }));
        }
        Ok(tables)
    }

    fn name_of(&self, table: &str) -> String {
        plain_name(table)
    }

    fn expect_fields(&self, table: Option<&str>, fields: Option<Vec<String>>) {
        let label = self.label(table);
        self.uses().readers.push((label, fields));
    }

    fn expect_mirror(&self, table: Option<&str>) {
        let label = self.label(table);
        self.uses().mirrored.push(label);
    }

    fn convert(&self, column: &ColumnDefinition, text: &str) -> Result<ColumnValue> {
        typed::convert(column, text)
    }
}

fn column(row: &Row, has_stored: bool) -> ColumnDefinition {
    let (is_array, modifier): (bool, i32) = (row.get("is_array"), row.get("modifier"));
    let is_list = is_array && row.get::<_, &str>("sql_type") != "box[]" && row.get::<_, i32>("attndims") <= 1;
    let kind = match Type::from_oid(row.get("id")).filter(|_| is_list || !is_array) {
        Some(Type::BOOL) => ColumnKind::Bool,
        Some(Type::INT2 | Type::INT4) => ColumnKind::Int32,
        Some(Type::INT8 | Type::OID) => ColumnKind::Int64,
        Some(Type::FLOAT4) => ColumnKind::Float32,
        Some(Type::FLOAT8) => ColumnKind::Float64,
        Some(Type::BYTEA) => ColumnKind::Bytes,
        Some(Type::DATE) => ColumnKind::Date,
        Some(Type::TIMESTAMP) => ColumnKind::LocalTimestamp,
        Some(Type::TIMESTAMPTZ) => ColumnKind::Timestamp,
        // Any other numeric can have more digits than a decimal, and stays a text.
        Some(Type::NUMERIC) => match ((modifier - 4) >> 16, (modifier - 4) & 0xFFFF) {
            (precision @ 1..=38, scale) if scale <= precision => {
                ColumnKind::Decimal { precision: precision as u8, scale: scale as u8 }
            }
            _ => ColumnKind::Text,
        },
        _ => ColumnKind::Text,
    };
    let stored = match row.get("attgenerated") {
        "s" if !has_stored => Some("STORED"),
        "v" => Some("VIRTUAL"),
        _ => None,
    };
    ColumnDefinition {
        name: row.get("attname"),
        sql_type: row.get("sql_type"),
        builtin_type: row.get::<_, String>("builtin_type") + if is_array { "[]" } else { "" },
        kind,
        is_list,
        is_virtual: stored == Some("VIRTUAL"),
        generated: stored.map(|how| format!("GENERATED ALWAYS AS ({}) {how}", row.get::<_, &str>("expression"))),
    }
}
