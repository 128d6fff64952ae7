//! The formats through the sources that use them.

use millpond_connector::batch::BatchSource;
use millpond_connector::files::MemoryFiles;
use millpond_connector::source::{PlanRequest, Source};
use millpond_connector::time::BatchTime;

use super::*;
use crate::testing::{ManualClock, collect, started_with};
use crate::{FileSource, TextFiles};

type Counts = BTreeMap<String, u8>;

#[test]
fn another_process_replays_each_batch_of_a_table_or_an_array() {
    let csv: fn(FileSource) -> FileSource<Counts> = FileSource::csv;
    for (format, text) in [(csv, "\na;b\n1;0\n\n2;0"), (FileSource::json, r#"[{"a":1,"b":0},{"a":2,"b":0}]"#)] {
        for file in saved(text) {
            let (files, clock) = (MemoryFiles::new(), Arc::new(ManualClock::default()));
            files.put("a", file, 0);
            clock.set_ms(1 << 40);
            let source = || format(FileSource::store(files.clone()).batch_limit_bytes(1));
            let mut planner = started_with(source(), None, |start| start.clock = clock);
            let replay = |second: u64| {
                let request = PlanRequest { time: BatchTime::from_ms(1000 * second), ..PlanRequest::default() };
                collect(&mut source(), &planner.plan(&request).unwrap()).unwrap().records
            };
            assert_eq!(
                json!((1..12).flat_map(replay).collect::<Vec<_>>()),
                json!([{"a": 1, "b": 0}, {"a": 2, "b": 0}])
            );
        }
    }
}

#[test]
fn a_data_set_has_the_same_reader() {
    let folder = tempfile::tempdir().unwrap();
    for file in [saved("tea\ncafé").split_off(9), vec![b"tea\ncaf\xe9".to_vec()]].concat() {
        std::fs::write(folder.path().join("a"), file).unwrap();
        let input = TextFiles::new(&folder).encoding(Encoding::WINDOWS_1252).open().unwrap();
        assert_eq!(Collected::of(&*input.partitions[0]).unwrap().records, ["tea", "café"]);
    }
}
