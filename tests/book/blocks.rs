//! Finds the pages of the book and their code blocks, for the build script and for `tests/programs/book`.

use std::fs;
use std::path::Path;

/// A fenced code block.
pub(crate) struct Block {
    /// Page and line: `run/tune.md:12`.
    pub(crate) place: String,
    /// The text after the opening fence: `rust,no_run`.
    pub(crate) kind: String,
    pub(crate) code: String,
}

impl Block {
    /// Returns whether it is a complete program that the doc tests do not run.
    pub(crate) fn is_program(&self) -> bool {
        self.kind == "rust,no_run" && self.code.contains("fn main(")
    }
}

/// Returns the name and the text of each page in `SUMMARY.md`.
pub(crate) fn pages(docs: &Path) -> Vec<(String, String)> {
    let read = |name: &str| fs::read_to_string(docs.join(name)).unwrap_or_else(|error| panic!("docs/{name}: {error}"));
    let summary = read("SUMMARY.md");
    let names = summary.lines().filter_map(|line| line.rsplit_once("](")?.1.strip_suffix(')'));
    names.filter(|name| !name.is_empty()).map(|name| (name.to_owned(), read(name))).collect()
}

pub(crate) fn blocks(page: &str, text: &str) -> Vec<Block> {
    let mut found = Vec::new();
    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        if let Some(kind) = line.trim_start().strip_prefix("```") {
            let inside = lines.by_ref().take_while(|(line, _)| line.trim() != "```");
            let code = inside.flat_map(|(line, _)| [line, "\n"]).collect();
            found.push(Block { place: format!("{page}:{number}"), kind: kind.to_owned(), code });
        }
    }
    found
}
