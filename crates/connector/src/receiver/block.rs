//! What passes between producers, the intake and the logger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::encode::Content;
use super::positions;
use super::ticket::Ticket;
use crate::clock::Clock;
use crate::incidents::Incidents;
use crate::log::BlockLog;
use crate::source::SourceEvents;

/// The engine's services, available to an intake after the start.
#[derive(Clone)]
pub(crate) struct IntakeContext {
    pub(crate) source: Arc<str>,
    pub(crate) application: Arc<str>,
    pub(crate) batch_interval: std::time::Duration,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) log: BlockLog,
    pub(crate) events: SourceEvents,
    pub(crate) incidents: Incidents,
}

/// Records that are stored together.
#[derive(Clone, Copy)]
pub(crate) struct Run<'a> {
    pub(crate) content: &'a dyn Content,
    pub(crate) records: u64,
    /// A partition and its position after these records. An empty position forgets the partition.
    pub(crate) position: Option<(&'a str, &'a [u8])>,
    pub(crate) once: Option<Once<'a>>,
}

/// What tells a push from its repetitions.
#[derive(Clone, Copy)]
pub(crate) enum Once<'a> {
    /// A producer and its sequence number.
    Number(&'a str, u64),
    Id(&'a str),
}

impl<'a> Run<'a> {
    /// Returns one encoded record.
    pub(crate) fn pushed(record: &'a dyn Content, once: Option<Once<'a>>) -> Self {
        Run { content: record, records: 1, position: None, once }
    }
}

/// A block that is not in the log yet.
#[derive(Default)]
pub(super) struct Block {
    pub(super) number: u64,
    pub(super) payload: Vec<u8>,
    pub(super) records: u64,
    /// The last position of each partition in this block.
    pub(super) positions: BTreeMap<String, Vec<u8>>,
    /// The producers that have sequence numbers in this block.
    pub(super) producers: BTreeSet<String>,
    /// The encoded ids of its records.
    pub(super) ids: Vec<u8>,
    /// Set if a producer waits for the block and handles its failure. Otherwise a failed block is kept and retried.
    pub(super) ticket: Option<Arc<Ticket>>,
    /// When the block interval ends.
    pub(super) due_ms: u64,
}

impl Block {
    pub(super) fn bytes(&self) -> usize {
        self.payload.len() + self.ids.len()
    }

    /// Returns the encoded positions of its partitions or producers.
    pub(super) fn position(&self) -> Vec<u8> {
        let positions = self.positions.iter().map(|(partition, position)| (&**partition, &**position));
        positions::encode(&positions.collect::<Vec<_>>())
    }
}

/// Result of a non-blocking attempt to add records.
pub(super) enum Added {
    Yes(Option<Arc<Ticket>>),
    /// There is no room, or no permit until this time.
    Wait(Option<u64>),
    /// The block of this ticket has to complete first.
    After(Arc<Ticket>),
}

/// What the logger does next.
pub(super) enum Next {
    Log(Box<(Block, IntakeContext)>),
    /// Futures can try again to add their records.
    WakeFutures,
    /// Look again after a change, or at this time.
    Wait(Option<u64>),
    End,
}
