//! What the engine asks of a source, whatever the type of its records.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use super::Input;
use millpond_connector::Need;
use millpond_connector::error::{Error, Result};
use millpond_connector::source::{
    FedRecord, FormerPositions, MalformedRecord, NextTime, PartitionPosition, PassedOver, Plan, PlanRequest, Prefetch,
    Replay, SeekTo, SourceStart, SourceStatus, Use,
};
use millpond_connector::time::BatchTime;

/// A type-erased source.
pub(crate) trait AnySource: Send {
    fn name(&self) -> &Arc<str>;
    fn kind(&self) -> &'static str;
    fn replay(&self) -> Replay;
    fn inherit(&self, _: FormerPositions<'_>) -> Result<Vec<PartitionPosition>> {
        Err(Error::configuration("it cannot continue with another number of tasks"))
    }
    fn check_start(&self, _: &[PartitionPosition]) -> Result<()> {
        Ok(())
    }
    fn needs(&self, _application: &str) -> Result<Vec<Need>> {
        Ok(Vec::new())
    }
    fn seek(&self, _position: &[u8], _: SeekTo) -> Result<Vec<u8>> {
        Err(Error::configuration("it cannot seek"))
    }
    fn survey_partitions(&mut self) {}
    fn is_loaded(&mut self) -> bool {
        true
    }
    fn reload(&mut self) -> bool {
        false
    }
    fn expect_use(&mut self, _: Use<'_>) {}
    fn prefetch(&mut self, _: &Prefetch<'_>) {}
    fn start(&mut self, start: SourceStart) -> Result<()>;
    fn plan(&mut self, request: &PlanRequest) -> Result<Plan>;
    fn pending_since(&mut self, _: &PlanRequest) -> Result<Option<BatchTime>> {
        Ok(None)
    }
    fn follow_arrivals(&mut self, _newest: BatchTime) -> Result<Option<BatchTime>> {
        Ok(None)
    }
    /// Returns the planned records; `None` plans a batch without input.
    fn read(&mut self, plan: Option<&Plan>) -> Result<Input>;
    /// Passes on the planned records as they were read.
    fn list(&mut self, _: &Plan, _: &mut dyn FnMut(MalformedRecord)) -> Result<()> {
        Ok(())
    }
    fn release(&mut self, committed: BatchTime);
    fn stop_receiving(&mut self, limit: Duration) -> Result<()>;
    fn next_time(&self) -> Option<NextTime> {
        None
    }
    fn is_fetching(&self, _: &PlanRequest) -> bool {
        false
    }
    fn has_pending(&self) -> bool;
    fn is_idle(&mut self, _: &PlanRequest, _: &Waker) -> Result<bool> {
        Ok(false)
    }
    fn can_hurry(&self) -> bool {
        false
    }
    fn is_behind(&self) -> bool {
        false
    }
    fn lacks_table(&self, _table: &str, _: &[PartitionPosition]) -> bool {
        false
    }
    fn can_plan_again(&self, _: &Plan, is_first: bool) -> bool {
        !is_first
    }
    fn awaits_correction(&self) -> bool {
        false
    }
    fn was_withdrawn(&mut self, _: &Plan) -> Result<()> {
        Ok(())
    }
    fn status(&self) -> SourceStatus {
        SourceStatus::default()
    }
    fn passed_over(&self) -> Option<PassedOver> {
        None
    }
    fn stop(&mut self);
    /// Decodes records fed by a test with the source's own decoder.
    fn feed(&self, records: Vec<FedRecord>) -> Result<Input>;
}
