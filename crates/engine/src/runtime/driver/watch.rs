//! What the driver does for those who watch: it takes samples, and answers questions about the state.

use std::sync::atomic::Ordering;

use millpond_connector::time::BatchTime;

use super::Driver;
use crate::observe::samples::Behind;

impl Driver {
    /// Applies new limits if other contexts of the process have been opened or closed.
    fn share_memory(&mut self) {
        let limits = self.memory.parts();
        self.calls.outside.signals.outcome_bytes.store(limits.batch(), Ordering::Relaxed);
        if std::mem::replace(&mut self.settings.limits, limits) != limits {
            self.inputs.set_limit(limits.input);
            self.state.set_limit(limits.state);
        }
    }

    /// Takes a sample if one is due.
    pub(super) fn sample(&mut self) {
        let now_ms = self.clock.now_ms();
        if !self.samples.is_due(now_ms) {
            return;
        }
        self.share_memory();
        self.sample_trails(now_ms);
        let (metrics, planned_ms) = (self.reporting.observer.metrics(), self.machine.planned.as_ms());
        let sources = self.inputs.sources.iter();
        let behind: Vec<Behind> = sources
            .flat_map(|source| self.samples.source(source.name(), source.status(), planned_ms, now_ms, metrics))
            .collect();
        let sources = self.inputs.sources.iter();
        let files =
            sources.filter_map(|source| self.samples.files(source.name(), source.passed_over()?, metrics)).collect();
        let waits = self.inputs.deadlines.waits(&self.inputs.sources);
        self.reporting
            .status
            .update(|shown| (shown.behind, shown.passed_over, shown.held_timers) = (behind, files, waits));
        self.free_bytes().into_iter().for_each(|bytes| metrics.disk_free(bytes));
        let outage_ms = self.reporting.status.read().outage_ms(now_ms);
        metrics.troubles(outage_ms, self.clock.lead_ms());
        metrics.calls(&mut self.calls.outside.signals.figures());
    }

    pub(super) fn free_bytes(&self) -> Option<u64> {
        // A simulation's directory is not on this disk.
        let disk = self.clock.runtime.has_threads().then(|| rustix::fs::statvfs(self.state.directory.path()))?.ok()?;
        (disk.f_blocks > 0).then_some(disk.f_bavail * disk.f_frsize)
    }

    /// Follows a step of the wall clock. One forward is like downtime.
    pub(super) fn follow_clock(&mut self) {
        if let Some(step_ms) = self.clock.follow_wall() {
            tracing::warn!(step_ms, "the clock has stepped forward, and batch time follows it");
        }
        self.show_clock();
    }

    /// Returns the lead of batch time, if it is more than the last batches of a stop cause.
    pub(super) fn notable_lead_ms(&self) -> Option<u64> {
        Some(self.clock.lead_ms()).filter(|lead_ms| u128::from(*lead_ms) > self.settings.overdue().as_millis())
    }

    pub(super) fn show_clock(&self) {
        let (lead_ms, offset_ms, now_ms) = (self.notable_lead_ms(), self.clock.offset_ms(), self.clock.now_ms());
        self.inputs.arrivals.iter().for_each(|arrivals| arrivals.offset_ms.store(offset_ms, Ordering::Relaxed));
        let mut shown = self.reporting.status.read();
        let is_news = shown.lead_ms.is_none();
        (shown.lead_ms, shown.offset_ms, shown.active_ms) = (lead_ms, offset_ms, now_ms);
        drop(shown);
        if let Some(lead_ms) = lead_ms.filter(|_| is_news) {
            tracing::warn!(
                "batch time is {} s ahead of the clock, and runs a tenth slower until they meet",
                lead_ms / 1000
            );
        }
    }

    /// Answers questions about the state, and passes new ones to the compute thread if it has nothing else to do.
    pub(super) fn serve_questions(&mut self) {
        if self.questions.is_empty() {
            return;
        }
        self.questions.answer(self.machine.committed, self.clock.now());
        if self.machine.is_waiting() {
            self.serve_committed();
        } else if self.machine.computing.is_none() {
            self.read_state();
        }
    }

    /// Passes the waiting questions to the compute thread. Called between two batches: behind the next one, they could not
    /// expire, and changes that it spills could keep them from being read.
    pub(super) fn read_state(&mut self) {
        // During a replay, the state is older than the output.
        self.machine.readable_batch().into_iter().for_each(|batch| self.read_state_after(batch));
    }

    pub(super) fn read_state_after(&mut self, batch: BatchTime) {
        if let Some(reading) =
            self.questions.begin_reading(self.mailbox.incarnation, batch, self.settings.batch_interval)
        {
            self.state.read(reading);
        }
    }
}
