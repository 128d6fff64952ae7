//! Reads the call trace of the preloaded library. `preload/control.c` describes its layout.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::Call;
use crate::{Finding, Result};

/// A traced call of a process, or a line that it wrote to stderr.
///
/// ```no_run
/// use millpond_chaos::disk::{Call, Disk};
/// use millpond_chaos::{LIMIT, Lineage, Result};
///
/// /// Returns how many syncs a start needs.
/// fn syncs_of_a_start(disk: &mut Disk, lineage: &mut Lineage) -> Result<usize> {
///     disk.trace(lineage)?;
///     let mut process = lineage.start("")?;
///     process.wait_ready(LIMIT)?;
///     process.kill()?;
///     let traced = disk.traced()?;
///     let start = traced.iter().take_while(|call| !call.is_said("ready"));
///     Ok(start.filter(|call| call.is_one_of(&[Call::Sync, Call::SyncDirectory])).count())
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traced {
    kinds: u32,
    /// The `errno` that a rule returned; 0 if there was none.
    pub error: i32,
    /// The path of the call, or the new path if there are two. For output, the first line, truncated to 79 bytes.
    pub path: PathBuf,
}

impl Traced {
    /// Returns whether this is the given line of output.
    pub fn is_said(&self, words: &str) -> bool {
        self.kinds == 0 && self.path.as_os_str() == words
    }

    /// Returns whether a rule for these calls applies to this one.
    pub fn is_one_of(&self, calls: &[Call]) -> bool {
        calls.iter().any(|call| self.kinds & call.bit() != 0)
    }
}

/// Reads all lines. A path that contains a line break is read as two lines.
pub(super) fn read(trace: &Path) -> Result<Vec<Traced>> {
    let bytes = fs::read(trace).map_err(|error| Finding::from(error).at("there is no trace: call `trace`"))?;
    let lines = bytes.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    // SIGKILL may have truncated the last line.
    Ok(lines.filter_map(traced).collect())
}

fn traced(line: &[u8]) -> Option<Traced> {
    let mut parts = line.splitn(3, |byte| *byte == b' ');
    let mut number = || std::str::from_utf8(parts.next()?).ok();
    let (kinds, error) = (number()?.parse().ok()?, number()?.parse().ok()?);
    Some(Traced { kinds, error, path: PathBuf::from(OsStr::from_bytes(parts.next()?)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_kinds_error_and_path_and_one_that_was_cut_short_is_none() {
        let line = format!("{} 28 /a/a file", Call::Write.bit() | Call::Grow.bit());
        let call = traced(line.as_bytes()).unwrap();
        assert!(call.is_one_of(&[Call::Grow]) && !call.is_one_of(&[Call::Sync]) && !call.is_said("/a/a file"));
        assert_eq!((call.error, call.path.as_path()), (28, Path::new("/a/a file")));
        assert!(traced(b"0 0 ready").unwrap().is_said("ready"));
        assert_eq!(traced(b"64 0"), None);
    }
}
