//! Topics with policies and limits, and topics that were made by hand.

use millpond::source::channel;
use millpond_chaos::{Outgoing, Producer, read_committed};
use millpond_connector::cluster::Tasks;

use super::{SECURE, admin, allowed, assert_refused, cheap};
use crate::input::expect_error;
use crate::output::{Output, cursor};

/// Returns a topic with a setting, and a started sink of it.
fn output_with(key: &str, value: &str) -> (String, Output) {
    let topic = format!("{}.out", allowed("limits"));
    SECURE.broker().create_topic(&topic, 1, &[(key, value)]).unwrap();
    let mut output = Output::new(&topic, "out", cheap().sink(&topic));
    output.open().unwrap();
    (topic, output)
}

#[test]
fn own_topics_are_created_where_tuning_is_refused() {
    for service in ["cloud", "serverless"] {
        let name = allowed(service);
        assert_eq!(Output::new(&name, "out", cheap().sink(&name)).open().unwrap(), 0);
        cheap().tasks().create(&name, 2).unwrap();
    }
}

#[test]
fn settings_and_replicas_of_the_program_are_not_given_up_and_the_broker_says_why() {
    let name = allowed("cloud");
    let error = expect_error(
        cheap().own_topic_setting("segment.bytes", "2000000").own_topic_replicas(1).tasks().create(&name, 2),
    );
    assert_refused(
        &error,
        &["does not allow segment.bytes=2000000", "--partitions 2 --replication-factor 1", "retention.ms=-1"],
    );
}

#[test]
fn topics_made_by_hand_are_refused_for_each_setting() {
    let name = allowed("hand");
    let [tasks, members] = ["tasks", "members"].map(|topic| format!("{name}.millpond-{topic}"));
    SECURE.broker().create_topic(&tasks, 1, &[("retention.bytes", "1000000")]).unwrap();
    SECURE.broker().create_topic(&members, 1, &[("cleanup.policy", "compact")]).unwrap();
    let error = expect_error(cheap().tasks().create(&name, 1));
    assert_refused(&error, &[&tasks, "retention.ms=604800000", "--add-config retention.bytes=-1,retention.ms=-1"]);
    let accepting =
        cheap().own_topic_setting("retention.bytes", "1000000").own_topic_setting("retention.ms", "604800000");
    assert_refused(
        &expect_error(accepting.tasks().create(&name, 1)),
        &[&members, "message.timestamp.type=LogAppendTime"],
    );
    accepting.own_topic_setting("message.timestamp.type", "CreateTime").tasks().create(&name, 1).unwrap();
}

#[test]
fn small_records_fit_a_topic_with_a_low_limit() {
    let ((topic, mut output), value) = (output_with("max.message.bytes", "20000"), "x".repeat(200));
    output.batch(1000, &[("a", &*value); 1000]).unwrap();
    assert_eq!(read_committed(admin(), &topic).unwrap().len(), 1000);
    let error = expect_error(output.batch(2000, &[("the-key", &value.repeat(200))]));
    assert_refused(&error, &["too large", "the-key"]);
}

#[test]
fn a_sink_and_a_push_write_what_their_topic_accepts() {
    let ((topic, mut output), value) = (output_with("max.message.bytes", "1500000"), "x".repeat(1_400_000));
    output.batch(1000, &[("a", &value)]).unwrap();
    let (pusher, source) = channel::<String>();
    let _source = source.through(cheap().topic(&topic));
    pusher.push_blocking(value).unwrap();
    assert_eq!(read_committed(admin(), &topic).unwrap().len(), 2);
}

#[test]
fn a_record_without_a_key_for_a_compacted_topic_is_refused_whether_the_policy_can_be_read_or_not() {
    use millpond::sink::{Records, Sink};
    let (topic, _) = output_with("cleanup.policy", "compact");
    for _ in 0..2 {
        let (mut output, mut records) = (Output::new(&topic, "out", cheap().sink(&topic)), Records::new());
        records.push(None, Some(b"value"));
        output.open().and_then(|_| output.write(1000, &[])).unwrap();
        let written = output.sink.write(millpond::BatchTime::from_ms(1000), records);
        assert_refused(&expect_error(written.and_then(|()| output.prepare(1000, &[]))), &[&topic, "needs a key"]);
        SECURE.deny("topic", &topic, &["DescribeConfigs"]).unwrap();
    }
}

#[test]
fn a_start_reads_the_cursor_topic_only_as_far_back_as_its_sinks_need() {
    let name = allowed("cursors");
    let topic = format!("{name}.millpond-cursor");
    SECURE.broker().create_topic(&topic, 1, &[("cleanup.policy", "compact")]).unwrap();
    let of = |sink: &'static str| move |batch| Outgoing::value(cursor(batch, &[]).encode()).key(sink);
    // A start that reads the first record fails.
    let records = [Outgoing::value("no cursor").key("busy")].into_iter();
    let records = records.chain((1..=15_000).map(of("returned"))).chain((15_001..=17_000).map(of("busy")));
    Producer::new(admin()).unwrap().produce(&topic, records).unwrap();
    let mut busy = Output::new(&name, "busy", cheap().sink(&name));
    assert_eq!(busy.open().unwrap(), 17_000);
    assert_eq!(busy.beside("returned", cheap().sink(&name)).open().unwrap(), 15_000);
    assert!(expect_error(busy.beside("new", cheap().sink(&name)).peek()).to_string().contains("offset 0"));
}
