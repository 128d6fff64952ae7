//! The folders of the engine import only downward, as docs/design.md says.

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
