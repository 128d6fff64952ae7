//! Sorts encoded keys, eight bytes at a time. Comparing whole keys would read scattered memory at each step, and most of it in
//! vain if keys begin alike, as paths and padded numbers do.

use crate::prefetch::{AHEAD, prefetch};

const STEP_BYTES: usize = 8;
/// Up to this number, keys that are equal so far are compared as a whole.
const FEW_KEYS: usize = 8;

/// Returns the numbers `0..count` in the order of their keys.
pub(crate) fn sorted<'k>(count: usize, key: impl Fn(usize) -> &'k [u8]) -> impl ExactSizeIterator<Item = usize> {
    let mut order: Vec<(u64, usize)> = (0..count).map(|number| (step(key(number)), number)).collect();
    // Ranges that are not sorted yet, with the number of bytes that their keys share before their steps.
    let mut open = vec![(0..count, 0)];
    while let Some((range, shared)) = open.pop() {
        let mut start = range.start;
        order[range.clone()].sort_unstable_by_key(|(step, _)| *step);
        for equal in order[range].chunk_by_mut(|one, other| one.0 == other.0) {
            let range = start..start + equal.len();
            start = range.end;
            match shared_bytes(equal, shared + STEP_BYTES, &key) {
                Some(shared) => {
                    equal.iter_mut().for_each(|(next, number)| *next = step(&key(*number)[shared..]));
                    open.push((range, shared));
                }
                None => equal.sort_unstable_by(|one, other| key(one.1).cmp(key(other.1))),
            }
        }
    }
    order.into_iter().map(|(_, number)| number)
}

/// Returns the first bytes as a number, filled up with zeros.
#[inline]
fn step(bytes: &[u8]) -> u64 {
    match bytes.first_chunk() {
        Some(first) => u64::from_be_bytes(*first),
        None => (0..STEP_BYTES).fold(0, |step, at| step << 8 | u64::from(bytes.get(at).copied().unwrap_or(0))),
    }
}

/// Returns how many bytes the keys share, which is at least `known`. Returns `None` if they are few, or if one is shorter than that.
fn shared_bytes<'k>(keys: &[(u64, usize)], known: usize, key: &impl Fn(usize) -> &'k [u8]) -> Option<usize> {
    if keys.len() <= FEW_KEYS {
        return None;
    }
    let mut shared = key(keys[0].1).get(known..)?;
    for (position, (_, number)) in keys.iter().enumerate() {
        keys.get(position + AHEAD).into_iter().for_each(|(_, later)| prefetch(key(*later)));
        let rest = key(*number).get(known..)?;
        if !shared.is_empty() && !rest.starts_with(shared) {
            shared = &shared[..shared.iter().zip(rest).take_while(|(one, other)| one == other).count()];
        }
    }
    Some(known + shared.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(millpond_test_support::cases(256))]

        /// Few different bytes, so that keys share their beginnings, and zeros look like the end of a key.
        #[test]
        fn keys_come_in_the_order_of_their_bytes(
            beginnings in prop::collection::vec(prop::collection::vec(0..2_u8, 0..30), 1..4),
            ends in prop::collection::vec(prop::collection::vec(0..3_u8, 0..12), 0..300),
        ) {
            let mut keys: Vec<Vec<u8>> =
                ends.iter().zip(beginnings.iter().cycle()).map(|(end, beginning)| [&beginning[..], end].concat()).collect();
            let found: Vec<Vec<u8>> = sorted(keys.len(), |number| &keys[number]).map(|number| keys[number].clone()).collect();
            keys.sort();
            prop_assert_eq!(found, keys);
        }
    }
}
