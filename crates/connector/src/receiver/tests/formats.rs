//! Checks that crates/engine/FORMAT.md shows the bytes that receivers write. If a layout change fails here, it needs a new
//! version, code that still reads the old one, and a new example on the page.

use super::*;
use crate::formats_page::check;
use crate::receiver::encode::Content;
use crate::receiver::{plan, positions};

const BLOCK: &str = "\
02                                               # version
03                                               # codec: raw records
35 00 00 00                                      # length of the first record
3f                                               # it has all parts
01 00 00 00 74                                   # topic
03 00 00 00 09 00 00 00 00 00 00 00              # partition and offset
d0 07 00 00 00 00 00 00                          # timestamp
01 00 00 00 6b                                   # key
02 00 00 00                                      # two headers
01 00 00 00 61 01 01 00 00 00 31                 # one with a value
01 00 00 00 62 00                                # one without
76                                               # value
02 00 00 80                                      # a truncated record of two bytes
20 61                                            # it has only a value";

const POSITION: &str = "\
02 00 00 00                                      # two partitions
01 00 00 00 61                                   # the first one's name
02 00 00 00 07 08                                # its position
01 00 00 00 62                                   # the second one's name
00 00 00 00                                      # it is removed";

const READ: &str = "\
01                                               # version
02 00 00 00                                      # two partitions
02 00 00 00                                      # the first has two blocks
05 00 00 00 00 00 00 00 06 00 00 00 00 00 00 00  # of 5 and 6 records
01 00 00 00                                      # the second has one
07 00 00 00 00 00 00 00                          # of 7 records";

#[test]
fn the_block_of_raw_records_is_that_of_the_page() {
    let record = OwnedRecord {
        topic: "t".into(),
        partition: 3,
        offset: 9,
        timestamp_ms: Some(2000),
        key: Some(b"k".to_vec()),
        value: Some(b"v".to_vec()),
        headers: vec![("a".into(), Some(b"1".to_vec())), ("b".into(), None)],
    };
    let mut block = Encoder::records().layout().header();
    Encoder::records().append(&record, &mut block).unwrap();
    RawValues(vec![(b"a", true)]).copy_to(&mut block);
    check("a block of a receiver", &block, BLOCK);
}

#[test]
fn the_position_of_a_block_is_that_of_the_page() {
    let position = positions::encode(&[("a", &[7, 8]), ("b", &[])]);
    check("the position of a receiver's block", &position, POSITION);
}

#[test]
fn the_plan_is_that_of_the_page() {
    check("a plan of a receiver", &plan::encode(&[vec![5, 6], vec![7]]), READ);
}
