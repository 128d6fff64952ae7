//! A source in a cluster: it reads the plans of another process, whose records must still be there.

use millpond::ErrorKind;
use millpond::source::{DataLoss, Source};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Outgoing, Producer};
use millpond_connector::log::Budget;
use millpond_kafka::{KafkaSource, Utf8};

use crate::admin;
use crate::input::{Input, expect_error};

fn brokers() -> &'static str {
    KafkaBroker::shared().bootstrap_servers()
}

fn topic(partitions: u32, settings: &[(&str, &str)]) -> String {
    let topic = unique_name("followed");
    KafkaBroker::shared().create_topic(&topic, partitions, settings).unwrap();
    topic
}

fn source(topic: &str) -> KafkaSource<Utf8> {
    let mut source = KafkaSource::subscribe(brokers(), [topic]).utf8();
    source.join_cluster();
    source
}

fn follower(topic: &str, budget_bytes: u64) -> Input<Utf8> {
    let mut input = Input::new(source(topic));
    input.budget = Budget::new(budget_bytes);
    input.source.follow(input.starting()).unwrap();
    input
}

#[test]
fn a_follower_reads_what_the_owner_has_read_from_close_by_and_from_far_behind_with_little_memory() {
    for partitions in [1, 64] {
        let (topic, mut producer) = (topic(partitions, &[]), Producer::new(brokers()).unwrap());
        let (mut owner, mut close) = (Input::start(source(&topic)).unwrap(), follower(&topic, 64 << 20));
        let (mut plans, mut items) = (Vec::new(), Vec::new());
        for count in [1, 200, 3, 20_000, 64, 1, 5000] {
            // Most records are in the first partition.
            let record = |n: u32| {
                Outgoing::value(format!("{count}/{n}")).partition(if n < 200 { (n % partitions) as i32 } else { 0 })
            };
            producer.produce(&topic, (0..count).map(record)).unwrap();
            let new = owner.plan_until(count.into());
            let read = owner.items(&new);
            assert_eq!(close.items(&new), read);
            plans.extend(new);
            items.extend(read);
        }
        assert_eq!(follower(&topic, 16 << 10).items(&plans), items);
        assert_eq!(close.items(&plans[..1]), ["1/0"], "a recovery goes back");
    }
}

#[test]
fn a_follower_reports_lost_records_with_advice_that_a_cluster_allows() {
    let topic = topic(1, &[]);
    Producer::new(brokers()).unwrap().produce(&topic, ["a", "b"].map(Outgoing::value)).unwrap();
    let plans = Input::start(source(&topic)).unwrap().plan_until(2);
    admin::delete_records(brokers(), &topic, 0, 1);
    let error = expect_error(follower(&topic, 1 << 20).read(&plans[0])).to_string();
    assert!(error.contains("1 offsets are lost") && !error.contains("keep_records_in_log"), "{error}");
}

#[test]
fn a_cluster_refuses_a_topic_that_is_compacted_early_unless_the_program_accepts_a_loss() {
    let eager = topic(1, &[("cleanup.policy", "compact"), ("min.compaction.lag.ms", "1000")]);
    let mut first = Input::start(source(&eager).on_data_loss(DataLoss::Skip)).unwrap();
    first.plan().unwrap();
    let error = expect_error(first.crash(source(&eager)));
    assert!(error.kind() == ErrorKind::Configuration && error.to_string().contains("lag.ms=1000"), "{error}");
}
