//! Checks that crates/engine/FORMAT.md shows the bytes that the code writes; see the file of the same name in
//! `millpond-engine`.

#[path = "../../../tests/formats_page.rs"]
mod page;

use self::page::check;
use crate::position::{Next, Position, TopicId};
use crate::sink::remembered::Remembered;
use crate::source::content::Place;

const POSITION: &str = "\
02                                               # version
01                                               # an offset
07 00 00 00 00 00 00 00                          # hash of the cluster id
03 03 03 03 03 03 03 03 03 03 03 03 03 03 03 03  # topic id
e8 03 00 00 00 00 00 00                          # next offset";

const PLACE: &str = "\
07 00 00 00 6c 69 6e 65 73 2f 32                 # partition
de 03 00 00 00 00 00 00                          # from
e0 03 00 00 00 00 00 00                          # first record
02 01 07 00 00 00 00 00 00 00 03 03 03 03 03 03  # position after it
03 03 03 03 03 03 03 03 03 03 e8 03 00 00 00 00
00 00";

const REMEMBERED: &str = "\
01                                               # version
16 00 00 00 4d 6b 55 33 4f 45 56 42 4e 54 63 77  # cluster id
4e 54 4a 45 4e 44 4d 32 51 6b
01 00 00 00                                      # one transactional id
0a 00 00 00 77 6f 72 64 2d 63 6f 75 6e 74        # the id";

#[test]
fn the_bytes_are_those_of_the_page() {
    let position = Position { cluster: 7, topic_id: TopicId([3; 16]), next: 1000, kind: Next::Offset };
    check("a position", &position.encode(), POSITION);
    let place = Place { topic: "lines".into(), partition: 2, from: 990, first: 992, after: position };
    check("the place of a block", &place.encode(), PLACE);
    let mut remembered = Remembered::default();
    remembered.add("MkU3OEVBNTcwNTJENDM2Qk", "word-count");
    check("what a sink remembers", &remembered.encode(), REMEMBERED);
}
