//! A topic as the mirror of a table.

use millpond::prelude::*;
use millpond::source::channel;
use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::read_committed;

#[test]
fn only_a_removal_is_a_tombstone() {
    let (broker, place) = (KafkaBroker::shared(), tempfile::tempdir().unwrap());
    broker.create_topic("table-copy", 1, &[("cleanup.policy", "compact")]).unwrap();
    for row in [Some(Some(7)), Some(None), None] {
        let (pusher, source) = channel::<(String, Option<Option<u8>>)>();
        let builder = StreamingContext::builder("table-copy").directory(place.path()).graceful_stop_timeout(minutes(2));
        let context = builder.open(|graph| {
            graph
                .source("in", source)
                .to_table("rows")
                .mirror("out", KafkaSink::to(broker.bootstrap_servers(), "table-copy"));
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        pusher.push_blocking(("tea".into(), row)).unwrap();
        running.stop_gracefully().unwrap();
    }
    let records = read_committed(broker.bootstrap_servers(), "table-copy").unwrap();
    assert_eq!(
        Vec::from_iter(records.iter().map(|record| (record.key.as_deref(), record.value.as_deref()))),
        [Some("7"), Some("null"), None].map(|value| (Some(&b"tea"[..]), value.map(str::as_bytes)))
    );
}
