//! Programs whose subscription or settings have changed since their batches were planned.

use millpond::source::DataLoss;
use std::time::Duration;

use millpond::source::Source;
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Outgoing, Producer, Transaction};
use millpond_connector::incidents::{Incident, Incidents};
use millpond_connector::inspect::Inspect as _;
use millpond_kafka::InspectKafka;
use millpond_kafka::{KafkaSink, KafkaSource, StartingOffsets, Utf8};

use crate::admin;
use crate::input::{Input, eventually, expect_error};
use crate::output::Output;

fn brokers() -> &'static str {
    KafkaBroker::shared().bootstrap_servers()
}

fn topic(name: &str) -> String {
    KafkaBroker::shared().create_topic(name, 1, &[]).expect("a topic");
    name.to_owned()
}

fn write(topic: &str, values: &[&str]) {
    let records = values.iter().map(|value| Outgoing::value(*value).partition(0));
    Producer::new(brokers()).expect("a producer").produce(topic, records).expect("records");
}

fn quick<D>(source: KafkaSource<D>) -> KafkaSource<D> {
    source.broker_timeout(Duration::from_secs(20)).discovery_interval(Duration::from_millis(200))
}

fn subscribe(topics: &[&String]) -> KafkaSource<Utf8> {
    quick(KafkaSource::subscribe(brokers(), topics.iter().copied())).utf8()
}

#[test]
fn a_topic_may_leave_the_subscription_and_is_read_on_when_it_comes_back() {
    let (one, two) = (topic(&unique_name("change")), topic(&unique_name("change")));
    write(&one, &["a"]);
    write(&two, &["b"]);
    let mut input = Input::start(subscribe(&[&one, &two])).expect("a start");
    assert_eq!(input.take(2).len(), 2);
    let mut input = input.crash(subscribe(&[&one])).expect("a start without the other topic");
    write(&two, &["not read yet"]);
    write(&one, &["c"]);
    assert_eq!(input.take(1), ["c"]);
    let mut input = input.crash(subscribe(&[&one, &two])).expect("a start with both");
    assert_eq!(input.take(1), ["not read yet"]);
}

#[test]
fn a_topic_that_left_the_subscription_may_be_deleted() {
    let (one, two) = (topic(&unique_name("change")), topic(&unique_name("change")));
    write(&two, &["b"]);
    let mut input = Input::start(subscribe(&[&one, &two])).expect("a start");
    assert_eq!(input.take(1), ["b"]);
    KafkaBroker::shared().delete_topic(&two).expect("a deletion");
    let mut input = input.crash(subscribe(&[&one])).expect("a start without the other topic");
    write(&one, &["c"]);
    assert_eq!(input.take(1), ["c"]);
}

#[test]
fn a_topic_of_a_pattern_that_was_read_to_its_end_may_be_deleted() {
    let prefix = unique_name("tenant");
    let (one, two) = (topic(&format!("{prefix}-one")), topic(&format!("{prefix}-two")));
    let source = || quick(KafkaSource::subscribe_pattern(brokers(), format!("{prefix}-.*"))).utf8();
    let mut transaction =
        Transaction::begin(brokers(), &unique_name("writer"), Duration::from_secs(30)).expect("a transaction");
    transaction.produce(&two, [Outgoing::value("b").partition(0)]).expect("a record");
    transaction.commit().expect("a commit");
    let mut input = Input::start(source()).expect("a start");
    assert_eq!(input.take(1), ["b"]);
    eventually("a position behind the commit marker, at the end of the topic", || {
        let plan = input.plan().expect("a plan");
        (InspectKafka.position("kafka", &plan.positions[1]).as_deref() == Some("offset 2")).then_some(())
    });
    KafkaBroker::shared().delete_topic(&two).expect("a deletion");
    // The topic leaves the positions, so that the next start does not look for it.
    eventually("a plan without the topic", || (input.plan().expect("a plan").positions.len() == 1).then_some(()));
    write(&one, &["c"]);
    assert_eq!(input.take(1), ["c"]);
    let mut input = input.crash(source()).expect("a start");
    write(&one, &["d"]);
    assert_eq!(input.take(1), ["d"]);
}

#[test]
fn a_topic_of_a_pattern_that_was_read_to_its_end_may_be_deleted_or_made_again_during_downtime() {
    let prefix = unique_name("tenant");
    let names = ["stays", "goes", "again", "unread"].map(|end| format!("{prefix}-{end}"));
    let [stays, goes, again, unread] = names.each_ref().map(|name| topic(name));
    let source = || quick(KafkaSource::subscribe_pattern(brokers(), format!("{prefix}-.*"))).utf8();
    [&goes, &again].iter().for_each(|topic| write(topic, &["old"]));
    let mut input = Input::start(source()).expect("a start");
    assert_eq!(input.take(2), ["old", "old"]);
    eventually("plans at the ends of all topics", || {
        let plan = input.plan().expect("a plan");
        plan.positions.iter().all(|position| is_at_end(&position.position)).then_some(())
    });
    input.source.stop();
    [&goes, &again].iter().for_each(|topic| KafkaBroker::shared().delete_topic(topic).expect("a deletion"));
    topic(&again);
    write(&again, &["new"]);
    let incidents = Incidents::default();
    let mut input = incidents.run(|| input.crash(source())).expect("nothing is known to be lost");
    assert_eq!(input.take(1), ["new"]);
    assert!(incidents.counted().iter().any(|noted| noted.kind == Incident::UnknownPosition));
    eventually("a plan without the topic", || (input.plan().expect("a plan").positions.len() == 3).then_some(()));
    assert_eq!(input.events(), Vec::<String>::new(), "no error");
    let reported = format!("{:?}", incidents.counted());
    assert!(reported.contains(&format!("topic {goes} was deleted during downtime")), "{reported}");
    write(&stays, &["on"]);
    assert_eq!(input.take(1), ["on"]);

    // If a topic was not read to its end, its deletion is an error.
    write(&unread, &["1", "2"]);
    eventually("both records", || (input.source.metrics().fetched_records() == 4).then_some(()));
    assert_eq!(input.plan_at_most(Some(1)).expect("a plan").records, 1);
    input.source.stop();
    KafkaBroker::shared().delete_topic(&unread).expect("a deletion");
    let error = expect_error(input.crash(source()));
    assert!(error.to_string().contains(&format!("topic {unread} is gone")), "{error}");
}

/// Returns whether a position is the end of its partition (crates/engine/FORMAT.md).
fn is_at_end(position: &[u8]) -> bool {
    position[1] == 2
}

#[test]
fn batches_planned_without_log_content_are_replayed_after_it_was_switched_on() {
    let topic = topic(&unique_name("change"));
    write(&topic, &["a", "b"]);
    let mut input = Input::start(subscribe(&[&topic])).expect("a start");
    let plans = input.plan_until(2);
    let mut input = input.crash(subscribe(&[&topic]).keep_records_in_log()).expect("a start");
    assert_eq!(input.items(&plans), ["a", "b"]);
    // The reverse: read from the log alone.
    write(&topic, &["c"]);
    let plans = input.plan_until(1);
    assert!(!plans[0].blocks.is_empty());
    let mut input = input.crash(subscribe(&[&topic])).expect("a start");
    assert_eq!(input.items(&plans), ["c"]);
}

#[test]
fn a_replay_skips_a_topic_that_is_gone_if_the_program_says_so() {
    let topic = topic(&unique_name("change"));
    write(&topic, &["a", "b"]);
    let mut input = Input::start(subscribe(&[&topic])).expect("a start");
    let plans = input.plan_until(2);
    KafkaBroker::shared().delete_topic(&topic).expect("a deletion");
    let log = input.log.clone();
    let error = expect_error(input.crash(subscribe(&[&topic])));
    assert!(error.to_string().contains("on_data_loss(DataLoss::Skip)"), "{error}");
    let mut input = Input::new(subscribe(&[&topic]).on_data_loss(DataLoss::Skip));
    (input.plans, input.log) = (plans.clone(), log);
    input.start_again().expect("a start");
    assert_eq!(input.items(&plans), Vec::<String>::new());
    assert_eq!(input.source.metrics().lost_offsets(), 2);
    input.source.stop();
}

#[test]
fn the_order_of_topics_does_not_make_another_source() {
    let topics = |topics: &[&str]| KafkaSource::subscribe("b:1", topics.iter().copied()).identity();
    assert_eq!(topics(&["b", "a"]), topics(&["a", "b"]));
    assert_eq!(topics(&["a", "b", "a"]), topics(&["a", "b"]));
    // Nor does another topic, because a replay reads the planned ones.
    assert_eq!(topics(&["a"]), topics(&["a", "b"]));
    let partitions = |partitions: &[(&str, i32)]| KafkaSource::assign("b:1", partitions.iter().copied()).identity();
    assert_eq!(partitions(&[("a", 10), ("a", 2)]), partitions(&[("a", 2), ("a", 10)]));
}

#[test]
fn a_topic_that_the_program_adds_begins_at_the_starting_offsets() {
    let (one, two) = (topic(&unique_name("change")), topic(&unique_name("change")));
    write(&two, &["old"]);
    let source = |topics: &[&String]| subscribe(topics).starting_offsets(StartingOffsets::Latest);
    let mut input = Input::start(source(&[&one])).expect("a start");
    write(&one, &["a"]);
    assert_eq!(input.take(1), ["a"]);
    let mut input = input.crash(source(&[&one, &two])).expect("a start");
    write(&two, &["new"]);
    assert_eq!(input.take(1), ["new"]);
    // A partition that is added later is read from its beginning.
    admin::set_partitions(brokers(), &two, 2);
    let record = Outgoing::value("first of its partition").partition(1);
    Producer::new(brokers()).expect("a producer").produce(&two, [record]).expect("a record");
    assert_eq!(input.take(1), ["first of its partition"]);
}

#[test]
fn a_pattern_never_means_a_cursor_topic_however_it_is_called() {
    let prefix = unique_name("orders");
    let (orders, cursors) = (topic(&format!("{prefix}.new")), topic(&format!("{prefix}.cursor")));
    let _sink = KafkaSink::to(brokers(), "out").cursor_topic(&cursors);
    write(&cursors, &["a cursor"]);
    write(&orders, &["an order"]);
    let source = quick(KafkaSource::subscribe_pattern(brokers(), format!(r"{prefix}\..*"))).utf8();
    let mut input = Input::start(source).expect("a start");
    assert_eq!(input.take(1), ["an order"]);
    input.expect_nothing();
}

#[test]
fn a_narrower_pattern_and_fewer_assigned_partitions_leave_the_others_alone() {
    let prefix = unique_name("change");
    let (one, two) = (topic(&format!("{prefix}-one")), topic(&format!("{prefix}-two")));
    write(&one, &["a"]);
    write(&two, &["b"]);
    let by_pattern =
        |pattern: &str| quick(KafkaSource::subscribe_pattern(brokers(), format!("{prefix}-{pattern}"))).utf8();
    let by_name =
        |topics: &[&String]| quick(KafkaSource::assign(brokers(), topics.iter().map(|topic| (*topic, 0)))).utf8();
    let mut wide =
        [Input::start(by_pattern(".*")), Input::start(by_name(&[&one, &two]))].map(|input| input.expect("a start"));
    wide.iter_mut().for_each(|input| assert_eq!(input.take(2).len(), 2));
    KafkaBroker::shared().delete_topic(&two).expect("a deletion");
    write(&one, &["c"]);
    for (input, narrow) in wide.into_iter().zip([by_pattern("one"), by_name(&[&one])]) {
        let mut input = input.crash(narrow).expect("a start without the other topic");
        assert_eq!(input.take(1), ["c"]);
    }
}

#[test]
fn a_topic_that_becomes_a_cursor_topic_leaves_the_input_of_a_pattern() {
    let prefix = unique_name("orders");
    let (orders, cursors) = (topic(&format!("{prefix}.new")), topic(&format!("{prefix}.cursor")));
    write(&orders, &["a"]);
    write(&cursors, &["b"]);
    let source = || quick(KafkaSource::subscribe_pattern(brokers(), format!(r"{prefix}\..*"))).utf8();
    let mut input = Input::start(source()).expect("a start");
    assert_eq!(input.take(2).len(), 2);
    // From the next start on, a sink uses this topic for its cursors.
    let _sink = KafkaSink::to(brokers(), "out").cursor_topic(&cursors);
    let mut input = input.crash(source()).expect("a start");
    write(&cursors, &["a cursor"]);
    write(&orders, &["c"]);
    assert_eq!(input.take(1), ["c"]);
    input.expect_nothing();
}

#[test]
fn a_topic_of_a_pattern_that_is_made_again_before_the_next_batch_is_read_from_its_beginning() {
    let prefix = unique_name("tenant");
    let one = topic(&format!("{prefix}-one"));
    write(&one, &["a", "b"]);
    let source = quick(KafkaSource::subscribe_pattern(brokers(), format!("{prefix}-.*"))).utf8();
    let mut input = Input::start(source.on_data_loss(DataLoss::Skip)).expect("a start");
    assert_eq!(input.take(2), ["a", "b"]);
    KafkaBroker::shared().delete_topic(&one).expect("a deletion");
    let metrics = input.source.metrics();
    // A new topic has been read, so the source has looked for topics.
    let look = |number: u32| {
        let (name, before) = (topic(&format!("{prefix}-look-{number}")), metrics.fetched_records());
        write(&name, &["look"]);
        eventually("a look", || (metrics.fetched_records() > before).then_some(()));
    };
    // A topic that is missing three times counts as deleted.
    (0..3).for_each(&look);
    topic(&one);
    write(&one, &["c", "d", "e"]);
    look(3);
    let mut values = input.take(7);
    values.sort();
    assert_eq!(values, ["c", "d", "e", "look", "look", "look", "look"]);
}

#[test]
fn the_longest_time_means_no_limit() {
    let topic = topic(&unique_name("change"));
    write(&topic, &["a"]);
    let source = KafkaSource::subscribe(brokers(), [&topic]).utf8();
    let mut input =
        Input::start(source.broker_timeout(Duration::MAX).discovery_interval(Duration::MAX)).expect("a start");
    let plans = input.plan_until(1);
    let source = KafkaSource::subscribe(brokers(), [&topic]).utf8();
    let mut input = input.crash(source.broker_timeout(Duration::MAX)).expect("a start");
    assert_eq!(input.items(&plans), ["a"]);
    let mut output =
        Output::new(&unique_name("app"), "out", KafkaSink::to(brokers(), &topic).broker_timeout(Duration::MAX));
    output.open().expect("a start");
}
