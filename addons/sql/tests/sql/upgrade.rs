//! Continues the fixtures of a pipeline with SQL, and queries their checkpoints. `scripts/fixtures COMMIT sql` writes them.

#[path = "../../../../tests/upgrade/api.rs"]
pub(crate) mod api;

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millpond::prelude::*;
use millpond::source::channel;
use millpond_sql::{Format, Sql, StateTables};
use millpond_testkit::ManualClock;
use millpond_upgrade::{Ending, LIMIT, Scenario, block_at, kill_self};

use crate::state::text;
use crate::{Order, orders};

/// A replay has the same digest only with the same order of groups, rounding, text of numbers and time.
const FRAGILE: &str =
    "select concat(batch_time(), ' ', card, ' ', sum(1.0 / cents), ' ', avg(cents)) from batch group by card";

/// Runs two batches with the same orders, after the second `first`. A kill leaves only the first one in a checkpoint.
fn run(directory: &Path, first: u64, ending: Ending) {
    let (clock, (pusher, source)) = (Arc::new(ManualClock::at_ms(first * 1000)), channel::<Order>());
    let builder = api::builder("sql").directory(directory.join("pond")).clock(clock.clone());
    let builder = builder.partitions(2).log_segment_bytes(1 << 20).checkpoint_interval(seconds(1));
    let context = builder.graceful_stop_timeout(LIMIT).open(|graph| {
        let input = graph.source("in", source);
        input.clone().sql::<String>(FRAGILE)?.sink("fragile", FileSink::text(directory.join("fragile")));
        input
            .sql::<(String, u64)>("select concat(upper(card), avg(cents)), sum(cents) from batch group by card")?
            .update_active_by_key("totals", |new, total: Option<u64>| Some(total.unwrap_or(0) + new.sum()))
            .sink("out", FileSink::json(directory.join("out")));
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    if first > 0 {
        // A push would otherwise race with the batch that follows the downtime.
        running.await_committed(BatchTime::from_ms(first * 1000), LIMIT).unwrap();
    }
    let commit = |second: u64| {
        for order in orders(&[("c", 3), ("a", 7), ("b", 11), ("a", 2)]) {
            pusher.push_blocking(order).unwrap();
        }
        clock.advance(seconds(1));
        let time = BatchTime::from_ms(second * 1000);
        running.await_committed(time, LIMIT).unwrap();
        time
    };
    running.await_checkpoint(commit(first + 1), LIMIT).unwrap();
    if ending == Ending::Killed {
        block_at("manifest-written");
        commit(first + 2);
        kill_self()
    }
    commit(first + 2);
    running.stop_gracefully().unwrap();
}

fn assert_totals(pond: &Path, batches: u64) {
    let found = text(&StateTables::new(pond).unwrap(), Format::Csv, "select * from totals order by 1").unwrap();
    assert_eq!(found, format!("key,value\nA4.5,{}\nB11.0,{}\nC3.0,{}\n", 9 * batches, 11 * batches, 3 * batches));
}

const SQL: Scenario = Scenario {
    name: "sql",
    covers: &["sql"],
    program: &|child| run(Path::new("."), 0, child.ending),
    write: &|fixture| {
        fixture.run(fixture.ending, &[]);
        fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
    },
    resume: &|fixture| {
        assert_totals(&fixture.path("pond"), if fixture.ending == Ending::Killed { 1 } else { 2 });
        run(fixture.directory(), 5, Ending::Stopped);
        assert_totals(&fixture.path("pond"), 4);
    },
};

#[test]
fn a_pipeline_with_sql_continues_after_a_kill() {
    SQL.test(Ending::Killed);
}

#[test]
fn a_pipeline_with_sql_continues_after_a_stop() {
    SQL.test(Ending::Stopped);
}
