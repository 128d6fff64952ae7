//! Continues the fixtures of views with each kind of state. Add a query instead of changing one.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::channel;
use millpond_sql::{Format, StateTables, Views};
use millpond_testkit::ManualClock;
use millpond_upgrade::{Ending, LIMIT, Scenario, block_at, kill_self};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Sale {
    id: u64,
    shop: String,
    price: Decimal,
    sold: DateTime<Utc>,
    tags: Vec<Option<i32>>,
}

/// The id, the shop, the cents and the second of a sale, for each of four batches. In the table, a sale replaces the last of its id.
const SALES: [&[(u64, &str, i64, i64)]; 4] = [
    &[(1, "a", 950, 1), (2, "a", 10_000, 2), (3, "b\0", -25, 3)],
    &[(4, "b\0", 300, 4)],
    &[(2, "a", 950, 5), (4, "c", 100, 6)],
    &[(5, "c", 50, 99)],
];

/// A query, and its result after all batches.
type Query = (&'static str, &'static [(&'static str, f64)]);

const VIEWS: [Query; 8] = [
    ("select shop, sum(round(price * 1.19, 2)) from sales group by shop", &[("a", 141.62), ("b\0", 3.27), ("c", 1.79)]),
    (
        "select shop, max(price) + count(distinct tags) from newest group by shop",
        &[("a", 11.5), ("b\0", 0.75), ("c", 3.0)],
    ),
    ("select 'all' as shop, avg(cast(price as double)) from newest where id > 0 and 10 / id > 2", &[("all", 6.25)]),
    (
        "select shop, id from newest qualify row_number() over (partition by shop order by sold desc) = 1",
        &[("a", 2.0), ("b\0", 3.0), ("c", 5.0)],
    ),
    (
        "select n.shop, count(s.id) from newest n left join sales s on n.id = s.id and s.sold < n.sold group by 1",
        &[("a", 1.0), ("b\0", 0.0), ("c", 1.0)],
    ),
    (
        "select shop, sum(price) from tumble(sales, sold, interval '10 seconds') group by shop, window_end",
        &[("a", 119.0), ("b\0", 2.75), ("c", 1.0)],
    ),
    (
        "select shop, count(distinct id) from session(sales, sold, interval '9 seconds') group by shop, window_end",
        &[("a", 2.0), ("b\0", 2.0), ("c", 1.0)],
    ),
    (
        "select shop, price from tumble(sales, sold, interval '1 minute') qualify row_number() over (partition by window_end order by price) = 1",
        &[("b\0", -0.25)],
    ),
];

/// Their joins do not retain the sales.
const BY_TIME: [Query; 4] = [
    (
        "select shop, sum(x) from (select shop, sum(price) over w + lag(price, 1, 0) over w \
         + max(price) over (w range interval '3 seconds' preceding) as x from sales window w as (partition by shop order by sold)) \
         group by shop",
        &[("a", 557.0), ("b\0", 5.0), ("c", 2.0)],
    ),
    (
        "select o.shop, count(*) + 10 * count(s.id) from sales o left join sales s \
         on o.shop = s.shop and s.sold > o.sold and s.sold <= o.sold + interval '3 seconds' group by o.shop",
        &[("a", 23.0), ("b\0", 12.0), ("c", 1.0)],
    ),
    (
        "select o.shop, count(*) from sales o join sales s \
         on o.shop = s.shop and s.sold > o.sold and s.sold <= o.sold + interval '3 seconds' group by o.shop",
        &[("a", 2.0), ("b\0", 1.0)],
    ),
    (
        "select shop, sum(total) from sales match_recognize (partition by shop order by sold measures sum(price) as total \
         pattern (S U D) within interval '1' minute define U as price > prev(price), D as price < prev(price)) group by shop",
        &[("a", 119.0)],
    ),
];

/// They also have the table `versions`.
const AS_OF: [Query; 4] = [
    (
        "with f as (select * from sales qualify row_number() over (partition by id order by sold) = 1) \
         select shop, sum(price) from tumble(f, sold, interval '10 seconds') group by shop, window_end",
        &[("a", 109.5), ("b\0", 2.75)],
    ),
    (
        "select shop, median(cast(price as double)) from tumble(sales, sold, interval '10 seconds') group by shop, window_end",
        &[("a", 9.5), ("b\0", 1.375), ("c", 1.0)],
    ),
    (
        "select shop, round(sum(x), 2) from (select shop, var_pop(id) over (partition by shop order by sold) as x from sales) group by shop",
        &[("a", 0.47), ("b\0", 0.25), ("c", 0.0)],
    ),
    (
        "select s.shop, sum(v.price) from sales s join versions v for system_time as of s.sold on v.key = s.id - 1 group by s.shop",
        &[("a", 19.0), ("b\0", 99.75), ("c", 0.75)],
    ),
];

const BEGIN_MS: u64 = 1_800_000_000_000;

/// Runs two batches, and returns the rows of each view. A kill leaves only the first one in a checkpoint.
fn run(queries: &[Query], directory: &Path, first: usize, ending: Ending) -> Vec<BTreeMap<String, f64>> {
    let time = |batch: usize| BatchTime::from_ms(BEGIN_MS + (100 + 3 * first + batch) as u64 * 1000);
    let (clock, (pusher, source)) = (Arc::new(ManualClock::at_ms(time(0).as_ms())), channel::<Sale>());
    let builder = crate::upgrade::api::builder("views");
    let builder =
        builder.directory(directory.join("pond")).clock(clock.clone()).partitions(2).log_segment_bytes(1 << 20);
    let context = builder.checkpoint_interval(seconds(1)).graceful_stop_timeout(LIMIT).open(|graph| {
        let watermarks = Watermarks::bounded_out_of_orderness(seconds(1)).stand_still();
        let sales =
            graph.source("in", source).event_time("time", |sale| sale.sold.timestamp_millis() as u64, watermarks);
        let newest = sales.clone().key_by(|sale| sale.id).into_stream().into_table("newest");
        let versions = (queries == AS_OF).then(|| {
            let rows = sales.clone().key_by(|sale| sale.id).into_stream().into_table("versions");
            rows.versioned(milliseconds(1)).valid_from(|sale| sale.sold.timestamp_millis() as u64)
        });
        let mut updates = Vec::new();
        for (number, (sql, _)) in queries.iter().enumerate() {
            let views = Views::new().events("sales", sales.clone())?.table("newest", &newest)?;
            let views = versions.iter().try_fold(views, |views, table| views.table("versions", table))?;
            let views = if queries == BY_TIME { views } else { views.retain_forever("sales") };
            let table = views.view::<(String, f64)>(&format!("v{number}"), sql)?.key(["shop"])?.table::<String>()?;
            updates.push(table.updates());
        }
        graph.union(updates).sink("out", FileSink::json(directory.join("out")));
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    let commit = |batch: usize| {
        for &(id, shop, cents, second) in SALES[first + batch - 1] {
            let sold = DateTime::from_timestamp_millis(BEGIN_MS as i64 + second * 1000).unwrap();
            pusher
                .push_blocking(Sale {
                    id,
                    shop: shop.into(),
                    price: Decimal::new(cents, 2),
                    sold,
                    tags: vec![None, Some(id as i32)],
                })
                .unwrap();
        }
        clock.advance(seconds(1));
        running.await_committed(time(batch), LIMIT).unwrap();
    };
    commit(1);
    running.await_checkpoint(time(1), LIMIT).unwrap();
    if ending == Ending::Killed {
        block_at("manifest-written");
        commit(2);
        kill_self()
    }
    commit(2);
    let rows = |number| {
        let table = running.state::<String, (String, f64)>(&format!("v{number}")).unwrap();
        let rows = table.get_many(["a", "all", "b\0", "c"]).unwrap();
        assert_eq!(rows.batch(), time(2));
        rows.into_inner().into_iter().flatten().collect()
    };
    let rows = (0..queries.len()).map(rows).collect();
    running.stop_gracefully().unwrap();
    rows
}

const SCENARIO: Scenario = Scenario {
    name: "sql-views",
    covers: &["view"],
    program: &|child| drop(run(&VIEWS, Path::new("."), 0, child.ending)),
    write: &|fixture| {
        fixture.run(fixture.ending, &[]);
        fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
    },
    resume: &|fixture| {
        // The checkpoint notes which texts are times.
        let later = "select count(*) as n from newest where sold > '2027-01-15 08:00:01' and id < 4";
        assert_eq!(
            crate::state::text(&StateTables::new(fixture.path("pond")).unwrap(), Format::Csv, later).unwrap(),
            "n\n2\n"
        );
        resume(&VIEWS, fixture.directory());
    },
};

const OVER_TIME: Scenario = Scenario {
    name: "sql-views-by-time",
    covers: &["event::left_join_if"],
    program: &|child| drop(run(&BY_TIME, Path::new("."), 0, child.ending)),
    resume: &|fixture| resume(&BY_TIME, fixture.directory()),
    ..SCENARIO
};

const VERSIONS: Scenario = Scenario {
    name: "sql-views-as-of",
    covers: &[],
    program: &|child| drop(run(&AS_OF, Path::new("."), 0, child.ending)),
    resume: &|fixture| resume(&AS_OF, fixture.directory()),
    ..SCENARIO
};

fn resume(queries: &[Query], directory: &Path) {
    for (rows, (sql, expected)) in run(queries, directory, 2, Ending::Stopped).iter().zip(queries) {
        assert_eq!(Vec::from_iter(rows.iter().map(|(shop, value)| (&**shop, *value))), *expected, "{sql}");
    }
}

#[test]
fn views_of_versions_and_first_rows_continue_after_a_kill() {
    VERSIONS.test(Ending::Killed);
}

#[test]
fn views_of_versions_and_first_rows_continue_after_a_stop() {
    VERSIONS.test(Ending::Stopped);
}

#[test]
fn views_by_time_continue_after_a_kill() {
    OVER_TIME.test(Ending::Killed);
}

#[test]
fn views_by_time_continue_after_a_stop() {
    OVER_TIME.test(Ending::Stopped);
}

#[test]
fn views_continue_after_a_kill() {
    SCENARIO.test(Ending::Killed);
}

#[test]
fn views_continue_after_a_stop() {
    SCENARIO.test(Ending::Stopped);
}
