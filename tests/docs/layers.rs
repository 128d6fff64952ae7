//! The folders of the engine and of the values import only downward, as docs/design.md says.

use crate::{files, root};

const FROM_THE_TOP: [&str; 7] = ["cluster", "context", "driver", "task", "parts", "stored", "base"];

#[test]
fn no_layer_of_the_engine_imports_a_higher_one() {
    for (depth, layer) in FROM_THE_TOP.iter().enumerate() {
        for path in files(&root().join("crates/engine/src/engine").join(layer), "rs") {
            let text = std::fs::read_to_string(&path).expect("a source file");
            let imports =
                |higher: &&&str| ["engine", "super"].iter().any(|from| text.contains(&format!("{from}::{higher}::")));
            assert_eq!(FROM_THE_TOP[..depth].iter().find(imports), None, "{}", path.display());
        }
    }
}

#[test]
fn the_folders_of_the_values_have_no_cycle() {
    let from_the_top = ["cells", "json", "recorded", "codec", "datum", "walk"];
    for (depth, layer) in from_the_top.iter().enumerate() {
        let sources = files(&root().join("crates/values/src").join(layer), "rs");
        for path in sources.iter().filter(|path| !path.ends_with("tests.rs")) {
            let text = std::fs::read_to_string(path).expect("a source file");
            let imports = |higher: &&&str| text.contains(&format!("crate::{higher}"));
            assert_eq!(from_the_top[..depth].iter().find(imports), None, "{}", path.display());
        }
    }
}

/// Returns the source files of the product that are outside of `legacy` folders and tests, each with its text.
fn todays_code() -> Vec<(String, String)> {
    let crates = root().join("crates");
    let paths = files(&crates, "rs").into_iter().chain(files(&crates, "py"));
    let named = paths.map(|path| (path.strip_prefix(&crates).expect("below crates").display().to_string(), path));
    named
        .filter(|(name, _)| name.contains("/src/") || name.starts_with("python/python/"))
        .filter(|(name, _)| !name.contains("/legacy/") && !name.contains("tests"))
        .map(|(name, path)| (name, std::fs::read_to_string(path).expect("a source file")))
        .collect()
}

#[test]
fn only_legacy_folders_name_a_release() {
    for (name, text) in todays_code() {
        let release = ["581ced1", "fdf0251", "72b0c91", "d796706"].into_iter().find(|commit| text.contains(commit));
        assert_eq!(release, None, "{name}");
    }
}

/// Other code gets what a decoder has found as the named fields of `Legacy` and `Inherited`.
#[test]
fn only_decoders_and_open_import_legacy_folders() {
    let decoders = [
        "connector/src/lib.rs",
        "connector/src/log/",
        "connector/src/source/decode.rs",
        "engine/src/engine/base/",
        "engine/src/engine/stored/",
        "local/src/file_source/entry.rs",
        "local/src/file_source/ledger.rs",
        "local/src/file_source/mod.rs",
        "local/src/receiver/intake.rs",
        "state/src/schema/",
    ];
    let open = ["engine/src/engine/context/mod.rs", "engine/src/engine/driver/start.rs", "engine/src/orders.rs"];
    let importers = todays_code().into_iter().filter(|(_, text)| text.contains("legacy::")).map(|(name, _)| name);
    let others = importers.filter(|name| !decoders.iter().chain(&open).any(|allowed| name.starts_with(allowed)));
    assert_eq!(Vec::from_iter(others), [""; 0]);
}
