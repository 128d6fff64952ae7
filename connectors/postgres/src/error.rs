//! Turns the errors of the server into errors that say what to do, and quote no value of a row.

use millpond_connector::{Error, ErrorKind};
use tokio_postgres::error::{DbError, SqlState};

/// Converts an error. `what` says what was attempted.
pub(crate) fn failed(what: impl Into<String>, error: tokio_postgres::Error) -> Error {
    let what = what.into();
    match error.as_db_error() {
        Some(error) => Error::new(kind_of(error.code()), format!("{what}: {}", text(error))),
        None => Error::new(ErrorKind::Retry, what).with_source(error),
    }
}

/// Whether another attempt may succeed without any change.
pub(crate) fn kind_of(code: &SqlState) -> ErrorKind {
    // The first two characters are the class of the error.
    match &code.code()[..2] {
        // The connection, the session, its transaction, the resources of the server, and those of other servers.
        "08" | "0B" | "24" | "25" | "26" | "2D" | "34" | "3B" | "40" | "53" | "55" | "57" | "58" | "72" | "F0"
        | "HV" | "XX" => ErrorKind::Retry,
        // Login, missing databases, tables, columns and privileges, and what the server does not support.
        "28" | "3D" | "3F" | "42" | "0A" => ErrorKind::Configuration,
        // Rows that do not fit their columns, violate a constraint, are too large, or are refused by a trigger, which can choose any class.
        _ => ErrorKind::Program,
    }
}

/// Leaves out the detail and the context, which show rows and keys. The server's log has them.
fn text(error: &DbError) -> String {
    let column = error.column().or_else(|| copied_column(error.where_()?));
    let is_about_constraint = error.code().code().starts_with("23");
    let is_about_value = kind_of(error.code()) == ErrorKind::Program || column.is_some();
    let mut text = match error.routine() {
        Some("exec_stmt_raise" | "exec_stmt_assert") => "a trigger or a function has refused a row".to_owned(),
        _ if is_about_value && !is_about_constraint => without_values(error.message()),
        _ => Vec::from_iter([error.message()].into_iter().chain(error.hint())).join("; "),
    };
    for (label, name) in [("column", column), ("constraint", error.constraint())] {
        text.extend(
            name.filter(|name| !text.contains(&format!("\"{name}\""))).map(|name| format!(", {label} `{name}`")),
        );
    }
    text += &format!(" (SQLSTATE {})", error.code().code());
    if is_about_value {
        text += ". The server's log has the details";
    }
    let advice = advice(error.code());
    if !advice.is_empty() {
        text.push_str(". ");
        text.push_str(advice);
    }
    text
}

/// Finds the column in a context such as `COPY orders, line 1, column price: "free"`.
fn copied_column(context: &str) -> Option<&str> {
    let place = context.lines().find(|line| line.starts_with("COPY "))?.split(':').next()?;
    Some(place.split_once(", column ")?.1)
}

/// Postgres puts a value between the quotes of its language, or after a colon.
fn without_values(message: &str) -> String {
    const QUOTES: [char; 6] = ['"', '«', '»', '„', '“', '”'];
    let mut parts = message.split(QUOTES);
    let unquoted = [parts.next(), parts.next_back()].into_iter().flatten().collect::<Vec<_>>().join("…");
    unquoted.split(':').next().unwrap_or_default().to_owned()
}

fn advice(code: &SqlState) -> &'static str {
    match code {
        code if *code == SqlState::UNIQUE_VIOLATION => {
            "To replace rows that exist, name the columns of the constraint with `upsert`. If rows swap the values of \
             another constraint, declare that DEFERRABLE INITIALLY DEFERRED"
        }
        code if *code == SqlState::INVALID_COLUMN_REFERENCE => {
            "`upsert` needs a primary key or a unique index on exactly its columns"
        }
        code if *code == SqlState::READ_ONLY_SQL_TRANSACTION => "This server is a replica, or was set to be read-only",
        code if *code == SqlState::QUERY_CANCELED => {
            "Another session may hold a lock on the table (pg_blocking_pids), or the table is slow: see `statement_timeout`"
        }
        _ => "",
    }
}
