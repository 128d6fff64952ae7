//! `millpond top`: what the console shows, in a terminal.

use std::io::{IsTerminal, Read, Write, stdout};
use std::net::TcpStream;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use millpond::{Error, ErrorKind, Result};
use millpond_connector::printable;
use millpond_console::{Stage, Status, Summary};
use serde::Deserialize;

use crate::human::{count, counted, duration, size};
use crate::output::print_exactly;

/// Moves to the upper left corner, and clears the rest of the screen.
const CLEAR: &str = "\x1b[H\x1b[J";
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(crate) struct Options {
    /// The directory of a running application on this machine, or the address of its console
    #[arg(value_name = "DIR|URL")]
    target: String,
    /// The console's token, if it needs one
    #[arg(long, env = "MILLPOND_CONSOLE_TOKEN", hide_env_values = true)]
    token: Option<String>,
    /// Print the figures once, and end
    #[arg(long)]
    once: bool,
}

/// The answer of the console.
#[derive(Deserialize)]
struct Shown {
    #[serde(flatten)]
    status: Status,
    summary: Summary,
}

pub(crate) fn run(options: Options) -> Result<ExitCode> {
    let (target, token) = match options.target.split_once("?token=") {
        Some((target, token)) => (target, Some(token)),
        None => (&*options.target, options.token.as_deref().map(str::trim)),
    };
    let address = address(target)?;
    let live = !options.once && stdout().is_terminal();
    loop {
        let shown = ask(&address, token)?;
        let clear = if live { CLEAR } else { "" };
        print_exactly(&format!("{clear}{}", printable::lines(screen(&shown))))?;
        if !live {
            return Ok(ExitCode::SUCCESS);
        }
        std::thread::sleep(INTERVAL);
    }
}

/// Returns host and port. A directory has the address of its console in a file.
fn address(target: &str) -> Result<String> {
    let directory = Path::new(target);
    if directory.is_dir() {
        let found = std::fs::read_to_string(directory.join("console"));
        return found.map(|address| address.trim().to_owned()).map_err(|_| {
            Error::configuration(format!(
                "{target} has no console. Start the application with MILLPOND_CONSOLE=127.0.0.1:4040"
            ))
        });
    }
    let without_scheme = target.strip_prefix("http://").unwrap_or(target);
    Ok(without_scheme.trim_end_matches('/').to_owned())
}

fn ask(address: &str, token: Option<&str>) -> Result<Shown> {
    let no_answer = |error: std::io::Error| {
        Error::new(
            ErrorKind::Retry,
            format!(
                "no console answers at {address}. Does the application run, and with a console (MILLPOND_CONSOLE)?"
            ),
        )
        .with_source(error)
    };
    let mut stream = TcpStream::connect(address).map_err(no_answer)?;
    stream.set_read_timeout(Some(TIMEOUT)).map_err(no_answer)?;
    let token = token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
    let request = format!("GET /status HTTP/1.1\r\nHost: {address}\r\n{token}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).map_err(no_answer)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).map_err(no_answer)?;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    if !head.starts_with("HTTP/1.1 200 ") {
        return Err(Error::configuration(format!("the console at {address} refuses: {body}")));
    }
    serde_json::from_str(body).map_err(|error| {
        Error::configuration(format!("{address} does not answer as a console of this version")).with_source(error)
    })
}

fn ms(ms: u64) -> String {
    duration(Duration::from_millis(ms))
}

fn screen(shown: &Shown) -> String {
    let Shown { status, summary } = shown;
    let crash = &summary.crash;
    let mut text = format!(
        "{}\n{}\n{}\n{} records/s, {}, 99 % of batches within {}{}\n\
         a crash would cost {} again, about {}\n\n",
        status.application,
        printable::line(&summary.verdict.sentence),
        printable::line(&summary.verdict.advice),
        count(summary.records_per_second.round() as u64),
        summary.result_age_ms.map_or("no results yet".into(), |age_ms| format!("results {} old", ms(age_ms))),
        ms(summary.delays.p99_ms),
        // Not every source knows.
        summary
            .records_behind
            .map_or_else(String::new, |behind| format!(", {} behind", counted(behind, "record", "records"))),
        counted(crash.batches, "batch", "batches"),
        ms(crash.takes_ms),
    );
    let width =
        |of: fn(&Stage) -> &str| status.stages.iter().map(|stage| of(stage).chars().count()).fold(4, usize::max);
    let (names, kinds) = (width(|stage| &stage.name), width(|stage| &stage.kind));
    let row = |[name, kind, received, passed, rate, busy, share]: [&str; 7]| {
        format!("  {name:<names$} {kind:<kinds$} {received:>12} {passed:>12} {rate:>10} {busy:>10} {share:>6}\n")
    };
    text += &row(["step", "kind", "in", "out", "records/s", "per batch", "share"]);
    for (stage, figures) in status.stages.iter().zip(&summary.stages) {
        let [received, passed] =
            [stage.records_in, stage.records_out].map(|total| total.map(count).unwrap_or_default());
        let (rate, busy) = (count(figures.records_per_second.round() as u64), ms(figures.busy_ms.round() as u64));
        // Without the sign of a negative zero.
        let share = format!("{:.0} %", figures.share * 100.0 + 0.0);
        text += &row([&stage.name, &stage.kind, &received, &passed, &rate, &busy, &share]);
    }
    if !status.state.is_empty() {
        text += &format!("\n  {:<28} {:>12} {:>12}\n", "state", "keys", "on disk");
        for state in &status.state {
            let disk = state.disk_bytes.map_or_else(String::new, size);
            text += &format!("  {:<28} {:>12} {disk:>12}\n", state.operator, count(state.keys));
        }
    }
    for files in &status.passed_over {
        let (unread, incidents) =
            (counted(files.count, "file is", "files are"), counted(files.incidents, "incident", "incidents"));
        text += &format!("\n  {}: {unread} not read; {incidents} since the start\n", files.source);
        for (name, reason) in &files.examples {
            text += &format!("    {}: {}\n", printable::line(name), printable::line(reason));
        }
    }
    for problem in status.problems.iter().take(5) {
        text += &format!("\n  {} × {}: {}", count(problem.count), problem.stage, printable::line(&problem.text));
    }
    text + "\n"
}
