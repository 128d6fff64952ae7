//! Crates and folders import only downward, as docs/design.md says.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::{PRODUCT, files, root};

/// The folders of the engine, from the bottom. `lib.rs` and `simulation.rs` export what they have.
const ENGINE: [&str; 12] = [
    "threads",
    "compute",
    "graph",
    "operators",
    "protocol",
    "storage",
    "observe",
    "inspect",
    "runtime",
    "context",
    "cluster",
    "handles",
];

#[test]
fn the_modules_whose_rows_the_codec_knows_by_their_path_exist() {
    let names = std::fs::read_to_string(root().join("crates/values/src/codec/trace/names.rs")).expect("a source file");
    let line = names.lines().find(|line| line.starts_with("const OURS")).expect("the paths");
    let paths = Vec::from_iter(line.split('"').skip(1).step_by(2));
    assert!(!paths.is_empty(), "{line}");
    for path in paths {
        let (name, module) = path.strip_prefix("millpond_").and_then(|path| path.split_once("::")).expect("a path");
        let folder = |kind| root().join(kind).join(name).join("src").join(module.replace("::", "/"));
        assert!(
            PRODUCT.into_iter().any(|kind| folder(kind).is_dir()),
            "{path} has moved, so its rows are encoded slowly"
        );
    }
}

#[test]
fn each_folder_of_the_engine_imports_only_lower_ones() {
    let source = root().join("crates/engine/src");
    for path in files(&source, "rs") {
        let steps = Vec::from_iter(path.strip_prefix(&source).expect("below").iter().filter_map(|step| step.to_str()));
        let [folder, .., name] = steps[..] else { continue };
        let level = ENGINE.iter().position(|layer| *layer == folder).expect("a folder of the list");
        // A way through the root, or through one of its exports, would hide where an item is from.
        let to_root = "super::".repeat(steps.len() - usize::from(name == "mod.rs"));
        let text = std::fs::read_to_string(&path).expect("a source file");
        let code =
            text.lines().take_while(|line| *line != "mod tests {").filter(|line| !line.trim_start().starts_with("//"));
        for line in code {
            let is_lower = |rest: &str| ENGINE[..=level].iter().any(|layer| rest.starts_with(layer));
            assert!(
                line.split("crate::").skip(1).all(is_lower) && !line.contains(&to_root),
                "{}: {line}",
                path.display()
            );
        }
    }
}

#[test]
fn crates_depend_only_on_lower_ones() {
    let base = ["crates/values", "crates/connector", "crates/wal", "crates/state", "crates/console"];
    let may_use = |user: &str, used: &str| match (user.split('/').next(), user) {
        _ if base.contains(&user) => base.iter().take_while(|lower| **lower != user).any(|lower| *lower == used),
        (_, "crates/engine") => base.contains(&used),
        (Some("connectors"), _) => base[..3].contains(&used) || used.starts_with("connectors/"),
        (Some("crates"), _) => used.starts_with("crates/") || used.starts_with("connectors/"),
        (Some("addons"), _) => {
            used.starts_with("addons/")
                || ["crates/millpond", "crates/testkit", "crates/cli", "connectors/columns"].contains(&used)
        }
        _ => true,
    };
    let metadata = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .current_dir(root())
        .output();
    let metadata: Value = serde_json::from_slice(&metadata.expect("cargo").stdout).expect("JSON");
    let folder =
        |path: &Value| Some(Path::new(path.as_str()?).strip_prefix(root()).ok()?.to_str()?.replace("/Cargo.toml", ""));
    let mut checked = 0;
    for package in metadata["packages"].as_array().expect("packages") {
        let user = folder(&package["manifest_path"]).expect("a member");
        // `same-features` has no code.
        let needed = package["dependencies"]
            .as_array()
            .expect("a list")
            .iter()
            .filter(|used| used["kind"].is_null() && used["name"] != "millpond-same-features");
        for used in needed.filter_map(|used| folder(&used["path"])) {
            assert!(may_use(&user, &used), "{user} depends on {used}");
            checked += 1;
        }
    }
    assert!(checked > 50, "only {checked} dependencies were found");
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
    let paths =
        PRODUCT.iter().flat_map(|folder| ["rs", "py"].map(|ending| files(&root().join(folder), ending))).flatten();
    let below = |path: &Path| Some(path.strip_prefix(root()).ok()?.to_str()?.split_once('/')?.1.to_owned());
    let named = paths.map(|path| (below(&path).expect("in a crate"), path));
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
        "engine/src/protocol/",
        "engine/src/storage/",
        "files/src/file_source/driven.rs",
        "files/src/file_source/entry.rs",
        "files/src/file_source/ledger.rs",
        "files/src/file_source/mod.rs",
        "connector/src/receiver/intake.rs",
        "state/src/schema/",
    ];
    let open = ["engine/src/context/mod.rs", "engine/src/runtime/driver/start.rs"];
    let importers = todays_code().into_iter().filter(|(_, text)| text.contains("legacy::")).map(|(name, _)| name);
    let others = importers.filter(|name| !decoders.iter().chain(&open).any(|allowed| name.starts_with(allowed)));
    assert_eq!(Vec::from_iter(others), [""; 0]);
}

#[test]
fn no_public_item_is_hidden() {
    let hiding = todays_code().into_iter().filter(|(_, text)| text.contains("doc(hidden)")).map(|(name, _)| name);
    assert_eq!(Vec::from_iter(hiding), [""; 0]);
}
