//! The environment of a victim: its world, and the failpoints that it passes.

use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::{Chaos, Fault, Needs};

use crate::deliveries::Deliveries;
use crate::echoed::Echoed;
use crate::events::Events;
use crate::files::Files;
use crate::kafka::Kafka;
use crate::ledger::Ledger;
use crate::objects::Objects;
use crate::points::{self, Point};
use crate::postgres::Postgres;
use crate::recipe::Keyed;
use crate::victim::{Pipeline, Setup};
use crate::{Result, World};

/// Transaction timeout. The broker aborts abandoned transactions after this time, so it is short to keep tests fast,
/// but longer than any batch takes on a busy machine.
pub const TRANSACTION_TIMEOUT_MS: u64 = 20_000;

/// The pipelines that `make chaos` runs, with their names on the command line.
pub const VICTIMS: &[(&str, Pipeline)] = &[
    ("kafka-word-count", Pipeline::KafkaCount),
    ("kafka-copy", Pipeline::KafkaCopy),
    ("kafka-window", Pipeline::KafkaWindow),
    ("kafka-random", Pipeline::KafkaRandom),
    ("kafka-event-time", Pipeline::KafkaEvents),
    ("kafka-and-files", Pipeline::KafkaAndFiles),
    ("kafka-by-content", Pipeline::KafkaContent),
    ("kafka-cluster", Pipeline::KafkaCluster),
    ("receivers-to-files", Pipeline::Receivers),
    ("ledger", Pipeline::Ledger),
    ("spool-to-files", Pipeline::Spool),
    ("files-to-files", Pipeline::Files),
    ("files-to-files-in-memory", Pipeline::FilesInMemory),
    ("files-to-two-files", Pipeline::TwoFileSinks),
    ("http", Pipeline::Http),
    ("mqtt", Pipeline::Mqtt),
    ("flume", Pipeline::Flume),
    ("kinesis", Pipeline::Kinesis),
    ("postgres", Pipeline::Postgres),
    ("s3", Pipeline::S3),
    ("hdfs", Pipeline::Hdfs),
];

/// A world that can provide much input at once.
trait Feeds: World {
    /// Provides about this many lines at once. Does nothing if that would take long.
    fn feed_many(&mut self, _lines: usize) -> Result<()> {
        Ok(())
    }
}

impl Feeds for Files {}

impl Feeds for Echoed {}

impl Feeds for Events {}

impl Feeds for Ledger {}

impl Feeds for Postgres {}

impl Feeds for Deliveries {}

impl Feeds for Objects {}

impl Feeds for Kafka<'_> {
    fn feed_many(&mut self, lines: usize) -> Result<()> {
        self.feed_records(lines)
    }
}

/// A pipeline with its world, for one lineage.
pub struct Arena<'b> {
    setup: Setup,
    world: Box<dyn Feeds + 'b>,
    broker: Option<&'b KafkaBroker>,
}

impl<'b> Arena<'b> {
    /// Creates a world for a pipeline. Creates topics if the pipeline needs a broker.
    pub fn new(pipeline: Pipeline, broker: Option<&'b KafkaBroker>, seed: u64) -> Result<Self> {
        let missing = || crate::Finding::new(format!("{pipeline:?} needs a Kafka broker"));
        let (setup, world): (Setup, Box<dyn Feeds + 'b>) = match pipeline {
            Pipeline::KafkaWindow | Pipeline::KafkaRandom => {
                let world = Echoed::new(broker.ok_or_else(missing)?, pipeline, seed)?;
                (world.setup(), Box::new(world))
            }
            Pipeline::KafkaEvents => {
                let world = Events::new(broker.ok_or_else(missing)?, seed)?;
                (world.setup(), Box::new(world))
            }
            Pipeline::Ledger => {
                let world = Ledger::new(seed)?;
                (world.setup(), Box::new(world))
            }
            Pipeline::Postgres => {
                let world = Postgres::new(seed)?;
                (world.setup(), Box::new(world))
            }
            Pipeline::Mqtt | Pipeline::Flume | Pipeline::Kinesis => {
                let world = Deliveries::new(pipeline, seed)?;
                (world.setup(), Box::new(world))
            }
            Pipeline::S3 | Pipeline::Hdfs => {
                let world = Objects::new(pipeline, seed)?;
                (world.setup(), Box::new(world))
            }
            _ if needs_broker(pipeline) => {
                let world = Kafka::new(broker.ok_or_else(missing)?, pipeline, seed)?;
                (world.setup(), Box::new(world))
            }
            _ => {
                let world = Files::new(pipeline, seed)?;
                (world.setup(), Box::new(world))
            }
        };
        let setup = Setup { transaction_timeout_ms: Some(TRANSACTION_TIMEOUT_MS), ..setup };
        let broker = broker.filter(|_| needs_broker(pipeline));
        Ok(Arena { setup, world, broker })
    }

    /// Like [`new`](Arena::new), but provides `lines` lines before the first start, each with a distinct word. The
    /// state to recover is then larger.
    pub fn loaded(pipeline: Pipeline, broker: Option<&'b KafkaBroker>, seed: u64, lines: usize) -> Result<Self> {
        let mut arena = Arena::new(pipeline, broker, seed)?;
        arena.world.feed_many(lines)?;
        Ok(arena)
    }

    /// Returns the victim's settings.
    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// Returns the victim's settings, to change them before the run.
    pub fn setup_mut(&mut self) -> &mut Setup {
        &mut self.setup
    }

    /// Returns the world.
    pub fn world(&mut self) -> &mut dyn World {
        &mut *self.world
    }

    /// Creates a chaos run without any faults yet.
    pub fn chaos(&mut self) -> Chaos<'_> {
        let chaos = Chaos::new(&self.setup)
            .application(&self.setup.application, &self.setup.directory)
            .points(points_of(&self.setup), points::RECOVERY);
        let chaos = if self.setup.pipeline == Pipeline::KafkaCluster { chaos.in_cluster() } else { chaos };
        let chaos = match self.broker {
            Some(broker) => chaos.kafka(broker),
            None => chaos,
        };
        chaos.world(&mut *self.world)
    }
}

/// Returns whether a pipeline reads from Kafka and writes to it.
pub fn needs_broker(pipeline: Pipeline) -> bool {
    match pipeline {
        Pipeline::Files
        | Pipeline::FilesInMemory
        | Pipeline::PersistedFiles
        | Pipeline::Spool
        | Pipeline::TwoFileSinks
        | Pipeline::Postgres
        | Pipeline::S3
        | Pipeline::Hdfs
        | Pipeline::Http
        | Pipeline::Mqtt
        | Pipeline::Flume
        | Pipeline::Kinesis
        | Pipeline::Ledger
        | Pipeline::Receivers => false,
        Pipeline::KafkaCount
        | Pipeline::KafkaCopy
        | Pipeline::KafkaContent
        | Pipeline::KafkaCluster
        | Pipeline::KafkaTasks
        | Pipeline::KafkaAndFiles
        | Pipeline::KafkaWindow
        | Pipeline::KafkaRandom
        | Pipeline::KafkaEvents => true,
    }
}

/// Returns whether a fault can be applied to a pipeline.
pub fn is_possible(fault: &Fault, pipeline: Pipeline) -> bool {
    let kafka = needs_broker(pipeline);
    match (fault.name(), fault.needs()) {
        // With an additional file sink, the successor of a zombie is refused, because the zombie holds the lock of the
        // output directory.
        // In a cluster, a second process takes over instead of being refused, wherever it runs.
        // After a loss of power, the directory of another machine says nothing.
        ("zombie" | "second-instance" | "second-directory" | "power-lost" | "power-lost-twice", _)
            if pipeline == Pipeline::KafkaCluster =>
        {
            false
        }
        ("zombie", _) => kafka && pipeline != Pipeline::KafkaAndFiles,
        // Clients of other systems report that there is no memory as a failed connection, and connect again for as long as it
        // lasts.
        ("out-of-memory", _) => !matches!(pipeline, Pipeline::Http | Pipeline::Mqtt | Pipeline::Kinesis),
        // Input files have times of the real clock, and brokers reject records from the future.
        ("clock-jumps" | "long-downtime", _) => {
            matches!(pipeline, Pipeline::Spool | Pipeline::Receivers | Pipeline::Ledger)
        }
        // The other pipelines have different names.
        ("program-changed", _) => !matches!(
            pipeline,
            Pipeline::KafkaCopy
                | Pipeline::KafkaWindow
                | Pipeline::KafkaRandom
                | Pipeline::KafkaEvents
                | Pipeline::Ledger
                | Pipeline::Postgres
                | Pipeline::Mqtt
                | Pipeline::Flume
                | Pipeline::Kinesis
        ),
        (_, Needs::Process) => true,
        (_, Needs::Kafka | Needs::Broker | Needs::Proxy) => kafka,
    }
}

/// Returns the failpoints that a pipeline passes every few batches.
pub fn points_of(setup: &Setup) -> Vec<Point> {
    let pipeline = setup.pipeline;
    let mut points = [points::ENGINE, points::SINK].concat();
    let sums_batches = pipeline == Pipeline::KafkaRandom && setup.recipe.keyed == Keyed::SumOfBatch;
    if sums_batches || matches!(pipeline, Pipeline::Mqtt | Pipeline::Flume | Pipeline::Kinesis) {
        // These pipelines have no state.
        points.retain(|point| !point.name.starts_with("state-"));
    }
    if sums_batches {
        // Its log has only plans, which take hundreds of batches to fill a segment.
        points.retain(|point| !point.name.starts_with("log-segment-"));
    }
    if needs_broker(pipeline) {
        points.extend(points::KAFKA_SINK);
    }
    if pipeline == Pipeline::KafkaCluster {
        points.extend(points::CLUSTER);
    }
    if pipeline == Pipeline::Postgres {
        points.extend(points::POSTGRES_SINK);
    } else if !needs_broker(pipeline) || pipeline == Pipeline::KafkaAndFiles {
        points.extend(points::FILE_SINK);
    }
    if matches!(pipeline, Pipeline::S3 | Pipeline::Hdfs) {
        points.extend(points::OBJECT_SINK);
    }
    if matches!(
        pipeline,
        Pipeline::Spool
            | Pipeline::Receivers
            | Pipeline::Ledger
            | Pipeline::Http
            | Pipeline::Mqtt
            | Pipeline::Flume
            | Pipeline::Kinesis
    ) {
        points.extend(points::RECEIVER);
    }
    points
}
