//! A Kafka sink that trails has transactions of its own, beside those of the task log.

use millpond::prelude::*;
use millpond::sink::trailing;
use millpond_chaos::{Outgoing, Producer};

use crate::support::{TwoTasks, brokers, topic, values};

#[test]
fn a_topic_gets_each_record_once_from_the_machines_that_follow_each_other() {
    let (tasks, input, output) = (TwoTasks::new(), topic(2), topic(1));
    let mut producer = Producer::new(brokers()).unwrap();
    for round in 0..2 {
        let running = tasks.start(move |graph| {
            let numbers = graph.source("in", KafkaSource::subscribe(brokers(), [input]).utf8());
            numbers.sink("out", trailing(KafkaSink::to(brokers(), output)));
        });
        producer
            .produce(input, (20 * round..20 * round + 20).map(|number| Outgoing::value(number.to_string())))
            .unwrap();
        values(output, 20 * round + 20);
        assert!(running.tasks().values().all(|task| task.progress().recoveries == 0));
        if round == 0 { running.stop() } else { running.stop_gracefully() }.unwrap();
    }
    let mut numbers = Vec::from_iter(values(output, 40).iter().map(|text| text.parse::<usize>().unwrap()));
    numbers.sort();
    assert_eq!(numbers, Vec::from_iter(0..40));
}
