//! Queries over the checkpoints of applications.

use std::collections::BTreeMap;
use std::path::Path;

use millpond::prelude::*;
use millpond::{ErrorKind, Result, StateBackend};
use millpond_chaos::{LIMIT, wait_until};
use millpond_sql::{Format, StateTables};
use millpond_testkit::{Collection, TestPond};
use serde::{Deserialize, Deserializer, Serialize};

use crate::{Order, assert_contains};

pub(crate) const ENDLESS: &str = "select max(a.value + b.value) from range(100000) a, range(1000000000) b";

#[derive(Clone, Serialize, Deserialize)]
struct Visit {
    key_1: bool,
    last: Order,
    pages: BTreeMap<u8, u8>,
    outcome: std::result::Result<u8, String>,
}

/// The checkpoint cannot describe a type with such a long name.
#[derive(Clone, Serialize)]
struct Opaque(u8);

impl<'de> Deserialize<'de> for Opaque {
    fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<Self, D::Error> {
        from.deserialize_newtype_struct(str::from_utf8(&[b'a'; 20_000]).unwrap(), Opaque(0))
    }
}

impl<'de> serde::de::Visitor<'de> for Opaque {
    type Value = Opaque;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a byte")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, from: D) -> std::result::Result<Opaque, D::Error> {
        u8::deserialize(from).map(Opaque)
    }
}

fn pipeline(graph: &Graph<'_>) -> Result<()> {
    let words = graph.source("words", FileSource::directory("unused")).map(|word| (word, 1_u64));
    let add = |new: Values<'_, u64>, total: Option<u64>| Some(total.unwrap_or(0) + new.sum());
    let apples = words.clone().filter(|(word, _)| word == "apple");
    let secret = apples.clone().update_active_by_key("secret", add).hidden();
    let opaque = apples.clone().map_with_state("opaque", |_, _, _, state: &mut State<'_, Opaque>| {
        state.update(Opaque(255));
        None
    });
    let visits =
        apples.map(|pair| (pair, 1_u64)).map_with_state("last-visits", |_, _, _, state: &mut State<'_, Visit>| {
            let last = Order { card: "a".into(), cents: 300 };
            state.update(Visit { key_1: true, last, pages: [(1, 2)].into(), outcome: Ok(7) });
            None
        });
    let all = [words.update_active_by_key("counts", add), secret, opaque, visits.timeout(minutes(10))];
    graph.union(all).filter(|_| false).sink("out", Collection::new().sink());
    Ok(())
}

/// Returns a running application that has counted these words.
pub(crate) fn counted(backend: StateBackend, words: &str) -> TestPond {
    let mut pond = TestPond::with(pipeline, move |builder| {
        builder.state_backend(backend).checkpoint_interval(seconds(1)).partitions(2).console("127.0.0.1:0")
    });
    count(&mut pond, words);
    pond
}

/// Counts more words, and waits for their checkpoint.
pub(crate) fn count(pond: &mut TestPond, words: &str) -> BatchTime {
    let time = pond.feed("words", words.split(' ')).tick().progress().unwrap().committed;
    pond.running().unwrap().await_checkpoint(time, LIMIT).unwrap();
    time
}

pub(crate) fn text(tables: &StateTables, format: Format, sql: &str) -> Result<String> {
    let mut text = Vec::new();
    tables.query(sql)?.write(format, &mut text)?;
    Ok(String::from_utf8(text).unwrap())
}

#[test]
fn each_query_reads_the_newest_checkpoint_of_a_running_application() {
    for backend in [StateBackend::RocksDb, StateBackend::Memory] {
        let mut pond = counted(backend, "1 2");
        let tables = StateTables::new(pond.directory()).unwrap();
        let sql = "select value, count(*) as n from counts group by value order by 1";
        assert_eq!(text(&tables, Format::Csv, sql).unwrap(), "value,n\n1,2\n");
        let time = count(&mut pond, &Vec::from_iter((0..20_000).map(|n| n.to_string())).join(" "));
        assert_eq!(text(&tables, Format::Csv, sql).unwrap(), "value,n\n1,19998\n2,2\n");
        assert_eq!(text(&tables, Format::Csv, "select batch_time() t").unwrap(), format!("t\n{}\n", time.as_ms()));
        assert_eq!(text(&tables, Format::Csv, "select * from counts").unwrap().lines().count(), 20_001);
        assert_contains(text(&tables, Format::Table, "select * from counts").unwrap(), "the first 1000 rows");
    }
}

#[test]
fn keys_and_values_become_columns() {
    let mut pond = counted(StateBackend::RocksDb, "\x1b[2J");
    let time_ms = count(&mut pond, "apple").as_ms();
    let tables = StateTables::new(pond.directory()).unwrap();
    let visits = |format| text(&tables, format, r#"select * from "last-visits""#).unwrap();
    let expected = r#""key_1":"apple","key_2":1,"value_key_1":true,"last":{"card":"a","cents":300},"pages":{"1":2}"#;
    assert_eq!(
        visits(Format::Json),
        format!(r#"{{{expected},"outcome":"{{\"Ok\":7}}","updated_ms":{time_ms}}}"#) + "\n"
    );
    assert_contains(visits(Format::Csv), r#"apple,1,true,"{""card"":""a"",""cents"":300}","{""1"":2}","#);
    assert_eq!(text(&tables, Format::Csv, "select * from opaque").unwrap(), "key,value\napple,ff\n");
    assert_eq!(tables.query("select 1").unwrap().opaque_tables(), ["opaque"]);
    assert_eq!(text(&tables, Format::Csv, "select * from counts where value = 0").unwrap(), "key,value\n");
    assert_contains(text(&tables, Format::Table, "select * from counts").unwrap(), "\u{fffd}[2J");
    assert_contains(tables.query("select * from secret").unwrap_err(), "secret' not found");
}

fn listing(directory: &Path) -> Vec<u8> {
    let find = std::process::Command::new("find").arg(directory).args(["-printf", "%p %s %T@\n"]).output().unwrap();
    assert!(find.status.success());
    find.stdout
}

#[test]
fn queries_over_state_change_nothing() {
    let mut pond = counted(StateBackend::RocksDb, "apple");
    pond.stop_gracefully().unwrap();
    let (tables, before) = (StateTables::new(pond.directory()).unwrap(), listing(pond.directory()));
    let copy = format!("copy counts to '{}/copy.csv'", pond.directory().display());
    for sql in [
        &copy,
        &format!("explain analyze {copy}"),
        "create external table users stored as csv location '/etc/passwd'",
        "insert into counts values ('pear', 1)",
        "select * into other from counts",
        "drop table counts",
        "set datafusion.execution.target_partitions = 4",
    ] {
        assert_contains(tables.query(sql).expect_err(sql), "only queries are allowed");
    }
    assert_contains(tables.query("select * from '/etc/passwd'").unwrap_err(), "not found");
    assert_eq!(text(&tables, Format::Csv, "select * from counts").unwrap(), "key,value\napple,1\n");
    assert_eq!(listing(pond.directory()), before);
}

#[test]
fn queries_over_state_are_limited_in_time_and_release_their_files() {
    let mut pond = counted(StateBackend::RocksDb, "apple");
    pond.stop_gracefully().unwrap();
    let has_open_files = || {
        let mut open =
            std::fs::read_dir("/proc/self/fd").unwrap().filter_map(|file| file.ok()?.path().read_link().ok());
        open.any(|path| path.starts_with(pond.directory()))
    };
    let await_release = || wait_until(LIMIT, "closed files", || Ok((!has_open_files()).then_some(()))).unwrap();
    let tables = StateTables::new(pond.directory()).unwrap().timeout(Duration::MAX);
    // It reads the state in each round. A query that no longer needs the files closes them at once.
    let rounds = "with recursive t as (select 1 as n union all select n from t, counts) select count(*) from t";
    let abandoned = tables.query(rounds).unwrap();
    assert!(has_open_files());
    drop(abandoned);
    await_release();

    let tables = tables.timeout(seconds(1));
    let _never_read = tables.query("select * from range(1000000000)");
    for sql in [ENDLESS, "with recursive t as (select 1 as n union all select n from t) select count(*) from t"] {
        let error = text(&tables, Format::Csv, sql).unwrap_err();
        assert_eq!((error.kind(), error.message()), (ErrorKind::Retry, "the query has reached its time limit of 1s"));
    }
    await_release();
}

#[test]
fn queries_over_state_are_limited_in_memory() {
    let pond = counted(StateBackend::Memory, "apple");
    let tables = StateTables::new(pond.directory()).unwrap().memory_limit_bytes(mebibytes(1));
    for sql in [
        "select * from range(10000000) order by value % 7",
        "select value * 7, count(*) from range(10000000) group by 1",
        "select repeat(key, 400000000) from counts",
        "select range(10000000000)",
        "explain select * from range(length(repeat('x', 2000000000)))",
        &format!("select 1 from counts group by cube(key{})", ", value".repeat(31)),
    ] {
        assert_contains(text(&tables, Format::Csv, sql).expect_err(sql), "memory limit");
    }
    for deep in ["+1".repeat(100_000), format!(", arrow_cast(1, '{}')", "List(".repeat(100_000))] {
        assert_contains(tables.query(&format!("select 1{deep}")).unwrap_err(), "words and operators");
    }
}
