//! `docs/settings.md` has every setting, and none that does not exist: each public method that takes `self` and returns `Self`.
//!
//! A table of the page is headed by the type whose methods its first column names.

use std::collections::BTreeSet;
use std::fs;

use super::{code, column, files, root};

/// Types with a table of their own, and the crate that defines their methods.
const TYPES: &[(&str, &str)] = &[
    ("Builder", "crates/engine"),
    ("Watermarks", "crates/engine"),
    ("KafkaSource", "connectors/kafka"),
    ("KafkaSink", "connectors/kafka"),
    ("FileSource", "connectors/files"),
    ("TableSink", "connectors/objects"),
    ("ReceiverSource", "crates/connector"),
    ("PostgresSink", "connectors/postgres"),
    ("PostgresSource", "connectors/postgres"),
    ("Cluster", "crates/millpond"),
];

/// Returns the settings of a type in a source: its public methods that take `self` and return `Self`.
fn settings(source: &str, wanted: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut owner = "";
    let lines: Vec<&str> = source.lines().collect();
    for (at, line) in lines.iter().enumerate() {
        if line.starts_with("impl") {
            // The methods of `extend` are no settings.
            owner = if lines[at - 1].starts_with("#[easy_ext") { "" } else { type_of(line) };
        }
        let Some(item) = line.strip_prefix("    ") else { continue };
        if let Some(name) = public_function(item).filter(|_| owner == wanted)
            && is_setting(&signature(&lines[at..]))
        {
            found.insert(name.to_owned());
        }
    }
    found
}

/// Returns the signature that begins in the first line, in one line. `rustfmt` divides long ones.
fn signature(lines: &[&str]) -> String {
    let end = lines.iter().position(|line| line.ends_with('{')).unwrap_or_default();
    lines[..=end].iter().map(|line| line.trim()).collect::<Vec<_>>().join(" ")
}

/// The name of the function that begins in this line, if it is public.
fn public_function(line: &str) -> Option<&str> {
    let mut words =
        line.strip_prefix("pub ")?.split(' ').skip_while(|word| ["const", "async", "unsafe"].contains(word));
    (words.next()? == "fn").then(|| words.next()?.split(['(', '<']).next()).flatten()
}

/// The type in the first line of an `impl` block: `DStream` for `impl<'g, T: Send + 'static> DStream<'g, T> {`.
fn type_of(line: &str) -> &str {
    let rest = line.trim_start_matches("impl");
    let mut depth = 0;
    let mut previous = ' ';
    let after_generics = rest.find(|c: char| {
        match c {
            '<' => depth += 1,
            '>' if previous != '-' => depth -= 1,
            _ => {}
        }
        previous = c;
        depth == 0 && c == ' '
    });
    let name = after_generics.map_or("", |at| &rest[at + 1..]);
    name.split(['<', ' ']).next().unwrap_or(name)
}

fn is_setting(signature: &str) -> bool {
    let signature = signature.split(" where ").next().unwrap_or_default();
    let takes_self = ["(self", "(mut self", "( self", "( mut self"].iter().any(|start| signature.contains(start));
    let returned = signature.rsplit("-> ").next().unwrap_or_default();
    takes_self && returned.trim_end_matches('{').trim_end() == "Self"
}

#[test]
fn the_page_of_settings_is_complete() {
    let page = fs::read_to_string(root().join("docs/settings.md")).expect("the page");
    for (name, folder) in TYPES {
        let sources = files(&root().join(folder).join("src"), "rs");
        let sources = sources.into_iter().map(|path| fs::read_to_string(path).expect("a source"));
        let exist: BTreeSet<String> = sources.flat_map(|source| settings(&source, name)).collect();
        assert!(!exist.is_empty(), "no settings of {name} in {folder}: were they found?");
        let cells = column(&page, &format!("`{name}`"));
        let listed: BTreeSet<String> = cells.iter().flat_map(|cell| code(cell)).map(str::to_owned).collect();
        let missing: Vec<&String> = exist.difference(&listed).collect();
        assert!(missing.is_empty(), "docs/settings.md lacks settings of {name}: {missing:?}");
        let unknown: Vec<&String> = listed.difference(&exist).collect();
        assert!(unknown.is_empty(), "docs/settings.md names settings that {name} does not have: {unknown:?}");
    }
}

#[test]
fn the_settings_in_a_source_are_found() {
    let source = "
impl<D> Source<D> {
    /// Creates it.
    pub fn new() -> Self {
    }
    pub fn limit(mut self, count: u64) -> Self {
    }
}
#[easy_ext::ext(SourceKinds)]
impl<D> Source<D> {
    pub fn kind(self) -> Self {
    }
}
impl<D> Source<D> {
    pub fn filter(
        mut self,
        accepts: impl Fn(&str) -> bool + 'static,
    ) -> Self {
    }
    pub fn decode<F>(self, function: F) -> Source<F>
    where
        F: Fn() -> Self,
    {
    }
    pub fn metrics(&self) -> Metrics {
    }
    pub(crate) fn own(self) -> Self {
    }
}
impl Sink {
    pub fn other(self) -> Self {
    }
}
";
    assert_eq!(settings(source, "Source"), BTreeSet::from(["filter".to_owned(), "limit".to_owned()]));
}
