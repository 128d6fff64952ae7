//! Delta's protocol, schema and paths.

#[path = "../../../../../connectors/objects/src/delta/actions.rs"]
mod actions;
#[path = "../../../../../connectors/objects/src/delta/interval.rs"]
mod interval;
#[path = "../../../../../connectors/objects/src/delta/paths.rs"]
mod paths;
#[path = "../../../../../connectors/objects/src/delta/plan.rs"]
mod plan;
#[path = "../../../../../connectors/objects/src/delta/protocol.rs"]
mod protocol;
#[path = "../../../../../connectors/objects/src/delta/replay.rs"]
mod replay;

use serde_json::Value;

use super::{PLAN_LIMIT_BYTES, input};
use crate::check::within;
use crate::table::schema::elements;

pub(super) fn run(bytes: &[u8]) {
    let Some(document) = input::document(bytes) else { return };
    let (definition, shape) = input::program(&document);
    let mut state = replay::State::new(true);
    ["protocol", "metaData"].into_iter().for_each(|kind| state.apply(kind, document[kind].clone()));
    if let Some(schema) = state.metadata.get_mut("schemaString").filter(|schema| !schema.is_string()) {
        *schema = schema.to_string().into();
    }
    let table = state.protocol.is_object().then_some(&state);
    let Some((layout, changes)) = within(PLAN_LIMIT_BYTES, bytes, |_| plan::plan(table, &definition, &shape)) else {
        return;
    };
    for change in changes {
        state.apply_commit(change.to_string().as_bytes()).expect("the sink reads its commit");
    }
    let again = plan::plan(Some(&state), &definition, &shape).expect("the sink accepts the table that it has changed");
    assert_eq!(again, (layout.clone(), Vec::new()));
    let names = Vec::from_iter(layout.partition_by.iter().map(|(at, _)| layout.fields[*at].name().as_str()));
    assert_eq!(elements(&state.metadata["partitionColumns"]), names);

    for mut file in input::files(&layout, document["text"].as_str().unwrap_or_default()) {
        file.path = paths::data_file(&state.metadata, &layout, &file.partition).expect("it needs only a number");
        let parts = Vec::from_iter(file.path.split('/'));
        assert_eq!(parts.len(), names.len() + 1);
        assert!(parts.iter().all(|part| (3..=255).contains(&part.len())), "{parts:?}");
        assert!(paths::file_name(paths::family(&file.path)).starts_with(&paths::own_prefix(&state.metadata)));
        let values: Value = actions::partition_values(&layout, &file.partition).collect();
        state.apply("add", actions::add(&file, &values, true)["add"].take());
        assert!(state.added.contains_key(&file.path), "a cleanup would delete {}", file.path);
    }
}
