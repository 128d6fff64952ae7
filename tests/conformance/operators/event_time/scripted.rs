//! A source whose partitions have given times in each batch.

use millpond::source::{Pacing, Plan, PlanRequest, Replay, Source, SourceOutput, SourcePartition, SourceStart};
use millpond::{BatchTime, Result};
use std::sync::Arc;

/// The partitions of a batch with the times of their records, in seconds.
pub(super) type Parts = &'static [(&'static str, &'static [u64])];

/// Marks a batch for which the survey of the source has failed.
pub(super) const UNSURVEYED: (&str, &[u64]) = ("unsurveyed", &[]);

/// Plans the first element for the batch at 1 s, the second at 2 s, and so on. Keeps no other state.
pub(super) struct ScriptedSource(pub(super) &'static [Parts]);

struct Part(&'static str, &'static [u64]);

impl Source for ScriptedSource {
    type Item = u64;

    fn kind(&self) -> &'static str {
        "parts"
    }

    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        Replay::ByPosition
    }

    fn start(&mut self, _: SourceStart) -> Result<()> {
        Ok(())
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        let number = request.time.as_ms() / 1000 - 1;
        let records = self.0[number as usize].iter().map(|(_, times)| times.len() as u64).sum();
        let is_unsurveyed = self.0[number as usize].contains(&UNSURVEYED);
        let watermark_ms = Some(if is_unsurveyed { 0 } else { request.time.as_ms() });
        Ok(Plan { read: number.to_le_bytes().to_vec(), records, watermark_ms, ..Plan::default() })
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<u64>>>> {
        let number = u64::from_le_bytes(plan.read[..].try_into().expect("a number"));
        let parts = self.0[number as usize].iter().filter(|part| **part != UNSURVEYED);
        Ok(parts.map(|(name, times)| Arc::new(Part(name, times)) as Arc<dyn SourcePartition<u64>>).collect())
    }

    fn release(&mut self, _: BatchTime) {}

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }
}

impl Pacing for ScriptedSource {
    fn survey_partitions(&mut self) -> bool {
        true
    }
}

impl SourcePartition<u64> for Part {
    fn compute(&self, out: &mut dyn SourceOutput<u64>) -> Result<()> {
        out.records(self.1.to_vec())
    }
    fn records(&self) -> u64 {
        self.1.len() as u64
    }
    fn input_partition(&self) -> String {
        self.0.to_owned()
    }
}
