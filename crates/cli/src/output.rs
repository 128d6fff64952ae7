//! Writes to standard output, which may be a pipe that is closed early.

use std::io::{ErrorKind, Write};

use millpond::{Error, Result};
use millpond_connector::printable;

/// Prints a text. Escapes control characters, which may come from the names of files.
pub(crate) fn print(text: &str) -> Result<()> {
    print_exactly(&printable::lines(text))
}

/// Prints JSON, or commands for the terminal.
pub(crate) fn print_exactly(text: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    check(out.write_all(text.as_bytes()).and_then(|()| out.flush()))
}

/// Returns the error of a write to standard output. Ignores a closed pipe, as with `head`.
pub(crate) fn check(written: std::io::Result<()>) -> Result<()> {
    match written {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Error::new(millpond::ErrorKind::Retry, "cannot write to standard output").with_source(error))
        }
        _ => Ok(()),
    }
}
