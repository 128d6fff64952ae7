//! Makes the table of a mirror fit its source: creates it, adds columns, and refuses one that cannot become a copy.

use millpond_connector::remedy::{SHARED, option};
use millpond_connector::source::{ColumnDefinition, TableDefinition};
use millpond_connector::{Error, Result};
use postgres_protocol::escape::{escape_identifier, escape_literal};

use crate::session::Session;
use crate::table::Table;

/// The tasks of a cluster define their tables at the same time.
const ONE_AT_A_TIME: &str = "SELECT pg_advisory_xact_lock(hashtext('millpond definitions'))";

pub(crate) fn exists(session: &Session, table: &str) -> Result<bool> {
    let sql = format!("SELECT to_regclass({})", escape_literal(table));
    Ok(session.value(&format!("cannot look up table {table}"), &sql)?.is_some())
}

pub(crate) fn create_schema(session: &Session, schema: &str) -> Result<()> {
    let what = format!("cannot create schema {schema}. Create it, or grant the role CREATE on the database");
    match session.value(&what, &format!("SELECT to_regnamespace({})", escape_literal(schema)))? {
        Some(_) => Ok(()),
        None => session.execute(&what, &format!("{ONE_AT_A_TIME}; CREATE SCHEMA IF NOT EXISTS {schema}")),
    }
}

/// Creates a table with the columns and the key of the source's, unless it exists. It gets no other constraint, so it takes every row.
pub(crate) fn create(session: &Session, table: &str, source: &TableDefinition) -> Result<()> {
    if source.key.is_empty() || exists(session, table)? {
        return Ok(());
    }
    let columns = source.columns.iter().map(|column| in_sql(session, column)).collect::<Result<Vec<_>>>()?.join(", ");
    let key = Vec::from_iter(source.key.iter().map(|name| escape_identifier(name))).join(", ");
    let create = format!("CREATE TABLE IF NOT EXISTS {table} ({columns}, PRIMARY KEY ({key}))");
    session.execute(
        &format!("cannot create table {table}. Ask its owner to run `{create}`"),
        &format!("{ONE_AT_A_TIME}; {create}"),
    )
}

/// Adds a column of the source. One that is gone there again becomes a text.
pub(crate) fn add_column(session: &Session, table: &str, name: &str, source: Option<&TableDefinition>) -> Result<()> {
    let known = source.and_then(|source| source.columns.iter().find(|column| column.name == name));
    let column = in_sql(session, known.unwrap_or(&ColumnDefinition::text(name)))?;
    let add = format!("ALTER TABLE {table} ADD COLUMN IF NOT EXISTS {column}");
    session.execute(&format!("the source has a new column. Ask the owner of table {table} to run `{add}`"), &add)
}

/// An enum, a domain or the type of an extension is kept if the target has one of its name.
fn in_sql(session: &Session, column: &ColumnDefinition) -> Result<String> {
    let ColumnDefinition { name, sql_type, builtin_type, generated, .. } = column;
    let sql = format!("SELECT to_regtype({})", escape_literal(sql_type));
    let is_known = sql_type == builtin_type || session.value("cannot look up a type", &sql)?.is_some();
    let of = if is_known { sql_type } else { builtin_type };
    Ok(format!("{} {of} {}", escape_identifier(name), generated.as_deref().unwrap_or_default()).trim_end().into())
}

/// Refuses a column that would stay NULL, because the source computes it and does not log it.
pub(crate) fn check_generated(table: &Table, source: &TableDefinition) -> Result<()> {
    let mut unlogged = source.columns.iter().filter(|column| column.generated.is_some());
    let Some(column) = unlogged.find(|column| table.column(&column.name).is_ok_and(|own| !own.is_generated)) else {
        return Ok(());
    };
    Err(Error::configuration(format!(
        "column `{}` of table {} would stay NULL: the source generates it, and only PostgreSQL 18 logs stored ones. Make it a \
         generated column here too, or leave it out with {}",
        column.name,
        table.name(),
        option("skip_columns", "")
    )))
}

/// Returns the error for a table that has rows, which a mirror would never remove.
pub(crate) fn find_rows(session: &Session, table: &Table) -> Result<Option<Error>> {
    let name = table.name();
    let row = session.value(&format!("cannot read table {name}"), &format!("SELECT 1 FROM {name} LIMIT 1"))?;
    Ok(row.map(|_| {
        Error::configuration(format!(
            "table {name} has rows, and those that the source lacks would stay for good. Empty it, or keep them with {SHARED}"
        ))
    }))
}
