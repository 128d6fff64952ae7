//! The life of a context as futures.

use std::time::Duration;

use millpond_connector::time::BatchTime;

use super::running::RunningContext;
use crate::observe::status::ContextState;
use crate::runtime::mailbox::Message;
use crate::runtime::sinks::barriers::Barrier;
use crate::threads::pending::Pending;

impl RunningContext {
    pub(crate) fn terminated(&self) -> Pending<()> {
        if let Err(error) = self.process.check() {
            return Pending::ready(Err(error));
        }
        let mut shown = self.status.read();
        match shown.state {
            ContextState::Stopped => Pending::ready(shown.error().map_or(Ok(()), Err)),
            _ => shown.end_waiters.add(),
        }
    }

    pub(crate) fn committed(&self, time: BatchTime, timeout: Duration) -> Pending<BatchTime> {
        if self.progress().committed < time {
            return self.barrier(Some(time), timeout);
        }
        self.show_no_older_than(time);
        Pending::ready(Ok(time))
    }

    pub(crate) fn processed(&self, timeout: Duration) -> Pending<BatchTime> {
        self.barrier(None, timeout)
    }

    fn barrier(&self, batch: Option<BatchTime>, timeout: Duration) -> Pending<BatchTime> {
        if let Some(error) = self.process.check().err().or_else(|| self.status.read().error()) {
            return Pending::ready(Err(error));
        }
        let (promise, pending) = Pending::new();
        // If the driver is gone, dropping the promise completes the future.
        let _ =
            self.outbox.send(Message::Await(Barrier { batch, timeout, promise, readable: self.live.readable.clone() }));
        pending
    }
}
