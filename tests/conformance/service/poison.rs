//! Failures that no function of a new record causes: refusals of sinks, effects, timers and bad state. And orders that are not needed.

use super::store::Store;
use super::*;
use crate::support::until;

fn dead(bench: &Bench) -> Vec<MalformedRecord> {
    output(&bench.collection, "dead")
}

#[test]
fn the_record_whose_output_a_sink_refuses_is_a_dead_letter_and_changes_no_state() {
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| {
        pairs.graph().dead_letters(1).sink("dead", bench.collection.sink());
        sums(pairs).sink("out", Store(bench.collection.sink(), Server::default()));
    };
    Life::start(&bench, &pipeline).batch(&[(1, 3)]).batch(&[(2, 1), (1, 10), (2, 1)]);
    Life::start(&bench, &pipeline).batch(&[(1, 1)]);
    assert_eq!(output::<Pair>(&bench.collection, "out"), [(1, 3), (2, 2), (1, 4)]);
    assert_eq!(values(&dead(&bench)), [(1, 10)]);
    assert_has(&dead(&bench)[0].reason, &["sink `out`", "a check is violated"]);
}

#[test]
fn a_timer_or_a_timeout_that_fails_holds_up_no_other_key_also_after_downtime() {
    for (what, downtime) in [("a timer", 0), ("a timer", 50), ("a timeout", 0), ("a timeout", 50)] {
        let bench = Bench::new();
        let pipeline = |pairs: Pairs<'_>| {
            pairs.graph().dead_letters(1).sink("dead", bench.collection.sink());
            let shares = pairs.map_with_state("last", move |_, _, value, last: &mut State<'_, u64>| {
                let Some(value) = value else { return Some(100 / last.get()?) };
                last.update(value);
                if what == "a timer" {
                    last.set_timer(3000_u64);
                }
                None
            });
            let shares = if what == "a timer" { shares.timers() } else { shares.timeout(seconds(1)) };
            shares.sink("out", bench.collection.sink());
        };
        Life::start(&bench, &pipeline).batch(&[(1, 4), (2, 0), (3, 4), (4, 4)]);
        for pause in [downtime, 0] {
            bench.clock.advance(seconds(pause));
            let life = Life::start(&bench, &pipeline);
            life.batch(&[]).batch(&[]).batch(&[]);
            assert_eq!((output::<u64>(&bench.collection, "out"), dead(&bench).len()), (vec![25; 3], 1));
        }
        assert_has(&dead(&bench)[0].origin, &["operator `last`", what]);
    }
}

#[test]
fn a_result_that_fails_when_records_leave_its_window_is_the_only_loss() {
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| {
        pairs.graph().dead_letters(1).sink("dead", bench.collection.sink());
        let sums = pairs.reduce_by_key_and_window("sums", |a, b| a + b, seconds(2), seconds(1));
        sums.map(|(_, sum)| 100 / sum).sink("out", bench.collection.sink());
    };
    Life::start(&bench, &pipeline).batch(&[(1, 4)]).batch(&[(1, 0), (2, 4)]).batch(&[]);
    Life::start(&bench, &pipeline).batch(&[]);
    assert_eq!((output::<u64>(&bench.collection, "out"), values(&dead(&bench))), (vec![25; 4], vec![(1, 0)]));
}

#[test]
fn an_order_drops_the_state_of_one_key_and_a_replay_does_so_again() {
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| {
        pairs.fold_state("ratios", 1, |last, value| value / last).sink("out", bench.collection.sink())
    };
    Life::start(&bench, &pipeline).batch(&[(1, 0)]).batch(&[(2, 2)]).error(&[(1, 5)]);
    let forget =
        |operator: &str| Order::Forget { operator: operator.into(), key: "1".into() }.give(pond(&bench)).unwrap();
    forget("ratio");
    assert_has(&error_at_start(&bench, &pipeline), &["no operator `ratio`"]);
    forget("ratios");
    Life::start(&bench, &pipeline).batch(&[(2, 6)]);
    Life::start(&bench, &pipeline).batch(&[(1, 50)]);
    assert_eq!(output::<Pair>(&bench.collection, "out"), [(1, 0), (2, 2), (1, 5), (2, 3), (1, 10)]);
}

#[test]
fn effects_that_always_fail_leave_room_for_others_and_an_order_gives_one_up() {
    let (bench, bank) = (Bench::new(), Server::default());
    let pipeline = |pairs: Pairs<'_>| {
        let bank = bank.clone();
        let outcomes = pairs.call_after_commit("charge", calls().in_flight(2), move |call| match call.request {
            0 => bank.ask(call.id),
            amount => std::future::ready(Ok(amount)),
        });
        outcomes.map(|(call, result)| (call.id, result.ok())).sink("out", bench.collection.sink());
    };
    let results = || output::<(String, Option<u64>)>(&bench.collection, "out");
    bank.set_down(true);
    let life = Life::start(&bench, &pipeline);
    life.batch(&[(1, 0), (2, 0), (3, 0)]).batch(&[(4, 7)]);
    let open = "millpond_open_calls{application=\"conformance\",operator=\"charge\"} 3";
    until("the good card", || life.batch(&[]).running.prometheus().contains(open) && results().len() == 1);
    drop(life);
    let id = bank.requests().remove(0);
    Order::Skip { source: "charge".into(), record: id.clone() }.give(pond(&bench)).unwrap();
    for _ in 0..2 {
        Life::start(&bench, &pipeline).batch(&[]);
        assert_eq!(results()[1..], [(id.clone(), None)]);
    }
}

#[test]
fn an_order_that_is_cancelled_or_not_needed_skips_nothing_later() {
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| shares(pairs).sink("out", bench.collection.sink());
    Life::start(&bench, &pipeline).batch(&[(1, 1)]);
    Order::SkipFailing { at_most: 1 }.give(pond(&bench)).unwrap();
    assert_has(&Life::start(&bench, &pipeline).batch(&[(1, 1)]).batch(&[]).error(&[(1, 0)]), &["millpond skip"]);
    let id = Order::SkipFailing { at_most: 1 }.give(pond(&bench)).unwrap().id;
    Order::Cancel { id }.give(pond(&bench)).unwrap();
    assert_has(&error_at_start(&bench, &pipeline), &["millpond skip"]);
    assert_has(&outcomes(&bench), &["Not needed", "|Cancelled"]);
}

#[test]
fn stored_orders_of_version_2_are_read() {
    let bench = Bench::new();
    drop(Life::start(&bench, &|pairs| pairs.discard()));
    std::fs::create_dir(pond(&bench).join("orders")).unwrap();
    let forget =
        (r#"{"forget":{"operator":"sums","key":"1"}}"#, Order::Forget { operator: "sums".into(), key: "1".into() });
    for (stored, order) in [forget, (r#""replan""#, Order::Replan), (r#""records""#, Order::Records)] {
        let text = format!(r#"{{"version":2,"id":"0-0","given_ms":0,"order":{stored}}}"#);
        std::fs::write(pond(&bench).join("orders/0-0.json"), text).unwrap();
        assert_eq!(orders::list(pond(&bench)).unwrap()[0].order, order);
    }
}

#[test]
fn a_dead_letter_behind_an_update_without_values_leaves_the_state_of_its_key() {
    let bench = Bench::new();
    let pipeline = |pairs: Pairs<'_>| {
        pairs.graph().dead_letters(5).sink("dead", bench.collection.sink());
        let totals = pairs.update_state_by_key("totals", |values, old: Option<Pair>| {
            let new: u64 = values.sum();
            Some((old.map_or(0, |(total, _)| total) + new, new))
        });
        totals.map(|(_, (total, new))| total / new).sink("out", bench.collection.sink());
    };
    Life::start(&bench, &pipeline).batch(&[(1, 100)]).batch(&[]).batch(&[(1, 1)]);
    assert_eq!((output::<u64>(&bench.collection, "out"), dead(&bench).len()), (vec![1, 101], 1));
}
