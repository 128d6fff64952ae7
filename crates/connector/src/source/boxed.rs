//! A boxed source is a source too.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use super::{
    Division, FedRecord, NextTime, PassedOver, Plan, PlanRequest, Prefetch, Replay, Source, SourcePartition,
    SourceStart, SourceStatus,
};
use crate::error::Result;
use crate::task::Task;
use crate::time::BatchTime;

impl<S: Source + ?Sized> Source for Box<S> {
    type Item = S::Item;

    fn kind(&self) -> &'static str {
        (**self).kind()
    }
    fn identity(&self) -> String {
        (**self).identity()
    }
    fn replay(&self) -> Replay {
        (**self).replay()
    }
    fn deduplicates_for(&self) -> Option<Duration> {
        (**self).deduplicates_for()
    }
    fn division(&self) -> Division {
        (**self).division()
    }
    fn reads(&self, partition: &str) -> Result<bool> {
        (**self).reads(partition)
    }
    fn inherit(&self, former: super::FormerPositions<'_>) -> Result<Vec<super::PartitionPosition>> {
        (**self).inherit(former)
    }
    fn check_start(&self, positions: &[super::PartitionPosition]) -> Result<()> {
        (**self).check_start(positions)
    }
    fn relays_pushes(&self) -> bool {
        (**self).relays_pushes()
    }
    fn seek(&self, position: &[u8], to: super::SeekTo) -> Result<Vec<u8>> {
        (**self).seek(position, to)
    }
    fn needs(&self, application: &str) -> Result<Vec<crate::Need>> {
        (**self).needs(application)
    }
    fn join_cluster(&mut self) {
        (**self).join_cluster();
    }
    fn divide(&mut self, task: &Task) -> Result<()> {
        (**self).divide(task)
    }
    fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        (**self).prefetch(prefetch);
    }
    fn start(&mut self, start: SourceStart) -> Result<()> {
        (**self).start(start)
    }
    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        (**self).plan(request)
    }
    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        (**self).pending_since(request)
    }
    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<S::Item>>>> {
        (**self).read(plan)
    }
    fn release(&mut self, committed: BatchTime) {
        (**self).release(committed);
    }
    fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        (**self).stop_receiving(limit)
    }
    fn survey_partitions(&mut self) -> bool {
        (**self).survey_partitions()
    }
    fn reload(&mut self) -> bool {
        (**self).reload()
    }
    fn expect_use(&mut self, usage: super::Use<'_>) {
        (**self).expect_use(usage);
    }
    fn is_loaded(&mut self) -> bool {
        (**self).is_loaded()
    }
    fn next_time(&self) -> Option<NextTime> {
        (**self).next_time()
    }
    fn is_fetching(&self, request: &PlanRequest) -> bool {
        (**self).is_fetching(request)
    }
    fn is_idle(&mut self, request: &PlanRequest, waker: &Waker) -> Result<bool> {
        (**self).is_idle(request, waker)
    }

    fn follow_arrivals(&mut self, newest: BatchTime) -> Option<BatchTime> {
        (**self).follow_arrivals(newest)
    }

    fn can_hurry(&self) -> bool {
        (**self).can_hurry()
    }

    fn is_behind(&self) -> bool {
        (**self).is_behind()
    }

    fn lacks_table(&self, table: &str, positions: &[super::PartitionPosition]) -> bool {
        (**self).lacks_table(table, positions)
    }

    fn can_plan_again(&self, plan: &Plan, is_first: bool) -> bool {
        (**self).can_plan_again(plan, is_first)
    }

    fn was_withdrawn(&mut self, plan: &Plan) {
        (**self).was_withdrawn(plan);
    }

    fn awaits_correction(&self) -> bool {
        (**self).awaits_correction()
    }

    fn has_pending(&self) -> bool {
        (**self).has_pending()
    }
    fn status(&self) -> SourceStatus {
        (**self).status()
    }
    fn passed_over(&self) -> PassedOver {
        (**self).passed_over()
    }
    fn stop(&mut self) {
        (**self).stop();
    }
    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<S::Item>>> {
        (**self).feed(records)
    }
}
