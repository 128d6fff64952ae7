//! Counts the words of files that wait in a directory.

use std::path::Path;
use std::sync::mpsc::channel;
use std::time::Duration;

use millpond::prelude::*;

use crate::Failure;
use crate::report::Report;
use crate::usage::Meter;

const WORDS_PER_LINE: u64 = 8;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of files.
    #[arg(long, default_value_t = 20_000)]
    files: u64,
    /// Number of lines in each.
    #[arg(long, default_value_t = 1)]
    lines: u64,
}

pub(crate) fn run(&Options { files, lines }: &Options, place: &Path) -> Result<Report, Failure> {
    let input = place.join("in");
    std::fs::create_dir(&input)?;
    let line = |n: u64| format!("order {} has {} parcels of green tea\n", n * 7919 % 10_000, n % 97);
    for file in 0..files {
        std::fs::write(input.join(format!("orders-{file}.txt")), (file..file + lines).map(line).collect::<String>())?;
    }
    rustix::fs::syncfs(std::fs::File::open(&input)?)?;

    let (counts, counted) = channel();
    let builder = StreamingContext::builder("files").directory(place.join("pond"));
    let context = builder.batch_interval(Duration::from_millis(100)).open(|graph| {
        graph
            .source("lines", FileSource::directory(&input))
            .flat_map_into(|line, words| words.extend(line.split(' ').map(|word| (word.to_owned(), 1_u64))))
            .reduce_by_key(|a, b| a + b)
            .for_each_rdd(move |rdd, _| Ok(counts.send(rdd.collect()?.iter().map(|(_, count)| count).sum::<u64>())?));
        Ok(())
    })?;
    let (meter, mut words) = (Meter::start()?, 0);
    let running = context.start()?;
    while words < files * lines * WORDS_PER_LINE {
        words += counted.recv_timeout(Duration::from_secs(60))?;
    }
    running.stop_gracefully()?;
    Ok(Report::new("files", words / WORDS_PER_LINE, &meter.used()?, &[], &[]))
}
