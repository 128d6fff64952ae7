//! `millpond peek`: reads the beginning of a file with the reader of the sources, and proposes settings and a type.
//!
//! - `sample` reads the rows, and finds the types of their columns
//! - `settings` has the settings that are tried
//! - `code` writes Rust and Python

mod code;
mod sample;
mod settings;

use std::path::PathBuf;
use std::process::ExitCode;

use millpond::{Error, Result};

use self::sample::Sample;
use self::settings::Setting;

/// Number of rows that are shown.
const SHOWN: usize = 3;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The file, of which the first 1,000 rows are read
    file: PathBuf,
    /// The character between cells, if it is no comma, semicolon, tab or vertical bar
    #[arg(long)]
    separator: Option<char>,
    /// The encoding, if the file has no byte order mark and is neither UTF-8 nor windows-1252
    #[arg(long)]
    encoding: Option<String>,
    /// The line of the header, counted from 1
    #[arg(long)]
    header_line: Option<u64>,
}

pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let mut notes = Vec::new();
    let (sample, settings) = match Sample::of_json(&options.file) {
        Some(sample) => (sample, None),
        None => choose(options, &mut notes).map(|(sample, settings)| (sample, Some(settings)))?,
    };
    let path = options.file.display().to_string();
    if sample.columns.is_empty() {
        return Err(Error::configuration(sample.faults.first().cloned().unwrap_or(format!("{path} has no rows"))));
    }
    let mut text = format!(
        "{path}: {}. {} rows were read, and {} are malformed.\n\n",
        sample.format,
        sample.rows,
        sample.faults.len()
    );
    for column in &sample.columns {
        text += &format!(
            "  {:24} {:18} {}\n",
            format!("{:?}", column.name),
            code::python_type(column),
            Vec::from_iter(column.values.iter().take(SHOWN).map(|values| format!("{:.40}", column.shown(values))))
                .join("  |  ")
        );
    }
    text.extend(sample.faults.iter().take(SHOWN).chain(&notes).map(|note| format!("\n{note}\n")));
    let [rust, python] = [code::rust, code::python].map(|write| write(&path, &sample.columns, settings.as_deref()));
    crate::output::print(&format!("{text}\nRust:\n\n{rust}\nPython:\n\n{python}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Adds each setting with which more rows can be read, or more columns are no text.
fn choose(options: &Options, notes: &mut Vec<String>) -> Result<(Sample, Vec<Setting>)> {
    let given = [
        options.separator.map(Setting::Separator),
        options.encoding.clone().map(Setting::Encoding),
        options.header_line.map(Setting::HeaderLine),
    ];
    let mut chosen = Vec::from_iter(given.into_iter().flatten());
    let read = |chosen: &[Setting], more: Option<&Setting>| {
        Sample::of_csv(&options.file, settings::csv(chosen.iter().chain(more))?)
    };
    let mut best = read(&chosen, None)?;
    if let Some((guess, setting)) = best.header.take() {
        notes.push(format!(
            "Check the header. Without a setting, {guess}. If that is right, pass its number as --header-line."
        ));
        chosen.push(setting);
        best = read(&chosen, None)?;
    }
    // One setting can make way for another.
    for round in 0..2 * settings::rivals(&best).len() {
        let all = settings::rivals(&best);
        let tried = all[round % all.len()].iter().filter(|setting| chosen.iter().all(|other| setting.goes_with(other)));
        let mut better =
            Vec::from_iter(tried.filter_map(|setting| Some((read(&chosen, Some(setting)).ok()?, setting))));
        let top = better.iter().map(|(sample, _)| sample.score()).max();
        better.retain(|(sample, _)| Some(sample.score()) == top && sample.score() > best.score());
        better.sort_by_key(|(sample, _)| std::cmp::Reverse(sample.rows));
        if better.len() > 1 {
            let names = Vec::from_iter(better.iter().map(|(_, setting)| setting.python())).join(" and ");
            notes.push(format!("Check the values: the file does not decide between {names}. The first is used."));
        }
        if let Some((sample, setting)) = better.into_iter().next() {
            best = sample;
            chosen.push(setting.clone());
        }
    }
    Ok((best, chosen))
}
