//! `match_recognize`, in cases that are easy to get wrong, and against regular expressions.

use millpond::prelude::*;
use millpond_testkit::json;
use regex::Regex;

use super::by_time::{Event, Generated, event, pipeline, pond, run};
use super::setting;
use crate::assert_contains;

const ENDS: &str = "first(v) as first_row, last(v) as last_row";

fn query(measures: &str, rest: &str) -> String {
    format!("select * from e match_recognize (partition by k order by ts measures {measures} {rest})")
}

fn series(values: &[i64]) -> Vec<Event> {
    (1..).zip(values).map(|(second, v)| event("a", *v, second)).collect()
}

/// Returns the matches of each query. Each event has a batch of its own.
fn matches(queries: &[String], events: &[Event]) -> Vec<String> {
    let queries = Vec::from_iter(queries.iter().map(String::as_str));
    run(&queries, events, &[], 1).iter().map(|rows| rows.join(", ")).collect()
}

#[test]
fn a_greedy_repetition_gives_rows_back_and_a_reluctant_one_takes_few() {
    let rise = |b| {
        query("count(B.v) as b, C.v as c", &format!("pattern (A {b} C) define A as v < 10, B as v >= 10, C as v >= 20"))
    };
    let found = matches(&["B+", "B+?", "(B+)?", "B{1,2}?"].map(rise), &series(&[1, 10, 20, 30, 5]));
    assert_eq!(found, ["a 2 30", "a 1 20", "a 2 30", "a 1 20"]);
}

#[test]
fn the_next_match_begins_where_the_skip_says() {
    let skips = ["", "after match skip to next row", "after match skip to last C", "after match skip to first B"];
    let queries = skips.map(|skip| query(ENDS, &format!("{skip} pattern (A B C) define A as v > 0")));
    let all = "a 1 3, a 2 4, a 3 5";
    assert_eq!(matches(&queries, &series(&[1, 2, 3, 4, 5])), ["a 1 3", all, "a 1 3, a 3 5", all]);
}

#[test]
fn a_later_match_waits_for_an_earlier_attempt() {
    let either = [query(ENDS, "pattern (A B C D | B C) define A as v = 1, B as v = 2, C as v = 3, D as v = 4")];
    assert_eq!(matches(&either, &series(&[1, 2, 3, 4])), ["a 1 4"]);
    assert_eq!(matches(&either, &series(&[1, 2, 3, 9])), ["a 2 3"]);
    assert_eq!(matches(&either, &series(&[1, 2, 3])), [""]);
}

#[test]
fn within_ends_an_attempt_and_lets_a_greedy_match_out() {
    let soon = |pattern| {
        query(
            "count(A.v) as a",
            &format!("pattern ({pattern}) within interval '10' second define A as v = 1, B as v = 2"),
        )
    };
    let events = [event("a", 1, 0), event("b", 1, 0), event("a", 1, 5), event("b", 2, 10), event("a", 2, 12)];
    assert_eq!(matches(&[soon("A+ B"), soon("A{2,} B?")], &events), ["a 1", "a 2"]);
}

#[test]
fn conditions_and_measures_read_earlier_rows_and_aggregates() {
    let queries = [
        query(
            "S.v as top, last(D.v) as bottom, last(D.v, 1) as before, avg(D.v) as mean, count(*) as rows, prev(S.v) as earlier",
            "pattern (S D+ U) define D as D.v < prev(D.v), U as U.v > last(D.v) and U.v < S.v",
        ),
        query(
            "sum(A.v) as total, count(distinct A.v) as kinds, max(v) as most",
            "pattern (A+ B) define A as sum(A.v) <= 20",
        ),
    ];
    assert_eq!(matches(&queries, &series(&[3, 9, 7, 4, 6, 1])), ["a 9 4 7 5.5 4 3", "a 19 3 9"]);
}

#[test]
fn a_long_run_is_one_attempt_and_too_many_fail_the_batch() {
    let run_of = |rest| query("count(*) as rows", &format!("{rest} define A as v = 1, B as v = 2"));
    let events = series(&[vec![1; 11_000], vec![2]].concat());
    assert_eq!(run(&[&run_of("pattern (A+ B)")], &events, &[], 20_000), [["a 11001"]]);
    let ambiguous = query(ENDS, "pattern ((A | C)+ B) define A as count(A.*) > 0, B as v = 2");
    let mut pond = pond(&[&ambiguous]);
    pond.feed("e", events[..200].iter().map(json)).feed("s", events[..200].iter().map(json));
    assert_contains(pond.try_tick().unwrap_err(), "more than 10000 open attempts");
}

#[test]
fn what_a_pattern_cannot_do_is_refused_by_name() {
    for (measures, rest, expected) in [
        (ENDS, "all rows per match pattern (A) define A as v = 1", "all rows per match"),
        (ENDS, "pattern (^ A) define A as v = 1", "`^` in a pattern"),
        (ENDS, "pattern (A* B?) define A as v = 1", "matches no row"),
        (ENDS, "pattern (A{5000}) define A as v = 1", "2000 steps"),
        (ENDS, "pattern (A) define B as v = 1", "no variable `B`"),
        (ENDS, "pattern (A) define A as next(v) = 1", "`next(v)`"),
        ("sum(A.v + B.v) as both", "pattern (A B) define A as v = 1", "one variable"),
    ] {
        let opened = StreamingContext::builder("refused").open(|graph| pipeline(graph, &[query(measures, rest)]));
        assert_contains(opened.map(drop).unwrap_err(), expected);
    }
}

/// Each row is a letter for its remainder, and each variable a class of letters. The last row fits none, which decides all matches.
pub(super) fn generated() -> Generated {
    const DEFINE: &str = "define A as v % 4 in (0, 1), B as v % 4 in (1, 2), C as v % 4 in (0, 2)";
    let mut state = setting("MILLPOND_SEED", 1);
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % limit
    };
    let values = Vec::from_iter((0..120).map(|at| at * 4 + if at == 119 { 3 } else { below(10) as i64 % 4 }));
    let letters = String::from_iter(values.iter().map(|v| char::from(b'0' + (v % 4) as u8)));
    let (mut queries, mut expected) = (Vec::new(), Vec::new());
    while queries.len() < 24 {
        let mut part = |variable: &str| {
            let body = match below(4) {
                0 => format!("({variable} | {} C)", ["A", "B"][below(2)]),
                _ => variable.to_owned(),
            };
            body + ["", "", "+", "*", "?", "+?", "*?", "??", "{2}", "{1,3}", "{1,3}?"][below(11)]
        };
        let pattern = ["A", "B", "C"].map(&mut part).join(" ");
        let classes = pattern.replace(' ', "").replace('A', "[01]").replace('B', "[12]").replace('C', "[02]");
        let (regex, to_next_row) = (Regex::new(&classes).unwrap(), queries.len() % 3 == 0);
        if regex.is_match("") {
            continue;
        }
        let (mut found, mut from) = (Vec::new(), 0);
        while let Some(next) = regex.find_at(&letters, from) {
            found.push(format!("a {} {}", values[next.start()], values[next.end() - 1]));
            from = if to_next_row { next.start() + 1 } else { next.end() };
        }
        let skip = if to_next_row { "after match skip to next row" } else { "" };
        queries.push(query(ENDS, &format!("{skip} pattern ({pattern}) {DEFINE}")));
        expected.push(found);
    }
    assert!(expected.concat().len() > 100);
    Generated { queries, e: series(&values), s: Vec::new(), expected }
}

#[test]
fn generated_patterns_match_like_regular_expressions() {
    let Generated { queries, e, expected, .. } = generated();
    for size in [40, 120] {
        let found = run(&Vec::from_iter(queries.iter().map(String::as_str)), &e, &[], size);
        for ((query, found), expected) in queries.iter().zip(found).zip(&expected) {
            assert_eq!(found, *expected, "{query}, in batches of {size}");
        }
    }
}
