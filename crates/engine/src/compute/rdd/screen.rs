//! Leaves single records out of a batch: those that are skipped for good, and those that a search withholds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_connector::codec;
use millpond_connector::error::Result;
use millpond_connector::source::MalformedRecord;
use millpond_connector::time::BatchTime;
use serde::Serialize;

use super::{Compute, Feed, Out, Rdd};
use crate::compute::answers::{Answers, Kind, Section};
use crate::compute::exec::Task;

/// One partition of a source or a shuffle, at one batch time.
pub(crate) type Strand = (String, BatchTime, usize);

/// A record and its place in its batch.
#[derive(Clone, Debug)]
pub(crate) struct Skipped {
    pub(crate) strand: Strand,
    pub(crate) index: u64,
    pub(crate) record: MalformedRecord,
    /// The id of the order that has asked for it, if any.
    pub(crate) order: Option<String>,
}

impl Skipped {
    pub(crate) fn section(&self) -> Result<Section> {
        let ((part, time, partition), mut bytes) = (self.strand.clone(), Vec::new());
        codec::encode(&(partition, self.index, &self.record, &self.order), &mut bytes)?;
        Ok(Section { kind: Kind::Skipped, part, time, bytes: bytes.into() })
    }

    pub(crate) fn all_in(answers: &Answers) -> Result<Vec<Skipped>> {
        let decode = |section: &Section| {
            let (partition, index, record, order) = codec::decode(&section.bytes)?;
            Ok(Skipped { strand: (section.part.clone(), section.time, partition), index, record, order })
        };
        answers.0.iter().filter(|section| section.kind == Kind::Skipped).map(decode).collect()
    }
}

/// Lets only the first records of each strand pass, and finds out about the others.
#[derive(Default)]
pub(crate) struct Probe {
    /// How many pass. None do of a strand that is missing here.
    pub(crate) limits: BTreeMap<Strand, u64>,
    /// The parts that it is for, or none for all. The records of others pass.
    pub(crate) parts: Vec<Arc<str>>,
    /// All records pass instead, one at a time, so that a failure can be [traced](super::suspects) to them.
    pub(crate) traces: bool,
    /// The origins to look for. Without any, the first record that is withheld is found.
    pub(crate) origins: Vec<String>,
    /// The length of each strand, and what was found in it.
    pub(crate) seen: Mutex<BTreeMap<Strand, (u64, Option<Skipped>)>>,
}

impl Probe {
    pub(crate) fn covers(&self, part: &str) -> bool {
        self.parts.is_empty() || self.parts.iter().any(|own| **own == *part)
    }

    pub(crate) fn seen(&self) -> MutexGuard<'_, BTreeMap<Strand, (u64, Option<Skipped>)>> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What to leave out of one source or shuffle.
pub(crate) struct Screen {
    pub(crate) part: String,
    pub(crate) time: BatchTime,
    /// The number that the first partition of a piece has in its batch.
    pub(crate) first_partition: usize,
    pub(crate) skipped: Vec<Skipped>,
    pub(crate) probe: Option<Arc<Probe>>,
    /// Finds the records that pass the probe in any case.
    pub(crate) is_exempt: Option<Box<IsExempt>>,
    /// The program reads skipped records as a stream of their own.
    pub(crate) has_dead_letters: bool,
}

type IsExempt = dyn Fn(&MalformedRecord) -> bool + Send + Sync;

/// One pass over a strand.
pub(super) struct Screening<'s> {
    screen: &'s Screen,
    strand: Strand,
    limit: u64,
    next: u64,
    found: Option<Skipped>,
}

impl Screen {
    pub(super) fn begin(&self, partition: usize) -> Screening<'_> {
        let strand = (self.part.clone(), self.time, self.first_partition + partition);
        let limited = self.probe.as_ref().filter(|probe| !probe.traces);
        let limit = limited.map_or(u64::MAX, |probe| probe.limits.get(&strand).copied().unwrap_or(0));
        Screening { screen: self, strand, limit, next: 0, found: None }
    }
}

impl Screening<'_> {
    /// Returns whether the next record passes.
    pub(super) fn admits(&mut self, record: &dyn Fn() -> MalformedRecord) -> bool {
        let index = self.next;
        self.next += 1;
        if self.screen.skipped.iter().any(|skipped| skipped.index == index && skipped.strand == self.strand) {
            return false;
        }
        let passes = index < self.limit || self.screen.is_exempt.as_ref().is_some_and(|is_exempt| is_exempt(&record()));
        if let Some(probe) = self.screen.probe.as_ref().filter(|_| !passes && self.found.is_none()) {
            let record =
                Some(record()).filter(|record| probe.origins.is_empty() || probe.origins.contains(&record.origin));
            self.found = record.map(|record| Skipped { strand: self.strand.clone(), index, record, order: None });
        }
        passes
    }

    /// Ends the pass. Returns the skipped records that go the way of malformed ones.
    pub(super) fn finish(self) -> Vec<MalformedRecord> {
        if let Some(probe) = &self.screen.probe {
            probe.seen().insert(self.strand.clone(), (self.next, self.found));
        }
        let is_here = |skipped: &&Skipped| skipped.strand == self.strand && !self.screen.has_dead_letters;
        self.screen.skipped.iter().filter(is_here).map(|skipped| skipped.record.clone()).collect()
    }
}

impl Screening<'_> {
    pub(super) fn traces(&self) -> bool {
        self.screen.probe.as_ref().is_some_and(|probe| probe.traces)
    }

    /// Returns the place of the record that has just been admitted.
    pub(super) fn last(&self, record: MalformedRecord) -> Skipped {
        Skipped { strand: self.strand.clone(), index: self.next - 1, record, order: None }
    }
}

impl<T: Serialize + Send + 'static> Rdd<'static, T> {
    /// Screens what a shuffle or `call_after_commit` has delivered.
    pub(crate) fn screened(self, screen: Screen) -> Self {
        Rdd::new(self.env.clone(), Screened { parent: self, screen })
    }
}

struct Screened<T> {
    parent: Rdd<'static, T>,
    screen: Screen,
}

impl<T: Serialize + Send + 'static> Compute<T> for Screened<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        let describe = |record: &T| MalformedRecord {
            origin: format!("operator `{}`, batch {}", self.screen.part, self.screen.time),
            reason: String::new(),
            key: None,
            value: serde_json::to_vec(record).ok(),
            headers: Vec::new(),
        };
        let mut screening = self.screen.begin(partition);
        self.parent.op.compute(partition, task, &mut |mut chunk| {
            chunk.retain(|record| screening.admits(&|| describe(record)));
            if chunk.is_empty() { Ok(()) } else { out(chunk) }
        })?;
        screening.finish();
        Ok(())
    }
}
