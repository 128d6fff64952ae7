//! The `millpond` command, inside the interpreter: a program of its own would put a second engine into the wheel.

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use pyo3::prelude::*;

/// Runs the command, and returns its exit status.
#[pyfunction]
pub(crate) fn command(py: Python<'_>, launcher: Vec<OsString>, arguments: Vec<OsString>) -> u8 {
    let code = py.detach(|| millpond_cli::run(launcher, arguments));
    // Only the `main` of Rust does this by itself. The reader may have gone.
    let _ = std::io::stdout().flush();
    (0..=u8::MAX).find(|status| ExitCode::from(*status) == code).unwrap_or(1)
}
