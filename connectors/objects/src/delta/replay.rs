//! What the names and the commits of a log mean, without any request.
//!
//! A commit has at most 1 GiB, like every object that is read whole, and `serde_json` limits an action to 128 levels.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde_json::Value;

pub(super) const LOG: &str = "_delta_log";

/// The actions that count at a version. They are kept as JSON, because a checkpoint must repeat those of other programs.
#[derive(Debug, Default, PartialEq)]
pub(super) struct State {
    /// Whether `added` and `removed` are filled. A writer that only appends does not need them.
    pub(super) has_files: bool,
    pub(super) protocol: Value,
    pub(super) metadata: Value,
    pub(super) transactions: BTreeMap<String, Value>,
    /// By decoded path.
    pub(super) added: BTreeMap<String, Value>,
    /// Only those after the checkpoint, because a week of them can be larger than the memory.
    pub(super) removed: BTreeMap<String, Value>,
}

impl State {
    pub(super) fn new(has_files: bool) -> Self {
        State { has_files, ..State::default() }
    }

    /// Returns `None` if the commit is malformed.
    pub(super) fn apply_commit(&mut self, content: &[u8]) -> Option<()> {
        for line in serde_json::Deserializer::from_slice(content).into_iter::<Value>() {
            let Ok(Value::Object(line)) = line else { return None };
            line.into_iter().for_each(|(kind, action)| self.apply(&kind, action));
        }
        Some(())
    }

    pub(super) fn apply(&mut self, kind: &str, action: Value) {
        let text = |key: &str| action[key].as_str().unwrap_or_default();
        let (into, out_of) = match kind {
            _ if !action.is_object() => return,
            "protocol" => return self.protocol = action,
            "metaData" => return self.metadata = action,
            "txn" => return drop(self.transactions.insert(text("appId").to_owned(), action)),
            "add" if self.has_files => (&mut self.added, &mut self.removed),
            "remove" if self.has_files => (&mut self.removed, &mut self.added),
            _ => return,
        };
        let path = decode_path(text("path"));
        out_of.remove(&path);
        into.insert(path, action);
    }
}

/// Returns the version of a file of the log, and the rest of its name.
pub(super) fn version_of(path: &str) -> Option<(u64, &str)> {
    let (version, rest) = path.strip_prefix(LOG)?.strip_prefix('/')?.split_once('.')?;
    Some((version.parse::<i64>().ok()?.try_into().ok()?, rest))
}

/// Returns version and files of the newest checkpoint that has all of its parts.
pub(super) fn newest_checkpoint(listed: &[String]) -> Option<(u64, Vec<&str>)> {
    let mut found = BTreeMap::<(u64, usize), Vec<&str>>::new();
    for path in listed {
        let Some((version, rest)) = version_of(path) else { continue };
        let parts = match rest.split('.').collect::<Vec<_>>()[..] {
            ["checkpoint", "parquet"] => 1,
            ["checkpoint", _, parts, "parquet"] => parts.parse().unwrap_or(0),
            _ => continue,
        };
        found.entry((version, parts)).or_default().push(path);
    }
    found.into_iter().rfind(|((_, parts), files)| files.len() == *parts).map(|((version, _), files)| (version, files))
}

pub(super) fn decode_path(uri: &str) -> String {
    percent_decode_str(uri).decode_utf8_lossy().into_owned()
}
