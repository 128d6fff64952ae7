//! The life of a context as futures.

use std::time::Duration;

use millpond_connector::time::BatchTime;

use super::StreamingContext;
use super::running::Running;
use crate::observe::status::ContextState;
use crate::runtime::mailbox::Message;
use crate::runtime::sinks::barriers::Barrier;
use crate::threads::pending::Pending;

impl StreamingContext {
    /// Like [`start`](Self::start), without blocking the thread.
    ///
    /// ```
    /// # async fn f(context: millpond::StreamingContext) -> millpond::Result<()> {
    /// let running = context.start_async().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn start_async(self) -> Pending<Running> {
        Pending::of_thread(move || self.start())
    }
}

impl Running {
    /// Like [`await_ready`](Self::await_ready), without blocking the thread.
    ///
    /// ```
    /// # async fn f(running: &millpond::Running) -> millpond::Result<()> {
    /// running.ready(millpond::seconds(30)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn ready(&self, timeout: Duration) -> Pending<()> {
        let running = self.clone();
        Pending::of_thread(move || running.await_ready(timeout))
    }

    /// Like [`stop_gracefully`](Self::stop_gracefully), without blocking the thread.
    ///
    /// ```
    /// # async fn f(running: &millpond::Running) -> millpond::Result<()> {
    /// running.stop_gracefully_async().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn stop_gracefully_async(&self) -> Pending<()> {
        let running = self.clone();
        Pending::of_thread(move || running.stop_gracefully())
    }

    /// Like [`await_termination`](Self::await_termination), without blocking the thread.
    ///
    /// ```
    /// # async fn f(running: &millpond::Running) -> millpond::Result<()> {
    /// running.terminated().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn terminated(&self) -> Pending<()> {
        if let Err(error) = self.process.check() {
            return Pending::ready(Err(error));
        }
        let mut shown = self.status.read();
        match shown.state {
            ContextState::Stopped => Pending::ready(shown.error().map_or(Ok(()), Err)),
            _ => shown.end_waiters.add(),
        }
    }

    /// Like [`await_committed`](Self::await_committed), without blocking the thread.
    ///
    /// ```
    /// # async fn f(running: &millpond::Running) -> millpond::Result<()> {
    /// running.committed(running.progress().planned, millpond::seconds(30)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn committed(&self, time: BatchTime, timeout: Duration) -> Pending<BatchTime> {
        if self.progress().committed >= time { Pending::ready(Ok(time)) } else { self.barrier(Some(time), timeout) }
    }

    /// Waits until all pushes that have returned so far are committed, and returns their batch. Reads of [`state`](Self::state) then include them.
    ///
    /// ```
    /// # async fn f(running: &millpond::Running, payments: millpond::source::Pusher<u64>) -> millpond::Result<()> {
    /// payments.push(5).await?;
    /// running.processed(millpond::seconds(5)).await?;
    /// let balance = running.state::<String, u64>("balances")?.get_async("ada").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Retry`](millpond_connector::ErrorKind::Retry) after `timeout`, or the error that stopped the context. Pushes that go `through`
    /// a topic are not covered, and a program without other pushes is refused.
    pub fn processed(&self, timeout: Duration) -> Pending<BatchTime> {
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
