//! Finds stateful operators, sources and sinks in the sources of the library, and requires fixtures for them.
//!
//! For one that is newer than the last release, commit it with a scenario, and run `scripts/fixtures HEAD PART TEST`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use millpond_upgrade::{Ending, fixtures, sets};
use regex::Regex;

use crate::stored::entries;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("a valid pattern")
}

/// Returns the Rust files below a path, without comments and unit tests.
fn sources(path: &Path) -> Vec<(PathBuf, String)> {
    if path.is_dir() {
        return entries(path).iter().flat_map(|entry| sources(entry)).collect();
    }
    if path.extension().is_none_or(|ending| ending != "rs") {
        return Vec::new();
    }
    let text = fs::read_to_string(path).expect("a source file");
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    vec![(path.to_owned(), lines.filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n"))]
}

struct Function {
    /// Tells operators of the same name apart, such as `event::`.
    prefix: &'static str,
    name: String,
    is_public: bool,
    signature: String,
    body: String,
}

/// Splits code that rustfmt has formatted into its functions.
fn functions(prefix: &'static str, text: &str) -> Vec<Function> {
    let (mut found, mut extends_streams, mut lines) = (Vec::new(), false, text.lines());
    while let Some(line) = lines.next() {
        if line.starts_with("impl") || line == "}" {
            extends_streams = line.contains(" for DStream<") || line.contains(" for EventStream<");
        }
        let Some((before, rest)) = line.split_once("fn ") else { continue };
        let (mut signature, visibility) = (rest.to_owned(), before.trim_start());
        while !signature.ends_with(['{', '}', ';']) {
            signature += lines.next().expect("the end of a signature");
        }
        if signature.ends_with('{') {
            let end = " ".repeat(before.len() - visibility.len()) + "}";
            let body = lines.by_ref().take_while(|line| *line != end).map(str::trim).collect();
            let name = rest.split(['(', '<']).next().expect("a name").to_owned();
            found.push(Function { prefix, name, is_public: visibility == "pub " || extends_streams, signature, body });
        }
    }
    found
}

/// Returns the public functions that take a name for a stream, or that create or configure state, also through others.
fn stateful_operators(functions: &[Function]) -> BTreeSet<String> {
    let is_named = regex(r"name: &str.*-> .*(<'g|Accumulator)|-> Windowed<");
    let has_state = regex(r"\.add_operator\(|self\.operator\.as_ref|&self\.operator\b|graph\.readable\(");
    let builds_graph = |function: &&Function| {
        function.signature.contains("'g")
            || has_state.is_match(&function.body)
            || is_named.is_match(&function.signature)
    };
    let (mut stateful, mut others): (Vec<_>, Vec<_>) = functions
        .iter()
        .filter(builds_graph)
        .partition(|function| is_named.is_match(&function.signature) || has_state.is_match(&function.body));
    let mut operators = BTreeSet::new();
    while let Some(Function { prefix, name, is_public, signature, .. }) = stateful.pop() {
        operators.extend(is_public.then(|| format!("{prefix}{name}")));
        // The name of the state tells a window's `reduce` from that of an iterator, and a table's `join` from that of texts.
        let argument = if *is_public && signature.contains("name: &str") { r#"("\w|&|name)"# } else { "" };
        let call = regex(&format!(r"(?-u)\b{name}(::<[\w, ]*>)?\({argument}"));
        stateful.extend(others.extract_if(.., |function| call.is_match(&function.body)));
    }
    operators
}

/// Returns the public types in some code that implement one of the traits.
fn implementers(code: &str, traits: &str) -> Vec<String> {
    let pattern = regex(&format!(r"^impl.* (?:{traits})(?:<.*>)?\s+for (\w+)"));
    let found = code.lines().filter(|line| line.starts_with("impl")).filter_map(|line| pattern.captures(line));
    found.map(|found| found[1].to_owned()).filter(|name| code.contains(&format!("pub struct {name}"))).collect()
}

fn operators() -> BTreeSet<String> {
    let (mut all, mut algorithms) = (Vec::new(), Vec::new());
    for (folder, prefix) in [
        ("crates/engine/src/graph", ""),
        ("crates/engine/src/operators", ""),
        ("addons/graph/src", "graph::"),
        ("addons/ml/src", "ml::"),
        ("addons/onnx/src", "onnx::"),
    ] {
        for (path, text) in sources(&root().join(folder)) {
            let is_event_time = path.parent().is_some_and(|folder| folder.ends_with("event_time"));
            all.extend(functions(if is_event_time { "event::" } else { prefix }, &text));
            algorithms
                .extend(implementers(&text, "Learner|Detector|Sketch").iter().map(|name| format!("{prefix}{name}")));
        }
    }
    // `map_with_state` only calls this one, so its fixtures cover both.
    stateful_operators(&all).into_iter().filter(|name| name != "map_with_state_in").chain(algorithms).collect()
}

/// Returns the connectors in the crates that `millpond` depends on.
fn connectors() -> BTreeSet<String> {
    let manifest = fs::read_to_string(root().join("crates/millpond/Cargo.toml")).expect("a manifest");
    let dependencies = manifest.split("\n[").find(|table| table.starts_with("dependencies]")).expect("dependencies");
    let crates = dependencies.lines().filter_map(|line| line.strip_prefix("millpond-")?.split([' ', '.']).next());
    let files = crates
        .flat_map(|name| ["crates", "connectors"].map(|folder| root().join(folder).join(name).join("src")))
        .flat_map(|path| sources(&path));
    // What an implementation in memory holds ends with its process, so no later build can meet it.
    let code: String = files.filter(|(path, _)| !path.ends_with("memory.rs")).map(|(_, text)| text + "\n").collect();
    let tables = code.lines().filter_map(|line| line.strip_prefix("pub type ")?.split_once("<T> = TableSink<"));
    let others = implementers(&code, "Source|Sink|Receiver|PartitionedLog|Relay|FileStore");
    tables.map(|(name, _)| name.to_owned()).chain(others).collect()
}

/// Returns the names of a commit's fixtures with one ending, and what each covers.
fn covered(commit: &str, ending: Ending) -> Vec<(String, String)> {
    let read = |path: PathBuf| {
        let name = path.file_name()?.to_str()?.strip_suffix(&format!("-{ending}.covers"))?.to_owned();
        assert!(path.with_extension("tar.gz").exists(), "the fixture of {} is gone", path.display());
        Some((name, fs::read_to_string(path).expect("a list")))
    };
    entries(&fixtures().join(commit)).into_iter().filter_map(read).collect()
}

#[test]
fn every_stateful_operator_source_and_sink_has_a_killed_and_a_stopped_fixture() {
    let required = &operators() | &connectors();
    for known in [
        "as_table",
        "timeout",
        "event::session",
        "graph::components",
        "ml::model",
        "ml::Loda",
        "DeltaSink",
        "KafkaSource",
    ] {
        assert!(required.contains(known), "the search no longer finds {known}, only {required:?}");
    }
    for ending in [Ending::Killed, Ending::Stopped] {
        let lists: String = sets().iter().flat_map(|commit| covered(commit, ending)).map(|(_, list)| list).collect();
        let missing: Vec<_> = required.iter().filter(|name| !lists.lines().any(|line| line == *name)).collect();
        assert!(
            missing.is_empty(),
            "no {ending} fixture covers {missing:?}. Add a scenario to tests/upgrade, commit it, and run `scripts/fixtures HEAD PART TEST`"
        );
    }
}

#[test]
fn a_test_continues_every_fixture() {
    let files = ["tests/upgrade", "addons/sql/tests/sql/upgrade.rs", "addons/sql/tests/sql/view_upgrade.rs"]
        .map(|path| sources(&root().join(path)));
    let code: String = files.into_iter().flatten().map(|(_, text)| text).collect();
    for commit in sets() {
        for (name, _) in [Ending::Killed, Ending::Stopped].into_iter().flat_map(|ending| covered(&commit, ending)) {
            assert!(
                code.contains(&format!("\"{name}\"")),
                "no scenario has the name of the fixture {name} of {commit}"
            );
        }
    }
}

#[test]
fn an_operator_without_a_name_is_found_through_the_functions_that_it_calls() {
    let code = "
fn totals(stream: DStream<'g, u8>) {
    stream.graph.add_operator(state);
}
pub fn distinct(stream: DStream<'g, u8>) {
    totals(stream)
}
pub fn double(stream: DStream<'g, u8>) {
    stream.map(twice)
}";
    assert_eq!(stateful_operators(&functions("", code)), ["distinct".to_owned()].into());
}

#[test]
fn the_last_release_has_a_set_of_fixtures() {
    let released = fs::read_to_string(root().join("RELEASED")).expect("the commit of the last release")[..7].to_owned();
    assert!(sets().contains(&released), "the release has no fixtures; run `scripts/fixtures {released}`");
    for ending in [Ending::Killed, Ending::Stopped] {
        let names = |commit| covered(commit, ending).into_iter().map(|(name, _)| name).collect::<BTreeSet<_>>();
        // These commits have whole sets, and no release removes a feature.
        let missing = &(&names("72b0c91") | &names("d796706")) - &names(&released);
        assert!(missing.is_empty(), "the release lacks the {ending} {missing:?}; run `scripts/fixtures {released}`");
    }
}
