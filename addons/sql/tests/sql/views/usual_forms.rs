//! Forms that recipes of other systems use, and what a view says about itself.

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_sql::Views;

use super::by_time::{Event, event, events, pipeline, run, sorted, timed};
use crate::assert_contains;

const MINUTES: &str = "tumble(e, ts, interval '1' minute)";

fn rows() -> [Event; 5] {
    [event("a", 5, 20), event("a", 7, 10), event("b", 1, 15), event("a", 2, 70), event("b", None, 75)]
}

#[track_caller]
fn expect(cases: &[(&str, &str)]) {
    let (queries, expected): (Vec<_>, Vec<_>) = cases.iter().copied().unzip();
    for size in [1, 5] {
        let found = run(&queries, &rows(), &[], size).into_iter().map(|rows| sorted(rows).join(", "));
        assert_eq!(Vec::from_iter(found), expected, "in batches of {size}");
    }
}

#[test]
fn the_first_rows_of_each_key_are_a_stream_with_event_time() {
    let numbered = "(select *, row_number() over (partition by k order by ts) as n from e)";
    expect(&[
        (&format!("select k, v from {numbered} where n = 1"), "a 7, b 1"),
        (&format!("select n, v from {numbered} where n <= 2 and k = 'a'"), "1 7, 2 5"),
        ("select distinct on (k) k, v from e order by k, ts", "a 7, b 1"),
        (
            &format!(
                "with e as (select * from {numbered} where n = 1) select sum(v) from {MINUTES} group by window_start"
            ),
            "8",
        ),
    ]);
}

#[test]
fn a_list_is_joined_with_its_elements() {
    let lists = "(select k, [v, -v] as parts from e) as l";
    expect(&[
        (
            &format!("select k, part from {lists} cross join unnest(l.parts) as p (part) where k = 'b'"),
            "b -1, b 1, b null, b null",
        ),
        (&format!("select part from {lists}, unnest(parts) as p (part) where part > 4"), "5, 7"),
        ("select part from e cross join unnest(string_to_array(e.k || ',x', ',')) as p (part) where v = 7", "a, x"),
        ("select part from e cross join unnest([v, v + 1]) as p (part) where v = 7", "7, 8"),
        (&format!("select k, part from {lists} join unnest(parts) as p (part) on part < -2"), "a -5, a -7"),
    ]);
}

#[test]
fn sessions_take_a_partition_and_windows_have_a_time() {
    let sessions = "table(session(table e partition by k, descriptor(ts), interval '30' second))";
    let minutes =
        format!("select window_time as t, sum(v) as v from {MINUTES} group by window_start, window_end, window_time");
    expect(&[
        (
            &format!("select k, sum(v) from {sessions} where k <> 'z' group by k, window_start"),
            "a 12, a 2, b 1, b null",
        ),
        (&format!("select v, window_end from {sessions} where v > 5"), "7 50"),
        (
            &format!("select window_start, sum(v) from {sessions} where v between 2 and 5 group by k, window_start"),
            "10 5, 70 2",
        ),
        (&format!("select v % 2, count(*) from {sessions} where k = 'a' group by 1, window_end"), "0 1, 1 2"),
        (
            &format!("with m as ({minutes}) select max(v) from tumble(m, t, interval '1' hour) group by window_start"),
            "13",
        ),
        (&format!("select window_time, count(*) from {MINUTES} group by window_time"), "119 2, 59 3"),
    ]);
}

#[test]
fn a_closed_window_has_all_aggregates_and_passes_them_its_rows_in_order() {
    let of_minutes = |calls| format!("select {calls} from {MINUTES} group by window_start");
    expect(&[
        (&of_minutes("last_value(v order by ts), string_agg(k, '' order by ts), count(*)"), "5 aba 3, null ab 2"),
        (&of_minutes("array_agg(v), first_value(k), last_value(v) ignore nulls"), "[2, null] a 2, [7, 1, 5] a 5"),
        (&of_minutes("median(v), percentile_cont(0.25) within group (order by v), max(v)"), "2 2 2, 5 3 7"),
        (&of_minutes("var_pop(v) filter (where k = 'a'), stddev(v) filter (where v > 9)"), "0 null, 1 null"),
        (&of_minutes("array_agg(distinct k order by k desc)"), "[b, a], [b, a]"),
        (
            "select k, array_agg(v) from session(e, ts, interval '30' second) where k = 'a' group by k, window_start",
            "a [2], a [7, 5]",
        ),
    ]);
}

#[test]
fn a_running_deviation_is_exact_for_large_values_and_after_they_have_left() {
    let over = "over (partition by k order by ts rows 1 preceding)";
    expect(&[
        (&format!("select v, var_samp(v + 1e15) {over} from e where k = 'a'"), "2 4.5, 5 2, 7 null"),
        (
            &format!("select v, stddev_pop(case v when 7 then 1e30 else 0.1 end) {over} > 0 from e where k = 'a'"),
            "2 false, 5 true, 7 false",
        ),
    ]);
}

#[test]
fn what_refusals_advise_works() {
    let advised = "extract(epoch from ts - timestamp '1970-01-01T00:00:04Z'), regexp_match(k || '12', '([0-9]+)')[1], extract(year from ts)";
    expect(&[(&format!("select {advised} from e where v = 7"), "6 12 1970")]);
}

#[test]
fn a_refusal_names_its_clause() {
    for (query, expected) in [
        ("select k, median(v) from e group by k", "`median` without a bound of a window"),
        ("select count(*) from e group by tumble(ts, interval '1' hour)", "`tumble` belongs after `from`"),
        ("select if(v > 1, 1, 0) from e", "`if()` is not supported. Use `case"),
        ("select YEAR(ts) from e", "`extract(year from"),
        ("explain select v from e", "Call explain()"),
        ("select ts at time zone k from e", "`at time zone` needs a constant"),
        (
            "select v from (select v, [v] as l from e) left join unnest(l) as p (part) on true",
            "`unnest` in an outer join",
        ),
    ] {
        let opened = StreamingContext::builder("refused").open(|graph| pipeline(graph, &[query.into()]));
        assert_contains(opened.map(drop).unwrap_err(), expected);
    }
}

#[test]
fn explain_has_a_line_for_each_state() {
    let (place, shown) = (tempfile::tempdir().unwrap(), std::sync::Arc::new(std::sync::OnceLock::new()));
    let text = shown.clone();
    let opened = StreamingContext::builder("explained").directory(place.path()).open(move |graph| {
        let query =
            format!("select k, max(n) from (select k, count(*) as n from {MINUTES} group by k, window_end) group by k");
        let view = Views::new().events("e", events(graph, "e"))?.view::<(Option<String>, i64)>("peaks", &query)?;
        view.explain(move |lines| text.set(lines.to_owned()).unwrap()).table::<Option<String>>()?.weighted().discard();
        Ok(())
    });
    drop(opened.unwrap());
    let expected = "peaks.sql-1-window, by k, keeps the totals of each open window
peaks.sql-2-groups, by k, keeps the totals of each group
peaks keeps the rows of the result";
    assert_eq!(shown.get().unwrap(), expected);
}

#[test]
fn a_run_to_the_end_decides_the_patterns_that_wait() {
    let rises = "pattern (A B+) {} define B as v > prev(v)";
    for (pattern, expected) in [
        (rises.replace("{}", ""), vec![(1, 3)]),
        (rises.replace("{}", "within interval '1' hour"), vec![(1, 3)]),
        // The match of the last row waits for two earlier attempts.
        ("pattern (A+ C | B) within interval '1' hour define B as v = 3, C as v = 9".into(), vec![(3, 3)]),
    ] {
        let (place, queue) = (tempfile::tempdir().unwrap(), Queue::new());
        queue.push(Vec::from_iter((1..=3).map(|v| event("a", v, 1_700_000_000 + v))));
        let query =
            format!("select f, l from e match_recognize (order by ts measures first(v) as f, last(v) as l {pattern})");
        let builder = StreamingContext::builder("ended").directory(place.path()).batch_interval(milliseconds(50));
        let found = builder.collect(|graph| {
            let source = graph.source("e", QueueSource::one_at_a_time(&queue).replayable());
            Views::new().events("e", timed(source, "e"))?.view::<(i64, i64)>("rises", &query)?.stream()
        });
        assert_eq!(found.unwrap(), expected, "{pattern}");
    }
}
