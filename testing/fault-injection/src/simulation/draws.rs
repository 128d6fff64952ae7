//! A function that draws a key and an amount for each record, anew in each attempt. The totals in the state and both sinks must agree
//! with one attempt of each batch.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use millpond::stream::DStream;

use super::judge::lines;
use super::world::World;
use crate::Dice;
use crate::program::Name;

/// The sinks of the draws, and of the totals.
pub(super) const DRAWS: [Name; 2] = ["draws", "drawn"];

impl World {
    pub(super) fn describe_draws(&self, records: DStream<'_, String>) {
        let drawn = self.drawn.clone();
        let draws = records.map(move |record| {
            let mut dice = Dice::new(drawn.fetch_add(1, Ordering::Relaxed));
            (record, dice.below(5), dice.below(1000))
        });
        self.put(draws.clone().map(|(record, key, amount)| format!("{key} {amount} {record}")), DRAWS[0]);
        let totals = draws.map(|(_, key, amount)| (key, amount)).fold_state("lottery", 0, |sum, amount| sum + amount);
        self.put(totals.map(|(key, total)| format!("{key} {total}")), DRAWS[1]);
    }

    pub(super) fn judge_draws(&self) -> Result<(), String> {
        let [copied, draws, drawn] = ["copy", DRAWS[0], DRAWS[1]].map(|sink| lines(&self.outside.committed(sink)));
        let (copied, draws, mut drawn, mut totals) = (copied?, draws?, drawn?, BTreeMap::<String, u64>::new());
        for (at_ms, mut records) in copied {
            let (mut found, mut changed) = (Vec::new(), BTreeMap::new());
            for line in draws.get(&at_ms).into_iter().flatten() {
                let [key, amount, record] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { continue };
                let total = totals.entry(key.to_owned()).or_default();
                *total += amount.parse::<u64>().unwrap_or_default();
                changed.insert(key, format!("{key} {total}"));
                found.push(record);
            }
            let mut shown = drawn.remove(&at_ms).unwrap_or_default();
            found.sort_unstable();
            records.sort_unstable();
            shown.sort_unstable();
            if found != records || !shown.iter().eq(changed.values()) {
                return Err(format!(
                    "batch {at_ms}: draws for {found:?} of {records:?}, and totals {shown:?} for {changed:?}"
                ));
            }
        }
        drawn.keys().next().map_or(Ok(()), |at_ms| Err(format!("batch {at_ms} has totals, but no records")))
    }
}
