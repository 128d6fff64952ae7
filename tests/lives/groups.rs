//! The aggregates of a table equal those of its current rows.

use std::collections::{BTreeMap, BTreeSet};

use millpond::Summand;
use millpond::prelude::*;
use millpond_testkit::{TestPond, json};

use crate::{small, source};

fn aggregates(graph: &Graph<'_>) -> millpond::Result<()> {
    let rows = source::<(u64, Option<u64>)>(graph, "in").to_table("rows");
    let rows = rows.filter("kept", |_, value| *value != 3).map("doubled", |_, value| 2 * value);
    let rows = rows.key_by("moved", |key, value| key * 100 + value / 4);
    let groups = || rows.group_by(|key, value| (key % 3, value));
    let tables = [
        groups().count("count"),
        groups().sum("sum"),
        groups().min("min"),
        groups().max("max"),
        groups().count_distinct("distinct"),
        groups().aggregate("own", 0, |sum, value| sum + value * value, |sum, value| sum - value * value),
        groups().top("top", 2).map("of-top", |_, top| top.iter().sum()),
    ];
    tables
        .iter()
        .zip(0..)
        .for_each(|(table, number)| table.updates().sink(&format!("{number}"), FileSink::json("out")));
    Ok(())
}

#[test]
fn aggregates_follow_updates_and_deletions_through_crashes() {
    let (mut pond, mut rows, mut seed) = (TestPond::with(aggregates, small), BTreeMap::new(), 1_u64);
    let mut draw = |limit| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % limit
    };
    for batch in 0..60 {
        let changes = Vec::from_iter((0..draw(8)).map(|_| (draw(9), draw(8).checked_sub(2))));
        pond.feed("in", changes.iter().map(json)).tick();
        rows.extend(changes);
        let mut groups = BTreeMap::<u64, Vec<u64>>::new();
        for (key, value) in rows.iter().filter_map(|(key, value)| Some((key, value.filter(|value| *value != 3)?))) {
            groups.entry((key * 100 + value / 2) % 3).or_default().push(2 * value);
        }
        groups.values_mut().for_each(|values| values.sort_unstable());
        let models: [fn(&[u64]) -> u64; 7] = [
            |values| values.len() as u64,
            |values| values.iter().sum(),
            |values| values[0],
            |values| values[values.len() - 1],
            |values| BTreeSet::from_iter(values).len() as u64,
            |values| values.iter().map(|value| value * value).sum(),
            |values| values.iter().rev().take(2).sum(),
        ];
        for (number, model) in models.iter().enumerate() {
            let updates = pond.output(&number.to_string()).values.into_iter();
            let mut found = BTreeMap::from_iter(updates.map(|pair| (pair[0].as_u64(), pair[1].as_u64())));
            found.retain(|_, row| row.is_some());
            let right = groups.iter().map(|(group, values)| (Some(*group), Some(model(values)))).collect();
            assert_eq!(found, right, "table {number} after batch {batch}");
        }
        if draw(10) == 0 {
            pond.crash();
        }
    }
}

/// Returns the sum of the values that stay, after others have come before them and gone.
fn sum<S: Summand + Copy>(staying: &[S], leaving: &[S]) -> Option<S> {
    let weighted = [(leaving, 1), (staying, 1), (leaving, -1)]
        .into_iter()
        .flat_map(|(values, weight)| values.iter().map(move |value| (*value, weight)));
    S::of_total(&weighted.fold(S::Total::default(), |total, (value, weight)| S::add_to(total, value, weight)))
}

#[test]
fn sums_are_exact_and_keep_no_trace() {
    let floats = [
        0.0,
        0.1,
        -0.3,
        1.0,
        1e20,
        -1e-20,
        5e-324,
        -f64::MIN_POSITIVE,
        f64::EPSILON / 2.0,
        f64::MAX,
        f64::MIN,
        f64::INFINITY,
    ];
    // The sum of two floats is rounded once.
    for (a, b) in floats.into_iter().flat_map(|a| floats.map(|b| (a, b))) {
        assert_eq!(sum(&[a, b], &[1e300, f64::NAN, f64::NEG_INFINITY]), Some(a + b), "{a} + {b}");
    }
    assert_eq!(sum(&[1.0, f64::EPSILON / 2.0, 5e-324], &[]), Some(1.0 + f64::EPSILON));
    assert!(sum(&[f64::INFINITY, f64::NEG_INFINITY], &[]).is_some_and(f64::is_nan));
    assert_eq!([sum(&[200_u8], &[200]), sum(&[200, 200], &[])], [Some(200), None]);
    assert_eq!([sum(&[None], &[Some(1)]), sum(&[None, Some(0)], &[])], [Some(None), Some(Some(0))]);
}
