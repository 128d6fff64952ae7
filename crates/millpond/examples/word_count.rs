//! Counts the words of the files in `in`, and writes the counts to `out`. They survive restarts.

use millpond::prelude::*;

fn main() -> millpond::Result<()> {
    StreamingContext::builder("word-count")
        .directory("word-count.pond")
        .console("127.0.0.1:4040")
        .open(|graph| {
            graph
                .source("lines", FileSource::directory("in"))
                .flat_map_into(|line, words| words.extend(line.split_whitespace().map(String::from)))
                .map(|word| (word, 1_u64))
                .fold_state("counts", 0, |total, one| total + one)
                .sink("counts-out", FileSink::text("out"));
            Ok(())
        })?
        .run_until_signal()
}
