//! Changes the machine that an application runs on: the directory of the last one is lost, or comes back much later.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

/// Makes the directory what the next machine has: nothing, the newest state, or that of a machine that others have replaced.
/// These take turns; most starts have nothing.
pub(super) fn change(directory: &Path) -> io::Result<()> {
    let (count, older) = (directory.with_extension("starts"), directory.with_extension("older"));
    let starts: u64 = fs::read_to_string(&count).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
    fs::write(&count, (starts + 1).to_string())?;
    match starts % 6 {
        // The same machine again.
        1 => Ok(()),
        // Leaves for a while.
        2 => if_there(fs::remove_dir_all(&older)).and_then(|()| if_there(fs::rename(directory, &older))),
        // Comes back.
        5 => if_there(fs::remove_dir_all(directory)).and_then(|()| if_there(fs::rename(&older, directory))),
        _ => if_there(fs::remove_dir_all(directory)),
    }
}

fn if_there(outcome: io::Result<()>) -> io::Result<()> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        outcome => outcome,
    }
}
