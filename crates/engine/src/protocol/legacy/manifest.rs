//! Versions 1 to 3 of the engine's section of a manifest, which had false sinks and a false accumulator in place of fields.

use millpond_connector::bytes::Reader;
use millpond_connector::error::Result;

use crate::protocol::manifest::{Additions, Manifest};

/// Reads what follows the sources, and moves the false entries to their fields.
pub(crate) fn complete(mut manifest: Manifest, version: u32, bytes: &mut Reader<'_>) -> Result<Manifest> {
    if version > 1 {
        manifest.accumulators = Manifest::read_accumulators(bytes)?;
    }
    let mut take_sink = |name: &str| {
        let index = manifest.sinks.iter().position(|sink| sink.name == name)?;
        Some(manifest.sinks.remove(index))
    };
    manifest.routes = take_sink("cluster/routes").map(|sink| sink.remembered);
    manifest.additions = take_sink("program/additions").map(|sink| Additions {
        names: String::from_utf8_lossy(&sink.remembered).lines().map(String::from).collect(),
        replayed: sink.written,
    });
    // That field had a digest of the output, and each sink got every batch.
    manifest.sinks.iter_mut().for_each(|sink| sink.written = manifest.batch);
    manifest.parser = manifest.accumulators.remove("").map(parser);
    // These settings of learners have become their defaults.
    for description in manifest.fingerprint.0.values_mut() {
        *description = description.replace(", reseeded", "").replace(", without outliers", "");
        // A table of files may have had floats in place of decimals, or fewer files, so its hash says nothing today.
        if description.contains(", DataFusion ") {
            *description = crate::graph::fingerprint::without_contents(description);
        }
        // A newer DataFusion must be able to replay what an earlier one has planned.
        if let Some((before, after)) = description.split_once("DataFusion 5") {
            *description =
                format!("{before}DataFusion{}", after.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.'));
        }
    }
    Ok(manifest)
}

/// Decodes the number of a parser. It was negative if it was a guess.
pub(crate) fn parser(stored: i64) -> u8 {
    u8::try_from(stored.unsigned_abs()).unwrap_or(u8::MAX)
}
