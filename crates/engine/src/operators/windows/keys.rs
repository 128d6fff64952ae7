//! Shared by both kinds of keyed windows: looking up the keys of panes, and producing the output of every key.

use std::collections::HashSet;

use millpond_connector::codec;
use millpond_state::hash;
use millpond_state::{KeyBlock, Partition, Slot, prefetch_key};

use super::panes::{Pane, Panes};
use crate::compute::exec::Task;
use crate::compute::rdd::{CombineTable, Key, Out, Value, encoded};
use millpond_connector::error::Result;
use millpond_connector::source::{chunk, chunk_len};

/// Looks up the keys of `records` and appends their slots in order. Keys that are not in memory must be loaded
/// afterwards.
pub(super) fn look_up<K: Key, V, S: Value>(
    state: &mut Partition<S>,
    records: &[(K, V)],
    slots: &mut Vec<Slot>,
) -> Result<()> {
    let (mut block, codec) = (KeyBlock::default(), *state.key_codec());
    slots.reserve(records.len());
    for together in records.chunks(KeyBlock::KEYS) {
        for (key, _) in together {
            prefetch_key(key);
        }
        for (key, _) in together {
            block.push_with(&codec, hash::hash_with(&codec, key)?, key)?;
        }
        state.slots(&mut block, slots);
    }
    Ok(())
}

/// Combines the values of each key, in the order of the panes. Each pane has at most one value per key.
pub(super) fn fold_panes<T: Value, K: Key + Clone, C>(
    panes: &mut Panes<T>,
    of: &[Pane],
    split: impl Fn(&T) -> (&K, C),
    fold: impl Fn(C, C) -> C,
) -> Result<Vec<(K, C)>> {
    let mut folded = Vec::new();
    if let [pane] = of {
        panes.read(pane, |records| {
            folded.reserve(records.len());
            for record in records {
                let (key, value) = split(record);
                folded.push((key.clone(), value));
            }
            Ok(())
        })?;
        return Ok(folded);
    }
    let (mut table, codec) = (CombineTable::new(), panes.key_codec);
    for pane in of {
        panes.read(pane, |records| {
            for record in records {
                let (key, value) = split(record);
                let (hash, bytes) = encoded(&codec, key)?;
                table.fold(
                    hash,
                    bytes,
                    || key.clone(),
                    |old| match old {
                        Some(old) => fold(old, value),
                        None => value,
                    },
                );
            }
            Ok(())
        })?;
    }
    folded.extend(table.into_records());
    Ok(folded)
}

/// Visits every key of a window. `visit` returns the key's output, if any, and whether the key stays.
pub(super) fn put_out<K: Key, S: Value, V>(
    state: &mut Partition<S>,
    task: &Task,
    label: &std::sync::Arc<str>,
    out: &mut Out<'_, (K, V)>,
    visit: impl Fn(&K, &S, Option<Slot>) -> (Option<V>, Stays),
) -> Result<()> {
    let mut made = Vec::new();
    state.visit_all(|visited| {
        let key: K = codec::decode(visited.key())?;
        let Some(stored) = visited.get() else { return Ok(()) };
        let (value, stays) = visit(&key, stored, visited.slot());
        if stays == Stays::No {
            visited.put(None);
        }
        if let Some(value) = value {
            made.push((key, value));
            if made.len() == chunk_len::<(K, V)>() {
                out(std::mem::replace(&mut made, chunk()))?;
                task.enter(label);
            }
        }
        Ok::<_, millpond_connector::error::Error>(())
    })?;
    if made.is_empty() { Ok(()) } else { out(made) }
}

/// Returns whether a key was only in chunks that are lost. After such a loss, `in_panes` has the slots of all other keys.
pub(super) fn is_orphan(in_panes: Option<&HashSet<Slot>>, slot: Option<Slot>) -> bool {
    in_panes.is_some_and(|in_panes| slot.is_none_or(|slot| !in_panes.contains(&slot)))
}

/// Whether a key keeps its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stays {
    Yes,
    No,
}
