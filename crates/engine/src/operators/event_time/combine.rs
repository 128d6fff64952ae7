//! Reduces the records of a key and a pane before the exchange, so that all tasks share the work for a busy key.

use std::sync::Arc;

use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;
use millpond_state::{KeyBytes, hash};

use super::panes::Shape;
use super::wiring::Combine;
use crate::compute::exec::Task;
use crate::compute::exec::blame::for_key;
use crate::compute::rdd::{CombineTable, Compute, Feed, Key, Out, Rdd, in_chunks};

/// Number of results after which a task passes them on. If it has merged fewer records by then, it merges no more. Both follow from
/// the records alone, so a replay adds floating-point numbers in the same order.
const RESULTS: usize = 2048;

pub(super) fn by_pane<K: Key, V: Send + 'static>(
    shape: Shape,
    reduce: Arc<dyn Fn(V, V) -> V + Send + Sync>,
) -> Combine<(K, (u64, V))> {
    Box::new(move |parent, label, keys, watermark_ms| {
        let open_ms = shape.first_after(watermark_ms);
        Rdd::new(
            parent.env.clone(),
            ByPane { parent, label: label.clone(), keys, shape, open_ms, reduce: reduce.clone() },
        )
    })
}

struct ByPane<K, V> {
    parent: Rdd<'static, (K, (u64, V))>,
    label: Arc<str>,
    keys: KeyCodec,
    shape: Shape,
    /// Earlier records may be late, and must stay as they are.
    open_ms: u64,
    reduce: Arc<dyn Fn(V, V) -> V + Send + Sync>,
}

impl<K: Key, V: Send + 'static> Compute<(K, (u64, V))> for ByPane<K, V> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (K, (u64, V))>) -> Result<()> {
        let (mut table, mut bytes) = (CombineTable::<(), (K, (u64, V))>::new(), Vec::new());
        let (mut results, mut merged, mut pays) = (0, 0, true);
        self.parent.op.compute(partition, task, &mut |chunk| {
            if !pays {
                return out(chunk);
            }
            task.enter(&self.label);
            let mut passed = Vec::new();
            for (key, (time_ms, value)) in chunk {
                bytes.clear();
                // The exchange reports a key that cannot be encoded.
                if !pays || time_ms < self.open_ms || self.keys.encode(&key, &mut bytes).is_err() {
                    passed.push((key, (time_ms, value)));
                    continue;
                }
                bytes.extend_from_slice(&self.shape.pane_of(time_ms).to_le_bytes());
                table.fold(
                    hash::key_hash(&bytes),
                    KeyBytes::new(&bytes),
                    || (),
                    |before| match before {
                        Some((first, (time_ms, before))) => {
                            merged += 1;
                            task.watch().pulse();
                            (first, (time_ms, for_key(&key, || (self.reduce)(before, value))))
                        }
                        None => {
                            results += 1;
                            (key, (time_ms, value))
                        }
                    },
                );
                if results == RESULTS {
                    passed.extend(
                        std::mem::replace(&mut table, CombineTable::new()).into_records().map(|((), record)| record),
                    );
                    task.enter_with(&self.label, merged);
                    (pays, results, merged) = (merged >= RESULTS, 0, 0);
                }
            }
            if passed.is_empty() { Ok(()) } else { out(passed) }
        })?;
        // The exchange counts the other records.
        if merged > 0 {
            task.enter_with(&self.label, merged);
        }
        in_chunks(table.into_records().map(|((), record)| record), out)
    }
}
