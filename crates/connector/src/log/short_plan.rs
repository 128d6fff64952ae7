//! Plans that omit unchanged positions. A source may have hundreds of partitions, most of them idle, and every batch
//! needs a plan.
//!
//! A short plan refers to an earlier plan of the same run that has all positions. The log keeps that plan as long as it
//! is needed.

use super::entry::BatchPlan;
use crate::error::{Error, ErrorKind, Result};
use crate::plan::{BlockId, PartitionPosition, Plan};

/// Minimum number of positions that a short plan omits. For fewer, the reference costs more than it saves.
const LEAST_LEFT_OUT: usize = 8;

/// A plan that contains only the positions that differ from an earlier plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShortPlan {
    /// The earlier plan, which has all positions.
    pub whole: BlockId,
    /// For each source, the indexes in the earlier plan of the positions that differ.
    pub indexes: Vec<Vec<u32>>,
    /// The plan, with only the positions that differ. Its chain hash is that of the complete plan.
    pub plan: BatchPlan,
}

impl ShortPlan {
    /// Returns how many of the positions `before` has too. Both refer to the same plan.
    fn in_common_with(&self, before: &ShortPlan) -> usize {
        let sources = self.plan.sources.iter().zip(&before.plan.sources);
        let in_common = sources.zip(self.indexes.iter().zip(&before.indexes)).map(|((is, was), (indexes, earlier))| {
            let positions = indexes.iter().zip(&is.plan.positions);
            let repeated = positions.filter(|(index, position)| {
                earlier.binary_search(index).is_ok_and(|at| was.plan.positions.get(at) == Some(*position))
            });
            repeated.count()
        });
        in_common.sum()
    }
}

/// A complete plan in the log, to which later plans can refer.
#[derive(Clone, Debug)]
pub struct WholePlan {
    /// Position of the complete plan in the log.
    pub at: BlockId,
    sources: Vec<(String, Vec<PartitionPosition>)>,
    /// The newest short plan, and how many positions short plans have had in common with the one before them.
    newest: Option<ShortPlan>,
    repeated: usize,
}

impl WholePlan {
    /// Creates a reference to the complete plan at `at`.
    pub fn new(at: BlockId, plan: &BatchPlan) -> Self {
        let positions = |source: &super::SourcePlan| (source.source.clone(), source.plan.positions.clone());
        let sources = plan.stored_sources().map(positions).collect();
        WholePlan { at, sources, newest: None, repeated: 0 }
    }

    /// Omits the positions of `plan` that have not changed. Returns `None` if the partitions differ, or if too few
    /// positions could be omitted. Also returns `None` once short plans have repeated as many positions as a complete
    /// plan has: partitions that were active and no longer are would be in every plan otherwise.
    ///
    /// ```
    /// use millpond_connector::BatchTime;
    /// use millpond_connector::log::{BatchPlan, SourcePlan, WholePlan};
    /// use millpond_connector::source::{BlockId, PartitionPosition, Plan};
    /// let position = |n: u8| PartitionPosition { partition: format!("orders/{n}"), position: vec![n] };
    /// let source = SourcePlan {
    ///     source: "orders".into(),
    ///     plan: Plan { positions: (0..20).map(position).collect(), ..Plan::default() },
    /// };
    /// let time = BatchTime::from_ms(1000);
    /// let plan = BatchPlan { first: time, last: time, sources: vec![source], ..BatchPlan::default() };
    /// let mut whole = WholePlan::new(BlockId([1; 16]), &plan);
    /// let short = whole.shorten(&plan).expect("no position has changed");
    /// assert_eq!(whole.complete(short)?, plan);
    /// # Ok::<(), millpond_connector::Error>(())
    /// ```
    pub fn shorten(&mut self, plan: &BatchPlan) -> Option<ShortPlan> {
        let mut short = ShortPlan {
            whole: self.at,
            indexes: Vec::with_capacity(plan.sources.len()),
            plan: BatchPlan { sources: Vec::new(), tables: plan.tables.clone(), earlier: None, ..*plan },
        };
        if plan.earlier.is_some() || plan.sources.len() != self.sources.len() {
            return None;
        }
        let (mut changed, mut all) = (0, 0);
        for (source, (name, before)) in plan.sources.iter().zip(&self.sources) {
            let Plan { read, blocks, positions, records, watermark_ms } = &source.plan;
            let same_partitions = || positions.iter().zip(before).all(|(is, was)| is.partition == was.partition);
            if source.source != *name || positions.len() != before.len() || !same_partitions() {
                return None;
            }
            let differ = positions.iter().zip(before).enumerate().filter(|(_, (is, was))| is != was);
            let (indexes, differ): (Vec<u32>, Vec<_>) = differ.map(|(at, (is, _))| (at as u32, is.clone())).unzip();
            (changed, all) = (changed + differ.len(), all + positions.len());
            let (read, blocks) = (read.clone(), blocks.clone());
            let plan = Plan { read, blocks, positions: differ, records: *records, watermark_ms: *watermark_ms };
            short.plan.sources.push(super::SourcePlan { source: name.clone(), plan });
            short.indexes.push(indexes);
        }
        self.repeated += self.newest.as_ref().map_or(0, |newest| short.in_common_with(newest));
        if all - changed < LEAST_LEFT_OUT || changed > all / 2 || self.repeated > all {
            return None;
        }
        self.newest = Some(short.clone());
        Some(short)
    }

    /// Restores the complete plan.
    ///
    /// # Errors
    /// `short` refers to another plan.
    pub fn complete(&self, short: ShortPlan) -> Result<BatchPlan> {
        let ShortPlan { whole, indexes, mut plan } = short;
        let last = plan.last;
        let broken = || {
            let what = format!("the plan of batch {last} does not match the earlier plan in the log that it refers to");
            Error::new(ErrorKind::Restore, what)
        };
        if whole != self.at
            || plan.stored_sources().count() != self.sources.len()
            || indexes.len() != self.sources.len()
        {
            return Err(broken());
        }
        for ((source, indexes), (_, before)) in plan.stored_sources_mut().zip(indexes).zip(&self.sources) {
            let differ = std::mem::replace(&mut source.plan.positions, before.clone());
            if differ.len() != indexes.len() {
                return Err(broken());
            }
            for (at, position) in indexes.into_iter().zip(differ) {
                match source.plan.positions.get_mut(at as usize) {
                    Some(place) if place.partition == position.partition => *place = position,
                    _ => return Err(broken()),
                }
            }
        }
        crate::legacy::plans::fill(&mut plan);
        Ok(plan)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{LogEntry, SourcePlan};
    use super::*;
    use crate::time::BatchTime;

    const AT: BlockId = BlockId([9; 16]);

    /// Returns a plan with two sources, the first with `partitions` partitions.
    fn plan(partitions: u8, changed: &[u8]) -> BatchPlan {
        let position = |n: u8| PartitionPosition {
            partition: format!("t/{n}"),
            position: vec![n, u8::from(changed.contains(&n))],
        };
        let source = |name: &str, partitions| SourcePlan {
            source: name.into(),
            plan: Plan {
                read: vec![1],
                positions: (0..partitions).map(position).collect(),
                records: 2,
                ..Plan::default()
            },
        };
        let (first, last) = (BatchTime::from_ms(1000), BatchTime::from_ms(2000));
        let mut plan = BatchPlan {
            first,
            last,
            sources: vec![source("many", partitions), source("one", 1)],
            ..BatchPlan::default()
        };
        plan.chain = plan.chain_from(7);
        plan
    }

    #[test]
    fn a_short_plan_has_only_what_changed_and_comes_back_whole() {
        let (before, now) = (plan(100, &[]), plan(100, &[3, 40]));
        let mut whole = WholePlan::new(AT, &before);
        let short = whole.shorten(&now).expect("most positions are the same");
        assert_eq!(short.indexes, [vec![3, 40], vec![]]);
        let entry = LogEntry::ShortPlan(short.clone());
        assert!(entry.encode().len() < LogEntry::Plan(now.clone()).encode().len() / 5);
        assert_eq!(LogEntry::decode(entry.kind(), &entry.encode()).ok(), Some(entry));
        let complete = whole.complete(short).expect("it fits");
        assert_eq!(complete, now);
        assert_eq!(complete.chain, complete.chain_from(7));
    }

    #[test]
    fn partitions_that_have_become_idle_are_soon_left_out_again() {
        let mut whole = WholePlan::new(AT, &plan(100, &[]));
        let idle = plan(100, &(0..30).collect::<Vec<_>>());
        let short = (0..100).take_while(|_| whole.shorten(&idle).is_some()).count();
        assert_eq!(short, 4, "each but the first repeats 30 of 101 positions");
        let mut whole = WholePlan::new(AT, &idle);
        assert!((0..100).all(|_| whole.shorten(&idle).is_some_and(|short| short.indexes[0].is_empty())));
        // Partitions that stay active are no reason for a complete plan.
        let active = |n: u8| {
            let mut plan = plan(100, &[]);
            plan.sources[0].plan.positions[..30].iter_mut().for_each(|position| position.position.push(n));
            plan
        };
        assert!((0..100).all(|n| whole.shorten(&active(n)).is_some()));
    }

    #[test]
    fn a_plan_with_other_partitions_or_few_idle_ones_stays_whole() {
        let mut whole = WholePlan::new(AT, &plan(20, &[]));
        assert!(whole.shorten(&plan(21, &[])).is_none());
        assert!(whole.shorten(&plan(20, &(0..15).collect::<Vec<_>>())).is_none());
        let mut renamed = plan(20, &[]);
        renamed.sources[0].plan.positions[4].partition = "t/x".into();
        assert!(whole.shorten(&renamed).is_none());
        assert!(WholePlan::new(AT, &plan(4, &[])).shorten(&plan(4, &[])).is_none());
    }

    #[test]
    fn a_short_plan_of_another_plan_is_an_error() {
        let now = plan(20, &[3]);
        let short = WholePlan::new(AT, &plan(20, &[])).shorten(&now).expect("most positions are the same");
        let refused = |whole: WholePlan| whole.complete(short.clone()).expect_err("another plan").to_string();
        assert!(refused(WholePlan::new(BlockId([8; 16]), &now)).contains("does not match"));
        assert!(refused(WholePlan::new(AT, &plan(2, &[]))).contains("does not match"));
    }
}
