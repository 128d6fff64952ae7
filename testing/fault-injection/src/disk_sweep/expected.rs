//! The expected outcome of each failing call, defined before the test.

use std::path::Path;

use super::life::{Answer, Seen};
use super::moment::{Failure, Kind, Phase};
use crate::{Finding, Result};

/// The expected outcome of a failing call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The process continues without intervention.
    GoesOn,
    /// The process stops with an error that names the path, and the next start recovers.
    Stops,
    /// Either of the two.
    Either,
}

/// Returns the expected outcome.
///
/// Before a process is live, it has nothing to lose, so the start may be refused. After that:
///
/// - If the log has no space, the process waits. After a failed sync the content of the disk is unknown, so the log is
///   poisoned and the process stops. The same applies to a failed write, except when it writes zeros ahead, which is
///   retried. If the failure occurs while segments are released or the process is stopping, there may be no later
///   append to notice the poisoned log.
/// - All other failures are recovered within the process, retried, or irrelevant.
/// - If there is no space at all, a few recoveries fail as well, and then the process stops, unless there is space
///   again earlier.
pub fn expected(failure: Failure, kind: Kind, phase: Phase) -> Expected {
    match (phase, failure, kind) {
        (Phase::Start, ..) | (_, Failure::NoMoreRoom, _) | (_, Failure::Change, Kind::Segment) => Expected::Either,
        (Phase::Live, Failure::Sync, Kind::Segment) => Expected::Stops,
        (_, Failure::Sync, Kind::Segment | Kind::LogDirectory) => Expected::Either,
        // The directory is opened in order to sync it.
        (_, Failure::Read, Kind::LogDirectory) => Expected::Either,
        _ => Expected::GoesOn,
    }
}

/// Checks the outcome. If the process stopped, also checks that its error message is helpful.
pub(super) fn check(failure: Failure, seen: &Seen) -> Result<()> {
    let expected = expected(failure, seen.kind, seen.phase);
    let wrong = |why: &str| Err(Finding::new(format!("{failure:?}, {why}; expected {expected:?}, seen {seen:?}")));
    match &seen.answer {
        Answer::WentOn if expected == Expected::Stops => wrong("the process continued"),
        Answer::Stopped(_) if expected == Expected::GoesOn => wrong("the process stopped"),
        Answer::Stopped(said) if !tells(said, failure) => wrong("the error does not contain the system's error"),
        Answer::Stopped(said) if !names(said, seen) => wrong("the error does not name the path"),
        _ => Ok(()),
    }
}

fn tells(said: &str, failure: Failure) -> bool {
    // RocksDB reports this, without further details, if it cannot open its file CURRENT.
    const CURRENT: &str = "Direct I/O is not supported by the specified DB";
    said.contains(failure.words()) || failure == Failure::Read && said.contains(CURRENT)
}

/// Returns whether the message contains the path, its file name, or its directory. If there is no space at all, a later
/// call may have stopped the process. The removal of a whole tree knows only the path of its root.
fn names(said: &str, seen: &Seen) -> bool {
    let named = |path: &Path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let known = path.ancestors().take(2).any(|path| said.contains(&*path.to_string_lossy()));
        let is_root = |root: &Path, verb: &str| said.contains(&format!("cannot {verb} {}: ", root.display()));
        let is_in_tree = path.ancestors().any(|root| is_root(root, "delete") || is_root(root, "remove directory"));
        known || is_in_tree || name.len() > 8 && said.contains(&*name)
    };
    seen.paths.iter().any(|path| named(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_that_cannot_be_deleted_is_named_by_its_root() {
        let stopped = |what: &str| {
            let answer = Answer::Stopped(format!("cannot {what}: Input/output error"));
            let paths = vec!["/pond/spill/of-a-killed-process/10".into()];
            check(Failure::Change, &Seen { paths, kind: Kind::Spill, phase: Phase::Start, answer }).is_ok()
        };
        assert!(stopped("delete /pond/spill") && stopped("remove directory /pond/spill"));
        assert!(!stopped("delete /pond/log") && !stopped("write /pond/spill"));
    }
}
