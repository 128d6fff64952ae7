//! Which sources a `TestPond` feeds, and what it says about those that it cannot feed.

use std::sync::Arc;

use millpond::source::{
    ChannelSource, FedRecord, FileSource, Plan, PlanRequest, Queue, QueueSource, Replay, SocketSource, Source,
    SourcePartition, SourceStart, channel,
};
use millpond::{BatchTime, ErrorKind, Graph, Result};
use millpond_testkit::{Collection, TestPond, json};

use crate::support::*;

fn pond(queue: &Queue<u64>) -> TestPond {
    let queue = queue.clone();
    TestPond::new(move |graph| {
        let numbers = graph.source("numbers", QueueSource::all_waiting(&queue).replayable());
        numbers.sink("out", Collection::new().sink());
        Ok(())
    })
}

#[test]
fn a_pond_reads_the_queue_of_a_queue_source() {
    let queue = Queue::new();
    let mut pond = pond(&queue);
    queue.push(vec![1, 2, 3]);
    pond.tick();
    assert_eq!(pond.output("out"), [1, 2, 3]);
    pond.crash();
    queue.push(vec![4]);
    pond.tick();
    assert_eq!(pond.new_output("out"), [4]);
}

#[test]
#[should_panic(expected = "push the records into its queue")]
fn feeding_a_queue_source_panics_and_says_what_to_do() {
    pond(&Queue::new()).feed("numbers", [FedRecord::from("1")]);
}

fn three_sources(graph: &Graph<'_>) -> Result<()> {
    let (_, pushes): (_, ChannelSource<String>) = channel();
    let files = graph.source("files", FileSource::directory("/none").json::<String>());
    let lines = graph.source("lines", SocketSource::connect("localhost:1"));
    graph.union([files, lines, graph.source("pushes", pushes)]).sink("out", Collection::new().sink());
    Ok(())
}

#[test]
fn a_pond_feeds_files_sockets_and_pushes() {
    let mut pond = TestPond::new(three_sources);
    pond.crash_after_each_batch();
    pond.input("files", [[json("a")], [json("b")]]).input("lines", [["c"]]).input("pushes", [vec![], vec!["d"]]);
    assert_eq!(pond.run("out"), [["a", "c"], ["b", "d"]]);
}

#[test]
#[should_panic(expected = "source `lines` has no input")]
fn a_source_that_a_test_forgets_is_named() {
    TestPond::new(three_sources).input("files", [[json("a")]]).input("pushes", [["b"]]).run("out");
}

/// A source without a decoder.
struct Numbers(QueueSource<u64>);

impl Source for Numbers {
    type Item = u64;

    fn kind(&self) -> &'static str {
        "numbers"
    }
    fn identity(&self) -> String {
        String::new()
    }
    fn replay(&self) -> Replay {
        Replay::ByPosition
    }
    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.0.start(start)
    }
    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.0.plan(request)
    }
    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<u64>>>> {
        self.0.read(plan)
    }
    fn release(&mut self, committed: BatchTime) {
        self.0.release(committed);
    }
}

#[test]
fn a_source_that_cannot_be_fed_is_named() {
    let mut pond = TestPond::new(|graph| {
        let numbers = Numbers(source(&queue_of(vec![])));
        graph.source("mine", numbers).sink("out", Collection::new().sink());
        Ok(())
    });
    let error = pond.feed("mine", ["1"]).try_tick().expect_err("it has no decoder");
    let text = error.to_string();
    assert!(text.contains("`mine`") && text.contains("a `numbers` source") && text.contains("no decoder"), "{text}");
    assert_eq!(error.kind(), ErrorKind::Configuration);
}
