//! A keyed window with an inverse function. It keeps one value per key, subtracts the panes that leave and adds those
//! that enter.

use std::sync::Arc;

use millpond_state::KeyBytes;
use serde::{Deserialize, Serialize};

use super::keys::{Stays, fold_panes, is_orphan, look_up, put_out};
use super::panes::{Pane, Panes, Row};
use super::rows::List;
use super::run::{Slide, StagedKeys, Times};
use crate::compute::exec::{Effect, Task};
use crate::compute::rdd::{Key, Out, Value};
use crate::operators::calls::Due;
use crate::operators::state::Stateful;
use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;

/// The state of a key, with the number of panes that contain it. A key with 0 panes that the filter rejects is dropped.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "millpond window value")]
pub(super) struct Held<V> {
    pub(super) value: V,
    panes: u64,
}

pub(super) struct WithInverse<V: Value, F, I, P> {
    pub(super) name: Arc<str>,
    pub(super) keys: Arc<Stateful<Held<V>>>,
    pub(super) reduce: F,
    pub(super) inverse: I,
    /// Filters the output. A rejected key is dropped once no pane contains it.
    pub(super) keep: P,
}

impl<K, V, F, I, P> Slide<(K, V)> for WithInverse<V, F, I, P>
where
    K: Key + Clone,
    V: Value,
    F: Fn(V, V) -> V + Send + Sync + 'static,
    I: Fn(V, V) -> V + Send + Sync + 'static,
    P: Fn(&K, &V) -> bool + Send + Sync + 'static,
{
    type Output = (K, V);
    const AFTER_LOST_KEYS: Option<fn(&mut Row<(K, V)>)> = Some(|row| {
        if let Row::List(list) = row {
            list.turned = 1;
        }
    });

    const HAS_ROWS_OF_KEYS: bool = true;
    const SUBTRACTS: bool = true;

    fn next_change_ms(list: &List, _: usize, _: u32, length_ms: u64) -> u64 {
        if list.turned > 0 { 0 } else { list.oldest.map_or(u64::MAX, |oldest_ms| oldest_ms.saturating_add(length_ms)) }
    }

    fn key_of(&self, codec: &KeyCodec, (key, _): &(K, V)) -> Result<KeyBytes> {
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
        put_out(&mut state, task, &self.name, out, |key: &K, held, _| self.value(key, held))?;
        task.stage(StagedKeys(state));
        Ok(())
    }

    fn admits(due: &mut Due, codec: &KeyCodec, result: &Self::Output, end_ms: u64) -> bool {
        super::run::admits_pair(due, codec, result, end_ms)
    }

    fn slide(
        &self,
        panes: &mut Panes<(K, V)>,
        times: Times,
        task: &Task,
        out: &mut Out<'_, (K, V)>,
    ) -> Result<Option<Box<dyn Effect>>> {
        // If the slide is longer than the window, panes can enter and leave without ever being part of it.
        let (skipped, entering) = split(panes.take_entering(times.end_ms)?, times.start_ms);
        let gone = panes.until(times.start_ms)?;
        let held = gone.len() - skipped.len();
        let leaving = self.reduced(panes, &gone[..held])?;
        panes.delete(&gone)?;
        // What is lost cannot be subtracted, or subtracted from, so all panes enter again.
        let begins_anew = std::mem::take(&mut panes.list().turned) > 0 || panes.has_lost;
        let (leaving, entering) =
            if begins_anew { (Vec::new(), panes.until(times.end_ms)?) } else { (leaving, entering) };
        let entering = self.reduced(panes, &entering)?;

        let mut state = self.keys.operator()?.partition(panes.partition());
        let mut slots = Vec::with_capacity(leaving.len() + entering.len());
        look_up(&mut state, &leaving, &mut slots)?;
        look_up(&mut state, &entering, &mut slots)?;
        state.load_misses()?;
        let in_panes = begins_anew.then(|| slots.iter().copied().collect());
        let mut places = slots.iter().enumerate();
        for ((_, (value, count)), (position, &slot)) in leaving.into_iter().zip(places.by_ref()) {
            state.prefetch_after(&slots, position);
            let stored = state.get_mut(slot);
            *stored = stored
                .take()
                .map(|held| Held { value: (self.inverse)(held.value, value), panes: held.panes.saturating_sub(count) });
        }
        for ((_, (value, count)), (position, &slot)) in entering.into_iter().zip(places) {
            state.prefetch_after(&slots, position);
            let stored = state.get_mut(slot);
            *stored = Some(match stored.take().filter(|_| !begins_anew) {
                Some(held) => Held { value: (self.reduce)(held.value, value), panes: held.panes + count },
                None => Held { value, panes: count },
            });
        }
        put_out(&mut state, task, &self.name, out, |key: &K, held, slot| {
            if held.panes > 0 && is_orphan(in_panes.as_ref(), slot) {
                return (None, Stays::No);
            }
            self.value(key, held)
        })?;
        Ok(Some(Box::new(StagedKeys(state))))
    }
}

impl<V: Value, F: Fn(V, V) -> V, I, P> WithInverse<V, F, I, P> {
    fn value<K>(&self, key: &K, held: &Held<V>) -> (Option<V>, Stays)
    where
        P: Fn(&K, &V) -> bool,
    {
        let kept = (self.keep)(key, &held.value);
        (kept.then(|| held.value.clone()), if kept || held.panes > 0 { Stays::Yes } else { Stays::No })
    }

    /// Combines the values of each key in some panes. Also returns the number of panes that contain the key.
    fn reduced<K: Key + Clone>(&self, panes: &mut Panes<(K, V)>, of: &[Pane]) -> Result<Vec<(K, (V, u64))>> {
        fold_panes(
            panes,
            of,
            |(key, value)| (key, (value.clone(), 1)),
            |(a, before), (b, more)| ((self.reduce)(a, b), before + more),
        )
    }
}

/// Splits the panes into those up to a time and those after it.
fn split(mut panes: Vec<Pane>, until: u64) -> (Vec<Pane>, Vec<Pane>) {
    let after = panes.split_off(panes.partition_point(|pane| pane.time <= until));
    (panes, after)
}
