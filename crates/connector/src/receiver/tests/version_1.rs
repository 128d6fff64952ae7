//! Blocks and plans of version 1, which an earlier program left in the log.

use super::*;
use crate::log::Block;
use crate::source::PartitionPosition;

/// Appends a block.
fn log_block(world: &World, records: u64, position: &[u8], payload: &[u8]) -> BlockId {
    let block = Block { source: "test".into(), records, position: position.to_vec(), payload: payload.to_vec() };
    world.log.append(&LogEntry::Block(block)).unwrap()
}

/// Appends the plan of a batch that takes one block.
fn log_plan(world: &World, block: BlockId, records: u8, partition: &str, position: &[u8]) -> Plan {
    let plan = Plan {
        read: vec![1, 1, 0, 0, 0, 1, 0, 0, 0, records, 0, 0, 0, 0, 0, 0, 0],
        blocks: vec![block],
        positions: vec![PartitionPosition { partition: partition.into(), position: position.to_vec() }],
        records: records.into(),
        ..Plan::default()
    };
    let time = BatchTime::from_ms(1000);
    let sources = vec![SourcePlan { source: "test".into(), plan: plan.clone() }];
    world.log.append(&LogEntry::Plan(BatchPlan { first: time, last: time, sources, ..BatchPlan::default() })).unwrap();
    plan
}

#[test]
fn a_receiver_reads_its_blocks_of_version_1_and_continues_from_their_positions() {
    let world = World::new();
    let block = log_block(&world, 2, b"at 2", &[1, 1, 1, 0, 0, 0, 5, 1, 0, 0, 0, 6]);
    let plan = log_plan(&world, block, 2, "receiver", b"at 2");
    let (mut source, handle, _) = world.receiver(|source| source);
    assert_eq!(collect(&mut source, &plan).unwrap().records, [5, 6]);
    assert_eq!(handle.last_position(), Some(b"at 2".to_vec()), "from the plan");
    drop(source);

    log_block(&world, 1, b"at 3", &[1, 1, 1, 0, 0, 0, 7]);
    let (mut source, handle, _) = world.receiver(|source| source);
    assert_eq!(handle.last_position(), Some(b"at 3".to_vec()), "from a block that no batch has taken");
    handle.store_batch_with_position(&[8], b"at 4").unwrap();
    assert_eq!(world.batch(&mut source, 2000), [7, 8]);
    drop(source);
    let (_source, handle, _) = world.receiver(|source| source);
    assert_eq!(handle.last_position(), Some(b"at 4".to_vec()));
}

#[test]
fn a_channel_reads_its_blocks_of_version_1_and_knows_the_sequence_numbers() {
    let world = World::new();
    let block = log_block(&world, 1, &[], &[1, 1, 1, 0, 0, 0, 5]);
    log_plan(&world, block, 1, "door", &9_u64.to_le_bytes());
    // A list of producers, each with a length, a name and a number.
    let numbers = [&[1, 0, 0, 0, 4, 0, 0, 0][..], b"till", &3_u64.to_le_bytes()].concat();
    log_block(&world, 1, &numbers, &[1, 1, 1, 0, 0, 0, 6]);
    let (pusher, mut source) = channel::<u64>();
    source.start(world.start()).unwrap();
    assert_eq!((pusher.last_sequence("door"), pusher.last_sequence("till")), (Some(9), Some(3)));
    pusher.push_once_blocking("till", 3, 6).unwrap();
    pusher.push_once_blocking("till", 4, 7).unwrap();
    assert_eq!(world.batch(&mut source, 2000), [6, 7]);
}

#[test]
fn lines_of_version_1_are_raw_records() {
    let world = World::new();
    log_block(&world, 2, &[], &[1, 2, 2, 0, 0, 0, b'a', b'b', 1, 0, 0, 0x80, b'c']);
    let (mut source, _handle) = raw::start(&world, |source| source.utf8().skip_malformed());
    let plan = world.plan(&mut source, 1000);
    let collected = collect(&mut source, &plan).unwrap();
    assert_eq!((collected.records, collected.skipped), (vec!["ab".to_owned()], 1));
}
