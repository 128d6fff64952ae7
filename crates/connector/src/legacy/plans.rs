//! The layout of plans up to d796706b (crates/engine/FORMAT.md, "Earlier layouts").
//!
//! It had only a list of sources. All other facts were in a last, false source.

use std::sync::Arc;

use super::{Legacy, Planner, Release};
use crate::error::{Error, Result};
use crate::log::{BatchPlan, SourcePlan};

/// The kinds of log entries with this layout.
pub(crate) const PLAN: u8 = 2;
pub(crate) const SHORT_PLAN: u8 = 5;

const FALSE_SOURCE: &str = "/rules";

/// Marks a plan that an earlier release has made. The plan keeps its layout, because its chain is a hash of those bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlierPlan {
    pub planner: Planner,
    pub(crate) false_source: Option<SourcePlan>,
}

impl EarlierPlan {
    /// Returns how its batch differs from those of this release.
    pub fn legacy(&self, is_committed: bool) -> Arc<Legacy> {
        Arc::new(Legacy::of(&self.planner, is_committed))
    }
}

/// Completes a plan that was read in this layout.
pub(crate) fn translate(mut plan: BatchPlan) -> Result<BatchPlan> {
    let false_source = plan.sources.pop_if(|last| last.source == FALSE_SOURCE);
    let planner = match false_source.as_ref().map(|source| &source.plan.read) {
        None => Planner { release: Release::First, allowed: None },
        Some(rules) => Planner::decode(rules).ok_or_else(|| {
            Error::newer_format(format_args!("the plan of batch {}", plan.last), format_args!("rules {rules:?}"))
        })?,
    };
    plan.earlier = Some(Box::new(EarlierPlan { planner, false_source }));
    fill(&mut plan);
    Ok(plan)
}

/// Sets the fields that the false source stands for.
pub(crate) fn fill(plan: &mut BatchPlan) {
    let Some(stored) = plan.earlier.as_ref().and_then(|earlier| earlier.false_source.as_ref()) else { return };
    plan.lead_ms = stored.plan.watermark_ms;
    plan.tables.clear();
    for one in &stored.plan.positions {
        let ms = one.position.first_chunk().map(|ms| u64::from_le_bytes(*ms));
        match &*one.partition {
            "/elapsed" => plan.elapsed_ms = ms,
            "/span" => plan.span_ms = ms,
            table => plan.tables.extend(ms.map(|ms| (table.to_owned(), ms))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bytes::Writer;
    use crate::log::{LogEntry, WholePlan, write_position};
    use crate::plan::{BlockId, PartitionPosition};

    /// Returns a plan whose only source is the false one.
    fn stored(rules: &[u8], numbers: &[(&str, u64)]) -> Vec<u8> {
        let mut out = Writer::new();
        [1000, 1000].into_iter().for_each(|ms| out.u64(ms));
        out.u32(1);
        out.text("/rules");
        out.u64(0);
        out.bytes(rules);
        out.u32(0);
        out.list(numbers, |out, (name, ms)| {
            write_position(out, &PartitionPosition { partition: (*name).into(), position: ms.to_le_bytes().into() })
        });
        out.list(&[90], |out, ms| out.u64(*ms));
        out.u64(xxhash_rust::xxh3::xxh3_64(&[&7_u64.to_le_bytes(), out.as_bytes()].concat()));
        out.into_bytes()
    }

    fn decoded(bytes: &[u8]) -> BatchPlan {
        let Ok(LogEntry::Plan(plan)) = LogEntry::decode(PLAN, bytes) else { panic!("no plan") };
        plan
    }

    #[test]
    fn the_false_source_becomes_fields_and_the_plan_keeps_its_bytes() {
        let bytes = stored(b"\x03\x02", &[("rates", 5), ("/elapsed", 0), ("/span", 4000)]);
        let plan = decoded(&bytes);
        assert_eq!((&*plan.sources, &*plan.tables), (&[][..], &[("rates".to_owned(), 5)][..]));
        assert_eq!([plan.elapsed_ms, plan.span_ms, plan.lead_ms], [Some(0), Some(4000), Some(90)]);
        assert_eq!(plan.chain_from(7), plan.chain);
        let entry = LogEntry::Plan(plan);
        assert_eq!((entry.kind(), entry.encode()), (PLAN, bytes));
    }

    #[test]
    fn a_short_plan_takes_the_omitted_numbers_from_its_whole_plan() {
        let whole = WholePlan::new(BlockId([8; 16]), &decoded(&stored(b"\x03", &[("rates", 5), ("/elapsed", 0)])));
        let reference = [[8; 16].as_slice(), &[1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0]].concat();
        let bytes = [reference, stored(b"\x03", &[("rates", 6)])].concat();
        let Ok(LogEntry::ShortPlan(short)) = LogEntry::decode(SHORT_PLAN, &bytes) else { panic!("no short plan") };
        let plan = whole.complete(short).unwrap();
        assert_eq!((plan.tables, plan.elapsed_ms), (vec![("rates".to_owned(), 6)], Some(0)));
    }

    #[test]
    fn unknown_rules_are_refused() {
        let error = LogEntry::decode(PLAN, &stored(b"\x09", &[])).unwrap_err();
        assert!(error.to_string().contains("newer"), "{error}");
    }
}
