//! The pipeline of `addons/python/benches/mirror.py` in Rust, with the same arguments.

use std::path::{Path, PathBuf};

use clap::Parser;
use millpond::prelude::*;

#[derive(Parser)]
struct Arguments {
    place: PathBuf,
    source: String,
    /// A database, or the folder of a lake.
    target: String,
    /// 0 is the default.
    memory_mib: u64,
}

fn main() -> millpond::Result<()> {
    let Arguments { place, source, target, memory_mib } = Arguments::parse();
    let is_lake = !target.starts_with("postgres:");
    let builder = StreamingContext::builder("mirror").directory(place.join("pond"));
    let builder = if memory_mib > 0 { builder.memory(millpond::mebibytes(memory_mib)) } else { builder };
    let builder = if is_lake { builder.batch_interval(milliseconds(10)) } else { builder };
    let context = builder.open(|graph| {
        let tables = graph.source("shop", PostgresSource::schema(&source, "public").all_changes()).as_tables("rows");
        if is_lake {
            let lake = DeltaSink::to(Path::new(&target)).property("delta.enableDeletionVectors", "true");
            tables.mirror("copy", lake.commit_interval(Duration::ZERO));
        } else {
            tables.mirror("copy", PostgresSink::to(&target, "public"));
        }
        Ok(())
    });
    context?.run_until_signal()
}
