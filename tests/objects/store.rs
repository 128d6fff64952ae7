//! A process whose log and checkpoints are in a store, and which loses its disk.

use millpond::ErrorKind;
use millpond::files::FileStore;
use millpond::objects::ObjectSink;
use millpond::prelude::*;
use millpond::source::channel;
use millpond_chaos::LIMIT;
use tempfile::TempDir;

use crate::sinks::lines_of;
use crate::{azure, hdfs};

#[test]
fn a_process_with_an_empty_disk_continues_and_fences_the_former_one() {
    for files in [hdfs, azure] {
        let (store, out) = (files(), files());
        let start = || {
            let disk = TempDir::new().unwrap();
            let builder = StreamingContext::builder("sums").directory(disk.path()).store(store.clone());
            let opened = builder.batch_interval(milliseconds(200)).open_with(|graph| {
                let (pusher, source) = channel::<u64>();
                let sums = graph.source("in", source).map(|one| (0_u8, one)).map_with_state(
                    "sum",
                    |_, _, one, sum: &mut State<'_, u64>| {
                        sum.update(sum.get().unwrap_or(&0) + one?);
                        sum.get().copied()
                    },
                );
                sums.sink("out", ObjectSink::text(out.clone()).object_interval(seconds(0)));
                Ok(pusher)
            });
            let (context, pusher) = opened.unwrap();
            (context.start().unwrap(), pusher, disk)
        };
        let mut process = start();
        for life in 1..=4 {
            let (running, pusher, _disk) = process;
            (0..3).for_each(|_| pusher.push_blocking(1).unwrap());
            // The next process finds a checkpoint after this life, and only the log after the others.
            if life == 2 {
                running.stop_gracefully().unwrap();
            }
            process = start();
            assert!(pusher.push_blocking(100).is_err(), "the former process has acknowledged a push");
            let ended = running.await_termination_for(LIMIT).map_err(|error| error.kind());
            assert_eq!(ended, if life == 2 { Ok(true) } else { Err(ErrorKind::TakenOver) });
        }
        process.0.stop_gracefully().unwrap();
        let sums = Vec::from_iter((1..=12).map(|sum| sum.to_string().into_bytes()));
        assert_eq!(lines_of(&out), sums, "in {:?}", out.list(&mut |_| false));
    }
}
