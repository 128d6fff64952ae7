//! Sources that receive each record only once. Their blocks are written to the log before they count.
//!
//! A program implements [`Receiver`] and stores records through its handle, or pushes records itself (`channel`).
//!
//! - `encode` copies records into blocks, and `decode` decodes them when the batch is computed
//! - `payload` is the format of a block, `records` that of a raw record in it, and `ids` that of its ids
//! - `intake` lets producers and the engine use the `state`, which owns the blocks until a batch takes them
//! - `logger` writes blocks to the log
//! - `through` writes them to a topic instead, and reads them from there
//! - `tracker` assigns logged blocks to batches
//! - `plan` encodes what a batch takes
//! - `partition` reads the records of a batch
//! - `positions` are what receivers continue from, and `sequences` and `numbers` those of producers that push
//! - `rate` limits the intake rate
//! - `ticket` waits for a block to be durable
//! - `lifecycle` starts and stops the receiver, and `source` is what the engine calls

mod block;
mod channel;
mod claims;
mod decode;
mod encode;
mod former_types;
mod handle;
mod ids;
mod intake;
mod legacy;
mod lifecycle;
mod limits;
mod logger;
mod numbers;
mod order;
mod partition;
mod payload;
mod plan;
mod positions;
mod push_all;
mod rate;
mod records;
mod requests;
mod sequences;
mod source;
mod state;
#[cfg(test)]
mod tests;
mod through;
mod ticket;
mod tracker;
mod values;

pub use channel::{ChannelSource, Push, Pusher, channel};
pub use handle::ReceiverHandle;
pub use push_all::PushAll;
pub use requests::{request_channel, request_digest};
pub use through::Through;

pub(super) use self::encode::RawValues;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::decode::Decoder;
use self::encode::Encoder;
use self::intake::Intake;
use self::lifecycle::Lifecycle;
use self::limits::Limits;
use self::positions::Producers;
use self::values::Values;
use crate::error::{BoxError, Error, ErrorKind, Result};
use crate::source::{Decode, DecodeWith, Json, OnMalformed, OwnedRecord, Raw, RecordRef, Utf8};

/// Failpoints where tests stop or kill the process (feature `failpoints`).
mod failpoints {
    /// A block was submitted to the log.
    pub(super) const BLOCK_APPENDED: &str = "block-appended";
    /// A block is durable, but no producer knows yet.
    pub(super) const BLOCK_SYNCED: &str = "block-synced";
    /// Records are durable and about to be acknowledged to their producer.
    pub(super) const SOURCE_ACKNOWLEDGED: &str = "source-acknowledged";
}

/// Receives records from an external system that cannot send them again.
///
/// ```
/// use millpond::source::{Receiver, ReceiverHandle, ReceiverSource};
///
/// struct Numbers;
///
/// impl Receiver for Numbers {
///     type Item = u64;
///
///     fn on_start(&mut self, handle: ReceiverHandle<u64>) {
///         // Reliable: resumes after the last logged record, and waits until each record is durable.
///         let position = handle.last_position().and_then(|bytes| bytes.try_into().ok());
///         let mut next = position.map_or(0, u64::from_le_bytes);
///         std::thread::spawn(move || {
///             while !handle.is_stopped() {
///                 if let Err(error) = handle.store_batch_with_position(&[next], &(next + 1).to_le_bytes()) {
///                     return handle.restart(&format!("number {next}: {error}"));
///                 }
///                 next += 1;
///             }
///         });
///     }
///
///     fn on_stop(&mut self) {}
/// }
///
/// let source = ReceiverSource::new(Numbers);
/// ```
pub trait Receiver: Send + 'static {
    /// The type of the records.
    type Item: Send + 'static;

    /// Starts receiving, usually on a separate thread. Must not block.
    ///
    /// Called again after each [`restart`](ReceiverHandle::restart), with a new handle.
    fn on_start(&mut self, handle: ReceiverHandle<Self::Item>);

    /// Stops receiving. May store remaining records, and may block for up to the source's [stop
    /// limit](ReceiverSource::stop_limit).
    fn on_stop(&mut self);

    /// Returns whether a receiver of several tables has yet to copy this one after `position`. A program may then add it.
    fn lacks_table(&self, _table: &str, _position: &[u8]) -> bool {
        false
    }

    /// Says how the pipeline uses its records. Called before the first start.
    fn expect_use(&mut self, _: crate::source::Use<'_>) {}
}

/// A source that runs a [`Receiver`].
///
/// Records stored with [`ReceiverHandle::store_group`] are exactly-once as soon as the call returns. Records stored
/// individually are written to the log within one block interval. A crash before that loses them.
///
/// There are two kinds:
///
/// - [`new`](ReceiverSource::new): the receiver decodes, and stores values of its own type.
/// - [`raw`](ReceiverSource::raw): the receiver stores records as it received them. They are decoded when their batch
///   is computed, by the same [decoders](Decode) as records of Kafka and files. A record that cannot be decoded is
///   therefore in the log before it is acknowledged, and a corrected program can read it.
pub struct ReceiverSource<R: Receiver, T = <R as Receiver>::Item> {
    receiver: Option<R>,
    encoder: Encoder<R::Item>,
    decoder: Decoder<T>,
    kind: &'static str,
    identity: String,
    limits: Limits,
    stop_limit: Option<Duration>,
    /// The receiver did not stop when asked. Later stops do not wait for it.
    gave_up: bool,
    restart_delay: Duration,
    intake: Arc<Intake>,
    lifecycle: Arc<Lifecycle>,
}

impl<R: Receiver> ReceiverSource<R>
where
    R::Item: Serialize + DeserializeOwned,
{
    /// Creates a source of the records of `receiver`. The record type must survive a round trip through serde.
    pub fn new(receiver: R) -> Self {
        let decoder = Decoder::new(Values::new(), OnMalformed::Stop);
        ReceiverSource::with_codec(receiver, Encoder::values(), decoder)
    }
}

impl<R: Receiver<Item = OwnedRecord>> ReceiverSource<R> {
    /// Creates a source of raw records. Choose a decoder next; without one, the records are returned as stored.
    ///
    /// ```
    /// use millpond::source::{OwnedRecord, Receiver, ReceiverHandle, ReceiverSource};
    ///
    /// /// Receives temperatures as text, for example `21.5`.
    /// struct Thermometers;
    ///
    /// impl Receiver for Thermometers {
    ///     type Item = OwnedRecord;
    ///
    ///     fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
    ///         let record = OwnedRecord {
    ///             topic: "kitchen/temperature".into(),
    ///             value: Some(b"21.5".to_vec()),
    ///             ..OwnedRecord::default()
    ///         };
    ///         if let Err(error) = handle.store(record) {
    ///             handle.report_error(error);
    ///         }
    ///     }
    ///
    ///     fn on_stop(&mut self) {}
    /// }
    ///
    /// let source = ReceiverSource::raw(Thermometers).json::<f64>().skip_malformed();
    /// ```
    pub fn raw(receiver: R) -> Self {
        let decoder = Decoder::new(Raw, OnMalformed::Stop);
        ReceiverSource::with_codec(receiver, Encoder::records(), decoder)
    }
}

impl<R: Receiver<Item = OwnedRecord>, T> ReceiverSource<R, T> {
    /// Decodes values as UTF-8 text.
    pub fn utf8(self) -> ReceiverSource<R, String> {
        self.with_decoder(Utf8)
    }

    /// Decodes values as JSON.
    pub fn json<U: DeserializeOwned + Send + 'static>(self) -> ReceiverSource<R, U> {
        self.with_decoder(Json::default())
    }

    /// Decodes each record with your function.
    ///
    /// The function borrows the record, so only what it keeps is copied. It may be called again for
    /// the records of a batch that has not committed. A record for which it returns an error stops
    /// the pipeline, unless [`skip_malformed`](ReceiverSource::skip_malformed) is set or the
    /// program reads malformed records as a second stream.
    pub fn decode<U, E, F>(self, function: F) -> ReceiverSource<R, U>
    where
        U: Send + 'static,
        E: Into<BoxError> + 'static,
        F: Fn(&RecordRef<'_>) -> Result<U, E> + Send + Sync + 'static,
    {
        self.with_decoder(DecodeWith::new(function))
    }

    /// Decodes with a [`Decode`] implementation. Other sources accept the same ones.
    pub fn with_decoder<D: Decode>(mut self, decoder: D) -> ReceiverSource<R, D::Item> {
        let encoder = Encoder::records();
        ReceiverSource {
            receiver: self.receiver.take(),
            encoder,
            decoder: self.decoder.replaced(decoder),
            kind: self.kind,
            identity: std::mem::take(&mut self.identity),
            intake: Intake::new(self.limits.clone(), encoder.layout(), Producers::One),
            limits: self.limits.clone(),
            stop_limit: self.stop_limit,
            gave_up: false,
            restart_delay: self.restart_delay,
            // Dropping the former source stops its lifecycle.
            lifecycle: Arc::default(),
        }
    }
}

impl<R: Receiver, T> ReceiverSource<R, T> {
    fn with_codec(receiver: R, encoder: Encoder<R::Item>, decoder: Decoder<T>) -> Self {
        let limits = Limits::default();
        ReceiverSource {
            receiver: Some(receiver),
            encoder,
            decoder,
            kind: "receiver",
            identity: String::new(),
            intake: Intake::new(limits.clone(), encoder.layout(), Producers::One),
            limits,
            stop_limit: None,
            gave_up: false,
            restart_delay: Duration::from_secs(2),
            lifecycle: Arc::default(),
        }
    }

    /// Changes the receiver. Only valid before the start.
    pub(super) fn change_receiver(mut self, change: impl FnOnce(&mut R)) -> Self {
        if let Some(receiver) = &mut self.receiver {
            change(receiver);
        }
        self
    }

    /// Sets an identity that distinguishes this source from others of the same name. It is part of the graph's
    /// fingerprint.
    pub fn identity(mut self, identity: impl Into<String>) -> Self {
        self.identity = identity.into();
        self
    }

    /// How long individually stored records are collected into a block. Default: 200 ms, minimum: 1 ms.
    ///
    /// A shorter interval loses fewer of them in a crash, but causes more syncs of the log.
    ///
    /// ```
    /// use std::time::Duration;
    /// use millpond::source::{OwnedRecord, Receiver, ReceiverSource, Utf8};
    ///
    /// /// A source of lines from a device, whose receiver stores them as received.
    /// fn lines(device: impl Receiver<Item = OwnedRecord>) -> ReceiverSource<impl Receiver, String> {
    ///     ReceiverSource::raw(device)
    ///         .utf8()
    ///         .identity("/dev/ttyS0")
    ///         .block_interval(Duration::from_millis(100))
    ///         .block_limit_bytes(64 << 10)
    ///         .group_limit_bytes(1 << 20)
    ///         .blocks_waiting_limit(64)
    ///         .max_rate(10_000)
    ///         .stop_limit(Duration::from_secs(5))
    ///         .restart_delay(Duration::from_secs(1))
    ///         .with_decoder(Utf8)
    /// }
    /// ```
    pub fn block_interval(self, interval: Duration) -> Self {
        self.limit(|limits| limits.block_interval = interval)
    }

    /// Maximum size of a block in bytes. A block ends early when it reaches this size. Default: 1 MiB.
    ///
    /// # Panics
    /// If `bytes` is 0.
    pub fn block_limit_bytes(self, bytes: usize) -> Self {
        assert!(bytes > 0, "a block of 0 bytes");
        self.limit(|limits| limits.block_bytes = bytes)
    }

    /// Maximum size of a group or a single record in bytes. Larger ones are rejected. Default and maximum: 8 MiB.
    pub fn group_limit_bytes(self, bytes: usize) -> Self {
        self.limit(|limits| limits.group_bytes = bytes.min(8 << 20))
    }

    /// Maximum number of blocks waiting for the log. Storing blocks above it. Default: 10.
    ///
    /// # Panics
    /// If `blocks` is 0.
    pub fn blocks_waiting_limit(self, blocks: usize) -> Self {
        assert!(blocks > 0, "no block may wait");
        self.limit(|limits| limits.blocks_waiting = blocks)
    }

    /// Limits the intake rate, in records per second, with bursts of a tenth of that. Storing blocks above it. Default:
    /// no limit.
    ///
    /// # Panics
    /// If `records_per_second` is 0.
    pub fn max_rate(self, records_per_second: u64) -> Self {
        assert!(records_per_second > 0, "a rate of 0 records a second");
        self.limit(|limits| limits.max_rate = Some(records_per_second))
    }

    /// Maximum time that a stop waits for the receiver.
    ///
    /// When it expires, a graceful stop continues with the stored records, and ends with an error that names the
    /// source. Default: most of the remaining time for a graceful stop, 10 seconds otherwise.
    pub fn stop_limit(mut self, limit: Duration) -> Self {
        self.stop_limit = Some(limit);
        self
    }

    /// Time between stopping and restarting a receiver that requested a restart without its own delay. Default: 2
    /// seconds.
    pub fn restart_delay(mut self, delay: Duration) -> Self {
        self.restart_delay = delay;
        self
    }

    /// Skips and counts malformed records instead of stopping.
    pub fn skip_malformed(mut self) -> Self {
        self.decoder.on_malformed = OnMalformed::Skip;
        self
    }

    /// Marks the source as that of a socket.
    pub(crate) fn of_lines(mut self) -> Self {
        self.decoder.has_lines = true;
        self
    }

    /// Starts the receiver. The intake must be open.
    fn receive(&mut self) -> Result<()> {
        let Some(receiver) = self.receiver.take() else {
            return Err(Error::new(ErrorKind::Program, "a source was started twice"));
        };
        let (intake, lifecycle) = (Arc::clone(&self.intake), Arc::clone(&self.lifecycle));
        let (encoder, restart_delay) = (self.encoder, self.restart_delay);
        let outside = self.intake.outside()?;
        let of_outside = outside.clone();
        let handle = move |incarnation| {
            let (intake, lifecycle) = (Arc::clone(&intake), Arc::clone(&lifecycle));
            ReceiverHandle::new(intake, lifecycle, incarnation, encoder, restart_delay, of_outside.clone())
        };
        lifecycle::spawn(receiver, Arc::clone(&self.lifecycle), outside, handle)?;
        self.lifecycle.wait_for_subscription(self.limits.subscription_wait);
        Ok(())
    }

    /// Changes a limit. The source has not started, so its intake can be recreated.
    fn limit(mut self, change: impl FnOnce(&mut Limits)) -> Self {
        change(&mut self.limits);
        self.intake = Intake::new(self.limits.clone(), self.encoder.layout(), Producers::One);
        self
    }
}

/// Methods of `ReceiverSource` for extensions.
#[easy_ext::ext(ReceiverSourceHints)]
impl<R: Receiver, T> ReceiverSource<R, T> {
    /// Changes the name of the kind of source, for connectors. Only valid before the start.
    pub fn of_kind(mut self, kind: &'static str) -> Self {
        self.kind = kind;
        self
    }

    /// Keeps transactions of several groups in one batch, for connectors. A group whose position `is_unfinished` waits in the log
    /// until one follows whose position is not. Has no effect with `through`.
    pub fn whole_transactions(self, is_unfinished: fn(&[u8]) -> bool) -> Self {
        self.limit(|limits| limits.is_unfinished = Some(is_unfinished))
    }

    /// Names the database whose changes the receiver reads, for connectors.
    pub fn of_origin(self, origin: Arc<dyn crate::source::Origin>) -> Self {
        self.limit(|limits| limits.origin = Some(origin))
    }

    /// Makes joins wait until the receiver sets `flag`, and batches have what it has stored by then. For connectors.
    pub fn loaded_when(self, flag: Arc<AtomicBool>) -> Self {
        self.limit(|limits| limits.is_loaded = Some(flag))
    }

    /// Makes a start wait until the receiver calls `report_subscribed` or fails, or for `limit`. For connectors.
    pub fn awaits_subscription(self, limit: Duration) -> Self {
        self.limit(|limits| limits.subscription_wait = limit)
    }
}

impl<R: Receiver, T> fmt::Debug for ReceiverSource<R, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceiverSource").field("kind", &self.kind).field("limits", &self.limits).finish_non_exhaustive()
    }
}
