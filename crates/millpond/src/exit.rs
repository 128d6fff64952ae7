//! Exit codes that tell a supervisor whether starting again helps.

use std::process::ExitCode;

use millpond_connector::{ErrorKind, Result};

/// Prints the error, if there is one, and returns the exit code for it. Return it from `main`:
///
/// ```no_run
/// use std::process::ExitCode;
///
/// fn main() -> ExitCode {
///     millpond::exit_code(run())
/// }
///
/// fn run() -> millpond::Result<()> {
///     // ...
/// # Ok(())
/// }
/// ```
///
/// | code | meaning |
/// |---|---|
/// | 0 | the context was stopped |
/// | 70 | a function of the program failed ([`Program`](ErrorKind::Program)): correct it first |
/// | 75 | starting again helps, now or later ([`Retry`](ErrorKind::Retry), [`Restart`](ErrorKind::Restart)) |
/// | 78 | a setting or the stored data must be corrected first ([`Configuration`](ErrorKind::Configuration), [`Restore`](ErrorKind::Restore)) |
///
/// With `RestartPreventExitStatus=70 78`, systemd does not restart a service in circles.
pub fn exit_code(result: Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("Error: {}", millpond_connector::printable::lines(&error));
    ExitCode::from(code(error.kind()))
}

fn code(kind: ErrorKind) -> u8 {
    match kind {
        ErrorKind::Configuration | ErrorKind::Restore => 78,
        ErrorKind::Program => 70,
        _ => 75,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_for_systemd_restarts_only_where_it_helps() {
        let unit = include_str!("../../../ops/millpond.service");
        let line = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus=")).expect("the setting");
        let prevented: Vec<u8> = line.split(' ').map(|code| code.parse().expect("a number")).collect();
        for kind in [ErrorKind::Configuration, ErrorKind::Restore, ErrorKind::Program] {
            assert!(prevented.contains(&code(kind)), "{kind:?}");
        }
        for kind in [ErrorKind::Retry, ErrorKind::Restart, ErrorKind::Stopped] {
            assert!(!prevented.contains(&code(kind)), "{kind:?}");
        }
    }
}
