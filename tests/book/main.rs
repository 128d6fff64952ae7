//! Runs the program that begins at a line of the book: `book start/tutorial.md:10`.

use std::env;
use std::process::{ExitCode, Termination};

type Main = fn() -> ExitCode;

include!(concat!(env!("OUT_DIR"), "/programs.rs"));

/// Replaces the prefix of a literal. `BOOK_REPLACEMENTS` has a line `old=new` for each prefix.
fn replaced(literal: &'static str) -> &'static str {
    let replacements = env::var("BOOK_REPLACEMENTS").unwrap_or_default();
    let mut pairs = replacements.lines().filter_map(|line| line.split_once('='));
    let found = pairs.find_map(|(old, new)| Some(new.to_owned() + literal.strip_prefix(old)?));
    found.map_or(literal, |text| text.leak())
}

fn main() -> ExitCode {
    let wanted = env::args().nth(1).unwrap_or_default();
    let Some((_, program)) = PROGRAMS.iter().find(|(place, _)| *place == wanted) else {
        eprintln!("no program begins at `{wanted}`; if the page has changed, build the example `book` again");
        return ExitCode::FAILURE;
    };
    program()
}
