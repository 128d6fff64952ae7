//! Queries over event time: running figures, sorting, joins within an interval, and local days.

use std::time::Duration;

use chrono::{DateTime, Utc};
use millpond::Result;
use millpond::event::{EventStream, Watermarks};
use millpond::prelude::*;
use millpond_chaos::query_files;
use millpond_sql::Views;
use millpond_testkit::{Collection, TestPond, json};
use serde::{Deserialize, Serialize};

use super::program::lines;
use super::setting;
use crate::assert_contains;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Event {
    pub k: Option<String>,
    pub v: Option<i64>,
    ts: DateTime<Utc>,
    pub ms: i64,
}

impl Event {
    /// Returns what follows the name of a table in DuckDB's `with`.
    pub(super) fn values(events: &[Event]) -> String {
        let row = |Event { k, v, ms, .. }: &Event| {
            let k = k.as_ref().map_or("null".into(), |k| format!("'{k}'"));
            format!("({k}, {}, epoch_ms({ms}), {ms})", v.unwrap())
        };
        format!("(k, v, ts, ms) as (values {})", Vec::from_iter(events.iter().map(row)).join(", "))
    }
}

/// Its watermark closes all others. Results with its value are left out.
pub(super) const LAST: i64 = 999_999;

pub(super) fn event(k: impl Into<Option<&'static str>>, v: impl Into<Option<i64>>, second: i64) -> Event {
    let ts = DateTime::from_timestamp(second, 0).unwrap();
    Event { k: k.into().map(String::from), v: v.into(), ts, ms: ts.timestamp_millis() }
}

pub(super) fn timed<'g>(source: DStream<'g, Event>, name: &str) -> EventStream<'g, Event> {
    let watermarks = Watermarks::bounded_out_of_orderness(seconds(100)).at_most_ahead(Duration::MAX).stand_still();
    source.event_time(&format!("{name}-time"), |event| event.ms as u64, watermarks)
}

pub(super) fn events<'g>(graph: &Graph<'g>, name: &str) -> EventStream<'g, Event> {
    timed(graph.source(name, KafkaSource::subscribe("unused", [name]).json()), name)
}

pub(super) fn pipeline(graph: &Graph<'_>, queries: &[String]) -> Result<()> {
    let (e, s) = (events(graph, "e"), events(graph, "s"));
    e.clone().union(s.clone()).into_stream().count().sink("all", Collection::new().sink());
    for (at, query) in queries.iter().enumerate() {
        let view = Views::new().events("e", e.clone())?.events("s", s.clone())?.untyped(&format!("v{at}"), query)?;
        view.appending()?.stream()?.flat_map(|rows| lines(&rows)).sink(&format!("out{at}"), Collection::new().sink());
    }
    Ok(())
}

pub(super) fn pond(queries: &[&str]) -> TestPond {
    let queries = Vec::from_iter(queries.iter().map(|query| query.to_string()));
    TestPond::new(move |graph| pipeline(graph, &queries))
}

pub(super) fn output(pond: &mut TestPond, sink: &str) -> Vec<String> {
    let rows = pond.output(sink).values.into_iter().map(|row| row.as_str().unwrap().to_owned());
    rows.filter(|row| !row.contains(&LAST.to_string())).collect()
}

/// Feeds `size` events of each input to each batch, with a crash after every second one. Returns the rows of each query in their order.
pub(super) fn run(queries: &[&str], e: &[Event], s: &[Event], size: usize) -> Vec<Vec<String>> {
    let (mut pond, mut inputs) = (pond(queries), [e.chunks(size), s.chunks(size)]);
    for batch in 0..e.len().max(s.len()).div_ceil(size) {
        for (name, chunks) in ["e", "s"].into_iter().zip(&mut inputs) {
            pond.feed(name, chunks.next().unwrap_or_default().iter().map(json));
        }
        pond.tick();
        if batch % 2 == 1 {
            pond.crash();
        }
    }
    let last = e.iter().chain(s).map(|event| event.ts.timestamp()).max().unwrap() + 100 * 86_400;
    pond.feed("e", [json(event("z", LAST, last))]).feed("s", [json(event("z", LAST, last))]).tick().tick();
    (0..queries.len()).map(|at| output(&mut pond, &format!("out{at}"))).collect()
}

pub(super) fn sorted(mut rows: Vec<String>) -> Vec<String> {
    rows.sort();
    rows
}

#[test]
fn rows_of_one_time_are_in_each_others_range_and_follow_each_other_in_a_lag() {
    let e = [event("a", 4, 70), event("a", 2, 10), event("a", 1, 10), event("a", None, 40), event("a", 8, 71)];
    let queries = [
        "select v, sum(v) over (partition by k order by ts range interval '1' minute preceding) from e",
        "select v, lag(v) over (partition by k order by ts) from e",
    ];
    let expected = [["1 3", "2 3", "null 3", "4 7", "8 12"], ["1 null", "2 1", "null 2", "4 null", "8 4"]];
    assert_eq!(run(&queries, &e, &[], 1), expected);
}

#[test]
fn an_order_without_a_shipment_in_time_comes_out_once() {
    let orders = [event("x", 1, 100), event("y", 2, 100), event(None, 3, 100)];
    let shipments = [event("x", 100, 100), event("x", 160, 160), event("y", 161, 161), event(None, 130, 130)];
    let bound = "e.k = s.k and s.ts > e.ts and s.ts <= e.ts + interval '1' minute";
    let left = format!("select e.v, s.v as sent from e left join s on {bound}");
    let absent = format!("select v from e where not exists (select 1 from s where {bound})");
    let found = run(&[&left, &absent], &orders, &shipments, 1);
    assert_eq!(Vec::from_iter(found.into_iter().map(sorted)), [vec!["1 160", "2 null", "3 null"], vec!["2", "3"]]);
}

#[test]
fn a_stream_comes_in_the_order_of_its_time_and_then_of_other_columns() {
    let e = [event("a", 3, 30), event("b", 1, 10), event("a", 4, 40), event("c", 2, 20), event("d", 5, 10)];
    let queries = [
        "select v from e order by ts, k desc",
        "select window_start, max(v) from tumble(e, ts, interval '20' second) group by window_start order by window_start",
    ];
    for size in [1, 5] {
        assert_eq!(run(&queries, &e, &[], size), [vec!["5", "1", "2", "3", "4"], vec!["0 5", "20 3", "40 4"]]);
    }
}

#[test]
fn a_view_that_gets_an_order_keeps_its_state() {
    let windows = "select window_end, sum(v) from tumble(e, ts, interval '1' minute) group by window_end";
    let query = std::rc::Rc::new(std::cell::RefCell::new([windows.to_owned()]));
    let current = query.clone();
    let mut pond = TestPond::new(move |graph| pipeline(graph, &*current.borrow()));
    pond.feed("e", [json(event("a", 1, 10))]).tick();
    query.borrow_mut()[0] += " order by window_end";
    pond.crash().feed("e", [event("a", 2, 20), event("z", LAST, 1000)].iter().map(json)).tick().tick();
    assert_eq!(output(&mut pond, "out0"), ["60 3"]);
}

#[test]
fn days_and_months_are_those_of_the_time_zone() {
    // In New York, these are 09:00 and 20:00 on 31 March 2025, and 09:00 on 1 April.
    let midnight = "2025-03-31T00:00:00Z".parse::<DateTime<Utc>>().unwrap().timestamp();
    let e = [(1, 13), (10, 24), (100, 37)].map(|(v, hour)| event("a", v, midnight + hour * 3600));
    let sums = |time, size| {
        format!(
            "select cast(window_start as date), sum(v) from tumble(e, {time}, interval {size}) group by window_start"
        )
    };
    let local = "ts at time zone 'America/New_York'";
    let queries = [sums(local, "'1' day"), sums(local, "'1' month"), sums("ts", "'1' month")];
    let expected =
        [["2025-03-31 11", "2025-04-01 100"], ["2025-03-01 11", "2025-04-01 100"], ["2025-03-01 1", "2025-04-01 110"]];
    assert_eq!(run(&queries.each_ref().map(|query| &**query), &e, &[], 1), expected);
}

#[test]
fn a_view_keeps_its_event_time_and_its_totals_join_a_table() {
    let mut pond = TestPond::new(|graph| {
        let doubled = Views::new().events("e", events(graph, "e"))?;
        let doubled = doubled.view::<Event>("doubled", "select k, 2 * v as v, ts, ms from e")?.events()?;
        let names = graph.source("names", KafkaSource::subscribe("unused", ["names"]).json::<(String, Option<i64>)>());
        let totals = "select k, sum(v) as total from tumble(e, ts, interval '1' minute) group by k, window_start";
        let query = format!("select total from ({totals}) t join names on t.k = names.key");
        let view = Views::new().events("e", doubled)?.table("names", &names.to_table("known"))?;
        view.view::<i64>("totals", &query)?.weighted()?.sink("out", Collection::new().sink());
        Ok(())
    });
    let e = [event("a", 5, 20), event("a", 7, 10), event("b", 1, 15), event("z", LAST, 1000)];
    pond.feed("names", [json(("a", 1))]).feed("e", e.iter().map(json)).tick().tick();
    assert_eq!(pond.output("out"), [(24, 1)]);
}

#[test]
fn a_key_of_a_bounded_range_starts_anew_after_a_silence_and_not_before() {
    let query = "select v, sum(v) over (partition by k order by ts range interval '200' second preceding) from e";
    let e = [(1, 0), (2, 150), (4, 350), (8, 551), (16, 2000)].map(|(v, second)| event("a", v, second));
    assert_eq!(run(&[query], &e, &[], 1), [["1 1", "2 3", "4 6", "8 8", "16 16"]]);
}

#[test]
fn what_needs_the_future_or_another_order_is_refused() {
    for (query, expected) in [
        ("select v from e order by ts desc", "sorted by its event time"),
        ("select v from e order by k", "sorted by its event time"),
        ("select lead(v) over (order by ts) from e", "`lead() over`"),
        ("select sum(v) over (order by ts desc) from e", "ordered by event time"),
        ("select sum(v) over (order by ts rows between 1 preceding and 1 following) from e", "end at the current row"),
        ("select e.v from e join s on e.k = s.k and s.ts > e.ts", "on both sides"),
        ("select v from tumble(e, ts at time zone 'Europe/Berlin', interval '6' hour)", "days or months"),
    ] {
        let opened = StreamingContext::builder("refused").open(|graph| pipeline(graph, &[query.into()]));
        assert_contains(opened.map(drop).unwrap_err(), expected);
    }
    let mut pond = pond(&["select v from e order by v"]);
    assert_contains(pond.feed("e", [json(event("a", 1, 10))]).try_tick().unwrap_err(), "differs from the event time");
}

/// Each has three whole numbers, and no result that depends on a tie.
fn generated_queries() -> Vec<String> {
    let frames = [
        "order by ts",
        "order by ts, v",
        "order by ts, v rows unbounded preceding",
        "order by ts, v rows 2 preceding",
        "order by ts range between interval '20 seconds' preceding and current row",
        "order by ms range between 7000 preceding and current row",
    ];
    let calls =
        [["sum(v)", "count(*)"], ["min(v)", "max(v)"], ["count(distinct v % 3)", "sum(v) filter (where v % 2 = 0)"]];
    let mut queries = Vec::new();
    for (at, frame) in frames.iter().enumerate() {
        let over = format!("over ({} {frame})", ["partition by k", ""][at % 2]);
        queries.extend(calls.map(|[one, two]| format!("select v, {one} {over} as a, {two} {over} as b from e")));
    }
    let over = "over (partition by k order by ts, v)";
    queries.push(format!("select v, lag(v) {over} as a, lag(v, 2, -1) over (order by ts, v desc) as b from e"));
    queries.push(format!("select v, cast(floor(avg(v) {over}) as bigint) as a, v - lag(v) {over} as b from e"));
    for frame in ["order by ts, v", "order by ts, v rows 3 preceding"] {
        let [a, b] = ["stddev", "var_pop"]
            .map(|call| format!("cast(floor(7.1 * {call}(v) over (partition by k {frame}) + 0.0123) as bigint)"));
        queries.push(format!("select v, {a} as a, {b} as b from e"));
    }
    let numbered = "select v, row_number() over (partition by k order by ts, v) as a from e";
    queries.push(format!("select v, a, 0 as b from ({numbered}) where a <= 3"));
    for bound in [
        "s.ts between e.ts - interval '5 seconds' and e.ts + interval '10 seconds'",
        "s.ms > e.ms + 2000 and e.ms + 15000 > s.ms and s.v % 2 = e.v % 2",
        "s.ts = e.ts",
    ] {
        let on = format!("e.k = s.k and {bound}");
        let joins = ["join", "left join", "right join"];
        queries.extend(joins.map(|join| format!("select e.v, s.v as a, 0 as b from e {join} s on {on}")));
        let tests = ["exists", "not exists"];
        queries.extend(
            tests.map(|test| format!("select v, 0 as a, 0 as b from e where {test} (select 1 from s where {on})")),
        );
    }
    queries
}

/// Queries with their input, and the rows of each.
pub(super) struct Generated {
    pub queries: Vec<String>,
    pub e: Vec<Event>,
    pub s: Vec<Event>,
    pub expected: Vec<Vec<String>>,
}

pub(super) fn generated() -> Generated {
    let mut state = setting("MILLPOND_SEED", 1);
    let mut below = |limit: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % limit
    };
    let mut draw =
        |v: i64| event([Some("a"), Some("b"), None][below(3) as usize], v, 1000 + v * 2 + below(6) as i64 * 2);
    let (e, s) = (Vec::from_iter((0..90).map(&mut draw)), Vec::from_iter((0..90).map(&mut draw)));
    let table = Event::values;
    let queries = generated_queries();
    let all = Vec::from_iter(queries.iter().enumerate().map(|(at, query)| format!("select {at}, * from ({query})")));
    let answers = query_files(&format!("with e {}, s {} {}", table(&e), table(&s), all.join(" union all "))).unwrap();
    let answers = answers.replace('\t', " ").replace("None", "null");
    let rows = |at| answers.lines().filter_map(move |line| line.strip_prefix(&format!("{at} "))).map(String::from);
    Generated { expected: (0..queries.len()).map(|at| sorted(rows(at).collect())).collect(), queries, e, s }
}

#[test]
fn figures_and_joins_by_time_equal_those_of_duckdb_live_and_as_a_backlog() {
    let Generated { queries, e, s, expected } = generated();
    for size in [30, 90] {
        let found = run(&Vec::from_iter(queries.iter().map(|query| &**query)), &e, &s, size);
        for ((query, found), expected) in queries.iter().zip(found).zip(&expected) {
            assert!(!expected.is_empty(), "{query}");
            assert_eq!(sorted(found), *expected, "{query}, in batches of {size}");
        }
    }
}
