//! The doubts of operators.

use millpond::event::Watermarks;
use millpond::prelude::*;

use crate::harness::Way;
use crate::support::{App, Outcome};

/// Counts the records of each second.
fn per_second(times: DStream<'_, u64>, watermarks: Watermarks) -> DStream<'_, u64> {
    let ones = times.event_time("time", |time| *time, watermarks).map(|_| (0_u8, 1_u64));
    ones.tumbling(seconds(1)).reduce("counts", |a, b| a + b).into_stream().map(|(_, count)| count)
}

/// Counts one batch of times, and then waits. Dead letters are the count 0.
pub(crate) fn counted(app: &App, way: Way, batches: usize, times: &[u64]) -> Outcome {
    if !app.path("in/times").exists() {
        app.write("times", &String::from_iter(times.iter().map(|time| format!("{time}\n"))));
    }
    let context = app.builder(way).allow(Doubt::LATE_RECORDS, "counts").open(|graph| {
        let times = graph.source("in", FileSource::directory(app.path("in")).existing_files(true).json());
        let counts = per_second(times, Watermarks::ascending().idle_after(seconds(1)));
        counts.union(graph.dead_letters(10).map(|_| 0)).sink("out", FileSink::text(app.path("out")));
        Ok(())
    });
    app.finish(&context?.start()?, batches)
}
