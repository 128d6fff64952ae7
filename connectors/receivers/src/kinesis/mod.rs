//! [`KinesisSource`]: the shards of a Kinesis stream, each with a position of its own.
//!
//! `reader` schedules the shards, `shard` reads one, `api` makes the calls, `answers` parses their results, and
//! `position` is what is stored.

mod answers;
mod api;
mod position;
mod reader;
mod shard;

use std::sync::Arc;
use std::thread::JoinHandle;

use millpond_connector::ErrorKind;
use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::source::{DataLoss, OwnedRecord};
use millpond_connector::source::{Receiver, ReceiverHandle, ReceiverSource};
use millpond_objects::aws::AwsClient;

use self::answers::parse_arn;
use self::api::Api;
use self::position::Origin;
use crate::policy::{self, RECORD_LIMIT_BYTES};
use millpond_connector::extend::ReceiverSourceHints;

/// A record of this size fits into a group of the log, with its key.
const LARGEST_RECORD_BYTES: usize = 8_000_000;

/// Receives the records of a Kinesis stream, by default from the oldest one that it has.
///
/// A record is in the log before it counts, together with the position in its shard. So a crash neither loses nor repeats a
/// record. Records of a key keep their order, also while shards are split and merged. A record over 3 MiB stops the pipeline
/// by default.
///
/// Choose a decoder last. With [`raw`](KinesisSource::raw), the key of a record is its partition key, if it has one.
///
/// ```
/// use millpond::receivers::KinesisSource;
///
/// let orders = KinesisSource::stream("orders").setting("aws_region", "eu-central-1").utf8();
/// ```
#[derive(Clone)]
pub struct KinesisSource {
    stream: String,
    settings: Vec<(String, String)>,
    start: Start,
    on_loss: DataLoss,
    on_large: DataLoss,
    record_limit_bytes: usize,
    concurrent_reads: usize,
}

#[derive(Clone, Copy)]
enum Start {
    Oldest,
    Latest,
    Time(u64),
}

crate::decoders!(KinesisSource, KinesisReceiver);

impl KinesisSource {
    /// Creates a source of the records of a stream, given by its name or its ARN. Does not connect.
    ///
    /// Region and credentials come from the environment (`AWS_REGION`, `AWS_ACCESS_KEY_ID` ...), the profile of the AWS command
    /// line, or the role of the machine. An ARN brings its own region.
    pub fn stream(name: impl Into<String>) -> Self {
        let stream = name.into();
        let settings = Vec::from_iter(parse_arn(&stream).map(|(region, _)| ("aws_region".into(), region.into())));
        KinesisSource {
            stream,
            settings,
            start: Start::Oldest,
            on_loss: DataLoss::Stop,
            on_large: DataLoss::Stop,
            record_limit_bytes: RECORD_LIMIT_BYTES,
            concurrent_reads: 32,
        }
    }

    /// Sets an option of the client, such as `aws_region` or `aws_endpoint`. It overrides the environment.
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.push((key.into(), value.into()));
        self
    }

    /// Begins with the records that arrive after the first start, by this machine's clock. Later starts continue from there.
    pub fn start_at_latest(mut self) -> Self {
        self.start = Start::Latest;
        self
    }

    /// Begins with the records that arrive at or after a time, in milliseconds since the epoch. Only the first start uses it.
    pub fn start_at_timestamp(mut self, ms: u64) -> Self {
        self.start = Start::Time(ms);
        self
    }

    /// Sets what happens when records may have expired before they were read. Default: [`DataLoss::Stop`].
    ///
    /// Kinesis does not say how many there were, so each gap counts as one lost record.
    pub fn on_data_loss(mut self, policy: DataLoss) -> Self {
        self.on_loss = policy;
        self
    }

    /// Sets what happens to a record over [`record_limit_bytes`](Self::record_limit_bytes).
    /// Default: [`DataLoss::Stop`].
    pub fn on_large_record(mut self, policy: DataLoss) -> Self {
        self.on_large = policy;
        self
    }

    /// Maximum size of a record's data. Default: 3 MiB, maximum: 8,000,000.
    pub fn record_limit_bytes(mut self, bytes: usize) -> Self {
        self.record_limit_bytes = bytes.min(LARGEST_RECORD_BYTES);
        self
    }

    /// Maximum number of shards that are read at the same moment. Default: 32, minimum: 1.
    ///
    /// Each read takes a thread, and brings up to 10 MiB of records.
    pub fn concurrent_reads(mut self, reads: usize) -> Self {
        self.concurrent_reads = reads.max(1);
        self
    }

    fn source(self) -> ReceiverSource<KinesisReceiver> {
        let identity = self.stream.clone();
        // A time, unlike the iterator `LATEST`, means the same after a restart and in the children of a shard.
        let started_ms = SystemClock::new().wall_ms();
        let from_ms = match self.start {
            Start::Oldest => None,
            Start::Latest => Some(started_ms),
            Start::Time(ms) => Some(ms),
        };
        let receiver =
            KinesisReceiver { options: self, origin: Origin { started_ms, from_ms }, client: None, thread: None };
        ReceiverSource::raw(receiver).of_kind("kinesis").identity(identity)
    }
}

/// The receiver of a [`KinesisSource`]. Reads the shards on threads of its own.
pub struct KinesisReceiver {
    options: KinesisSource,
    origin: Origin,
    /// Kept to end its request at a stop.
    client: Option<Arc<AwsClient>>,
    thread: Option<JoinHandle<()>>,
}

impl Receiver for KinesisReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        let client = match AwsClient::open("kinesis", &self.options.settings) {
            Ok(client) => Arc::new(client),
            Err(error) if error.kind() == ErrorKind::Retry => return handle.restart(error),
            Err(error) => return handle.fail(error),
        };
        self.client = Some(Arc::clone(&client));
        let (api, options, origin) = (Api::new(client, &self.options.stream), self.options.clone(), self.origin);
        self.thread = policy::spawn(&handle, "kinesis", move |handle| {
            reader::run(api, options, origin, &SystemClock::new(), handle)
        });
    }

    fn on_stop(&mut self) {
        if let Some(client) = self.client.take() {
            client.cancel();
        }
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
