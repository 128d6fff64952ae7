//! Runs the book. `recipes` follows the tutorial and the pages with commands in a shell, `services` runs the programs that need a
//! server, and `commands` checks the names and options in all commands. CONTRIBUTING.md has the rules for pages.

#[path = "../../book/blocks.rs"]
mod blocks;
mod commands;
mod recipes;
mod services;

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use blocks::{Block, blocks};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace")
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn pages() -> Vec<(String, String)> {
    blocks::pages(&root().join("docs"))
}

fn blocks_of(page: &str) -> Vec<Block> {
    blocks(page, &read(&format!("docs/{page}")))
}

/// Returns the path of the `millpond` command, which cargo builds for the tests of the workspace.
fn millpond() -> PathBuf {
    crate::path("book").parent().expect("the folder of examples").with_file_name("millpond")
}

fn free_address() -> String {
    TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a free port").to_string()
}

#[test]
fn all_rust_is_compiled_and_all_programs_are_run() {
    let doc_tests = read("tests/pages.rs");
    for (page, text) in pages() {
        for block in blocks(&page, &text).iter().filter(|block| block.kind.starts_with("rust")) {
            let place = &block.place;
            if block.kind == "rust,ignore" {
                assert!(block.code.starts_with("{{#include "), "{place}: only an included file may be ignored");
            } else if block.is_program() {
                let is_run = recipes::PAGES.contains(&&*page) || services::PAGES.contains(&&*page);
                assert!(is_run, "{place}: add a test for this program to recipes.rs or services.rs");
            } else if page != "addons/sql.md" {
                assert!(doc_tests.contains(&format!("\"../docs/{page}\"")), "{place}: add the page to tests/pages.rs");
            }
        }
    }
}
