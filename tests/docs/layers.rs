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
