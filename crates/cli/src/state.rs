//! `millpond state DIR [OPERATOR [KEY]]`.

use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use millpond::inspect::{SavedEntry, SavedState, read_state};
use millpond::{Error, ErrorKind, Result};
use millpond_files::export_csv_row;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Serialize;

use crate::human::{counted, size};
use crate::output::{check, print};

#[derive(Args)]
pub(crate) struct Options {
    /// The directory that the program passes to .directory(path), or a savepoint
    directory: PathBuf,
    /// Print the keys and values of this operator. Without it, list the operators
    operator: Option<String>,
    /// Print only this key: a text as it is, anything else as JSON
    key: Option<String>,
    /// Print only keys that begin with this text
    #[arg(long, conflicts_with = "key", requires = "operator")]
    prefix: Option<String>,
    /// Print at most this many keys
    #[arg(long, requires = "operator")]
    limit: Option<u64>,
    /// Print comma-separated values instead of JSON
    #[arg(long, requires = "operator")]
    csv: bool,
    /// Put no apostrophe before texts that a spreadsheet would take for formulas
    #[arg(long, requires = "csv")]
    exact: bool,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    // All files of the checkpoint are opened. If the limit cannot be raised, opening them says so.
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let state = read_state(&options.directory)?;
    match &options.operator {
        None => print(&list(&state))?,
        Some(operator) => {
            let mut out = BufWriter::with_capacity(64 << 10, std::io::stdout().lock());
            let written = match &options.key {
                Some(key) => {
                    let (mut written, mut needs_header) = (Ok(()), options.csv);
                    let print = |entry: SavedEntry<'_>| {
                        if std::mem::take(&mut needs_header) {
                            written = print_header(&mut out, options);
                        }
                        if written.is_ok() {
                            written = print_entry(&mut out, entry, options)?;
                        }
                        Ok(())
                    };
                    if !state.get(operator, key, print)? {
                        eprintln!("operator `{operator}` has no key `{key}`");
                        return Ok(ExitCode::FAILURE);
                    }
                    written
                }
                None => print_all(&mut out, &state, operator, options)?,
            };
            check(written.and_then(|()| out.flush()))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn list(state: &SavedState) -> String {
    let mut text = format!("checkpoint of {}\n", state.batch());
    let width = state.operators().iter().map(|operator| operator.name.len()).max().unwrap_or(0);
    for operator in state.operators() {
        text += &format!(
            "{:<width$}   {}   {}   {} -> {}   ({}{})\n",
            operator.name,
            counted(operator.keys, "key", "keys"),
            size(operator.bytes),
            operator.key_type.as_deref().unwrap_or("unknown keys"),
            operator.value_type,
            operator.kind.replace("update_touched_by_key", "update_active_by_key"),
            if operator.hidden { ", hidden" } else { "" },
        );
    }
    for panes in state.panes().iter().filter(|panes| !panes.hidden) {
        text += &format!("{:<width$}   {}   batch time -> records   ({})\n", panes.name, size(panes.bytes), panes.kind);
    }
    for table in state.collections().iter().filter(|table| !table.hidden) {
        text += &format!("{:<width$}   {}   key -> {}\n", table.name, size(table.bytes), table.kind);
    }
    if state.operators().is_empty() && state.panes().is_empty() {
        text += "no operator keeps state\n";
    }
    text
}

/// Prints the keys that were asked for. Stops if the reader of the output has closed it, as `head` does.
fn print_all(out: &mut impl Write, state: &SavedState, operator: &str, options: &Options) -> Result<io::Result<()>> {
    let (mut found, mut written) = (0, print_header(out, options));
    state.scan(operator, |entry| {
        if options.limit.is_some_and(|limit| found == limit) || written.is_err() {
            return Ok(false);
        }
        if let Some(prefix) = &options.prefix
            && !plain(json(&entry.key)?).starts_with(prefix)
        {
            return Ok(true);
        }
        found += 1;
        written = print_entry(out, entry, options)?;
        Ok(true)
    })?;
    Ok(written)
}

fn print_header(out: &mut impl Write, options: &Options) -> io::Result<()> {
    let has_entries = options.operator.as_ref().is_some_and(|name| name.ends_with("/entries"));
    if options.csv { writeln!(out, "key,value{}", if has_entries { ",entry" } else { "" }) } else { Ok(()) }
}

fn print_entry(out: &mut impl Write, entry: SavedEntry<'_>, options: &Options) -> Result<io::Result<()>> {
    if !options.csv {
        return Ok(writeln!(out, "{}", json(&entry)?));
    }
    let cell = |value| json(&value).map(|json| (json != "null").then(|| plain(json)));
    let cells = [entry.key, entry.value].into_iter().chain(entry.entry).map(cell).collect::<Result<Vec<_>>>()?;
    let mut line = Vec::new();
    export_csv_row(&cells, options.exact, &mut line);
    Ok(out.write_all(&line))
}

fn json(value: &impl Serialize) -> Result<String> {
    let unreadable = |error| Error::new(ErrorKind::Restore, "a stored value cannot be read").with_source(error);
    serde_json::to_string(value).map_err(unreadable)
}

/// Returns a text without quotes, and anything else as JSON.
fn plain(json: String) -> String {
    if json.starts_with('"') { serde_json::from_str(&json).unwrap_or(json) } else { json }
}
