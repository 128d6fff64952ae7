//! Finds the states of many keys at once.

use millpond_state::{KeyBlock, Partition, Slot, hash, prefetch_heap, prefetch_key};

use crate::compute::rdd::{Bucket, Key, Keyed, Value};
use millpond_connector::error::Result;

/// Returns the slots of the records' keys, in order, with their states loaded. State on disk is read in one sorted pass.
pub(crate) fn look_up<K: Key, V, S: Value>(
    state: &mut Partition<S>,
    buckets: &[Bucket<Keyed<K, V>>],
) -> Result<Vec<Slot>> {
    let mut slots = Vec::with_capacity(Bucket::total(buckets));
    let mut block = KeyBlock::default();
    for bucket in buckets {
        for piece in bucket.pieces() {
            find(state, piece, &mut block, &mut slots)?;
        }
    }
    state.load_misses()?;
    Ok(slots)
}

/// Passes each record to `each` with its slot, in order. While all states are in memory, it looks up a piece at a time, so that they
/// are still in the processor's cache. After the first one on disk it is like [`look_up`].
#[inline]
pub(crate) fn for_each_looked_up<K: Key, V, S: Value>(
    state: &mut Partition<S>,
    buckets: Vec<Bucket<Keyed<K, V>>>,
    mut each: impl FnMut(&mut Partition<S>, Keyed<K, V>, Slot) -> Result<()>,
) -> Result<()> {
    let (mut block, mut slots) = (KeyBlock::default(), Vec::new());
    let (mut pieces, mut done) = (Bucket::all_pieces(buckets), 0);
    for number in 0..pieces.len() {
        find(state, &pieces[number], &mut block, &mut slots)?;
        if state.has_misses() && number + 1 < pieces.len() {
            continue;
        }
        state.load_misses()?;
        let mut position = 0;
        while done <= number {
            for record in std::mem::take(&mut pieces[done]) {
                state.prefetch_after(&slots, position);
                each(state, record, slots[position])?;
                position += 1;
            }
            done += 1;
        }
        slots.clear();
    }
    Ok(())
}

/// Appends the slots of the records' keys.
#[inline]
pub(crate) fn find<K: Key, V, S: Value>(
    state: &mut Partition<S>,
    records: &[Keyed<K, V>],
    block: &mut KeyBlock,
    slots: &mut Vec<Slot>,
) -> Result<()> {
    let codec = *state.key_codec();
    for together in records.chunks(KeyBlock::KEYS) {
        for record in together {
            prefetch_key(&record.key);
            prefetch_heap(&record.value);
        }
        for record in together {
            block.push_with(&codec, record.hash, &record.key)?;
        }
        state.slots(block, slots);
    }
    Ok(())
}

/// Returns the slots of encoded keys, in order, with their states loaded.
pub(crate) fn look_up_encoded<'k, S: Value>(
    state: &mut Partition<S>,
    keys: impl IntoIterator<Item = &'k [u8]>,
) -> Result<Vec<Slot>> {
    let (mut slots, mut block) = (Vec::new(), KeyBlock::default());
    for key in keys {
        block.push_encoded(hash::key_hash(key), key);
        if block.len() == KeyBlock::KEYS {
            state.slots(&mut block, &mut slots);
        }
    }
    state.slots(&mut block, &mut slots);
    state.load_misses()?;
    Ok(slots)
}

/// Passes each key of a bucket to `each` with its slot. The states need not fit into memory together, so all earlier slots
/// become invalid.
pub(crate) fn for_each_due<S: Value>(
    state: &mut Partition<S>,
    entries: &[u8],
    mut each: impl FnMut(&mut Partition<S>, &[u8], Slot) -> Result<()>,
) -> Result<()> {
    let (mut ahead, mut keys) = (super::keys(entries).peekable(), super::keys(entries));
    while ahead.peek().is_some() {
        let slots = state.recall(|state| look_up_encoded(state, ahead.by_ref().take(DUE_KEYS)))?;
        for (position, (slot, key)) in slots.iter().zip(keys.by_ref()).enumerate() {
            state.prefetch_after(&slots, position);
            each(state, key, *slot)?;
        }
        state.release_loaded()?;
    }
    Ok(())
}

/// Number of due keys whose states are read together.
pub(crate) const DUE_KEYS: usize = 1024;
