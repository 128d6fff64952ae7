//! A receiver's handle to its source: stores records, and requests a restart or a stop.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::block::{IntakeContext, Run};
use super::encode::{Encoder, RawValues};
use super::intake::Intake;
use super::lifecycle::Lifecycle;
use super::positions::RECEIVER;
use crate::error::{Error, ErrorKind, Result};
use crate::incidents::Incidents;

/// Stores the records of a [`Receiver`](super::Receiver). Can be cloned and used from any thread.
///
/// All methods that store block while the rate limit is reached, the log is behind, or the context's memory budget is
/// used up. They return [`Stopped`](ErrorKind::Stopped) once the source has stopped.
///
/// ```
/// use std::time::Duration;
/// use millpond::source::ReceiverHandle;
///
/// /// The thread of a receiver. `next` waits for a message of the server.
/// fn receive(handle: &ReceiverHandle<String>, next: impl Fn() -> std::io::Result<Vec<String>>) -> millpond::Result<()> {
///     while !handle.is_stopped() {
///         match next() {
///             // After this call, the messages can be acknowledged.
///             Ok(messages) => handle.store_group(&messages)?,
///             Err(error) if error.kind() == std::io::ErrorKind::TimedOut => handle.report_error(error),
///             Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => handle.stop(error),
///             Err(error) => handle.restart(error),
///         }
///     }
///     Ok(())
/// }
///
/// /// A message that may be lost by a crash, and a server that asks for a pause.
/// fn hello(handle: &ReceiverHandle<String>) -> millpond::Result<()> {
///     handle.store("hello".to_owned())?;
///     handle.restart_after("the server is busy", Duration::from_secs(60));
///     Ok(())
/// }
/// ```
pub struct ReceiverHandle<T> {
    intake: Arc<Intake>,
    lifecycle: Arc<Lifecycle>,
    incarnation: u64,
    encoder: Encoder<T>,
    partition: Arc<str>,
    restart_delay: Duration,
    outside: IntakeContext,
}

impl<T> ReceiverHandle<T> {
    pub(super) fn new(
        intake: Arc<Intake>,
        lifecycle: Arc<Lifecycle>,
        incarnation: u64,
        encoder: Encoder<T>,
        restart_delay: Duration,
        outside: IntakeContext,
    ) -> Self {
        ReceiverHandle { intake, lifecycle, incarnation, encoder, partition: RECEIVER.into(), restart_delay, outside }
    }

    /// Stores one record without waiting for the log. If the process dies before the record's block is logged, the
    /// record is lost.
    ///
    /// # Errors
    /// [`Retry`](ErrorKind::Retry) while the log cannot be written, for example because the disk is full. The record
    /// was not stored.
    pub fn store(&self, record: T) -> Result<()> {
        self.encoder.with_content(std::slice::from_ref(&record), |content| {
            self.intake.store(Run { content, records: 1, position: None, once: None })
        })
    }

    /// Stores records in one block, and blocks until they are durable. Acknowledge them after it returns.
    ///
    /// # Errors
    /// Like [`store`](ReceiverHandle::store). After an error of kind [`Retry`](ErrorKind::Retry), none of the records
    /// are in the log. After any other error they may be, and the context stops.
    pub fn store_group(&self, records: &[T]) -> Result<()> {
        self.store_batch_with_position(records, &[])
    }

    /// Like [`store_group`](ReceiverHandle::store_group), and stores the position after these records, for example an
    /// offset or a sequence number. The position can have up to 64 KiB. Without records, only the position is stored.
    ///
    /// After a restart, [`last_position`](ReceiverHandle::last_position) returns it.
    pub fn store_batch_with_position(&self, records: &[T], position: &[u8]) -> Result<()> {
        self.store_durably(records, Some(position).filter(|position| !position.is_empty()))
    }

    fn store_durably(&self, records: &[T], position: Option<&[u8]>) -> Result<()> {
        let position = position.map(|position| (&*self.partition, position));
        self.encoder.with_content(records, |content| {
            self.intake.store_durably(Run { content, records: records.len() as u64, position, once: None })
        })?;
        crate::failpoints::reach(super::failpoints::SOURCE_ACKNOWLEDGED);
        Ok(())
    }

    /// Stores raw values without waiting for the log.
    pub(crate) fn store_values(&self, values: RawValues<'_>) -> Result<()> {
        let records = values.0.len() as u64;
        self.intake.store(Run { content: &values, records, position: None, once: None })
    }

    /// Returns a handle for one partition of the external system, for example a shard or a topic. Each partition has
    /// its own position. That of the receiver itself belongs to the partition `receiver`.
    ///
    /// The name must have 1 to 200 bytes, and the names and positions of all partitions together at most 1 MiB.
    /// Otherwise storing returns an error of kind [`Configuration`](ErrorKind::Configuration).
    ///
    /// ```
    /// # use millpond::source::ReceiverHandle;
    /// # fn f(handle: ReceiverHandle<String>, shard: &str, records: &[String]) -> millpond::Result<()> {
    /// let shard = handle.partition(shard);
    /// let next = shard.last_position(); // where to continue after a restart
    /// shard.store_batch_with_position(records, b"49590338271490256608559692538361571095921575989136588898")?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn partition(&self, name: &str) -> Self {
        ReceiverHandle { partition: name.into(), ..self.clone() }
    }

    /// Returns the position stored with the latest durable block, even if an earlier process stored it.
    ///
    /// A handle for a [`partition`](ReceiverHandle::partition) returns the position of this partition.
    pub fn last_position(&self) -> Option<Vec<u8>> {
        self.intake.last_position(&self.partition)
    }

    /// Returns the last position of each [`partition`](ReceiverHandle::partition) that has one.
    ///
    /// # Errors
    /// In a forked process.
    pub fn last_positions(&self) -> Result<BTreeMap<String, Vec<u8>>> {
        self.intake.last_positions()
    }

    /// Removes the position of this handle's [`partition`](ReceiverHandle::partition). Blocks until the removal is
    /// durable.
    ///
    /// Call it when the external system no longer lists the partition, for example a closed shard. Otherwise its
    /// position is kept forever.
    ///
    /// ```
    /// # use millpond::source::ReceiverHandle;
    /// /// Forgets the shards that the server no longer has.
    /// fn clean(handle: &ReceiverHandle<String>, shards: &[String]) -> millpond::Result<()> {
    ///     for shard in handle.last_positions()?.into_keys().filter(|shard| !shards.contains(shard)) {
    ///         handle.partition(&shard).forget_position()?;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// Like [`store`](ReceiverHandle::store).
    pub fn forget_position(&self) -> Result<()> {
        self.store_durably(&[], Some(&[]))
    }

    /// Returns whether the receiver was asked to stop or has been restarted. Its threads should then exit.
    pub fn is_stopped(&self) -> bool {
        self.lifecycle.is_stopped(self.incarnation)
    }

    /// Reports how far the receiver is behind the other system, for console and metrics. It stays until the next report.
    pub fn report_behind(&self, behind: Duration) {
        self.lifecycle.set_behind(behind);
    }

    /// Reports an error to listeners. The receiver keeps running.
    pub fn report_error(&self, message: impl fmt::Display) {
        self.report(message);
    }

    /// Reports lost records to listeners, and adds them to `millpond_lost_records_total`. The receiver keeps running.
    pub fn report_loss(&self, records: u64, message: impl fmt::Display) {
        self.lifecycle.add_lost(records);
        self.report(message);
    }

    /// Reports the reason, stops the receiver, and starts it again after the source's restart delay. Returns
    /// immediately.
    pub fn restart(&self, reason: impl fmt::Display) {
        self.restart_after(reason, self.restart_delay);
    }

    /// Like [`restart`](ReceiverHandle::restart), with a different delay.
    pub fn restart_after(&self, reason: impl fmt::Display, delay: Duration) {
        if !self.is_stopped() {
            self.report(format_args!("{reason}; it is started again in {} ms", delay.as_millis()));
            self.lifecycle.restart(self.incarnation, delay, reason.to_string());
        }
    }

    /// Runs `receive` on a new thread, for connectors. If it fails, or if there is no thread, the receiver is restarted.
    pub fn spawn<E: fmt::Display>(
        &self,
        name: &str,
        receive: impl FnOnce(&Self) -> std::result::Result<(), E> + Send + 'static,
    ) -> Option<JoinHandle<()>>
    where
        T: Send + 'static,
    {
        let handle = self.clone();
        let run = move || {
            if let Err(reason) = receive(&handle) {
                handle.restart(reason);
            }
        };
        let spawned = thread::Builder::new().name(name.to_owned()).spawn(run);
        spawned.map_err(|error| self.restart(format_args!("cannot start a thread: {error}"))).ok()
    }

    /// Reports the reason and stops the receiver permanently. The context keeps running without it. Returns
    /// immediately.
    pub fn stop(&self, reason: impl fmt::Display) {
        if !self.is_stopped() {
            self.report(format_args!("{reason}; it is stopped"));
            self.lifecycle.stop(Some(self.incarnation));
        }
    }

    /// Stops the receiver and the context with an error that a restart of the receiver cannot cure. Returns immediately.
    pub fn fail(&self, error: Error) {
        if !self.is_stopped() {
            self.outside.events.fatal(error);
            self.lifecycle.stop(Some(self.incarnation));
        }
    }

    /// Returns the id of the application. In a cluster with several tasks, it is that of the task.
    pub fn application(&self) -> &str {
        &self.outside.application
    }

    /// Returns the batch interval of the context.
    pub fn batch_interval(&self) -> Duration {
        self.outside.batch_interval
    }

    /// Says that the other system keeps new records for this receiver from now on. For connectors.
    pub fn report_subscribed(&self) {
        self.lifecycle.subscribed();
    }

    /// Returns the counters of the source.
    pub fn incidents(&self) -> &Incidents {
        &self.outside.incidents
    }

    fn report(&self, message: impl fmt::Display) {
        let message = format!("receiver of source `{}`: {message}", self.outside.source);
        self.outside.events.error(Error::new(ErrorKind::Retry, message));
    }
}

impl<T> Clone for ReceiverHandle<T> {
    fn clone(&self) -> Self {
        ReceiverHandle {
            intake: Arc::clone(&self.intake),
            lifecycle: Arc::clone(&self.lifecycle),
            incarnation: self.incarnation,
            encoder: self.encoder,
            partition: Arc::clone(&self.partition),
            restart_delay: self.restart_delay,
            outside: self.outside.clone(),
        }
    }
}

impl<T> fmt::Debug for ReceiverHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceiverHandle").field("incarnation", &self.incarnation).finish_non_exhaustive()
    }
}
