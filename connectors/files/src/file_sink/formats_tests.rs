//! Checks that crates/engine/FORMAT.md shows the bytes that the code writes. If a layout change fails here, it needs a new
//! version, code that still reads the old one, and a new example on the page.

use super::FileSink;
use crate::formats_page::check;
use millpond_connector::BatchTime;
use millpond_connector::sink::{Cursor, Records, Shared, Sink, SinkStart};

const FILE_CURSOR: &str = "\
4d 50 46 53                                      # magic
02                                               # version
49 00 00 00                                      # length of the cursor
4d 50 43 55 01 01 01 01 01 01 01 01 01 01 01 01  # the cursor
01 01 01 01 01 02 02 02 02 02 02 02 02 02 02 02
02 02 02 02 02 b8 0b 00 00 00 00 00 00 04 00 00
00 00 00 00 00 05 00 00 00 00 00 00 00 06 00 00
00 00 00 00 00 94 81 07 9a
01 00 00 00                                      # one staged directory
b8 0b 00 00 00 00 00 00                          # of batch 3000
74 75 8e 96                                      # CRC-32 of all before";

fn cursor() -> Cursor {
    Cursor { deployment: [1; 16], run: [2; 16], batch: BatchTime::from_ms(3000), plans: 4, digest: 5, records: 6 }
}

#[test]
fn the_file_sinks_cursor_is_that_of_the_page() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let mut sink = FileSink::text(place.path());
    let start = SinkStart {
        name: "out".into(),
        application: "app".into(),
        deployment: [1; 16],
        run: [2; 16],
        epoch: 0,
        remembered: Vec::new(),
        directory: place.path().join("unused"),
        shared: std::sync::Arc::new(Shared::default()),
        buffer_bytes: 32 << 20,
    };
    sink.fence(&start).expect("an empty directory");
    sink.begin(BatchTime::from_ms(3000), &[]).expect("a begin");
    let mut records = Records::new();
    records.push(Some(b"a"), Some(b"1"));
    sink.write(BatchTime::from_ms(3000), records).expect("a write");
    sink.prepare(&cursor()).expect("a prepare");
    sink.commit().expect("a commit");
    let written = std::fs::read(place.path().join("_millpond/cursor")).expect("the cursor file");
    check("the file sink's cursor", &written, FILE_CURSOR);
}
