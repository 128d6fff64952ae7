//! Turns the errors of the server into errors that say what to do.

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

fn text(error: &DbError) -> String {
    let mut text = error.message().to_owned();
    for more in [error.detail(), error.where_(), error.hint()].into_iter().flatten() {
        text.push_str("; ");
        text.push_str(more);
    }
    let advice = advice(error.code());
    if !advice.is_empty() {
        text.push_str(". ");
        text.push_str(advice);
    }
    text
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
