//! A source in a cluster: the records of its uncommitted plans must still be there.

use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Outgoing, Producer};
use millpond_kafka::{KafkaSource, Utf8};

use crate::admin;
use crate::input::{Input, expect_error};
use millpond_connector::source::Admin;

fn brokers() -> &'static str {
    KafkaBroker::shared().bootstrap_servers()
}

fn topic(partitions: u32, settings: &[(&str, &str)]) -> String {
    let topic = unique_name("in-cluster");
    KafkaBroker::shared().create_topic(&topic, partitions, settings).unwrap();
    topic
}

fn source(topic: &str) -> KafkaSource<Utf8> {
    let mut source = KafkaSource::subscribe(brokers(), [topic]).utf8();
    source.join_cluster();
    source
}

#[test]
fn a_task_reports_lost_records_with_advice_that_a_cluster_allows() {
    let topic = topic(1, &[]);
    Producer::new(brokers()).unwrap().produce(&topic, ["a", "b"].map(Outgoing::value)).unwrap();
    let mut first = Input::start(source(&topic)).unwrap();
    let plans = first.plan_until(2);
    admin::delete_records(brokers(), &topic, 0, 1);
    let error = expect_error(first.crash(source(&topic)).unwrap().read(&plans[0])).to_string();
    assert!(error.contains("1 offsets are lost") && !error.contains("keep_records_in_log"), "{error}");
}
