//! Bad settings, bad tables and bad records: each is an error that names its cause, and no row of the batch is left.

use millpond::ErrorKind;
use millpond::postgres::PostgresSink;
use millpond_chaos::PostgresServer;
use serde::{Deserialize, Serialize};

use crate::{Database, write};

#[derive(Clone, Serialize, Deserialize)]
struct Count {
    word: String,
    total: i64,
}

/// Writes a record and returns the error, which must contain these words.
fn refused(sink: PostgresSink, word: &str, expected: &[&str]) -> ErrorKind {
    let error = write(sink, vec![Count { word: "fine".into(), total: 1 }, Count { word: word.into(), total: 7 }]);
    let error = error.expect_err("an error");
    for words in expected {
        assert!(error.to_string().contains(words), "{words:?} is not in: {error}");
    }
    error.kind()
}

#[test]
fn a_sink_that_cannot_work_is_refused_at_the_start() {
    let database = Database::with(
        "CREATE TABLE counts (word text, total bigint); CREATE TABLE plain (word text NOT NULL, total bigint)",
    );
    let sink = |table: &str| database.sink(table);
    let refused = |sink, expected: &[&str]| assert_eq!(refused(sink, "", expected), ErrorKind::Configuration);
    refused(sink("cuonts"), &["table cuonts does not exist", "create it"]);
    refused(sink("counts").columns(["word", "sum"]), &["has no column `sum`: it has word, total"]);
    refused(
        sink("plain").upsert(["word"]),
        &["cannot upsert into table plain", "needs a primary key or a unique index"],
    );
    refused(sink("counts").upsert(["word"]), &["column `word` of the key may be NULL"]);
    refused(sink("counts").cursor_table("no.where"), &["cannot", "no.where"]);
    let port = PostgresServer::shared().port();
    let at = |connection: String| PostgresSink::to(connection, "counts");
    refused(
        at(format!("postgres://postgres@127.0.0.1:{port}/shop")),
        &["database shop at 127.0.0.1", "does not exist"],
    );
    refused(at(format!("postgres://nobody:secret@127.0.0.1:{port}/shop")), &["role \"nobody\" does not exist"]);
    refused(at("sekret".into()), &["connection string of table counts is invalid", "postgres://user@host/database"]);
    refused(at(database.connection() + " gssencmode=require"), &["gssencmode", "not supported"]);
    refused(at(database.connection() + " sslmode=require"), &["server does not support TLS"]);
    // A password never appears in an error.
    let error = write(at("postgres://a:secret@:x/y".into()), vec![1]).unwrap_err().to_string();
    assert!(!error.contains("secret"), "{error}");
}

#[test]
fn a_record_that_does_not_fit_stops_the_pipeline_and_leaves_nothing() {
    let database = Database::with(
        "CREATE TABLE less (word text); CREATE TABLE other (word int, total bigint); CREATE TABLE more (word text, total bigint, must \
         text NOT NULL); CREATE TABLE few (word text UNIQUE, total bigint CHECK (total < 5)); INSERT INTO few VALUES ('taken', 1)",
    );
    let kind = refused(database.sink("less"), "x", &["sink `out`", "table less has no column `total`: it has word"]);
    assert_eq!(kind, ErrorKind::Configuration);
    let refused = |table: &str, word: &str, expected: &[&str]| {
        // Each is an application of its own.
        database.query("DROP TABLE millpond_cursors");
        assert_eq!(refused(database.sink(table), word, expected), ErrorKind::Program);
    };
    refused(
        "other",
        "x",
        &["cannot write to table other", "invalid input syntax for type integer", "column `word`", "SQLSTATE 22P02"],
    );
    refused("more", "x", &["null value in column \"must\"", "violates not-null constraint"]);
    refused("few", "taken", &["violates"]);
    refused("few", "new", &["violates check constraint \"few_total_check\""]);
    let rows = "SELECT (SELECT count(*) FROM less) + (SELECT count(*) FROM other) + (SELECT count(*) FROM more), (SELECT count(*) FROM \
                few)";
    assert_eq!(database.query(rows), "0\t1\n");
}

#[test]
fn a_deferred_constraint_is_checked_before_the_commit() {
    let database = Database::with(
        "CREATE TABLE words (word text PRIMARY KEY); CREATE TABLE counts (word text REFERENCES words DEFERRABLE INITIALLY DEFERRED, \
         total bigint)",
    );
    let kind = refused(database.sink("counts"), "x", &["violates foreign key constraint \"counts_word_fkey\""]);
    assert_eq!(kind, ErrorKind::Program);
    assert_eq!(database.query("SELECT count(*) FROM counts"), "0\n");
}

#[test]
fn an_error_names_its_place_and_quotes_no_value() {
    let raising = "word text, total int); CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'bad %', NEW USING \
                   ERRCODE = '23514'; END $$; CREATE TRIGGER f BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION f(";
    let database = Database::with("SELECT");
    for (columns, word, expected) in [
        ("word text, total int, more int NOT NULL", "4111", "column \"more\" of relation \"t\""),
        ("word text UNIQUE, total int", "4111", "constraint \"t_word_key\" (SQLSTATE 23505)"),
        ("word text CHECK (word = ''), total int", "4111", "constraint \"t_word_check\""),
        ("word smallint, total int", "41114111", "out of range for type smallint, column `word`"),
        ("word int, total int", "a\" 4111 \"b", "invalid input syntax for type integer, column `word`"),
        ("word jsonb, total int", "{\"card\": 4111", "type json, column `word`"),
        ("word date, total int", "4111-13-45", "out of range, column `word`"),
        (raising, "4111", "a trigger or a function has refused a row (SQLSTATE 23514)"),
    ] {
        database.query(&format!("DROP TABLE IF EXISTS t, millpond_cursors; CREATE TABLE t ({columns})"));
        let error = write(database.sink("t"), vec![Count { word: word.into(), total: 1 }; 2]).unwrap_err().to_string();
        let from_sink = error.split_once("cannot write to table t").expect(&error).1;
        assert!(from_sink.contains(expected) && !from_sink.contains("4111"), "{error}");
    }
}
