//! A boxed source is a source too.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use super::{
    Admin, Backlog, Capabilities, FedRecord, Pacing, Plan, PlanRequest, Replay, Source, SourcePartition, SourceStart,
    SourceStatus,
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
    fn describe(&self) -> String {
        (**self).describe()
    }
    fn replay(&self) -> Replay {
        (**self).replay()
    }
    fn start(&mut self, start: SourceStart) -> Result<()> {
        (**self).start(start)
    }
    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        (**self).plan(request)
    }
    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<S::Item>>>> {
        (**self).read(plan)
    }
    fn release(&mut self, committed: BatchTime) {
        (**self).release(committed);
    }
    fn capabilities(&self) -> Capabilities {
        (**self).capabilities()
    }
    fn is_idle(&mut self, request: &PlanRequest, waker: &Waker) -> Result<bool> {
        (**self).is_idle(request, waker)
    }
    fn backlog(&self) -> Backlog {
        (**self).backlog()
    }
    fn status(&self) -> SourceStatus {
        (**self).status()
    }
    fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        (**self).stop_receiving(limit)
    }
    fn stop(&mut self) {
        (**self).stop();
    }
    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<S::Item>>> {
        (**self).feed(records)
    }
    fn divide(&mut self, task: &Task) -> Result<()> {
        (**self).divide(task)
    }
    fn reads(&self, partition: &str) -> Result<bool> {
        (**self).reads(partition)
    }
    fn inherit(&self, former: super::FormerPositions<'_>) -> Result<Vec<super::PartitionPosition>> {
        (**self).inherit(former)
    }
    fn pacing(&mut self) -> &mut dyn Pacing {
        (**self).pacing()
    }
    fn admin(&mut self) -> &mut dyn Admin {
        (**self).admin()
    }
}
