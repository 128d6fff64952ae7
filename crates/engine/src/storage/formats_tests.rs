//! Checks that the bytes documented in crates/engine/FORMAT.md match the code. If a layout changes, add a new version, keep
//! reading the old one, and add an example to the page.

#[path = "../../../../tests/formats_page.rs"]
mod page;

use self::page::check;
use super::record::TaskRecord;
use crate::graph::fingerprint::Fingerprint;
use crate::protocol::manifest::{Additions, Manifest, SinkState, SourceState};
use millpond_connector::BatchTime;
use millpond_connector::source::{BlockId, PartitionPosition};

const MANIFEST: &str = "\
04 00 00 00                                      # version
03 00 00 00 61 70 70                             # application
01 01 01 01 01 01 01 01 01 01 01 01 01 01 01 01  # deployment
b8 0b 00 00 00 00 00 00                          # batch
e8 03 00 00 00 00 00 00                          # zero time
f4 01 00 00 00 00 00 00                          # interval
01 00 00 00                                      # one part in the fingerprint
01 00 00 00 61                                   # its name
0c 00 00 00 71 75 65 75 65 20 73 6f 75 72 63 65  # what it is
07 00 00 00 00 00 00 00                          # chain of plans
09 09 09 09 09 09 09 09 09 09 09 09 09 09 09 09  # place in the log
01 00 00 00                                      # one run
04 04 04 04 04 04 04 04 04 04 04 04 04 04 04 04
01 00 00 00                                      # one sink
03 00 00 00 6f 75 74                             # its name
d0 07 00 00 00 00 00 00                          # its newest batch with output
01                                               # introduced
02 00 00 00 01 02                                # its own words
02 00 00 00                                      # two sources
01 00 00 00 61                                   # the first
01                                               # has positions
01 00 00 00                                      # one
03 00 00 00 74 2f 30                             # partition
01 00 00 00 09                                   # position
01 00 00 00 62                                   # the second
00 00 00 00 00                                   # has none yet
01 00 00 00                                      # one accumulator
05 00 00 00 62 6c 61 6e 6b                       # its name
fe ff ff ff ff ff ff ff                          # its value, -2
01 00 00 00 02 00 00 00 7b 7d                    # routes
01 00 00 00                                      # additions
01 00 00 00 03 00 00 00 6f 75 74                 # of one part
ac 0d 00 00 00 00 00 00                          # the last batch of their replay
01 00 00 00 04                                   # parser
01 00 00 00 00                                   # no older rows
01 00 00 00 d0 07 00 00 00 00 00 00              # erased";

#[test]
fn the_bytes_are_those_of_the_page() {
    let position = PartitionPosition { partition: "t/0".into(), position: vec![9] };
    let manifest = Manifest {
        application: "app".into(),
        deployment: [1; 16],
        batch: BatchTime::from_ms(3000),
        zero: BatchTime::from_ms(1000),
        interval_ms: 500,
        fingerprint: Fingerprint([("a".into(), "queue source".into())].into()),
        plans: 7,
        log: BlockId([9; 16]),
        runs: vec![[4; 16]],
        sinks: vec![SinkState {
            name: "out".into(),
            written: BatchTime::from_ms(2000),
            introduced: true,
            absent: false,
            remembered: vec![1, 2],
        }],
        sources: vec![
            SourceState { name: "a".into(), positions: Some(vec![position]) },
            SourceState { name: "b".into(), positions: None },
        ],
        accumulators: [("blank".into(), -2)].into(),
        routes: Some(b"{}".into()),
        additions: Some(Additions { names: vec!["out".into()], replayed: BatchTime::from_ms(3500) }),
        parser: Some(4),
        has_older_rows: Some(false),
        erased: Some(BatchTime::from_ms(2000)),
    };
    check("the engine's section", &manifest.encode(), MANIFEST);
}

const TASK_RECORD: &str = "\
05 00 00 00                                      # version
01 01 01 01 01 01 01 01 01 01 01 01 01 01 01 01  # deployment
02 02 02 02 02 02 02 02 02 02 02 02 02 02 02 02  # run
03 00 00 00 00 00 00 00                          # epoch
e8 03 00 00 00 00 00 00                          # committed
01 00 00 00                                      # one checkpoint
01 00 00 00 61                                   # its name
00 00 00 00                                      # no successor
";

#[test]
fn a_record_of_the_task_log_is_as_documented() {
    let record = TaskRecord {
        deployment: [1; 16],
        run: [2; 16],
        checkpoints: vec!["a".into()],
        epoch: 3,
        committed: BatchTime::from_ms(1000),
        ..TaskRecord::default()
    };
    check("a record of a task log", &record.encode(), TASK_RECORD);
}
