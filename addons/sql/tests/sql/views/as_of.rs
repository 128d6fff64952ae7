//! Joins with `for system_time as of`.

use millpond::Result;
use millpond::prelude::*;
use millpond_chaos::{Dice, query_files};
use millpond_sql::Views;
use millpond_testkit::{Collection, TestPond, json};

use super::by_time::{Event, LAST, event, events, output, sorted};
use super::program::lines;
use super::setting;
use crate::assert_contains;

/// `e` has event time and `p` has none. `r` is versioned and `t` is not. `n` has narrow keys of two parts.
fn pipeline(graph: &Graph<'_>, queries: &[&str]) -> Result<()> {
    let e = events(graph, "e");
    let edits = graph.source("r", KafkaSource::subscribe("unused", ["r"]).json::<(String, Option<Event>)>());
    let n = edits.clone().flat_map(|(key, row)| row.map(|row| ((key, row.v.unwrap() as u8), Some(row.ms))));
    let (t, n) = (edits.clone().to_table("t-rows"), n.to_table("n-rows"));
    let r = edits.to_table("r-rows").versioned(seconds(1)).valid_from(|row| row.ms as u64);
    for (at, query) in queries.iter().enumerate() {
        let streams = Views::new().events("e", e.clone())?.stream("p", e.clone().into_stream())?;
        let view = streams.table("r", &r)?.table("t", &t)?.table("n", &n)?.untyped(&format!("v{at}"), query)?;
        view.appending()?.stream()?.flat_map(|rows| lines(&rows)).sink(&format!("out{at}"), Collection::new().sink());
    }
    Ok(())
}

fn pond(queries: &[&'static str]) -> TestPond {
    let queries = queries.to_vec();
    TestPond::new(move |graph| pipeline(graph, &queries))
}

fn rate(row: &Event) -> millpond::source::FedRecord {
    json((&row.k, row))
}

#[test]
fn versions_equal_the_asof_join_of_duckdb_live_and_as_a_backlog() {
    let dice = &mut Dice::new(setting("MILLPOND_SEED", 0));
    let mut key = |keys: u64| [Some("a"), Some("b"), Some("c"), None][dice.below(keys) as usize];
    let r = Vec::from_iter((0..20).map(|v| event(key(2), v, 1010 + 5 * v)));
    let e = Vec::from_iter((0..60).map(|v| event(key(4), v, 1000 + 2 * v + v * 7 % 11)));
    let left = "e asof left join r on e.k = r.k and e.ts >= r.ts";
    let (ours, theirs): (Vec<_>, Vec<_>) = [
        ("select e.v, r.v as w from e left join r for system_time as of e.ts on e.k = r.key", format!("select e.v, r.v from {left}")),
        (
            "select o.v, x.v as w from e o join r FOR SYSTEM_TIME AS OF o.ms as x on x.key = o.k where x.v > 3",
            format!("select e.v, r.v from {left} where r.v > 3"),
        ),
        (
            "select e.v, x.v as w from e left join r x for system_time as of e.ts on e.k = x.key and (x.v % 2 = 0 or e.v < 20)",
            format!("select e.v, if(r.v % 2 = 0 or e.v < 20, r.v, null) from {left}"),
        ),
        (
            "with j as (select e.ts, r.v from e left join r for system_time as of e.ts on e.k = r.key)
             select count(*), sum(v) from tumble(j, ts, interval '30' second) group by window_start",
            format!("select count(*), sum(r.v) from {left} group by e.ms // 30000"),
        ),
    ]
    .into_iter()
    .unzip();
    let tables = format!("with e {}, r {}", Event::values(&e), Event::values(&r));
    for size in [7, 60] {
        let mut pond = pond(&ours);
        for (batch, orders) in e.chunks(size).enumerate() {
            // An order can come a batch before its rate.
            pond.feed("e", orders.iter().map(json)).tick();
            pond.feed("r", r.chunks(size).nth(batch).unwrap_or_default().iter().map(rate)).tick().crash();
        }
        pond.feed("e", [json(event("z", LAST, 5000))]).advance(minutes(120)).tick().tick();
        for (at, query) in theirs.iter().enumerate() {
            let expected =
                query_files(&format!("{tables} {query}")).unwrap().replace('\t', " ").replace("None", "null");
            let expected = sorted(expected.lines().map(String::from).collect());
            assert!(expected.len() > 3);
            assert_eq!(sorted(output(&mut pond, &format!("out{at}"))), expected, "{}, in batches of {size}", ours[at]);
        }
    }
}

#[test]
fn a_look_up_finds_the_row_of_its_batch_and_keeps_it() {
    let mut pond = pond(&[
        "select p.v, t.v as w from p left join t for system_time as of batch_time() on p.k = t.key",
        "select e.v, r.v as w from e join r for system_time as of batch_time() on e.k = r.key",
        "select p.v, n.value from p left join n for system_time as of batch_time() on n.key_2 = p.v and p.k = n.key_1",
    ]);
    pond.feed("r", [rate(&event("a", 2, 10))]).tick();
    pond.feed("e", [event("a", 2, 1), event("b", 3, 1), event(None, 4, 1), event("a", 258, 1)].iter().map(json)).tick();
    pond.crash().feed("r", [rate(&event("a", 7, 20))]).tick().feed("e", [json(event("a", 5, 2))]).tick();
    let found = [0, 1, 2].map(|at| sorted(output(&mut pond, &format!("out{at}"))).join(", "));
    let expected = ["2 2, 258 2, 3 null, 4 null, 5 7", "2 2, 258 2, 5 7", "2 10000, 258 null, 3 null, 4 null, 5 null"];
    assert_eq!(found, expected);
}

#[test]
fn a_join_that_cannot_find_one_version_is_refused() {
    for (join, expected) in [
        ("e join t for system_time as of e.ts on e.k = t.key", "Call versioned"),
        ("p e join r for system_time as of e.ts on e.k = r.key", "needs a stream with event time"),
        ("e join r for system_time as of e.ts on e.k = r.k", "the whole key of `r`, which is `key`"),
        ("e join r for system_time as of r.ts on e.k = r.key", "the event time of the stream"),
        ("e full join r for system_time as of e.ts on e.k = r.key", "`join` or `left join`"),
        ("e join p for system_time as of e.ts on e.k = p.k", "needs a table"),
        ("e join r for system_time as of e.ts on e.k = r.key or e.v = 1", "in parentheses"),
        ("e for system_time as of e.ts", "on CONDITION"),
        ("t e join r for system_time as of batch_time() on e.k = r.key", "rows that can change"),
        ("e asof join r match_condition (e.ts >= r.ts) on e.k = r.key", "`asof join`"),
    ] {
        let query = format!("select e.v from {join}");
        let opened = StreamingContext::builder("refused").open(|graph| pipeline(graph, &[&query]));
        assert_contains(opened.map(drop).unwrap_err(), expected);
    }
    let mut pond = pond(&["select e.v from e join r for system_time as of e.v on e.k = r.key"]);
    assert_contains(pond.feed("e", [json(event("a", 1, 10))]).try_tick().unwrap_err(), "differs from the event time");
}
