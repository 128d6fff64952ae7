//! What the names and the commits of a log mean, without any request.
//!
//! A commit has at most 1 GiB, like every object that is read whole, and `serde_json` limits an action to 128 levels.

use std::collections::BTreeMap;

use millpond_columns::vectors;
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
    pub(super) domains: BTreeMap<String, Value>,
    /// By decoded path.
    pub(super) added: BTreeMap<String, Value>,
    /// By [`file_id`]. Only those after the checkpoint, because a week of them can be larger than the memory.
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
        match kind {
            _ if !action.is_object() => {}
            "protocol" => self.protocol = action,
            "metaData" => self.metadata = action,
            "txn" => drop(self.transactions.insert(text("appId").to_owned(), action)),
            "domainMetadata" if action["removed"] == true => drop(self.domains.remove(text("domain"))),
            "domainMetadata" => drop(self.domains.insert(text("domain").to_owned(), action)),
            "add" if self.has_files => {
                self.removed.remove(&file_id(&action));
                self.added.insert(decode_path(text("path")), action);
            }
            "remove" if self.has_files => {
                // The same commit may have added the file again, with another vector.
                if self.has(&action) {
                    self.added.remove(&decode_path(text("path")));
                }
                self.removed.insert(file_id(&action), action);
            }
            _ => {}
        }
    }

    /// Returns whether the file of an action is in the table, with the same deletion vector.
    pub(super) fn has(&self, action: &Value) -> bool {
        let added = self.added.get(&decode_path(action["path"].as_str().unwrap_or_default()));
        added.is_some_and(|add| vectors::id_of(&add["deletionVector"]) == vectors::id_of(&action["deletionVector"]))
    }
}

/// Returns what identifies the file of an action: its path and its deletion vector.
pub(super) fn file_id(action: &Value) -> String {
    decode_path(action["path"].as_str().unwrap_or_default()) + &vectors::id_of(&action["deletionVector"])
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
