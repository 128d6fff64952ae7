//! What the driver does for those who watch: it takes samples, and answers questions about the state.

use super::Driver;
use crate::engine::parts::samples::Behind;

impl Driver {
    /// Applies new limits if other contexts of the process have been opened or closed.
    fn share_memory(&mut self) {
        let limits = self.memory.parts();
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
        let (metrics, planned_ms) = (self.reporting.observer.metrics(), self.machine.planned.as_ms());
        let sources = self.inputs.sources.iter();
        let behind: Vec<Behind> = sources
            .flat_map(|source| self.samples.source(source.name(), source.status(), planned_ms, now_ms, metrics))
            .collect();
        let sources = self.inputs.sources.iter();
        let files =
            sources.filter_map(|source| self.samples.files(source.name(), source.passed_over()?, metrics)).collect();
        self.reporting.status.update(|shown| (shown.behind, shown.passed_over) = (behind, files));
        // A simulation's directory is not on this disk.
        if self.clock.runtime.has_threads()
            && let Ok(disk) = rustix::fs::statvfs(self.state.directory.path())
        {
            metrics.disk_free(disk.f_bavail * disk.f_frsize);
        }
    }

    /// Answers questions about the state, and passes new ones to the compute thread if it has nothing else to do.
    pub(super) fn serve_questions(&mut self) {
        if self.questions.is_empty() {
            return;
        }
        self.questions.answer(self.machine.committed, self.clock.now());
        if self.machine.computing.is_none() {
            self.read_state();
        }
    }

    /// Passes the waiting questions to the compute thread. Called between two batches: behind the next one, they could not
    /// expire, and changes that it spills could keep them from being read.
    pub(super) fn read_state(&mut self) {
        // During a replay, the state is older than the output.
        let Some(batch) = self.machine.readable_batch() else { return };
        if let Some(reading) =
            self.questions.begin_reading(self.mailbox.incarnation, batch, self.settings.batch_interval)
        {
            self.state.read(reading);
        }
    }
}
