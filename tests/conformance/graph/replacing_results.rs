//! Results that replace or repeat each other: the chains that `open` refuses, and `as_events`.

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::{ErrorKind, Result};
use millpond_testkit::{TestPond, json};

use crate::support::Bench;

type Pairs<'g> = DStream<'g, (u8, i64)>;
type Step = for<'g> fn(Pairs<'g>) -> Pairs<'g>;

fn input<'g>(graph: &Graph<'g>) -> Pairs<'g> {
    graph.source("in", FileSource::directory("in").json())
}

fn sums(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.fold_state("sums", 0, |sum, amount| sum + amount)
}

fn window(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.reduce_by_key_and_window("window", |a, b| a + b, seconds(2), seconds(1))
}

fn total(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.fold_state("after", 0, |sum, amount| sum + amount)
}

fn rows(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.into_table("after").updates().map_values(|row| row.unwrap_or(0))
}

fn refusal(pipeline: impl FnOnce(&Graph<'_>)) -> String {
    let describe = |graph: &Graph<'_>| {
        pipeline(graph);
        Ok(())
    };
    let error = Bench::new().builder().open(describe).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    error.to_string()
}

/// Returns the values for the amounts 5 and -5 of one key.
fn values(chain: impl for<'g> Fn(Pairs<'g>) -> Pairs<'g> + 'static) -> millpond_testkit::Output {
    let mut pond = TestPond::new(move |graph| {
        chain(input(graph)).map(|(_, value)| value).sink("out", FileSink::json("out"));
        Ok(())
    });
    pond.input("in", [[json((0, 5))], [json((0, -5))]]).crash_after_each_batch().tick().tick().output("out")
}

#[test]
fn a_chain_that_takes_results_for_facts_needs_as_events() {
    let chains: [(Step, Step, &str, Vec<i64>); 6] = [
        (sums, total, "use its group_by", vec![5, 5]),
        (window, total, "the stream before the window", vec![5, 5]),
        (window, rows, "reduce_by_key_and_window_incremental", vec![5, 0]),
        (sums, |sums| rows(sums.filter(|(_, sum)| *sum > 0)), "use its filter", vec![5]),
        (|pairs| sums(pairs).filter_map(|pair| Some(pair).filter(|pair| pair.1 > 0)), rows, "use its filter", vec![5]),
        (
            |pairs| pairs.into_table("rows").updates().map(|(key, row)| (key + 1, row.unwrap_or(0))),
            rows,
            "Use key_by",
            vec![5, -5],
        ),
    ];
    for (before, after, remedy, expected) in chains {
        let error = refusal(|graph| after(before(input(graph))).print());
        assert!(["`after`", remedy, "as_events()"].iter().all(|words| error.contains(words)), "{error}");
        assert_eq!(values(move |pairs| after(before(pairs).as_events())), expected, "{remedy}");
    }
}

#[test]
fn the_remedies_remove_a_row_and_count_a_record_once() {
    let positive = values(|pairs| {
        let positive = sums(pairs).into_table("all").filter("positive", |_, sum| *sum > 0);
        positive.updates().map_values(|row| row.unwrap_or(-1))
    });
    assert_eq!(positive, [5, -1]);
    let tumbling =
        values(|pairs| total(pairs.reduce_by_key_and_window("window", |a, b| a + b, seconds(1), seconds(1))));
    assert_eq!(tumbling, [5, 0]);
}

#[test]
fn as_events_speaks_only_for_its_own_handle() {
    let error = refusal(|graph| {
        let sums = sums(input(graph));
        sums.clone().as_events().fold_state("highest", 0, i64::max).print();
        total(sums).print();
    });
    assert!(error.contains("`after` would count each result of `sums`"), "{error}");
}

#[test]
fn a_new_reader_behind_as_events_gets_the_rows_of_its_table() -> Result<()> {
    let has_reader = std::rc::Rc::new(std::cell::Cell::new(false));
    let flag = has_reader.clone();
    let mut pond = TestPond::new(move |graph| {
        let table = input(graph).into_table("rows");
        table.updates().print();
        if flag.get() {
            total(table.updates().as_events().map_values(|row| row.unwrap_or(0))).sink("out", FileSink::json("out"));
        }
        Ok(())
    });
    pond.feed("in", [json((0, 5))]).tick().stop_gracefully()?;
    has_reader.set(true);
    assert_eq!(pond.tick().crash().tick().output("out"), [(0, 5)]);
    Ok(())
}

#[test]
fn adding_as_events_is_no_change_of_the_program() {
    let as_events = std::rc::Rc::new(std::cell::Cell::new(false));
    let flag = as_events.clone();
    let mut pond = TestPond::new(move |graph| {
        let sums = sums(input(graph));
        rows(if flag.get() { sums.as_events() } else { sums }).sink("out", FileSink::json("out"));
        Ok(())
    });
    pond.feed("in", [json((0, 5))]).tick().crash();
    as_events.set(true);
    assert_eq!(pond.feed("in", [json((0, 1))]).tick().output("out"), [(0, 5), (0, 6)]);
}

#[test]
fn a_table_of_revised_windows_has_every_result() {
    let mut pond = TestPond::new(|graph| {
        let timed = graph.source("in", FileSource::directory("in").json::<(u8, i64)>());
        let windows = timed.event_time("time", |_| 1, Watermarks::ascending()).tumbling(minutes(1)).early_results();
        let minutes = windows.reduce("sums", |a, b| a + b).into_table("minutes");
        minutes.updates().map(|(_, sum)| sum).sink("out", FileSink::json("out"));
        Ok(())
    });
    assert_eq!(pond.input("in", [[json((0, 5))], [json((0, 2))]]).tick().tick().output("out"), [5, 7]);
}

#[test]
fn a_row_that_takes_the_key_of_another_is_a_dead_letter() {
    let mut pond = TestPond::new(|graph| {
        let desks = input(graph).into_table("users").key_by("desks", |_, desk| *desk);
        desks.updates().sink("out", FileSink::json("out"));
        graph.dead_letters(1).map(|_| "letter").sink("letters", FileSink::json("letters"));
        Ok(())
    });
    pond.input("in", [vec![json((1, 7))], vec![json((2, 7)), json((3, 8))]]).tick().tick();
    assert_eq!(pond.output("out"), [(7, 7), (8, 8)]);
    assert_eq!(pond.output("letters"), ["letter"]);
}
