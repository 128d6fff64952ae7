//! Checks the documents against the code: tests named in them exist, quoted messages occur in the sources, and links
//! are valid. (Their Rust examples are doc tests of `millpond` and `millpond-tests`. The crates that write the
//! documented bytes check those.)

mod cases;
mod layers;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The folders of the crates that users build.
const PRODUCT: [&str; 3] = ["crates", "connectors", "addons"];

/// The documents outside of the book and the gallery.
const BESIDE_THE_CODE: [&str; 13] = [
    "README.md",
    "CONTRIBUTING.md",
    "CHANGELOG.md",
    "benches/README.md",
    "connectors/DECISIONS.md",
    "crates/engine/DECISIONS.md",
    "crates/engine/FORMAT.md",
    "crates/state/DECISIONS.md",
    "crates/state/FORMAT.md",
    "crates/wal/FORMAT.md",
    "ops/README.md",
    "tests/CASES.md",
    "tests/README.md",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_owned()
}

/// A Markdown document.
struct Document {
    path: PathBuf,
    text: String,
}

fn documents() -> Vec<Document> {
    let root = root();
    let mut paths: Vec<PathBuf> = BESIDE_THE_CODE.map(|name| root.join(name)).into();
    paths.extend(files(&root.join("docs"), "md"));
    paths.extend(files(&root.join("examples/gallery"), "md"));
    let document = |path: PathBuf| Document { text: fs::read_to_string(&path).expect("a document"), path };
    paths.into_iter().map(document).collect()
}

/// Returns all files with this extension in a directory tree.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).expect("a directory of the workspace") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            found.push(path);
        }
    }
    found
}

fn source_files() -> Vec<PathBuf> {
    let folders = ["tests", "testing", "benches", "examples/billing", "examples/gallery", "examples/own-loop"];
    PRODUCT.iter().chain(&folders).flat_map(|folder| files(&root().join(folder), "rs")).collect()
}

fn sources() -> Vec<String> {
    source_files().into_iter().map(|path| fs::read_to_string(path).expect("a source")).collect()
}

/// Returns the cells of all table columns with this heading.
fn column(text: &str, heading: &str) -> Vec<String> {
    let mut cells = Vec::new();
    let mut wanted: Option<usize> = None;
    for line in text.lines() {
        if !line.starts_with('|') {
            wanted = None;
            continue;
        }
        let row: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        match wanted {
            None => wanted = Some(row.iter().position(|cell| *cell == heading).unwrap_or(usize::MAX)),
            Some(index) => cells.extend(row.get(index).map(|cell| (*cell).to_owned())),
        }
    }
    cells.retain(|cell| !cell.chars().all(|c| matches!(c, '-' | ':')));
    cells
}

/// Returns the texts between backticks.
fn code(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

/// Longer files have more than one purpose, so divide them.
#[test]
fn source_files_have_at_most_500_lines() {
    let mut long = Vec::new();
    for path in source_files() {
        let lines = fs::read_to_string(&path).expect("a source").lines().count();
        // Generated files are in the build directories of packages outside the workspace.
        let is_generated = path.strip_prefix(root()).expect("below the root").iter().any(|part| part == "target");
        if lines > 500 && !is_generated {
            long.push(format!("{}: {lines} lines", path.display()));
        }
    }
    assert!(long.is_empty(), "files of more than 500 lines: {long:#?}");
}

/// `tests/programs` runs the example.
#[test]
fn the_program_of_the_readme_is_an_example() {
    let read = |path: &str| fs::read_to_string(root().join(path)).expect("a file");
    let (readme, example) = (read("README.md"), read("crates/millpond/examples/word_count.rs"));
    let shown = readme.split("```rust,no_run\n").nth(1).and_then(|rest| rest.split("```").next());
    assert_eq!(shown, example.split_once("\n\n").map(|(_, program)| program));
}

#[test]
fn the_table_of_features_is_complete() {
    let read = |name: &str| fs::read_to_string(root().join("crates/millpond").join(name)).expect("a file");
    let (manifest, cells) = (read("Cargo.toml"), column(&read("features.md"), "feature"));
    let lines = manifest.lines().skip_while(|line| *line != "[features]").take_while(|line| !line.is_empty());
    let features: BTreeSet<&str> = lines.filter_map(|line| Some(line.split_once(" = [")?.0)).collect();
    assert_eq!(features, cells.iter().flat_map(|cell| code(cell)).chain(["default"]).collect());
}

#[test]
fn the_tests_that_documents_name_exist() {
    let mut tests = BTreeSet::new();
    for source in sources() {
        let lines: Vec<&str> = source.lines().map(str::trim).collect();
        for (at, _) in lines.iter().enumerate().filter(|(_, line)| **line == "#[test]") {
            let name = lines[at..].iter().find_map(|line| line.trim_start_matches("pub(crate) ").strip_prefix("fn "));
            tests.extend(name.and_then(|name| name.split('(').next()).map(str::to_owned));
        }
    }
    for path in files(&root().join("addons/python/tests"), "py") {
        let text = fs::read_to_string(path).expect("a test");
        tests.extend(text.split("def ").filter_map(|rest| Some(rest.split_once('(')?.0.to_owned())));
    }
    let mut named = 0;
    for Document { path, text } in documents() {
        for cell in ["tests", "tests in `addons/python/tests`"].into_iter().flat_map(|heading| column(&text, heading)) {
            let names = code(&cell);
            assert!(!names.is_empty(), "{}: a guarantee without a test: {cell}", path.display());
            for name in names {
                named += 1;
                assert!(tests.contains(name), "{}: there is no test `{name}`", path.display());
            }
        }
    }
    assert!(named > 20, "only {named} tests were found: is a table missing?");
}

#[test]
fn the_messages_that_documents_quote_stand_in_the_sources() {
    let is_test =
        |path: &PathBuf| path.strip_prefix(root()).expect("below the root").to_string_lossy().contains("tests");
    let paths = PRODUCT.iter().flat_map(|folder| files(&root().join(folder), "rs")).filter(|path| !is_test(path));
    let texts: Vec<String> = paths.map(|path| fs::read_to_string(path).expect("a source")).collect();
    let lines = texts.iter().flat_map(|text| text.lines().take_while(|line| *line != "mod tests {"));
    let lines: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
    // Join string literals that continue on the next line.
    let sources: String = lines.join("\n").split("\\\n").map(|part| part.trim_start()).collect();
    let mut quoted = 0;
    for Document { path, text } in documents() {
        for cell in ["message", "you see"].into_iter().flat_map(|heading| column(&text, heading)) {
            for message in code(&cell) {
                for part in message.split('…') {
                    let part = part.trim_matches(|c: char| !c.is_alphanumeric());
                    quoted += 1;
                    assert!(
                        sources.contains(part),
                        "{}: no source contains the message `{part}` ({message})",
                        path.display()
                    );
                }
            }
        }
    }
    assert!(quoted > 50, "only {quoted} parts of messages were found: is a table missing?");
}

/// Names in table columns with the heading `here`, in documents for newcomers, must be functions or types of Millpond.
#[test]
fn the_operators_that_documents_name_exist() {
    let sources = sources().join("\n");
    let after = |keyword: &'static str| {
        sources.split(keyword).skip(1).filter_map(|rest| rest.split(['<', '(', ' ', ':', '\n']).next())
    };
    let defined: BTreeSet<&str> =
        ["pub fn ", "pub struct ", "pub trait ", "    fn "].into_iter().flat_map(after).collect();
    let mut named = 0;
    for Document { path, text } in documents() {
        for cell in column(&text, "here") {
            for name in code(&cell) {
                let last = name.rsplit(['.', ':']).next().unwrap_or(name);
                named += 1;
                assert!(
                    defined.contains(last) || ["Arc", "clone"].contains(&last),
                    "{}: there is no `{name}`",
                    path.display()
                );
            }
        }
    }
    assert!(named > 80, "only {named} names were found: is a table missing?");
}

/// Returns the words that look like an abbreviated or a full commit hash. Readers do not see the targets of links.
fn commit_hashes(text: &str) -> Vec<&str> {
    let mut parts = text.split("](");
    let first = parts.next();
    let shown = first.into_iter().chain(parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest)));
    shown
        .flat_map(|part| part.split(|c: char| !c.is_alphanumeric() && c != '_'))
        .filter(|word| matches!(word.len(), 7..=12 | 40) && word.chars().all(|c| c.is_ascii_hexdigit()))
        .filter(|word| word.contains(char::is_numeric) && word.contains(char::is_lowercase))
        .collect()
}

#[test]
fn only_the_page_for_upgrades_names_commits() {
    assert_eq!(commit_hashes("[a release](a.md#from-581ced1) defaced 1000000 rows of `fdf0251`"), ["fdf0251"]);
    let mut found = Vec::new();
    for Document { path, text } in documents() {
        let Ok(page) = path.strip_prefix(root().join("docs")).map(Path::to_string_lossy) else { continue };
        if page != "run/upgrade.md" {
            found.extend(commit_hashes(&text).iter().map(|hash| format!("{page}: {hash}")));
        }
    }
    assert!(found.is_empty(), "link to a section of run/upgrade.md instead: {found:#?}");
}

/// Returns the anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn links_between_documents_lead_somewhere() {
    for Document { path, text } in documents() {
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.starts_with("http") {
                continue;
            }
            let (file, place) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            assert!(target.exists(), "{}: the target of {link} does not exist", path.display());
            if !place.is_empty() {
                let text = fs::read_to_string(&target).expect("a document");
                let mut headings = text.lines().filter(|line| line.starts_with('#'));
                let found = headings.any(|line| anchor(line.trim_start_matches('#')) == place);
                assert!(found, "{}: {link} does not match any heading", path.display());
            }
        }
    }
}
