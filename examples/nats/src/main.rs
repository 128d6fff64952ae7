//! Counts visits by page: reads a JetStream stream with one page per message, and writes each new count to files,
//! exactly once.
//!
//! Usage: `visits-from-nats HOST:PORT STREAM PIPELINE_DIRECTORY OUTPUT_DIRECTORY`

use millpond::prelude::*;

fn main() -> millpond::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [server, stream, directory, output] = &arguments[..] else {
        eprintln!("usage: visits-from-nats HOST:PORT STREAM PIPELINE_DIRECTORY OUTPUT_DIRECTORY");
        std::process::exit(2);
    };
    StreamingContext::builder("visits")
        .directory(directory)
        .batch_interval(milliseconds(50))
        .open(|graph| {
            graph
                .source("visits", visits_from_nats::source(server.clone(), stream.clone()).utf8())
                .map(|page: String| (page, ()))
                .map_with_state("counts", |_, page, _, count: &mut State<u64>| {
                    let new = count.get().unwrap_or(&0) + 1;
                    count.update(new);
                    Some(format!("{page} {new}"))
                })
                .sink("out", FileSink::text(output));
            Ok(())
        })?
        .run_until_signal()
}
