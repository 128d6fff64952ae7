//! Reads the source files, and checks that user code is called only through the guard.

use std::path::{Path, PathBuf};

use millpond_connector::guard::Place;

/// Returns the sources of the crates that run a pipeline by path, without comments and tests.
fn engine() -> Vec<(String, String)> {
    fn collect(directory: &Path, found: &mut Vec<PathBuf>) {
        for entry in std::fs::read_dir(directory).expect("a directory of sources") {
            let path = entry.expect("an entry").path();
            match path.is_dir() {
                true => collect(&path, found),
                false => found.push(path),
            }
        }
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut paths = Vec::new();
    for name in [
        "crates/values",
        "crates/connector",
        "crates/wal",
        "crates/state",
        "crates/engine",
        "connectors/files",
        "connectors/kafka",
    ] {
        collect(&root.join(name).join("src"), &mut paths);
    }
    let source = |path: PathBuf| {
        let text = std::fs::read_to_string(&path).expect("a source");
        let code = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        let code: Vec<&str> = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        (
            PathBuf::from_iter(path.strip_prefix(&root).expect("below").iter().skip(1)).display().to_string(),
            code.join("\n"),
        )
    };
    paths.into_iter().map(source).filter(|(path, _)| !path.contains("tests")).collect()
}

/// Panics may only be caught by the guard.
#[test]
fn panics_are_caught_by_the_guard_alone() {
    let catches = engine().into_iter().filter(|(_, code)| code.contains("catch_unwind"));
    let mut paths: Vec<String> = catches.map(|(path, _)| path).collect();
    paths.sort();
    assert_eq!(paths, ["values/src/guard.rs"]);
}

/// User code that the engine stores can only be called through the guard.
///
/// Checks that fields with a trait object of a user trait are of type `UserCode`. Also checks public functions that
/// store a closure, except in the parts of the engine that are listed here with the places that call it. Whether those
/// really use the guard is checked by the test above. Fields of a generic type are not checked.
#[test]
fn what_is_kept_of_the_program_stands_behind_the_guard() {
    let kept: [(&str, &[Place]); 18] = [
        ("engine/src/context/live_state/collection.rs", &[Place::ReadState]),
        ("engine/src/handles/state.rs", &[Place::ReadState]),
        ("engine/src/cluster/state.rs", &[Place::ReadState]),
        ("engine/src/operators/calls", &[Place::Output]),
        ("engine/src/compute/rdd", &[Place::Task]),
        ("engine/src/operators", &[Place::Task, Place::Output, Place::OpenState]),
        ("engine/src/graph/key_types.rs", &[Place::OpenState]),
        ("files/src", &[Place::Task, Place::FileFilter]),
        ("connector/src/receiver", &[Place::Task]),
        // The engine's own code, which it passes to sources.
        ("connector/src/source", &[]),
        // Called by `open`, on the program's own thread.
        ("engine/src/protocol/pacing/rate", &[]),
        // Called by the console on the threads of its connections. It answers a panic with 500.
        ("engine/src/context/builder.rs", &[]),
        // Called by `open`, and by the threads that open tasks of a cluster, which catch panics.
        ("engine/src/cluster/open.rs", &[]),
        ("engine/src/handles/start.rs", &[]),
        // Called through `guard::caught` in `tokens`, where a panic counts as an error of the function.
        ("kafka/src/connection.rs", &[]),
        ("kafka/src/source", &[Place::Task]),
        ("kafka/src/decode.rs", &[Place::Task]),
        ("state/src/spec.rs", &[Place::OpenState]),
    ];
    let traits = ["dyn Source<", "dyn Sink>", "dyn Receiver", "dyn StreamingListener", "dyn RateEstimator>"];
    for (path, code) in engine() {
        let is_field = |line: &&str| {
            let name = line.trim_start().trim_start_matches("pub(crate) ").split(": ").next().unwrap_or_default();
            line.ends_with(',') && !name.is_empty() && name.chars().all(|c| c.is_ascii_lowercase() || c == '_')
        };
        for line in code.lines().filter(is_field) {
            // A source within a source, whose own methods are called through the guard.
            let is_nested = path == "connector/src/receiver/through.rs" && line.contains("reader: ");
            let is_guarded = is_nested || line.contains("UserCode<") || line.contains("Fn(");
            assert!(is_guarded || !traits.iter().any(|name| line.contains(name)), "{path}: not UserCode: {line}");
        }
        for function in code.split("pub fn ").skip(1) {
            let signature = function.split(" {\n").next().unwrap_or_default();
            let keeps =
                ["Fn(", "FnMut("].iter().any(|closure| signature.contains(closure)) && signature.contains("'static");
            let is_listed = kept.iter().any(|(part, _)| path.starts_with(part));
            let name = signature.split(['(', '<']).next().unwrap_or_default();
            assert!(!keeps || is_listed, "{path}: `{name}` keeps a function. Which place of the guard calls it?");
        }
    }
}
