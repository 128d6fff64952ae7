//! Checks the example bytes in crates/engine/FORMAT.md against the code. If a layout change makes this fail, add a new format
//! version, keep code that reads the old one, and add an example to the page.

use crate::formats_page as page;

use self::page::check;
use crate::log::{BatchPlan, Block, LogEntry, ShortPlan, SourcePlan};
use crate::sink::Cursor;
use crate::source::partitioned::position::{End, encode as encode_offset};
use crate::source::partitioned::ranges::{PlannedRange, encode_ranges};
use crate::source::{BlockId, PartitionPosition, Plan};
use crate::time::BatchTime;

const BLOCK: &str = "\
01 00 00 00 73                                   # source
02 00 00 00 00 00 00 00                          # records
01 00 00 00 05                                   # the giver's position
61 62                                            # payload";

const PLAN: &str = "\
e8 03 00 00 00 00 00 00                          # first batch
b8 0b 00 00 00 00 00 00                          # last batch
01 00 00 00                                      # one source
01 00 00 00 73                                   # its name
03 00 00 00 00 00 00 00                          # records
02 00 00 00 01 02                                # how to read them
01 00 00 00                                      # one block
07 07 07 07 07 07 07 07 07 07 07 07 07 07 07 07
01 00 00 00                                      # one position
03 00 00 00 74 2f 30                             # its partition
01 00 00 00 09                                   # its position
01 00 00 00                                      # a watermark
f4 01 00 00 00 00 00 00                          # 500 ms
01 00 00 00 01 00 00 00 74                       # one table, and its name
d0 07 00 00 00 00 00 00                          # it is complete up to here
01 00 00 00 00 00 00 00 00 00 00 00              # the sources were watched for 0 ms
00 00 00 00 00 00 00 00                          # no span, and no lead
4d 00 00 00 00 00 00 00                          # chain";

const SHORT_PLAN: &str = "\
08 08 08 08 08 08 08 08 08 08 08 08 08 08 08 08  # place of the earlier plan
01 00 00 00                                      # one source
01 00 00 00 04 00 00 00                          # one position, in place of the fifth";

const RUN: &str = "\
03 03 03 03 03 03 03 03 03 03 03 03 03 03 03 03  # the run id";

const SINK: &str = "\
03 00 00 00 6f 75 74                             # the name of the sink";

const CURSOR: &str = "\
4d 50 43 55                                      # magic
01                                               # version
01 01 01 01 01 01 01 01 01 01 01 01 01 01 01 01  # deployment
02 02 02 02 02 02 02 02 02 02 02 02 02 02 02 02  # run
b8 0b 00 00 00 00 00 00                          # batch
04 00 00 00 00 00 00 00                          # chain of plans
05 00 00 00 00 00 00 00                          # attempt
06 00 00 00 00 00 00 00                          # records
94 81 07 9a                                      # CRC-32 of all before";

const RANGES: &str = "\
01                                               # version
01 00 00 00                                      # one range
02 00 00 00                                      # the third position of the plan
e8 03 00 00 00 00 00 00                          # start
f4 03 00 00 00 00 00 00                          # end
0a 00 00 00 00 00 00 00                          # records
00 00 00 00                                      # blocks";

const PARTITION: &str = "\
01                                               # version
02                                               # an offset, the end of the partition
e8 03 00 00 00 00 00 00                          # next offset";

fn position() -> PartitionPosition {
    PartitionPosition { partition: "t/0".into(), position: vec![9] }
}

fn plan() -> BatchPlan {
    let plan = Plan {
        read: vec![1, 2],
        blocks: vec![BlockId([7; 16])],
        positions: vec![position()],
        records: 3,
        watermark_ms: Some(500),
    };
    BatchPlan {
        first: BatchTime::from_ms(1000),
        last: BatchTime::from_ms(3000),
        sources: vec![SourcePlan { source: "s".into(), plan }],
        tables: vec![("t".into(), 2000)],
        elapsed_ms: Some(0),
        chain: 77,
        ..BatchPlan::default()
    }
}

fn cursor() -> Cursor {
    Cursor { deployment: [1; 16], run: [2; 16], batch: BatchTime::from_ms(3000), plans: 4, digest: 5, records: 6 }
}

#[test]
fn the_bytes_are_those_of_the_page() {
    let block = Block { source: "s".into(), records: 2, position: vec![5], payload: b"ab".to_vec() };
    for (what, entry, kind, example) in [
        ("a block", LogEntry::Block(block), 1, BLOCK),
        ("a plan", LogEntry::Plan(plan()), 6, PLAN),
        ("a run", LogEntry::Run([3; 16]), 3, RUN),
        ("the introduction of a sink", LogEntry::SinkIntroduced("out".into()), 4, SINK),
    ] {
        assert_eq!(entry.kind(), kind, "the kind of {what}");
        check(what, &entry.encode(), example);
    }
    let short = ShortPlan { whole: BlockId([8; 16]), indexes: vec![vec![4]], plan: plan() };
    let short = LogEntry::ShortPlan(short);
    assert_eq!(short.kind(), 7);
    let bytes = short.encode();
    let (reference, rest) = bytes.split_at(28);
    check("a short plan", reference, SHORT_PLAN);
    check("the plan in a short plan", rest, PLAN);
    check("a cursor", &cursor().encode(), CURSOR);
    let range = PlannedRange { index: 2, start: 1000, end: 1012, records: 10, blocks: 0 };
    check("the plan of a partitioned log", &encode_ranges(&[range]), RANGES);
    check("the position of a partitioned log", &encode_offset(1000, End::Reached), PARTITION);
}

// Computed from the bytes on the page by another implementation of XXH3.
const PLAN_CHAIN: u64 = 16_647_779_191_468_116_334;

/// If the hash changed, every cursor already stored would look like a mismatch.
#[test]
fn the_hash_of_plans_is_that_of_released_cursors() {
    let bytes = LogEntry::Plan(plan()).encode();
    let (body, chain) = bytes.split_at(bytes.len() - 8);
    assert_eq!(plan().chain_from(5), xxhash_rust::xxh3::xxh3_64(&[&5_u64.to_le_bytes(), body].concat()));
    // Kind 2 ends with the sources.
    let earlier = LogEntry::decode(2, &[&body[..body.len() - 37], chain].concat());
    assert!(matches!(earlier, Ok(LogEntry::Plan(plan)) if plan.chain_from(5) == PLAN_CHAIN));
}

const DATUM: &str = "\
8b 10                                            # a record, and the length of its names
4f 72 64 65 72 00 63 61 72 64 00 63 65 6e 74 73  # Order, card, cents
85 01 61                                         # the text a
88 02                                            # a list of two
83 f0 01                                         # 120
80                                               # null";

#[test]
fn a_datum_is_written_as_the_page_says() {
    use crate::datum::{Token, Writer};

    let mut writer = Writer::default();
    let tokens = [Token::Record("Order\0card\0cents"), Token::Text("a"), Token::List(2), Token::Int(120), Token::Null];
    tokens.into_iter().for_each(|token| writer.token(token));
    check("a datum", writer.finish().as_bytes(), DATUM);
}
