//! `millpond top`, on a pipeline that runs in this process.

use std::process::Command;
use std::sync::Arc;

use millpond::Result;
use millpond::prelude::*;
use millpond::source::{Admin, PassedOver, Plan, PlanRequest, Replay, Source, SourcePartition, SourceStart};

fn top(target: &std::path::Path) -> (Option<i32>, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_millpond")).args(["top", "--once"]).arg(target).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn top_finds_the_console_by_the_directory_and_shows_the_parts() {
    let place = tempfile::tempdir().unwrap();
    let (input, pond) = (place.path().join("in"), place.path().join("pond"));
    std::fs::create_dir(&input).unwrap();
    std::fs::write(input.join("lines.txt"), "to be or not to be\n").unwrap();
    let builder = StreamingContext::builder("words").directory(&pond).batch_interval(milliseconds(100));
    let context = builder.console("127.0.0.1:0").open(|graph| {
        let lines = graph.source("lines", FileSource::directory(&input).existing_files(true));
        let words = lines.map(|line| (line, 1_u64)).fold_state("counts", 0, |total, one| total + one);
        words.sink("out", FileSink::text(place.path().join("out")));
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    let soon = BatchTime::from_ms(running.clock().now_ms()) + milliseconds(300);
    running.await_committed(soon, seconds(30)).unwrap();
    let (status, shown, error) = top(&pond);
    assert_eq!((status, &*error), (Some(0), ""));
    for part in ["words\n", "lines", "counts", "update_active_by_key", "out", "a crash would cost"] {
        assert!(shown.contains(part), "no `{part}` in {shown}");
    }
    running.stop_gracefully().unwrap();

    let (status, _, error) = top(&pond);
    assert!(status == Some(1) && error.contains("Does the application run"), "{error}");
    let (status, _, error) = top(place.path());
    assert!(status == Some(1) && error.contains("MILLPOND_CONSOLE"), "{error}");
}

/// Passes over this many files, and has had an incident.
struct Choosy(u64);

impl Source for Choosy {
    type Item = String;

    fn kind(&self) -> &'static str {
        "choosy"
    }

    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        Replay::ByPosition
    }

    fn start(&mut self, _: SourceStart) -> Result<()> {
        Ok(())
    }

    fn plan(&mut self, _: &PlanRequest) -> Result<Plan> {
        Ok(Plan::default())
    }

    fn read(&mut self, _: &Plan) -> Result<Vec<Arc<dyn SourcePartition<String>>>> {
        Ok(Vec::new())
    }

    fn release(&mut self, _: BatchTime) {}

    fn admin(&mut self) -> &mut dyn Admin {
        self
    }
}

impl Admin for Choosy {
    fn passed_over(&self) -> PassedOver {
        let mut files = PassedOver::default();
        (files.count, files.incidents) = (self.0, 1);
        files.examples = vec![("\x1b[31mred\nline".into(), "it was truncated".into()); self.0 as usize + 1];
        files
    }
}

#[test]
fn files_that_are_passed_over_are_named_and_counted() {
    let place = tempfile::tempdir().unwrap();
    let pond = place.path().join("pond");
    let builder = StreamingContext::builder("files").directory(&pond).batch_interval(milliseconds(100));
    let context = builder.console("127.0.0.1:0").open(|graph| {
        let lines = graph.source("many", Box::new(Choosy(30))).union(graph.source("none", Choosy(0)));
        lines.sink("out", FileSink::text(place.path().join("out")));
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    // A second sample must not count the incident again.
    running.await_committed(BatchTime::from_ms(running.clock().now_ms()) + milliseconds(1300), seconds(30)).unwrap();
    let (shown, metrics) = (top(&pond).1, running.prometheus());
    assert!(shown.contains("many: 30 files are not read; 1 incident since the start"), "{shown}");
    assert_eq!(shown.matches(r"\u{1b}[31mred\nline: it was truncated").count(), 20 + 1, "{shown}");
    for (name, value) in [("passed_over_files", 30), ("file_incidents_total", 1)] {
        assert!(
            metrics.contains(&format!("millpond_{name}{{application=\"files\",source=\"many\"}} {value}\n")),
            "{metrics}"
        );
    }
    running.stop().unwrap();
}
