//! Every operator and every public function of a connector is in an example: a Rust block in the documentation, which a doc test compiles.
//!
//! The sources are read line by line, which `rustfmt` makes possible: items begin in the first column, those of an `impl`
//! block after four spaces. The lint `unreachable_pub` guarantees that users can reach whatever is `pub`.

use std::fs;
use std::path::{Path, PathBuf};

use super::{files, root};

/// The folders of operators, whose public functions have an example each.
const OPERATORS: &[&str] = &["engine/src/stream", "engine/src/rdd"];
/// The crates of connectors, in which an example of the type, or of a function that belongs to it, may show a method.
const CONNECTORS: &[&str] = &["kafka", "local", "objects", "postgres", "receivers", "schemas"];

#[test]
fn every_operator_and_connector_has_an_example() {
    let functions = Vec::from_iter(OPERATORS.iter().flat_map(|path| functions_in(&root().join("crates").join(path))));
    assert!(functions.len() > 100, "only {} public functions in {OPERATORS:?}: were they found?", functions.len());
    let mut missing: Vec<String> = Vec::new();
    missing.extend(functions.into_iter().filter(|function| !function.has_example).map(|function| function.name));
    for name in CONNECTORS {
        let folder = root().join("crates").join(name).join("src");
        let sources = files(&folder, "rs").into_iter().map(|path| fs::read_to_string(path).expect("a source"));
        let examples: String = sources.map(|source| examples_in(&source)).collect();
        let functions = functions_in(&folder);
        assert!(!functions.is_empty(), "no public functions in {name}");
        let is_shown = |function: &Function| {
            let name = function.name.rsplit("::").next().unwrap_or_default();
            ["(", "::<"].iter().any(|end| examples.contains(&format!("{name}{end}")))
        };
        missing.extend(functions.into_iter().filter(|function| !is_shown(function)).map(|function| function.name));
    }
    assert!(missing.is_empty(), "{} public functions have no example:\n{}", missing.len(), missing.join("\n"));
}

/// Returns the public functions below a folder, without those of hidden modules.
fn functions_in(folder: &Path) -> Vec<Function> {
    let hidden = hidden_modules(folder);
    let is_shown = |path: &PathBuf| !hidden.iter().any(|module| path.with_extension("").starts_with(module));
    let sources = files(folder, "rs").into_iter().filter(is_shown);
    sources.flat_map(|path| public_functions(&fs::read_to_string(&path).expect("a source"))).collect()
}

/// Returns the code of all examples in a source.
fn examples_in(source: &str) -> String {
    let lines = source.lines().map(str::trim_start);
    let docs = lines.filter_map(|line| line.strip_prefix("///").or_else(|| line.strip_prefix("//!")));
    let mut is_code = false;
    let mut code = String::new();
    for line in docs {
        if line.trim_start().starts_with("```") {
            is_code = !is_code;
        } else if is_code {
            code += line;
            code.push('\n');
        }
    }
    code
}

/// The paths, without `.rs`, of modules under `#[doc(hidden)]`.
fn hidden_modules(folder: &Path) -> Vec<PathBuf> {
    let mut hidden = Vec::new();
    for path in files(folder, "rs") {
        let text = fs::read_to_string(&path).expect("a source");
        let lines: Vec<&str> = text.lines().collect();
        let declared = lines.windows(2).filter(|pair| pair[0] == "#[doc(hidden)]");
        let names = declared.filter_map(|pair| pair[1].strip_prefix("pub mod ")?.strip_suffix(';'));
        hidden.extend(names.map(|name| path.with_file_name(name)));
    }
    hidden
}

#[derive(Debug, PartialEq)]
struct Function {
    /// With the type of a method: `DStream::map`.
    name: String,
    has_example: bool,
}

/// Finds the public functions of a file, and the public methods in its `impl` blocks.
fn public_functions(text: &str) -> Vec<Function> {
    let mut found = Vec::new();
    // The type whose methods the current lines define. Trait implementations have no `pub`.
    let mut owner = "";
    let mut above = Above::default();
    for line in text.lines() {
        if line.starts_with("impl") {
            owner = type_of(line);
        }
        let (item, owner) = line.strip_prefix("    ").map_or((line, ""), |item| (item, owner));
        if let Some(name) = public_function(item).filter(|_| !above.is_hidden) {
            let name = if owner.is_empty() { name.to_owned() } else { format!("{owner}::{name}") };
            found.push(Function { name, has_example: above.has_example });
        }
        above.read(item);
    }
    found
}

/// The documentation and attributes above an item.
#[derive(Default)]
struct Above {
    has_example: bool,
    is_hidden: bool,
    in_block: bool,
}

impl Above {
    fn read(&mut self, line: &str) {
        if let Some(text) = line.strip_prefix("///") {
            if let Some(kind) = text.trim().strip_prefix("```") {
                self.in_block = !self.in_block;
                // A block of another kind is not compiled, or shows what must not compile.
                self.has_example |= self.in_block && ["", "no_run", "should_panic"].contains(&kind);
            }
        } else if line == "#[doc(hidden)]" {
            self.is_hidden = true;
        } else if !line.starts_with("#[") {
            *self = Above::default();
        }
    }
}

/// The name of the function that begins in this line, if it is public.
pub(super) fn public_function(line: &str) -> Option<&str> {
    let mut words =
        line.strip_prefix("pub ")?.split(' ').skip_while(|word| ["const", "async", "unsafe"].contains(word));
    (words.next()? == "fn").then(|| words.next()?.split(['(', '<']).next()).flatten()
}

/// The type in the first line of an `impl` block: `DStream` for `impl<'g, T: Send + 'static> DStream<'g, T> {`.
pub(super) fn type_of(line: &str) -> &str {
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

#[test]
fn the_examples_of_a_source_are_found() {
    let source = "
/// Does it.
///
/// ```
/// does_it();
/// ```
pub fn does_it() {}

impl<'g, F: Fn(u64) -> u64> Stream<'g, F> {
    /// Does not compile.
    /// ```compile_fail
    /// stream.first();
    /// ```
    pub fn first(&self) {}
    #[doc(hidden)]
    pub fn second(&self) {}
    /// ```
    /// # use a::b;
    /// ```
    #[must_use]
    pub const fn third<T>(&self) {}
    fn fourth(&self) {}
    pub(crate) fn fifth(&self) {}
}
";
    let found = public_functions(source);
    let found: Vec<_> = found.iter().map(|function| (&*function.name, function.has_example)).collect();
    assert_eq!(found, [("does_it", true), ("Stream::first", false), ("Stream::third", true)]);
}
