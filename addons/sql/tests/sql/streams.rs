//! Queries on the batches of streams.

use std::cell::Cell;
use std::rc::Rc;

use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond::{ErrorKind, Result};
use millpond_sql::{Sql, Tables, ToDataFrame, ToRdd};
use millpond_testkit::{Collection, TestPond};

use crate::{Order, assert_contains, orders};

const PER_CARD: &str = "select card, sum(cents) as cents from batch group by card";

type Orders<'g> = DStream<'g, Order>;

/// Returns a pipeline with these batches as its input.
fn pond(batches: &[&[(&str, i64)]], operator: impl Fn(Orders<'_>) -> Result<Orders<'_>> + 'static) -> TestPond {
    let queue = Queue::new();
    batches.iter().for_each(|batch| queue.push(orders(batch)));
    let pipeline = move |graph: &Graph<'_>| {
        let input = graph.source("orders", QueueSource::one_at_a_time(&queue).replayable().partitions(2));
        operator(input)?.sink("out", Collection::new().sink());
        Ok(())
    };
    TestPond::with(pipeline, |builder| builder.checkpoint_interval(minutes(600)).partitions(2))
}

/// Returns the error of `open`.
pub(crate) fn refusal(sql: &str) -> String {
    let opened = StreamingContext::builder("refused").batch_interval(seconds(1)).open(|graph| {
        graph.source("orders", QueueSource::one_at_a_time(&Queue::<Order>::new())).sql::<Order>(sql).map(drop)
    });
    let error = opened.expect_err(sql);
    assert_eq!(error.kind(), ErrorKind::Configuration, "{error}");
    error.to_string()
}

#[test]
fn a_query_runs_on_each_batch_and_in_replays() {
    // The same text twice must not give two operators of one name.
    let mut pond =
        pond(&[&[("a", 1), ("b", 2), ("a", 3)], &[], &[("b", 5)]], |input| input.sql::<Order>(PER_CARD)?.sql(PER_CARD));
    pond.crash_after_each_batch();
    for expected in [&[("a", 4), ("b", 2)][..], &[], &[("b", 5)]] {
        assert_eq!(pond.tick().new_output("out"), orders(expected));
    }
}

#[test]
fn a_query_joins_a_batch_a_window_and_a_data_set() {
    let mut pond = pond(&[&[("a", 1), ("b", 2)], &[("a", 3)], &[("a", 5), ("c", 1)]], |input| {
        let rates = input.graph().batch().parallelize(orders(&[("a", 10), ("b", 100)]), 2);
        Tables::new()
            .stream("recent", input.clone().window("recent", seconds(2), seconds(1)))?
            .stream("orders", input)?
            .data_set("rates", &rates)?
            .query(
                "select card, sum(recent.cents * rates.cents) as cents
                 from recent join rates using (card)
                 where recent.card in (select card from orders) group by card",
            )
    });
    for expected in [&[("a", 10), ("b", 200)][..], &[("a", 40)], &[("a", 80)], &[]] {
        assert_eq!(pond.tick().new_output("out"), orders(expected));
    }
}

#[test]
fn a_query_on_a_window_has_no_rows_between_slides() {
    let mut pond = pond(&[&[("a", 1)], &[("a", 1)]], |input| {
        input.window("w", seconds(2), seconds(2)).sql("select 'all' as card, count(*) as cents from batch")
    });
    for expected in [&[][..], &[("all", 2)], &[], &[("all", 0)]] {
        assert_eq!(pond.tick().new_output("out"), orders(expected));
    }
}

#[test]
fn a_total_has_a_row_for_every_missed_batch() {
    // More batches than one set of operators runs.
    let mut pond = pond(&[], |input| input.sql("select 'all' as card, count(*) as cents from batch"));
    let first = pond.tick().progress().unwrap().committed;
    pond.crash().clock().advance(seconds(1100));
    pond.start().unwrap();
    pond.clock().advance(seconds(1));
    pond.running().unwrap().await_committed(first + seconds(1101), minutes(5)).unwrap();
    assert_eq!(pond.output("out"), orders(&[("all", 0); 1102]));
}

#[test]
fn batch_time_is_that_of_each_batch() {
    let sql = "select card, batch_time() as cents from batch group by card";
    let mut pond = pond(&[&[("a", 1)], &[("a", 1)]], move |input| input.sql(sql));
    for _ in 0..2 {
        let time = pond.tick().progress().unwrap().committed;
        assert_eq!(pond.new_output("out"), orders(&[("a", time.as_ms() as i64)]));
    }
}

#[test]
fn a_kept_plan_remembers_nothing_of_earlier_batches() {
    let batches: [&[(&str, i64)]; 3] =
        [&[("a", 90), ("b", 80), ("a", 70)], &[("c", 1), ("d", 3), ("d", 5)], &[("a", 7)]];
    for sql in [
        "select * from batch order by cents desc limit 1",
        "select * from batch limit 2",
        "select card, max(cents) as cents from batch group by card order by 2 desc limit 1",
        "select * from batch where cents >= (select avg(cents) from batch)",
        "select a.card, b.cents from batch a join batch b using (card)",
        "select a.card, b.cents from batch a join batch b on a.cents <= b.cents",
        "select a.card, b.cents from batch a cross join batch b",
        "select * from batch where cents not in (select cents + 2 from batch)",
        "select card, sum(cents) over (partition by card order by cents) as cents from batch",
        "select card, value as cents from batch, generate_series(1, 2)",
        "select * from batch union select card, 0 from batch",
    ] {
        let mut pond = pond(&batches, move |input| input.sql(sql));
        for batch in batches {
            let fresh = BatchContext::new().parallelize(orders(batch), 1).sql::<Order>(sql).unwrap().collect().unwrap();
            assert!(!fresh.is_empty(), "{sql}");
            assert_eq!(pond.tick().new_output("out"), fresh, "{sql}");
        }
    }
}

#[test]
fn a_sum_that_overflows_fails_the_batch() {
    let mut pond = pond(&[&[("a", i64::MAX), ("a", 1)]], |input| input.sql(PER_CARD));
    assert_contains(pond.try_tick().unwrap_err(), &format!("query `{PER_CARD}`: a sum overflows Int64"));
    assert_eq!(pond.output_bytes("out"), []);
}

#[test]
fn a_query_over_its_memory_limit_fails_the_batch() {
    let mut pond = pond(&[&[("a", 1)], &[("a", 1); 1000]], |input| {
        Tables::new().stream("t", input)?.memory_limit_bytes(mebibytes(1)).query("select a.* from t a, t b")
    });
    assert_contains(pond.tick().try_tick().unwrap_err(), "t b`: the query needs more than its memory limit");
}

#[test]
fn a_changed_query_or_file_is_refused_while_batches_must_be_replayed() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let sql = Rc::new(Cell::new("select rates.* from orders join rates using (card)"));
    let (path, current) = (file.path().to_owned(), sql.clone());
    std::fs::write(&file, "card,cents\na,1\n").unwrap();
    let mut pond = pond(&[&[("a", 1)]], move |input| {
        Tables::new().stream("orders", input)?.csv("rates", &path)?.query(current.get())
    });
    pond.replaying().tick().crash();

    let original = sql.replace("select * from orders");
    let error = pond.start().unwrap_err();
    assert_contains(&error, "is now operator query `select * from orders`");
    sql.set(original);
    std::fs::write(&file, "card,cents\na,2\n").unwrap();
    assert_contains(pond.start().unwrap_err(), "table rates with 1 rows");
    std::fs::write(&file, "card,cents\na,1\n").unwrap();
    pond.start().unwrap();
}

#[test]
fn a_batch_becomes_a_dataframe_and_a_batch_again() {
    let mut pond = pond(&[&[("a", 1), ("a", 1)]], |input| {
        let batch = input.graph().batch();
        Ok(input.transform(move |rdd, _| rdd.to_dataframe().unwrap().distinct().unwrap().to_rdd(&batch).unwrap()))
    });
    assert_eq!(pond.tick().tick().output("out"), orders(&[("a", 1)]));
}

#[test]
fn a_stream_rounds_like_a_data_set_although_its_records_arrive_in_other_chunks() {
    const SQL: &str =
        "select cast(sum(1e9 / cents) as varchar) as card, count(*) as cents from batch having count(*) > 0";
    let batch: Vec<_> = (1..20_000).map(|n| ("a", n * 7919 % 20_011)).collect();
    let whole = millpond::BatchContext::new().parallelize(orders(&batch), 1).sql::<Order>(SQL).unwrap();
    assert_eq!(pond(&[&batch], |input| input.sql(SQL)).tick().new_output("out"), whole.collect().unwrap());
}
