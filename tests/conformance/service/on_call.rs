//! Errors that name a record, dead letters, and orders.

use millpond::orders::SeekTo;
use millpond::source::PartitionedSource;

use super::*;
use crate::cluster::event_time::Clicks;
use crate::support::until;

/// Runs a pipeline on a log until it has committed this many records in all.
fn run_log(bench: &Bench, clicks: &Clicks, count: usize, pipeline: fn(Pairs<'_>) -> Pairs<'_>) -> Result<Vec<u64>> {
    run_with(StreamingContext::builder("log").show_keys(), bench, clicks, count, pipeline)
}

fn run_with(
    builder: millpond::Builder,
    bench: &Bench,
    clicks: &Clicks,
    count: usize,
    pipeline: fn(Pairs<'_>) -> Pairs<'_>,
) -> Result<Vec<u64>> {
    let (clicks, builder) = (clicks.clone(), builder.directory(pond(bench)));
    let context = builder.batch_interval(milliseconds(20)).state_backend(StateBackend::Memory).open(|graph| {
        let pairs = graph.source("in", PartitionedSource::new("clicks", move || Ok(clicks.clone())).json());
        pipeline(pairs).map(|pair| pair.1).sink("out", bench.collection.sink());
        Ok(())
    });
    let (running, seen) = (context?.start()?, || output(&bench.collection, "out"));
    until("the records", || seen().len() >= count || running.await_termination_for(Duration::ZERO).is_err());
    running.stop_gracefully().map(|()| seen())
}

fn log_of(values: &[u64]) -> Clicks {
    let clicks = Clicks::of(["a".into()]);
    values.iter().for_each(|value| clicks.add("a", (42, *value)));
    clicks
}

#[test]
fn an_error_names_the_offsets_of_the_batch_and_on_request_the_key_unless_it_is_hidden() {
    let error = |pipeline| run_log(&Bench::new(), &log_of(&[0]), 1, pipeline).unwrap_err().to_string();
    assert!(error(shares).starts_with("operator `sums`, batch "), "{}", error(shares));
    assert_has(&error(shares), &[": key 42: ", "`in` a at offsets 0 to 0", "run `millpond skip /"]);
    assert_has(
        &error(|pairs| pairs.try_fold_state("sums", 0, |_, _| Err("too small".into()))),
        &["key 42", "too small"],
    );
    assert!(!error(|pairs| shares(pairs).hidden()).contains("key 42"));
    let by_default = run_with(StreamingContext::builder("log"), &Bench::new(), &log_of(&[0]), 1, shares);
    let by_default = by_default.unwrap_err().to_string();
    assert!(by_default.contains("operator `sums`") && !by_default.contains("key 42"), "{by_default}");
}

#[test]
fn the_record_that_an_error_names_is_skipped_once_and_a_seek_reads_it_again() {
    let (bench, clicks) = (Bench::new(), log_of(&[1, 2, 0, 4, 5]));
    let run = |count| {
        run_log(&bench, &clicks, count, |pairs| pairs.map_values(|value| 100 / value))
            .map_err(|error| error.to_string())
    };
    let seek = |partition: &str, offset| {
        Order::Seek { source: "in".into(), partition: Some(partition.into()), to: SeekTo::Offset(offset) }
            .give(pond(&bench))
            .unwrap()
    };
    assert_has(
        &run(4).unwrap_err(),
        &["operator `map_values at service/on_call.rs:", "partition a, offset 2: panicked"],
    );
    for _ in 0..2 {
        Order::Skip { source: "in".into(), record: "a@2".into() }.give(pond(&bench)).unwrap();
    }
    assert_eq!((run(4).unwrap(), &*outcomes(&bench)), (vec![100, 50, 25, 20], "Skipped 1: partition a, offset 2"));
    seek("b", 0);
    assert_has(&run(4).unwrap_err(), &["Refused", "only [a]"]);
    seek("a", 3);
    assert_eq!(run(6).unwrap()[4..], [25, 20]);
    clicks.add("a", (42, 10));
    assert_eq!(run(7).unwrap()[6..], [10]);
    seek("a", 2);
    assert_has(&run(8).unwrap_err(), &["partition a, offset 2"]);
}

#[test]
fn an_order_finds_the_records_that_fail_within_its_limit_and_they_go_the_way_of_malformed_ones() {
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| {
        let (pairs, malformed) = pairs.split_malformed();
        malformed.sink("dead", bench.collection.sink());
        shares(pairs).sink("out", bench.collection.sink());
    };
    Life::start(&bench, &pipeline).batch(&[(1, 1)]).error(&[(2, 0), (1, 2), (1, 4), (1, 0)]);
    Order::SkipFailing { at_most: 1 }.give(pond(&bench)).unwrap();
    assert_has(&error_at_start(&bench, &pipeline), &["No record was skipped, because more than 1 fail", "--at-most"]);
    Order::SkipFailing { at_most: 5 }.give(pond(&bench)).unwrap();
    assert_has(
        &Life::start(&bench, &pipeline).batch(&[]).running.prometheus(),
        &["millpond_skipped_records_total{application=\"conformance\",source=\"in\"} 2"],
    );
    assert_has(&outcomes(&bench), &["Nothing was skipped", "|Skipped 2: source `in`"]);
    assert_has(&Life::start(&bench, &pipeline).batch(&[(1, 8)]).error(&[(1, 0)]), &["millpond skip"]);
    assert_eq!(output::<Pair>(&bench.collection, "out"), [(1, 1), (1, 7), (1, 15)]);
    assert_eq!(values(&output(&bench.collection, "dead")), [(2, 0), (1, 0)]);
}

#[test]
fn every_failure_of_one_record_is_a_dead_letter_and_the_search_leaves_no_trace() {
    let (bench, server, seen) = (Bench::new(), Server::default(), Server::default());
    let pipeline = |pairs: Pairs<'_>| {
        pairs.graph().dead_letters(3).sink("dead", bench.collection.sink());
        server.look_up(pairs.clone(), "risk", calls()).discard();
        let pairs = pairs.try_map(|pair| if pair.1 == 2 { Err("in a map") } else { Ok(pair) });
        let sums = pairs.try_map_with_state("sums", |_, _, value, sum: &mut State<'_, u64>| {
            sum.update(sum.get().unwrap_or(&0) + value.ok_or("a timer of a dead letter")?);
            if value == Some(4) {
                sum.set_timer(2000_u64);
                return Err("in state".into());
            }
            Ok(sum.get().copied())
        });
        let (sums, seen) = (sums.timers(), seen.clone());
        sums.clone().sink_value("out", bench.collection.sink(), |sum| {
            Some(sum).filter(|sum| **sum != 9).expect("in a sink").to_string()
        });
        sums.for_each_rdd(move |sums, _| Ok(seen.ask(sums.count()?).into_inner().map(drop)?));
    };
    Life::start(&bench, &pipeline).batch(&[(1, 1), (1, 2), (1, 4), (1, 8), (1, 16)]);
    assert_eq!((server.requests().len(), seen.requests()), (5, vec!["2".into()]));
    Life::start(&bench, &pipeline).batch(&[(1, 32)]);
    assert_eq!(output::<u64>(&bench.collection, "out"), [1, 17, 49]);
    let dead = output(&bench.collection, "dead");
    assert_eq!(values(&dead), [(1, 2), (1, 4), (1, 8)]);
    dead.iter().zip(["in a map", "in state", "in a sink"]).for_each(|(record, why)| assert_has(&record.reason, &[why]));
}

#[test]
fn no_record_is_blamed_for_a_failure_of_the_whole_batch() {
    let bench = Bench::new();
    let life = Life::start(&bench, &|pairs| {
        pairs.graph().dead_letters(3).sink("dead", bench.collection.sink());
        pairs.count().map(|_| -> u8 { panic!("always") }).discard();
    });
    assert_has(&life.error(&[(1, 1)]), &["always", "also fails without the records"]);
}

#[test]
fn an_order_expires_and_one_of_a_newer_program_is_called_newer() {
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| shares(pairs).sink("out", bench.collection.sink());
    assert_has(&Order::SkipFailing { at_most: 1 }.give(pond(&bench)).unwrap_err().to_string(), &["not the directory"]);
    Life::start(&bench, &pipeline).error(&[(1, 0)]);
    let file = pond(&bench).join("orders/0-0.json");
    std::fs::create_dir(file.parent().unwrap()).unwrap();
    std::fs::write(&file, r#"{"version":5}"#).unwrap();
    assert_has(&error_at_start(&bench, &pipeline), &["0-0.json", "newer Millpond"]);
    std::fs::write(&file, r#"{"version":1,"id":"0-0","given_ms":0,"order":{"skip_failing":{"at_most":1}}}"#).unwrap();
    bench.clock.advance(minutes(60));
    assert_has(&error_at_start(&bench, &pipeline), &["millpond skip"]);
    assert_eq!(outcomes(&bench), "Expired without effect");
}

#[test]
fn records_that_fail_only_without_their_partners_are_not_blamed() {
    let (bench, rows) = (Bench::new(), std::cell::OnceCell::new());
    let life = Life::start(&bench, &|pairs| {
        let (graph, (pusher, source)) = (pairs.graph(), channel());
        rows.get_or_init(|| pusher);
        graph.dead_letters(1).sink("dead", bench.collection.sink());
        pairs
            .left_outer_join(shares(graph.source("rows", source)))
            .map(|(_, (_, row))| row.unwrap())
            .sink("out", bench.collection.sink());
    });
    [(1, 7), (2, 0)].into_iter().for_each(|row| rows.get().unwrap().push_blocking(row).unwrap());
    life.batch(&[(1, 1), (1, 2)]);
    assert_eq!(
        (output(&bench.collection, "out"), values(&output(&bench.collection, "dead"))),
        (vec![7, 7], vec![(2, 0)])
    );
}

#[test]
fn neither_partner_of_a_join_is_skipped_if_either_may_be_at_fault() {
    let (bench, rows) = (Bench::new(), std::cell::OnceCell::new());
    let life = Life::start(&bench, &|pairs| {
        let (graph, (pusher, source)) = (pairs.graph(), channel::<Pair>());
        rows.get_or_init(|| pusher);
        graph.dead_letters(5).sink("dead", bench.collection.sink());
        pairs.join(graph.source("prices", source)).map(|(_, (count, price))| price / count).discard();
    });
    rows.get().unwrap().push_blocking((1, 7)).unwrap();
    assert_has(&life.error(&[(1, 1), (1, 0)]), &["either 'source `prices`", "or 'source `in`"]);
}

#[test]
fn records_that_pass_together_stay_and_one_that_only_closes_a_window_is_not_blamed() {
    let bench = Bench::new();
    let life = Life::start(&bench, &|pairs| {
        pairs.graph().dead_letters(5).sink("dead", bench.collection.sink());
        pairs.clone().filter(|pair| pair.0 < 4).group_by_key().map(|(_, values)| values[1]).discard();
        let events = pairs.event_time("time", |pair| pair.1, millpond::event::Watermarks::ascending());
        events
            .tumbling(seconds(1))
            .reduce("least", u64::min)
            .into_stream()
            .map(|_| -> u8 { panic!("closed") })
            .discard();
    });
    life.batch(&[(1, 0), (2, 0), (3, 0), (1, 1), (2, 1)]);
    assert_eq!(values(&output(&bench.collection, "dead")), [(3, 0)]);
    life.batch(&[(4, 2000), (4, 2000)]);
    let origins = output::<MalformedRecord>(&bench.collection, "dead").into_iter().skip(1).map(|record| record.origin);
    assert_eq!(Vec::from_iter(origins), ["operator `least`, a window that ends at 1000 ms"; 2]);
}

#[test]
fn an_outcome_that_fails_is_a_dead_letter_and_an_order_skips_a_record_that_never_gets_an_answer() {
    let (bench, server) = (Bench::new(), Server::default());
    let pipeline = |pairs: Pairs<'_>| {
        pairs.graph().dead_letters(1).sink("dead", bench.collection.sink());
        let answered = pairs.map_async(
            "risk",
            calls(),
            |pair| pair.1,
            |value| std::future::ready((value != 9).then_some(0_u8).ok_or("400")),
        );
        server
            .charge(answered.map(|(pair, _)| pair), calls())
            .map(|(value, _)| 100 / value)
            .sink("out", bench.collection.sink());
    };
    Life::start(&bench, &pipeline).batch(&[(1, 0), (1, 5)]).running.stop_gracefully().unwrap();
    Order::SkipUnanswered { at_most: 1 }.give(pond(&bench)).unwrap();
    Life::start(&bench, &pipeline).batch(&[(1, 4), (1, 9)]).running.stop_gracefully().unwrap();
    assert_eq!(output::<u64>(&bench.collection, "out"), [20, 25]);
    let [outcome, record] = &output::<MalformedRecord>(&bench.collection, "dead")[..] else {
        panic!("not two dead letters")
    };
    assert_has(&format!("{} {}", outcome.origin, record.reason), &["operator `charge`", "keeps failing: 400"]);
}
