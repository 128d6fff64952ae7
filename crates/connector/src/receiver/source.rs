//! A [`ReceiverSource`] as the engine drives it.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use super::{Receiver, ReceiverSource, logger, partition};
use crate::error::{Error, ErrorKind, Result};
use crate::source::{
    Admin, Backlog, Capabilities, FedRecord, Origin, Pacing, PartitionPosition, Plan, PlanRequest, Prefetch, Replay,
    Source, SourcePartition, SourceStart, SourceStatus, Use,
};
use crate::time::BatchTime;

/// How long a stop that is not graceful waits for a receiver.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// Minimum time to log stored records, even if the receiver has used up the stop limit.
const CLOSE_AT_LEAST: Duration = Duration::from_millis(100);

impl<R: Receiver, T: Send + 'static> Source for ReceiverSource<R, T> {
    type Item = T;

    fn kind(&self) -> &'static str {
        self.kind
    }

    fn identity(&self) -> String {
        self.identity.clone()
    }

    fn replay(&self) -> Replay {
        Replay::FromLog
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { has_transactions: self.limits.is_unfinished.is_some(), ..Capabilities::default() }
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.decoder.check_start(&start)?;
        logger::start(&self.intake, &start)?;
        self.receive()
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.intake.plan(request)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<T>>>> {
        partition::read(&self.intake, &self.decoder, plan)
    }

    fn release(&mut self, committed: BatchTime) {
        self.intake.release(committed);
    }

    fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        let began = Instant::now();
        let limit = self.stop_limit.map_or(limit, |own| own.min(limit));
        self.intake.begin_shutdown();
        self.lifecycle.stop(None);
        let ended = self.receiver.is_some() || self.lifecycle.wait_for_end(limit);
        self.gave_up = !ended;
        // Even if the receiver did not stop, the records stored so far count.
        self.intake.close(limit.saturating_sub(began.elapsed()).max(CLOSE_AT_LEAST))?;
        if ended {
            return Ok(());
        }
        let source = self.intake.outside().map_or(String::new(), |outside| outside.source.to_string());
        let limit_ms = limit.as_millis();
        Err(Error::new(
            ErrorKind::Program,
            format!("the receiver of source `{source}` was asked to stop and did not within {limit_ms} ms"),
        ))
    }

    fn is_idle(&mut self, _: &PlanRequest, waker: &Waker) -> Result<bool> {
        Ok(self.intake.lock().is_idle(waker))
    }

    fn backlog(&self) -> Backlog {
        Backlog {
            can_hurry: true,
            is_behind: self.intake.is_behind(),
            has_pending: self.intake.has_pending(),
            ..Backlog::default()
        }
    }

    fn status(&self) -> SourceStatus {
        let logged = self.intake.lock().status();
        let waiting_ms = logged.waiting_ms.max(self.lifecycle.behind_ms());
        SourceStatus { waiting_ms, lost_records: self.lifecycle.lost_records(), ..logged }
    }

    fn stop(&mut self) {
        self.intake.begin_shutdown();
        self.lifecycle.stop(None);
        if self.receiver.is_none() && !self.gave_up {
            self.lifecycle.wait_for_end(self.stop_limit.unwrap_or(STOP_LIMIT));
        }
        self.intake.abandon();
    }

    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<T>>> {
        Ok(partition::fed(self.decoder.clone(), records))
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }

    fn admin(&mut self) -> &mut dyn Admin {
        self
    }
}

impl<R: Receiver, T: Send + 'static> Pacing for ReceiverSource<R, T> {
    fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        self.decoder.prefetch(prefetch);
    }

    fn reload(&mut self) -> bool {
        self.intake.lock().reload();
        true
    }

    fn expect_use(&mut self, usage: Use<'_>) {
        self.receiver.iter_mut().for_each(|receiver| receiver.expect_use(usage));
    }

    fn is_loaded(&mut self) -> bool {
        self.intake.lock().is_loaded()
    }

    fn pending_since(&mut self, _: &PlanRequest) -> Result<Option<BatchTime>> {
        Ok(self.intake.lock().pending_since())
    }

    fn follow_arrivals(&mut self, newest: BatchTime) -> Option<BatchTime> {
        Some(self.intake.lock().follow_arrivals(newest))
    }
}

impl<R: Receiver, T: Send + 'static> Admin for ReceiverSource<R, T> {
    fn join_cluster(&mut self) {
        self.expect_use(Use::RemoteLog);
    }

    fn origin(&self) -> Option<Arc<dyn Origin>> {
        self.limits.origin.clone()
    }

    fn lacks_table(&self, table: &str, positions: &[PartitionPosition]) -> bool {
        let lacks = |receiver: &R| positions.iter().all(|of| receiver.lacks_table(table, &of.position));
        self.receiver.as_ref().is_some_and(lacks)
    }
}

impl<R: Receiver, T> Drop for ReceiverSource<R, T> {
    /// Without a preceding stop, behaves like a crash: does not wait, and drops what is not in the log.
    fn drop(&mut self) {
        self.lifecycle.stop(None);
        self.intake.abandon();
    }
}
