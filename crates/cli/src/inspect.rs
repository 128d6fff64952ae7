//! `millpond inspect DIR` and `millpond inspect BROKERS/APPLICATION`, as text and as JSON.

use std::path::Path;
use std::process::ExitCode;

use millpond::inspect::{CommittedFrom, InspectedSink, InspectedSource, Inspection, Position, inspect};
use millpond::{BatchTime, Error, ErrorKind, Result};
use millpond_connector::printable;

use crate::cluster;
use crate::human::{count, counted, date_and_time, size};
use crate::output::{print, print_exactly};

/// Maximum number of partitions listed per source.
const LISTED_PARTITIONS: usize = 8;

pub(crate) fn run(place: &Path, json: bool, settings: &[String]) -> Result<ExitCode> {
    match place.to_str().and_then(cluster::split) {
        Some((brokers, application)) if !place.exists() => {
            show(&cluster::status(brokers, application, settings)?, json, ToString::to_string)?
        }
        _ => show(&inspect(place)?, json, text)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn show<T: serde::Serialize>(found: &T, json: bool, text: fn(&T) -> String) -> Result<()> {
    let cannot = |error| Error::new(ErrorKind::Program, "cannot format the result as JSON").with_source(error);
    if json {
        print_exactly(&(serde_json::to_string_pretty(found).map_err(cannot)? + "\n"))
    } else {
        print(&text(found))
    }
}

/// Lines with a label in the first column.
struct Lines(String);

impl Lines {
    fn add(&mut self, label: &str, text: impl AsRef<str>) {
        self.0 += &format!("{label:<12} {}\n", printable::line(text.as_ref()));
    }
}

fn text(found: &Inspection) -> String {
    let mut lines = Lines(String::new());
    lines.add(&found.application, summary(found));
    for problem in &found.problems {
        lines.add("PROBLEM", problem);
    }
    lines.add(
        "committed",
        match found.committed.from {
            CommittedFrom::Sinks => "according to the sinks' own cursors",
            CommittedFrom::LocalNote => {
                "according to the local status file, which may be one batch behind; a start reads the sinks' cursors"
            }
            _ => "or later: only the checkpoint is known here; a start reads the sinks' cursors",
        },
    );
    lines.add(
        "process",
        match &found.process {
            Some(process) if process.running => format!("{}, running since {}", process.pid, process.since),
            Some(process) => format!("none; the last one, {}, was killed or crashed", process.pid),
            None => "none".into(),
        },
    );
    for operator in &found.operators {
        lines.add(
            "state",
            format!(
                "{}   {}   {}   {} of {} (schema {})",
                operator.name,
                counted(operator.keys, "key", "keys"),
                size(operator.table_bytes),
                operator.kind,
                operator.schema,
                operator.schema_version
            ),
        );
    }
    for source in &found.sources {
        add_source(&mut lines, source);
    }
    for sink in &found.sinks {
        lines.add("sink", sink_text(sink));
    }
    let (mut good, newest) = (found.checkpoints.iter().filter(|one| one.problem.is_none()), found.checkpoints.last());
    let newest = newest.map_or(String::new(), |newest| {
        let files = counted(newest.files as u64, "file", "files");
        format!("; the newest has {files} of {}", size(newest.bytes))
    });
    let oldest = good.next().map_or(String::new(), |oldest| format!(", back to {}", oldest.batch));
    lines.add("checkpoints", format!("{}{oldest}{newest}", found.checkpoints.len()));
    let log = &found.log;
    lines.add(
        "log",
        format!(
            "{}, {} on disk; {} of {}: {}, {}{}",
            counted(log.segments.len() as u64, "segment", "segments"),
            size(log.file_bytes),
            counted(log.entries, "entry", "entries"),
            size(log.payload_bytes),
            counted(log.plans, "plan", "plans"),
            counted(log.blocks, "block", "blocks"),
            match log.unplanned_blocks {
                0 => String::new(),
                blocks => format!(", {} waiting for the next batch", count(blocks)),
            }
        ),
    );
    lines.add(
        "directory",
        format!(
            "deployment {}, created {} UTC, batch interval {} ms, state in {}",
            found.deployment,
            found.zero,
            found.batch_interval_ms,
            found.state_backend.map_or("an unknown backend".to_owned(), |backend| backend.to_string())
        ),
    );
    lines.0
}

/// Formats the three cursors and the verdict.
fn summary(found: &Inspection) -> String {
    let cursors = [found.snapshot, found.committed.batch, found.planned];
    let dates: Vec<String> = cursors.iter().map(|cursor| date_and_time(*cursor).0).collect();
    // Print the date only once if all cursors have the same.
    let same = dates.iter().all(|date| *date == dates[0]);
    let shown = |time: BatchTime| if same { date_and_time(time).1 } else { time.to_string() };
    let [snapshot, committed, planned] = cursors.map(shown);
    let verdict = if found.healthy { "healthy" } else { "NOT HEALTHY" };
    let replay = match found.batches_to_replay {
        0 => "nothing to compute after a crash".into(),
        batches => format!("{} to compute after a crash", counted(batches, "batch", "batches")),
    };
    let date = if same { format!("{} UTC   ", dates[0]).trim_start().to_owned() } else { "UTC   ".to_owned() };
    format!("  {date}checkpoint {snapshot}   committed {committed}   planned {planned}     {verdict}, {replay}")
}

fn sink_text(sink: &InspectedSink) -> String {
    let committed = sink.committed.map_or(String::new(), |batch| format!("   committed {}", date_and_time(batch).1));
    let description = if sink.description.is_empty() { "no description yet" } else { &sink.description };
    format!("{}   {description}{committed}", sink.name)
}

/// Adds a source with its positions after P. If it has many partitions, adds only the newest.
fn add_source(lines: &mut Lines, source: &InspectedSource) {
    let positions = &source.at_planned;
    let description = source.description.replacen(" source ", " ", 1);
    if positions.is_empty() {
        return lines.add("source", format!("{}   {description}   no positions", source.name));
    }
    lines.add("source", format!("{}   {description}", source.name));
    // The last ones are the newest, for example the files that were read last.
    let hidden = positions.len().saturating_sub(LISTED_PARTITIONS);
    let name = |position: &Position| {
        if position.partition == "." { String::new() } else { format!("{}   ", position.partition) }
    };
    for position in &positions[hidden..] {
        lines.add("", format!("    {}{}", name(position), position.position));
    }
    if hidden > 0 {
        lines.add("", format!("    and {} more (all with --json)", count(hidden as u64)));
    }
}
