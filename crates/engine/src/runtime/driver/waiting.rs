//! What the driver does while no batch can run: it keeps time limits and metrics, and answers from committed state.

use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::sink::{Cursor, GivenUp, SinkStart};
use millpond_connector::source::Replay;
use millpond_connector::time::BatchTime;

use super::Driver;
use crate::runtime::mailbox::Message;
use crate::runtime::sinks::commit_queue::Order;
use crate::runtime::sinks::committer::has_died;

/// Interval at which the driver attends to its other duties.
pub(super) const STEP: Duration = Duration::from_millis(50);
/// With less free space, the state could not be opened again.
const ROOM_BYTES: u64 = 1 << 20;

impl Driver {
    /// Keeps the time limits of futures and stops inside a recovery. Fails if the context has to stop.
    pub(super) fn attend(&mut self) -> Result<()> {
        let mut stops = self.clock.stop_is_overdue();
        for message in self.mailbox.take_all() {
            match message {
                Message::Await(_) | Message::Ask(_) | Message::Read(_) => {
                    let _ = self.take(message);
                    continue;
                }
                Message::StopGracefully => self.clock.begin_stop(self.settings.graceful_stop_timeout()),
                Message::StopNow => stops = true,
                _ => {}
            }
            let _ = self.mailbox.sender().send(message);
        }
        self.pass_barriers();
        self.questions.answer(self.machine.committed, self.clock.now());
        self.show();
        if stops { Err(Error::new(ErrorKind::Stopped, "the context stops")) } else { Ok(()) }
    }

    pub(super) fn await_cursors(
        &mut self,
        fence: bool,
        starts: &[SinkStart],
        meanwhile: fn(&mut Self),
    ) -> Result<Vec<Option<Cursor>>> {
        if !self.clock.runtime.has_threads() {
            return self.outputs.cursors(fence, starts);
        }
        let (answer, cursors) = crossbeam_channel::bounded(1);
        self.outputs.committer.order(Order::Cursors {
            fence,
            starts: self.outputs.numbered(fence, starts).collect(),
            answer,
        });
        loop {
            match cursors.recv_timeout(STEP) {
                Err(RecvTimeoutError::Timeout) if self.attend().is_ok() => meanwhile(self),
                // A stop has to wait for the current attempt of the sink.
                Err(RecvTimeoutError::Timeout) => _ = self.outputs.shared.get::<GivenUp>().0.set(()),
                cursors => return cursors.map_err(|_| has_died())?,
            }
        }
    }

    /// Fails instead of closing served state that could not be opened again.
    pub(super) fn check_room(&self) -> Result<()> {
        if !self.state.is_served() || self.free_bytes().is_none_or(|free| free >= ROOM_BYTES) {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::Retry,
            format!("the disk of {} is full. Make room on it", self.state.directory.name()),
        ))
    }

    /// Answers questions in an outage. The state in memory is ahead of the sinks, so the first question has that of C computed again.
    pub(super) fn serve_committed(&mut self) {
        if self.questions.is_empty() || self.machine.outage_failures() == 0 {
            return;
        }
        let committed = self.machine.reached;
        if self.has_committed_state.is_none() {
            let restored = self
                .restore(committed)
                .inspect_err(|error| tracing::warn!(%error, "some state cannot be read during this outage"));
            self.has_committed_state = Some(restored.is_ok());
        }
        self.questions.answer(committed, self.clock.now());
        if self.has_committed_state == Some(true) {
            self.read_state_after(committed);
        }
    }

    fn restore(&mut self, committed: BatchTime) -> Result<()> {
        let asks_server = self
            .inputs
            .sources
            .iter()
            .any(|source| source.replay() == Replay::ByPosition && !source.status().partitions.is_empty());
        if self.state.is_served() && asks_server {
            return Err(Error::new(
                ErrorKind::Retry,
                "a replay may have to wait too, and would interrupt the served operators",
            ));
        }
        self.check_room()?;
        self.adopt_newest_checkpoint()?;
        self.drop_state()?;
        let applied = self.with_results(committed)?.pop().unwrap_or_default();
        self.state.open_store(self.journal.manifest.batch)?;
        self.apply_results(applied)?;
        self.state.open_operators(&self.settings.renamed)?;
        self.state.set_limit(self.settings.limits.state);
        self.calls.outside.signals.watch.set_interrupted(false);
        self.try_batches(
            |batch| applied < batch && batch <= committed,
            self.clock.now() + crate::protocol::search::LIMIT,
        )?;
        self.state.show(committed);
        Ok(())
    }
}
