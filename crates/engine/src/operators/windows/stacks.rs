//! A keyed window for functions without an inverse, using two stacks. Each pane value is combined twice, regardless of
//! the window's length.
//!
//! Each key has two values: `front`, which covers the panes present at the last turn, and `back`, which covers the
//! panes added since. A new pane is combined into `back`. At a turn, each pane is rewritten, from the newest to the
//! oldest: it replaces each key's value with the `front` that the key will have once the pane has left. When the pane
//! leaves, only this value has to be copied. Each pane is turned once, so there is a turn per window length. Values stay in
//! order, so the function only needs to be associative.

use std::any::Any;
use std::collections::HashSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;

use super::panes::{Panes, UNGROUPED};
use super::rescale::{AnyRecord, Inherited, KeyOf};
use super::rows::List;
use millpond_state::{KeyBytes, Partition, Slot, hash};
use serde::{Deserialize, Serialize};

use super::keys::{Stays, fold_panes, is_orphan, look_up, put_out};
use super::run::{Slide, StagedKeys, Times};
use crate::compute::exec::{Effect, Task};
use crate::compute::rdd::{CombineTable, Key, Out, Value, as_type, combine, encoded};
use crate::operators::calls::Due;
use crate::operators::state::{Rescaled, Stateful};
use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;

/// The state of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "millpond window value")]
pub(super) struct Stacks<V> {
    front: Option<V>,
    back: Option<V>,
}

impl<V: Clone> Stacks<V> {
    /// Returns the value of the whole window.
    pub(super) fn value(&self, reduce: &impl Fn(V, V) -> V) -> Option<V> {
        combine(reduce, self.front.clone(), self.back.clone())
    }
}

pub(super) struct WithoutInverse<V: Value, F> {
    pub(super) name: Arc<str>,
    pub(super) keys: Arc<Stateful<Stacks<V>>>,
    pub(super) reduce: F,
}

/// Number of groups of keys in a partition. Each has its own turns, so that no slide costs much more than others.
const GROUPS: u32 = 32;

/// A pane contains each key with its value or, after a turn, with the key's `front` once the pane has left.
impl<K, V, F> Slide<(K, Option<V>)> for WithoutInverse<V, F>
where
    K: Key + Clone,
    V: Value,
    F: Fn(V, V) -> V + Send + Sync + 'static,
{
    type Output = (K, V);
    const GROUPS: u32 = GROUPS;

    fn group_of(codec: &KeyCodec, (key, _): &(K, Option<V>)) -> Result<u32> {
        // The lowest bits may say in which partition the key is.
        Ok(1 + (hash::hash_with(codec, key)? >> 40) as u32 % GROUPS)
    }

    const HAS_ROWS_OF_KEYS: bool = true;

    /// Turns all panes of the last window, because tasks have turned at different times.
    fn settle(&self, old: &mut Inherited, slid_ms: u64, key_of: KeyOf<'_>) -> Result<()> {
        let value_of: fn(&mut dyn Any) -> &mut Option<V> = |record| &mut as_type::<(K, Option<V>)>(record).1;
        let join = |older: &mut dyn Any, newer: &mut dyn Any| {
            let value = value_of(older);
            *value = self.fold(value.take(), value_of(newer).take());
        };
        let mut backs = Vec::new();
        turn_inherited(old, slid_ms, key_of, &join, &mut |record, key, was_turned| {
            if key == backs.len() {
                backs.push(None);
            }
            let (value, back) = (value_of(record), &mut backs[key]);
            *value = self.fold(value.take(), back.clone());
            if !was_turned {
                std::mem::swap(value, back);
            }
        })
    }

    fn settle_keys(&self, heritage: &Rescaled<'_>) -> Result<()> {
        self.keys
            .change_inherited(heritage, &|stacks| stacks.front = self.fold(stacks.front.take(), stacks.back.take()))
    }

    fn next_change_ms(list: &List, partition: usize, group: u32, length_ms: u64) -> u64 {
        match list.oldest {
            None => u64::MAX,
            Some(_) if group == UNGROUPED => 0,
            Some(oldest_ms) if oldest_ms > list.turned => next_turn_ms(partition, group, oldest_ms - 1, length_ms),
            Some(oldest_ms) => oldest_ms.saturating_add(length_ms),
        }
    }

    fn key_of(&self, codec: &KeyCodec, (key, _): &(K, Option<V>)) -> Result<KeyBytes> {
        Ok(KeyBytes::encode_with(codec, key)?)
    }

    fn has_keys(&self, partition: usize) -> bool {
        !self.keys.operator().is_ok_and(|keys| keys.partition(partition).is_known_empty())
    }

    fn show_keys(&self, keys: &mut dyn Iterator<Item = KeyBytes>) {
        self.keys.operator().into_iter().for_each(|rows| rows.show_keys(keys));
    }

    fn repeat(&self, partition: usize, task: &Task, out: &mut Out<'_, (K, V)>) -> Result<()> {
        let mut state = self.keys.operator()?.partition(partition);
        put_out(&mut state, task, &self.name, out, |_: &K, stacks, _| self.value(stacks))?;
        task.stage(StagedKeys(state));
        Ok(())
    }

    fn admits(due: &mut Due, codec: &KeyCodec, result: &Self::Output, end_ms: u64) -> bool {
        super::run::admits_pair(due, codec, result, end_ms)
    }

    fn slide(
        &self,
        panes: &mut Panes<(K, Option<V>)>,
        times: Times,
        task: &Task,
        out: &mut Out<'_, (K, V)>,
    ) -> Result<Option<Box<dyn Effect>>> {
        let mut state = self.keys.operator()?.partition(panes.partition());
        for group in 1..=GROUPS {
            panes.select(group);
            self.slide_group(panes, group, times, &mut state)?;
        }
        let in_panes = panes.has_lost.then(|| slots_in(panes, &mut state)).transpose()?;
        put_out(&mut state, task, &self.name, out, |_: &K, stacks, slot| {
            if is_orphan(in_panes.as_ref(), slot) { (None, Stays::No) } else { self.value(stacks) }
        })?;
        Ok(Some(Box::new(StagedKeys(state))))
    }
}

/// Visits the panes of an old task, newest first. In those that have not entered, `join` combines the records of a key. `turn` gets
/// each other record, the number of its key in order of appearance, and whether its pane was turned before.
fn turn_inherited(
    old: &mut Inherited,
    slid_ms: u64,
    key_of: KeyOf<'_>,
    join: &dyn Fn(&mut dyn Any, &mut dyn Any),
    turn: &mut dyn FnMut(&mut dyn Any, usize, bool),
) -> Result<()> {
    let mut numbers = BTreeMap::new();
    for (time, (records, _)) in old.panes.iter_mut().rev() {
        if *time > slid_ms {
            // A pane that has not entered may have been made of several, and must have each key once.
            let mut entering = BTreeMap::<_, AnyRecord>::new();
            for mut record in records.drain(..) {
                match entering.entry(key_of(&mut *record)?.as_bytes().to_vec()) {
                    Entry::Occupied(older) => join(&mut **older.into_mut(), &mut *record),
                    Entry::Vacant(place) => _ = place.insert(record),
                }
            }
            records.extend(entering.into_values());
        } else {
            for record in records {
                let (key, next) = (key_of(&mut **record)?.as_bytes().to_vec(), numbers.len());
                turn(&mut **record, *numbers.entry(key).or_insert(next), *time <= old.turned);
            }
        }
    }
    old.turned = slid_ms;
    Ok(())
}

/// Looks up the keys of all panes.
fn slots_in<K: Key + Clone, V: Value>(
    panes: &mut Panes<(K, Option<V>)>,
    state: &mut Partition<Stacks<V>>,
) -> Result<HashSet<Slot>> {
    let mut slots = Vec::new();
    for group in 1..=GROUPS {
        panes.select(group);
        for pane in panes.until(u64::MAX)? {
            panes.read(&pane, |records| look_up(state, records, &mut slots))?;
        }
    }
    state.load_misses()?;
    Ok(slots.into_iter().collect())
}

/// Returns when the panes of a group should be turned next: once per window length, and each group at another time.
fn next_turn_ms(partition: usize, group: u32, after_ms: u64, length_ms: u64) -> u64 {
    // Multiples of the golden ratio are spread evenly, however many there are.
    let number = (partition as u64 * u64::from(GROUPS) + u64::from(group)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let offset_ms = ((u128::from(number) * u128::from(length_ms)) >> 64) as u64;
    after_ms + length_ms - (after_ms + length_ms - offset_ms) % length_ms
}

impl<V: Value, F: Fn(V, V) -> V> WithoutInverse<V, F> {
    /// Combines two optional values, the older one first.
    fn fold(&self, older: Option<V>, newer: Option<V>) -> Option<V> {
        combine(&self.reduce, older, newer)
    }

    fn value(&self, stacks: &Stacks<V>) -> (Option<V>, Stays) {
        let value = stacks.value(&self.reduce);
        let stays = if value.is_some() { Stays::Yes } else { Stays::No };
        (value, stays)
    }

    /// Moves the keys of the selected group to the window of `times`.
    fn slide_group<K: Key + Clone>(
        &self,
        panes: &mut Panes<(K, Option<V>)>,
        group: u32,
        times: Times,
        state: &mut Partition<Stacks<V>>,
    ) -> Result<()> {
        let Some(oldest_ms) = panes.list().oldest else { return Ok(()) };
        let leaving = panes.until(times.start_ms)?;
        let turned_ms = panes.list().turned;
        // A pane can only leave if it was turned, and can only be turned once.
        let must_turn = leaving.last().is_some_and(|pane| pane.time > turned_ms);
        let next_ms = next_turn_ms(panes.partition(), group, turned_ms.max(oldest_ms - 1), times.length_ms);
        let rest_ms = leaving.last().map_or(Some(oldest_ms), |pane| pane.next);
        let can_turn = rest_ms.is_none_or(|rest_ms| rest_ms > turned_ms);
        let turns = must_turn || (can_turn && next_ms <= times.end_ms);
        if !turns {
            let fronts = fold_panes(panes, &leaving, |(key, front)| (key, front.clone()), |_, newest| newest)?;
            panes.delete(&leaving)?;
            let entering = panes.take_entering(times.end_ms)?;
            let fold = |a, b| self.fold(a, b);
            let backs = fold_panes(panes, &entering, |(key, value)| (key, value.clone()), fold)?;
            return self.move_on(state, fronts, backs);
        }
        // Keys that are only in these panes have no value any more.
        let gone = fold_panes(panes, &leaving, |(key, _)| (key, None::<V>), |_, _| None)?;
        panes.delete(&leaving)?;
        let fronts = self.turn(panes, times.end_ms)?;
        let mut slots = Vec::with_capacity(gone.len() + fronts.len());
        look_up(state, &gone, &mut slots)?;
        look_up(state, &fronts, &mut slots)?;
        state.load_misses()?;
        let fronts = gone.into_iter().map(|_| None).chain(fronts.into_iter().map(|(_, front)| Some(front)));
        for (front, slot) in fronts.zip(slots) {
            state.put(slot, front.map(|front| Stacks { front: Some(front), back: None }));
        }
        Ok(())
    }

    /// Updates the fronts of keys, and combines new values into their backs.
    fn move_on<K: Key>(
        &self,
        state: &mut Partition<Stacks<V>>,
        fronts: Vec<(K, Option<V>)>,
        backs: Vec<(K, Option<V>)>,
    ) -> Result<()> {
        let mut slots = Vec::with_capacity(fronts.len() + backs.len());
        look_up(state, &fronts, &mut slots)?;
        look_up(state, &backs, &mut slots)?;
        state.load_misses()?;
        let mut places = slots.iter().enumerate();
        let empty = || Stacks { front: None, back: None };
        for ((_, front), (position, &slot)) in fronts.into_iter().zip(places.by_ref()) {
            state.prefetch_after(&slots, position);
            state.get_mut(slot).get_or_insert_with(empty).front = front;
        }
        for ((_, value), (position, &slot)) in backs.into_iter().zip(places) {
            state.prefetch_after(&slots, position);
            let stacks = state.get_mut(slot).get_or_insert_with(empty);
            stacks.back = self.fold(stacks.back.take(), value);
        }
        Ok(())
    }

    /// Turns all panes up to `until`, none of which was turned before. Returns the new fronts.
    fn turn<K: Key + Clone>(&self, panes: &mut Panes<(K, Option<V>)>, until: u64) -> Result<Vec<(K, V)>> {
        panes.take_entering(until)?;
        let (mut table, codec) = (CombineTable::new(), panes.key_codec);
        for pane in panes.until(until)?.iter().rev() {
            let mut turned = Vec::new();
            panes.read(pane, |records| {
                turned.reserve(records.len());
                for (key, value) in records {
                    let Some(value) = value.clone() else { continue };
                    let (hash, bytes) = encoded(&codec, key)?;
                    table.fold(
                        hash,
                        bytes,
                        || key.clone(),
                        |front: Option<V>| {
                            turned.push((key.clone(), front.clone()));
                            match front {
                                Some(front) => (self.reduce)(value, front),
                                None => value,
                            }
                        },
                    );
                }
                Ok(())
            })?;
            panes.replace(pane, turned)?;
        }
        panes.list().turned = until;
        Ok(table.into_records().collect())
    }
}
