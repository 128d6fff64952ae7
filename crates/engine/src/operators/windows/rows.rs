//! The rows in which a window stores its panes. See "Keys and values in RocksDB" in crates/state/FORMAT.md.

use serde::{Deserialize, Serialize};

/// A row of a window's panes. Its serde name is unique, because schemas identify types by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "millpond window row")]
pub(crate) enum Row<T> {
    List(List),
    /// Without chunks, it also takes the place of a chunk that was unreadable.
    Pane {
        chunks: u32,
        next: Option<u64>,
    },
    Chunk(Vec<T>),
}

/// The list of panes of a partition, by batch time in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "millpond window list")]
pub(crate) struct List {
    pub(crate) oldest: Option<u64>,
    pub(crate) newest: Option<u64>,
    /// The first pane that has not been part of a window yet.
    pub(crate) entering: Option<u64>,
    /// For windows without an inverse: the newest pane at the last turn. With one: 1 if keys have lost their values.
    pub(crate) turned: u64,
}
