//! Operators behind each other, from Spark's `MultiStatefulOperatorsSuite`. Their results come out in one batch, and no operator takes
//! the results of the one before it for late.

use std::fmt::Debug;

use millpond::event::{EventStream, Late, Window};
use millpond::{milliseconds, minutes, seconds};

use super::Marks::Bounds;
use super::{Events, Outputs, check, span};

/// Counts the results of smaller windows, and sums them up.
type Totals = ((String, Window), (u64, u64));

fn counts<'g>(events: Events<'g>, size_s: u64) -> EventStream<'g, ((String, Window), u64)> {
    events.map(|(key, _)| (key, 1)).tumbling(seconds(size_s)).reduce("counts", |a, b| a + b)
}

fn total<'g>(parts: EventStream<'g, (String, (u64, u64))>, name: &str, size_s: u64) -> EventStream<'g, Totals> {
    parts.tumbling(seconds(size_s)).reduce(name, |a, b| (a.0 + b.0, a.1 + b.1))
}

fn show_totals(totals: EventStream<'_, Totals>) -> Outputs<'_> {
    let (totals, late) = totals.split_late::<(String, (u64, u64))>();
    (totals.map(|((_, window), (parts, sum))| format!("{parts}/{sum}{}", span(window))), late.map(unexpected))
}

fn show_counts(counts: EventStream<'_, ((String, Window), u64)>) -> Outputs<'_> {
    let (counts, late) = counts.split_late::<(String, u64)>();
    (counts.map(|((_, window), count)| format!("{count}{}", span(window))), late.map(unexpected))
}

fn unexpected<T: Debug>(late: Late<T>) -> String {
    format!("{late:?}")
}

#[test]
fn windows_over_windows() {
    let steps = &[
        ("a@10s..21s", "2/10[10s-20s]"),
        // The first ten are late for the first operator.
        ("a@10s..29s", ""),
        ("a@30s a@31s", "2/12[20s-30s]"),
    ];
    check("window agg -> window agg, append mode", Bounds(0, 0), steps, |events, _| {
        let parts = counts(events, 5).map(|((key, _), count)| (key, (1, count)));
        show_totals(total(parts, "tens", 10))
    });
    let steps = &[("a@0s..37s", "2/20[0s-20s]"), ("a@30s..60s", "2/23[20s-40s] 2/20[40s-60s]")];
    check("agg -> agg -> agg, append mode", Bounds(0, 0), steps, |events, _| {
        let parts = counts(events, 5).map(|((key, _), count)| (key, (1, count)));
        let parts = total(parts, "tens", 10).map(|((key, _), (_, sum))| (key, (1, sum)));
        show_totals(total(parts, "twenties", 20))
    });
}

#[test]
fn windows_and_duplicates() {
    let steps = &[("1@1s 2@2s 2@2s 3@3s 4@4s 4@4s 5@5s 15@15s", "4[0s-5s]")];
    check("stream deduplication -> aggregation, append mode", Bounds(10, 0), steps, |events, _| {
        let once = events.drop_duplicates_within("once", |(key, _)| key.clone(), seconds(10));
        show_counts(counts(once.map(|(_, value)| (String::new(), value)), 5))
    });
    let steps = &[("a@1s a@5s a@10s a@15s", "1[0s-5s] 1[5s-10s] 1[10s-15s]")];
    check("aggregation -> stream deduplication, append mode", Bounds(0, 0), steps, |events, _| {
        let counts = counts(events, 5);
        let once = counts.drop_duplicates_within("once", |((_, window), count)| (*window, *count), seconds(5));
        let (once, late) = once.split_late::<((Window, u64), ((String, Window), u64))>();
        (once.map(|((_, window), count)| format!("{count}{}", span(window))), late.map(unexpected))
    });
}

#[test]
fn windows_over_joins() {
    let steps = &[("1@1s 2@2s 3@3s 4@4s / 1@1s 2@2s 3@3s 4@4s", ""), ("5@5s / 5@5s", "4[0s-5s]")];
    check("join -> window agg, append mode", Bounds(0, 0), steps, |left, right| {
        let pairs = left.join_between("joined", right, seconds(0), seconds(0));
        show_counts(counts(pairs.map(|(_, (left, _))| (String::new(), left)), 5))
    });
    let steps = &[
        ("x=none@0 x=A@86400s x=B@90000s / x=a@86410s x=b@89999s x=c@93600s", "1[0s-30s] 1[86400s-86430s]"),
        ("x=D@345600s / x=d@345610s", "1[90000s-90030s]"),
    ];
    let origin = "stream-stream time interval left outer join -> aggregation, append mode";
    check(origin, Bounds(120, 240), steps, |left, right| {
        let pairs = left.left_join_between("joined", right, seconds(30), seconds(40));
        show_counts(counts(pairs.map(|(key, (left, _))| (key, left)), 30))
    });
    // A is known to have no partner when the first window would be over without the join.
    let steps = &[
        ("a=A@25s / x@25s", ""),
        ("b=B@40s / b@40s", ""),
        ("c=C@70s / c@70s", "1[0s-30s]"),
        ("d=D@200s / d@200s", "1[30s-60s] 1[60s-90s]"),
    ];
    check(&format!("after {origin}"), Bounds(0, 0), steps, |left, right| {
        let pairs = left.left_join_between("joined", right, seconds(0), seconds(40));
        show_counts(counts(pairs.map(|(_, (left, _))| (String::new(), left)), 30))
    });
    // Advertisements, and the clicks up to five minutes after them.
    let steps =
        &[("1@5455888 2@12655888 4@19855888 / 1@5515888 3@9655888 6@19855888", "1[5400s-5700s] 1[12600s-12900s]")];
    let origin = "stream-stream time interval left outer join (left side condition) -> time window aggregation";
    check(origin, Bounds(3600, 3600), steps, |left, right| {
        let pairs = left.left_join_between("joined", right, minutes(24 * 60), milliseconds(299_999));
        show_counts(counts(pairs.map(|(_, (left, _))| (String::new(), left)), 300))
    });
}
