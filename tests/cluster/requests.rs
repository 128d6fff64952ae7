//! Requests to two tasks: they start their batches, and one that fails behind a shuffle fails alone.

use millpond::ErrorKind;
use millpond::prelude::*;
use millpond::source::{Asker, requests};
use millpond_chaos::broker::unique_name;
use millpond_chaos::{LIMIT, Outgoing, Producer};
use tempfile::TempDir;

use crate::support::{brokers, failure, topic};

/// A card and cents.
type Payment = (u64, u64);
/// Payments by card, each with its id.
type Payments<'g> = DStream<'g, (u64, (String, u64))>;

/// Starts a bank that answers with the balance, which must stay below 1,000. Its interval is so long that no test waits for it.
fn bank(
    steps: impl Fn(Payments<'_>) -> Payments<'_> + Send + Sync + 'static,
) -> (Running, Asker<Payment, u64>, TempDir) {
    let (place, (asker, source)) = (TempDir::new().unwrap(), requests(minutes(60)));
    let (source, of_tasks) = (source.through(KafkaTopic::on(brokers(), topic(1))), asker.clone());
    let builder = StreamingContext::builder(&unique_name("bank")).directory(place.path().join("pond"));
    let cluster = crate::cluster().tasks(2).only(0..2).checkpoints(place.path().join("store").display().to_string());
    let builder =
        builder.batch_interval(minutes(24 * 60)).cluster(cluster).peers("127.0.0.1:0", "sixteen bytes or more");
    let context = builder.open(move |graph| {
        let payments = graph.source("payments", source.clone()).map(|(id, (card, cents))| (card, (id, cents)));
        let add = |_, _: &u64, payment: Option<(String, u64)>, balance: &mut State<'_, u64>| {
            let (id, cents) = payment?;
            let sum = balance.get().unwrap_or(&0) + cents;
            balance.update(sum);
            assert!(sum < 1000, "too much");
            Some((id, sum))
        };
        steps(payments).shuffle("by-card").map_with_state("balances", add).answer("payments", &of_tasks);
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    running.await_tasks(2, LIMIT).unwrap();
    (running, asker, place)
}

#[test]
fn requests_that_fail_before_between_and_behind_shuffles_get_their_errors_and_cost_no_recovery() {
    let (running, asker, _place) = bank(|payments| {
        let refuse = |bad: u64, why: &'static str| {
            move |payment: (u64, (String, u64))| {
                assert!(payment.1.1 != bad, "{why}");
                payment
            }
        };
        payments.map(refuse(13, "too early")).shuffle("spread").map(refuse(14, "in between"))
    });
    let kinds = [(1, None), (13, Some("too early")), (14, Some("in between")), (5000, Some("too much"))];
    for _ in 0..2 {
        std::thread::scope(|scope| {
            for (card, (cents, why)) in (0..8).flat_map(|card| kinds.map(|kind| (card, kind))) {
                let answer = asker.ask(&format!("{cents} for {card}"), (card, cents), LIMIT);
                scope.spawn(move || match (answer.wait(), why) {
                    (Ok(balance), None) => assert_eq!(balance, 1),
                    (Err(error), Some(why)) if error.kind() == ErrorKind::Program => {
                        assert!(error.to_string().contains(why), "{cents}: {error}");
                    }
                    (answer, _) => panic!("{cents} for {card}: {answer:?}"),
                });
            }
        });
    }
    let balances = running.state::<u64, u64>("balances").unwrap();
    assert_eq!(*balances.get_many(&Vec::from_iter(0..8)).unwrap(), [Some(1); 8]);
    assert_eq!(Vec::from_iter(running.tasks().values().map(|task| task.progress().recoveries)), [0, 0]);
    running.stop_gracefully().unwrap();
}

#[test]
fn another_record_that_fails_in_the_shuffle_of_requests_is_not_dropped() {
    let top_ups = topic(1);
    let (running, asker, _place) = bank(move |payments| {
        let top_ups =
            payments.graph().source("top-ups", KafkaSource::subscribe(brokers(), [top_ups]).json::<Payment>());
        payments.union(top_ups.map(|(card, cents)| (card, ("top-up".into(), cents))))
    });
    assert_eq!(asker.ask("first", (7, 1), LIMIT).wait().unwrap(), 1);
    Producer::new(brokers()).unwrap().produce(top_ups, [Outgoing::value("[7, 5000]")]).unwrap();
    // Requests start the batches that take it.
    let is_served = |number: &u32| asker.ask(&number.to_string(), (7, 0), LIMIT).wait().is_ok();
    assert!((0..1000).take_while(is_served).count() < 1000);
    let error = failure(running);
    assert!(error.contains("too much"), "{error}");
}
