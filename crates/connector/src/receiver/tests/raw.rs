//! Receivers of raw records, and the positions of their partitions.

use std::collections::BTreeMap;

use super::*;

/// Passes its handle to the test.
pub(super) struct Lines(mpsc::Sender<ReceiverHandle<OwnedRecord>>);

impl Receiver for Lines {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        let _ = self.0.send(handle);
    }

    fn on_stop(&mut self) {}
}

/// Returns a started source of raw records with its handle.
pub(super) fn start<T: Send + 'static>(
    world: &World,
    decode: impl FnOnce(ReceiverSource<Lines>) -> ReceiverSource<Lines, T>,
) -> (ReceiverSource<Lines, T>, ReceiverHandle<OwnedRecord>) {
    let (sender, handles) = mpsc::channel();
    let mut source = decode(ReceiverSource::raw(Lines(sender)));
    source.start(world.start()).unwrap();
    (source, handles.recv_timeout(PATIENCE).unwrap())
}

fn sale(value: &str) -> OwnedRecord {
    OwnedRecord { topic: "sales".into(), value: Some(value.into()), ..OwnedRecord::default() }
}

#[test]
fn a_corrected_decoder_reads_the_records_that_the_former_one_rejected() {
    let world = World::new();
    let (mut source, handle) = start(&world, |source| source.json::<u64>());
    handle.store_group(&[sale("7"), sale("8 apples")]).unwrap();
    let plan = world.plan(&mut source, 1000);
    let error = collect(&mut source, &plan).unwrap_err().to_string();
    assert!(error.contains("topic sales") && error.contains("record 1"), "{error}");
    drop(source); // Like a crash.

    let count = |record: &RecordRef<'_>| {
        let count = record.text()?.split(' ').next().ok_or("it is empty")?;
        Ok::<u64, BoxError>(count.parse()?)
    };
    let (mut source, _handle) = start(&world, |source| source.decode(count));
    assert_eq!(collect(&mut source, &plan).unwrap().records, [7, 8]);
}

#[test]
fn malformed_records_are_skipped_only_if_the_program_does_not_read_them() {
    let world = World::new();
    let (mut source, handle) = start(&world, |source| source.json::<u64>().skip_malformed());
    handle.store_group(&[sale("7"), sale("8 apples")]).unwrap();
    let plan = world.plan(&mut source, 1000);
    let collected = collect(&mut source, &plan).unwrap();
    assert_eq!((collected.records, collected.skipped), (vec![7], 1));
    let refused = Collected::with_refused(&mut source, &plan).unwrap().refused;
    assert_eq!(refused.len(), 1);
    assert_eq!(refused[0].value.as_deref(), Some(&b"8 apples"[..]));
}

#[test]
fn each_partition_continues_from_its_own_position_after_a_crash() {
    let positions = |of: &[(&str, u8)]| {
        let positions = of.iter().map(|(partition, position)| ((*partition).to_owned(), vec![*position]));
        positions.collect::<BTreeMap<_, _>>()
    };
    let world = World::new();
    let (mut source, handle) = start(&world, ReceiverSource::utf8);
    let [a, b] = ["a", "b"].map(|shard| handle.partition(shard));
    a.store_batch_with_position(&[sale("a1")], &[1]).unwrap();
    b.store_batch_with_position(&[sale("b1")], &[1]).unwrap();
    assert_eq!(world.batch(&mut source, 1000), ["a1", "b1"]);
    a.store_batch_with_position(&[sale("a2")], &[2]).unwrap();
    drop(source);

    let (mut source, handle) = start(&world, ReceiverSource::utf8);
    assert_eq!(handle.last_positions().unwrap(), positions(&[("a", 2), ("b", 1)]));
    assert_eq!(handle.partition("a").last_position(), Some(vec![2]));
    assert_eq!(handle.last_position(), None, "that of the receiver itself");
    handle.partition("b").forget_position().unwrap();
    assert_eq!(world.batch(&mut source, 2000), ["a2"]);
    drop(source);

    let (_source, handle) = start(&world, ReceiverSource::utf8);
    assert_eq!(handle.last_positions().unwrap(), positions(&[("a", 2)]));
}
