//! Merges the watermarks of old tasks. A partition continues from the smallest, so that no punctual record becomes late. The others
//! stay as *floors* for the keys of their tasks, so that no late record opens a closed window again.

use std::sync::Arc;

use millpond_connector::error::{Error, Result};
use millpond_state::StateStore;

use super::keyed::Noted;
use super::mark::Mark;
use crate::operators::state::{AnyOperator, Rescaled, Share, Stateful};

type Floor = (Share, u64);

/// Its table exists only after a merge.
pub(super) struct Floors {
    table: Arc<Stateful<Vec<Floor>>>,
    noted: Arc<Stateful<Noted>>,
    /// The names of the operator's sources of event time.
    sources: Vec<Arc<str>>,
}

/// The watermarks of a partition before and after a batch, and the floors above the first, highest first.
pub(super) struct Span {
    pub(super) before_ms: u64,
    pub(super) after_ms: u64,
    /// `after_ms` is the time of a table instead.
    pub(super) is_by_table: bool,
    pub(super) floors: Vec<Floor>,
}

impl Span {
    /// Returns the two times for a key. Its windows are as far as its old task had come.
    #[inline]
    pub(super) fn of_key(&self, key: &[u8]) -> (u64, u64) {
        match self.floors.iter().find(|(share, _)| share.has(key)) {
            None => (self.before_ms, self.after_ms),
            Some(&(_, floor_ms)) if self.is_by_table => (floor_ms, self.after_ms),
            Some(&(_, floor_ms)) => (floor_ms, self.after_ms.max(floor_ms)),
        }
    }
}

impl Floors {
    pub(super) fn new(name: &str, noted: &Arc<Stateful<Noted>>, sources: Vec<Arc<str>>) -> Arc<Self> {
        Arc::new(Floors {
            table: Stateful::new::<(u8, u32)>(format!("{name}/floors").into(), "watermark"),
            noted: noted.clone(),
            sources,
        })
    }

    /// Returns those that a partition has not reached, highest first.
    pub(super) fn above(&self, partition: usize, watermark_ms: u64) -> Result<Vec<Floor>> {
        let (Ok(table), mut floors) = (self.table.operator(), Vec::new()) else { return Ok(Vec::new()) };
        table.partition(partition).visit_all(|row| {
            floors.extend(row.get().into_iter().flatten().filter(|(_, floor_ms)| *floor_ms > watermark_ms));
            Ok::<_, Error>(())
        })?;
        Ok(floors)
    }
}

impl AnyOperator for Floors {
    fn name(&self) -> &str {
        self.table.name()
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        if self.table.is_in(store) { self.table.open(store) } else { Ok(()) }
    }

    fn tables(&self) -> Vec<&str> {
        Vec::new()
    }

    fn close(&self) {
        self.table.close();
    }

    fn divide(&self, heritage: &Rescaled<'_>) -> Result<()> {
        // Several tasks keep no marks. A single one continues from the watermark, so that silence can advance it.
        let continued = |noted: &mut Noted| {
            let mark = |source: &Arc<str>| (source.to_string(), Mark::at(noted.watermark_ms));
            noted.marks = self.sources.iter().map(mark).collect();
        };
        if !heritage.merges() {
            return if heritage.was_divided { self.noted.change_inherited(heritage, &continued) } else { Ok(()) };
        }
        let mut new = Vec::new();
        self.noted.rebuild(heritage, &mut |_, parents| {
            new.push(Vec::from_iter(
                parents.iter().filter_map(|(parent, rows)| Some((parent.share, rows.first()?.1.watermark_ms?))),
            ));
            let mut merged = parents.into_iter().flat_map(|(_, rows)| rows).reduce(|(key, mut all), (_, one)| {
                all.watermark_ms = all.watermark_ms.min(one.watermark_ms);
                for (bucket, first_ms) in one.waiting {
                    all.waiting
                        .entry(bucket)
                        .and_modify(|known_ms| *known_ms = first_ms.min(*known_ms))
                        .or_insert(first_ms);
                }
                (key, all)
            });
            merged.iter_mut().for_each(|(_, noted)| continued(noted));
            Ok(Vec::from_iter(merged))
        })?;
        let mut new = new.into_iter();
        self.table.rebuild(heritage, &mut |keys, parents| {
            let earlier = parents.into_iter().flat_map(|(_, rows)| rows).flat_map(|(_, floors)| floors);
            let mut floors = Vec::from_iter(earlier.chain(new.next().unwrap_or_default()));
            floors.sort_by_key(|(_, floor_ms)| std::cmp::Reverse(*floor_ms));
            floors.dedup();
            Ok(vec![(keys.key(&0_u8)?.1, floors)])
        })
    }
}
