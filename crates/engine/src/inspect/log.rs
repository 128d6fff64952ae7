//! Reads the log of a directory in the same way as recovery.

use std::fs;
use std::path::Path;

use millpond_wal::fs::DiskFileSystem;
use millpond_wal::{Position, ScanReport, scan};

use super::place::Place;
use super::report::{InspectedLog, InspectedSegment};
use crate::protocol::manifest::Manifest;
use crate::storage::plans::LogState;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::LogEntry;
use millpond_connector::source::BlockId;

/// The result.
pub(super) struct FoundLog {
    pub(super) report: InspectedLog,
    pub(super) state: LogState,
    pub(super) problems: Vec<String>,
}

/// Reads the log up to its end, or to the first corrupt frame.
pub(super) fn read(place: &Place, newest: &Manifest) -> Result<FoundLog> {
    let mut found = FoundLog { report: InspectedLog::default(), state: LogState::default(), problems: Vec::new() };
    let path = place.log();
    if !path.is_dir() {
        // The first start has not created the log yet.
        return Ok(found);
    }
    let FoundLog { report, state, problems } = &mut found;
    let scanned = scan_entries(&path, |position, entry| match entry {
        Ok(entry) => {
            match entry {
                LogEntry::Plan(_) | LogEntry::ShortPlan(_) => report.plans += 1,
                LogEntry::Block(_) => report.blocks += 1,
                LogEntry::Run(_) => report.runs += 1,
                LogEntry::SinkIntroduced(_) => {}
            }
            if let Err(error) = state.read(BlockId(position.to_bytes()), entry, newest.batch, newest.log) {
                problems.push(format!("the log at {position}: {error}"));
            }
        }
        Err(error) => problems.push(format!("the log at {position}: {error}")),
    })?;
    problems.extend(state.check_end().err().map(|error| error.to_string()));
    report.unplanned_blocks = state.unplanned.len() as u64;
    report.entries = scanned.frames;
    report.payload_bytes = scanned.payload_bytes;
    let segment = |segment: &millpond_wal::SegmentInfo| InspectedSegment {
        segment: segment.segment,
        used_bytes: segment.end_offset,
        file_bytes: segment.file_bytes,
    };
    report.segments = scanned.segments.iter().map(segment).collect();
    report.file_bytes = file_bytes(place)?;
    report.corruption = scanned.corruption.map(|corruption| corruption.to_string());
    problems.extend(report.corruption.clone());
    Ok(found)
}

/// Passes each entry of a log to `visit`, or the error of a damaged one. Fails at an entry in a newer format.
pub(super) fn scan_entries(path: &Path, mut visit: impl FnMut(Position, Result<LogEntry>)) -> Result<ScanReport> {
    let mut newer = None;
    let scanned = scan(&DiskFileSystem, path, &mut |frame| match LogEntry::decode(frame.kind, frame.payload) {
        Err(error) if error.kind() == ErrorKind::Configuration => {
            newer = Some(error.context(path.display()));
            Err("the entry was refused".into())
        }
        entry => {
            visit(frame.position, entry);
            Ok(())
        }
    });
    scanned.map_err(|error| newer.unwrap_or_else(|| error.into()))
}

/// Returns the size of all files of the log. A running process may delete some of them meanwhile.
fn file_bytes(place: &Place) -> Result<u64> {
    let path = place.log();
    let entries = fs::read_dir(&path)
        .map_err(|error| Error::configuration(format!("cannot list {}", path.display())).with_source(error))?;
    Ok(entries.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len())).sum())
}
