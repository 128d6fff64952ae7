//! Checks that the bytes documented in docs/formats.md match the code. If a layout changes, add a new version, keep
//! reading the old one, and add an example to the page.

#[path = "../../../../tests/formats_page.rs"]
mod page;

use self::page::check;
use super::base::manifest::{Manifest, SinkState, SourceState};
use super::base::plan_rules;
use super::stored::record::TaskRecord;
use crate::stream::Fingerprint;
use millpond_connector::BatchTime;
use millpond_connector::doubt::{Doubt, Edition};
use millpond_connector::log::{BatchPlan, LogEntry};
use millpond_connector::rules::Rules;
use millpond_connector::source::{BlockId, PartitionPosition};

const MANIFEST: &str = "\
03 00 00 00                                      # version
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
03 00 00 00 00 00 00 00                          # its chain of digests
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
fe ff ff ff ff ff ff ff                          # its value, -2";

#[test]
fn the_bytes_are_those_of_the_page() {
    let position = PartitionPosition { partition: "t/0".into(), position: vec![9] };
    let mut manifest = Manifest {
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
            digest: 3,
            introduced: true,
            absent: false,
            may_differ: false,
            remembered: vec![1, 2],
        }],
        sources: vec![
            SourceState { name: "a".into(), positions: Some(vec![position]) },
            SourceState { name: "b".into(), positions: None },
        ],
        accumulators: [("blank".into(), -2)].into(),
    };
    check("the engine's section", &manifest.encode(), MANIFEST);
    let before = manifest.encode();
    manifest.sinks[0].may_differ = true;
    assert!(before.into_iter().zip(manifest.encode()).filter(|(was, is)| was != is).eq([(1, 5)]));
}

const RULES: &str = "\
06 00 00 00 2f 72 75 6c 65 73                    # the name /rules
00 00 00 00 00 00 00 00                          # no records
02 00 00 00 03 02                                # the third rules, with edition 2
00 00 00 00 00 00 00 00 00 00 00 00              # no blocks, positions or watermark";

fn plan_with(rules: Rules, edition: &Edition) -> BatchPlan {
    let time = BatchTime::from_ms(1000);
    BatchPlan { first: time, last: time, sources: Vec::from_iter(plan_rules::entry(rules, edition)), chain: 0 }
}

#[test]
fn a_plan_has_the_rules_of_the_oldest_member_and_the_edition_once_all_know_it() {
    let edition = Edition { number: 2, allowed: vec![(Doubt::UNESCAPED_TEXT, "out".into())] };
    let plan = |oldest| plan_with(plan_rules::shared_with(oldest), &edition);
    assert!(plan(0).sources.is_empty());
    assert_eq!(plan(2).sources[0].plan.read, [2]);
    assert_eq!(plan(3).sources[0].plan.read, b"\x03\x02\xffunescaped_text\xffout");
    assert_eq!(plan_rules::of(&plan(2)).ok(), Some((Rules::Second, Edition::default())));
    assert_eq!(plan_rules::of(&plan(200)).ok(), Some((Rules::NEWEST, edition)));
}

#[test]
fn a_new_plan_has_the_newest_rules_as_documented() {
    let plan = plan_with(Rules::NEWEST, &Edition { number: 2, ..Edition::default() });
    let bytes = LogEntry::Plan(plan).encode();
    check("the rules of a plan", &bytes[20..bytes.len() - 8], RULES);
}

const TASK_RECORD: &str = "\
02 00 00 00                                      # version
01 01 01 01 01 01 01 01 01 01 01 01 01 01 01 01  # deployment
02 02 02 02 02 02 02 02 02 02 02 02 02 02 02 02  # run
03 00 00 00 00 00 00 00                          # epoch
e8 03 00 00 00 00 00 00                          # committed
00 00 00 00 00 00 00 00                          # no digest
01 00 00 00                                      # one checkpoint
01 00 00 00 61                                   # its name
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
