//! Chaos testing for your own pipeline. Repeatedly kills, freezes, duplicates and disconnects its real process. In the
//! end, an oracle checks that readers saw every result exactly once.
//!
//! A [`Lineage`] is an application's directory with the successive processes that use it. A [`World`] provides the
//! input, and knows what readers must see. All random choices come from a [`Dice`], whose seed can be printed.
//!
//! [`broker`] starts a real Apache Kafka, as a single broker or a cluster of three. [`read_committed`] and
//! [`LiveReader`] return what its readers see, and the [`oracle`] module checks that every result is there exactly
//! once.
//!
//! The faults are in [`faults`]. With the feature `disk`, there are also disk and clock faults and power failures
//! (`faults::of_disk`, module `disk`).
//!
//! Requirements for the program under test:
//! - It prints `ready` on stderr when it is live: `run_until_signal_with(|_| eprintln!("ready"))`.
//! - On SIGTERM, it stops gracefully with status 0. After an error, it prints the error and exits with status 1.
//! - To be killed at failpoints, it is built with the feature `failpoints` of `millpond` and calls
//!   [`millpond::failpoints::arm_from_env`] first.

pub mod broker;
mod dice;
#[cfg(feature = "disk")]
pub mod disk;
mod duckdb;
mod fault;
pub mod faults;
#[cfg(feature = "disk")]
mod faults_disk;
mod faults_kafka;
mod frame;
mod install;
mod invariants;
mod kafka_reader;
mod kill;
mod launch;
mod lineage;
mod live_reader;
pub mod oracle;
mod process;
mod producer;
mod proxy;
mod record;
mod report;
mod run;
mod servers;
mod soak;
mod tally;
mod topics;

use std::fmt;

pub use dice::Dice;
pub use duckdb::query_files;
pub use fault::{Expected, Fault, Needs, Scene, Seen};
pub use install::python_package;
pub use invariants::{Invariants, check_cursors, check_settled};
pub use kafka_reader::{READ_LIMIT, read_committed, read_committed_within};
pub use kill::{Point, kill_at, kill_at_random, sweep};
pub use launch::Launch;
pub use lineage::Lineage;
pub use live_reader::{Difference, LiveReader, LiveReading};
pub use process::{Ended, LIMIT, Process, wait_until};
pub use producer::{Producer, Transaction};
pub use proxy::{Proxy, Request};
pub use record::{Outgoing, Record};
pub use report::{Control, FoundWhere, Recovery, Report, Sample, Soak, VictimReport};
pub use run::Chaos;
pub use servers::{
    AzureServer, FlumeAgent, GcsServer, HdfsCluster, KinesisServer, Link, MosquittoBroker, PostgresServer,
    RegistryServer, S3Server,
};
pub use servers::{IcebergCatalog, TableReaders};
pub use soak::soak;
pub use tally::Tally;

/// The environment of a pipeline: provides its input and reads its output.
///
/// A program that writes two topics, which [`Chaos::topics`] does not support:
///
/// ```no_run
/// use std::process::Command;
///
/// use millpond_chaos::broker::KafkaBroker;
/// use millpond_chaos::oracle::{ExactlyOnce, exactly_once};
/// use millpond_chaos::{Chaos, Finding, Outgoing, Producer, Record, Result, World, faults, read_committed};
///
/// /// Each order requires one invoice and one parcel.
/// struct Orders<'a> {
///     broker: &'a KafkaBroker,
///     producer: Producer,
///     count: u64,
/// }
///
/// impl Orders<'_> {
///     fn compare(&self, topic: &str) -> Result<ExactlyOnce<String>> {
///         let output = read_committed(self.broker.bootstrap_servers(), topic)?;
///         Ok(exactly_once((0..self.count).map(|n| n.to_string()), output.iter().map(Record::value_text)))
///     }
/// }
///
/// impl World for Orders<'_> {
///     fn feed(&mut self) -> Result<()> {
///         let orders = (self.count..self.count + 50).map(|n| Outgoing::value(n.to_string()));
///         self.count += 50;
///         Ok(self.producer.produce("orders", orders)?)
///     }
///
///     fn look(&mut self) -> Result<()> {
///         // The killed process may have left a transaction open, for which `read_committed` would wait.
///         Ok(())
///     }
///
///     fn is_complete(&mut self) -> Result<bool> {
///         Ok(self.compare("invoices")?.holds() && self.compare("parcels")?.holds())
///     }
///
///     fn judge(&mut self) -> Result<()> {
///         for topic in ["invoices", "parcels"] {
///             let result = self.compare(topic)?;
///             if !result.holds() {
///                 return Err(Finding::new(result.to_string()).at(topic));
///             }
///         }
///         Ok(())
///     }
/// }
///
/// let broker = KafkaBroker::builder().start()?;
/// for topic in ["orders", "invoices", "parcels"] {
///     broker.create_topic(topic, 2, &[])?;
/// }
/// let mut orders = Orders { broker: &broker, producer: Producer::new(broker.bootstrap_servers())?, count: 0 };
/// let mut service = Command::new("target/debug/orders");
/// service.args(["--brokers", broker.bootstrap_servers(), "--directory", "/tmp/chaos/orders"]);
/// Chaos::new(service)
///     .application("orders", "/tmp/chaos/orders")
///     .kafka(&broker)
///     .world(&mut orders)
///     .faults(faults::of_processes())
///     .run()
///     .assert_clean();
/// # Ok::<(), Finding>(())
/// ```
pub trait World {
    /// Provides more input, enough for a few batches.
    ///
    /// # Errors
    /// If the input cannot be provided.
    fn feed(&mut self) -> Result<()>;

    /// Checks what readers see now. Nothing that was visible before may have changed or disappeared.
    ///
    /// # Errors
    /// A violation.
    fn look(&mut self) -> Result<()>;

    /// Returns whether all input has led to output, as far as this can be determined without a full check.
    ///
    /// # Errors
    /// A violation.
    fn is_complete(&mut self) -> Result<bool>;

    /// Reads all output again from the beginning and compares it with the output that the input requires. Also compares
    /// the state in the newest checkpoint with a fold over the input.
    ///
    /// # Errors
    /// A violation.
    fn judge(&mut self) -> Result<()>;

    /// Returns the number of results that the last [`judge`](World::judge) checked. Default: 0.
    fn judged(&self) -> u64 {
        0
    }
}

/// A violated guarantee, or a failure to check it.
///
/// ```
/// use millpond_chaos::Finding;
///
/// // Reports add up the counts of all findings.
/// let found = Finding::new("2 invoices are duplicates, 1 is missing").counting(2, 1).at("orders");
/// assert_eq!(found.to_string(), "orders: 2 invoices are duplicates, 1 is missing");
/// assert_eq!(found.counts(), (2, 1));
/// ```
#[derive(Debug)]
pub struct Finding {
    what: String,
    duplicates: u64,
    losses: u64,
}

/// Result type of this crate.
pub type Result<T> = std::result::Result<T, Finding>;

impl Finding {
    /// Creates a finding.
    pub fn new(what: impl Into<String>) -> Self {
        Finding { what: what.into(), duplicates: 0, losses: 0 }
    }

    /// Sets the number of duplicate or unexpected results, and of missing results.
    #[must_use]
    pub fn counting(self, duplicates: u64, losses: u64) -> Self {
        Finding { duplicates, losses, ..self }
    }

    /// Returns the number of duplicate and of missing results, if they were counted.
    pub fn counts(&self) -> (u64, u64) {
        (self.duplicates, self.losses)
    }

    /// Prefixes the finding with the place where it occurred.
    #[must_use]
    pub fn at(self, place: impl fmt::Display) -> Self {
        Finding { what: format!("{place}: {}", self.what), ..self }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

impl std::error::Error for Finding {}

macro_rules! finding_of {
    ($($error:ty),*) => {
        $(impl From<$error> for Finding {
            fn from(error: $error) -> Self {
                Finding::new(error.to_string())
            }
        })*
    };
}
finding_of!(std::io::Error, crate::broker::Error, millpond_state::Error, millpond::Error, serde_json::Error);

/// Converts an oracle's violations into a finding.
///
/// ```no_run
/// use millpond_chaos::{Record, Result, demand, oracle, read_committed};
///
/// /// Checks two topics, as a part of `World::judge`.
/// fn judge_counts(brokers: &str) -> Result<()> {
///     let (visits, counts) = (read_committed(brokers, "visits")?, read_committed(brokers, "counts")?);
///     demand(&oracle::running_counts(visits.iter().map(Record::value_text), &counts))
/// }
/// ```
///
/// # Errors
/// If there are violations.
pub fn demand(violations: &crate::oracle::Violations) -> Result<()> {
    match violations.is_empty() {
        true => Ok(()),
        false => {
            let (duplicates, losses) = (violations.duplicates(), violations.losses());
            Err(Finding { duplicates, losses, ..Finding::new(violations.to_string()) })
        }
    }
}

/// The example of the README, which is a test.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
