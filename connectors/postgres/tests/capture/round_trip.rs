//! The source reads what the sink has written for the same type, and `as_table` keeps it.

use std::collections::HashMap;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta, Utc};
use millpond::Difference;
use millpond::prelude::*;
use millpond::source::channel;
use proptest::prelude::any;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngSeed, TestRunner};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::support::{Shop, until};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Event {
    Opened,
    Paid { amount: Decimal },
}

/// Defines a row with each type alone, and optional in a list.
macro_rules! row {
    (|$n:ident| $($one:ident $list:ident $column:literal $type:ty = $value:expr;)*) => {
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        struct Row {
            id: i64,
            $(#[serde(skip_serializing_if = "Option::is_none")] $one: Option<$type>, $list: Vec<Option<$type>>,)*
        }

        const COLUMNS: &str = concat!($(", ", stringify!($one), " ", $column, ", ", stringify!($list), " ", $column, "[]"),*);

        fn row($n: i64) -> Row {
            Row { id: $n, $($one: ($n % 5 != 0).then(|| $value), $list: vec![None, Some($value)],)* }
        }
    };
}

fn instant(n: i64) -> DateTime<Utc> {
    DateTime::from_timestamp_micros(n >> 8).unwrap()
}

row! { |n|
    price prices "numeric" Decimal = Decimal::from_i128_with_scale(i128::from(n) << 30, n as u32 % 28);
    uid uids "uuid" Uuid = Uuid::from_u128(n as u128);
    at ats "timestamptz" DateTime<Utc> = instant(n);
    local locals "timestamp" NaiveDateTime = instant(n).naive_utc();
    day days "date" NaiveDate = instant(n).date_naive();
    clock clocks "time" NaiveTime = instant(n).time();
    span spans "interval" TimeDelta = TimeDelta::microseconds(n >> (8 + n as u32 % 50));
    wait waits "interval" Duration = Duration::from_micros(n as u64 >> 20);
    ratio ratios "float8" f64 = 1.0 / (n | 1) as f64;
    counts all_counts "jsonb" HashMap<String, u128> = (0..4).map(|key| (key.to_string(), n as u128)).collect();
    event events "jsonb" Event = if n % 3 == 0 { Event::Opened } else { Event::Paid { amount: Decimal::new(n, 2) } };
    extra extras "jsonb" Value = if n % 2 == 0 { json!(n.to_string()) } else { json!([n, {"a\\\"\n": 1.0 / n as f64}]) };
}

#[test]
fn the_source_reads_what_the_sink_has_written() {
    let mut random =
        TestRunner::new(Config { rng_seed: RngSeed::Fixed(millpond_test_support::seed()), ..Config::default() });
    let ids = proptest::collection::btree_set(any::<i64>(), 50).new_tree(&mut random).unwrap().current();
    let rows: Vec<Row> = ids.into_iter().map(row).collect();
    let shop = Shop::with(&format!("CREATE TABLE typed (id bigint PRIMARY KEY {COLUMNS})"));
    let start = || {
        let (pusher, pushed) = channel::<i64>();
        let builder = StreamingContext::builder("typed").directory(shop.place.path().join("pond"));
        let context = builder.batch_interval(milliseconds(100)).open(|graph| {
            graph.source("ids", pushed).map(row).sink("rows", PostgresSink::to(shop.connection(), "typed"));
            let changes = PostgresSource::table(shop.connection(), "typed").slot(&shop.database).changes::<Row>();
            let table = graph.source("typed", changes).as_table(|row| row.id);
            table.differences().sink("read", FileSink::json(shop.place.path().join("read")));
            Ok(())
        });
        (context.unwrap().start().unwrap(), pusher)
    };
    let read = |running: Running, count: usize| {
        let all = || shop.batches::<(i64, Difference<Row>)>("read").concat();
        until("all rows", || !running.await_termination_for(Duration::ZERO).unwrap() && all().len() == count);
        shop.stop(running);
        let mut all = all();
        all.sort_by_key(|(id, _)| *id);
        all.into_iter().map(|(_, difference)| difference)
    };
    let (running, pusher) = start();
    rows.iter().for_each(|row| pusher.push_blocking(row.id).unwrap());
    assert_eq!(Vec::from_iter(read(running, rows.len()).filter_map(|difference| difference.after)), rows);
    shop.sql("DELETE FROM typed");
    assert_eq!(Vec::from_iter(read(start().0, 2 * rows.len()).filter_map(|difference| difference.before)), rows);
}
