//! Numbered pushes that are not in a block yet.
//!
//! Once a sequence number is in the log, no lower one of the same producer can follow it. Numbered pushes therefore
//! enter blocks in sequence order, whichever future is polled first, and fail together.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::ticket::{SharedResult, Ticket};
use crate::error::Result;

/// A numbered push, from its call until its record is in a block.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(super) producer: String,
    pub(super) number: u64,
    step: Mutex<Step>,
}

#[derive(Debug)]
enum Step {
    /// The encoded record.
    Waiting(Vec<u8>),
    /// The ticket of the record's block, if that is not logged yet, or the error.
    Done(Result<Option<Arc<Ticket>>, SharedResult>),
}

impl Claim {
    /// Takes the record, if it is not in a block yet.
    pub(super) fn record(&self) -> Option<Vec<u8>> {
        match &mut *self.lock() {
            Step::Waiting(bytes) => Some(std::mem::take(bytes)),
            Step::Done(_) => None,
        }
    }

    /// Puts the record back after it found no room.
    pub(super) fn keep(&self, record: Vec<u8>) {
        *self.lock() = Step::Waiting(record);
    }

    pub(super) fn done(&self, outcome: Result<Option<Arc<Ticket>>, SharedResult>) {
        *self.lock() = Step::Done(outcome);
    }

    /// Returns the outcome; `None` while the claim is waiting.
    pub(super) fn outcome(&self) -> Option<Result<Option<Arc<Ticket>>>> {
        match &*self.lock() {
            Step::Waiting(_) => None,
            Step::Done(outcome) => Some(outcome.clone().map_err(|told| told.error())),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Step> {
        self.step.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The waiting claims of all producers.
#[derive(Debug, Default)]
pub(super) struct Claims {
    waiting: HashMap<String, BTreeMap<u64, Arc<Claim>>>,
}

impl Claims {
    /// Adds a claim. If one with the same number is waiting, returns that one.
    pub(super) fn add(&mut self, producer: String, number: u64, record: Vec<u8>) -> Arc<Claim> {
        let of_producer = self.waiting.entry(producer.clone()).or_default();
        let new = || Arc::new(Claim { producer, number, step: Mutex::new(Step::Waiting(record)) });
        of_producer.entry(number).or_insert_with(new).clone()
    }

    /// Returns the producer's lowest claim, if its number is at most `number`.
    pub(super) fn first(&self, producer: &str, number: u64) -> Option<Arc<Claim>> {
        let (lowest, claim) = self.waiting.get(producer)?.first_key_value()?;
        (*lowest <= number).then(|| claim.clone())
    }

    /// Removes a claim.
    pub(super) fn remove(&mut self, claim: &Arc<Claim>) {
        let Some(of_producer) = self.waiting.get_mut(&claim.producer) else { return };
        if of_producer.get(&claim.number).is_some_and(|waiting| Arc::ptr_eq(waiting, claim)) {
            of_producer.remove(&claim.number);
        }
        if of_producer.is_empty() {
            self.waiting.remove(&claim.producer);
        }
    }

    /// Drops the claim of an abandoned push. Its record is kept while a higher number is waiting, because logging that
    /// number would pass over it.
    pub(super) fn give_up(&mut self, claim: &Arc<Claim>) {
        let Some(of_producer) = self.waiting.get_mut(&claim.producer) else { return };
        while let Some(last) = of_producer.last_entry() {
            // References held by this map and by the caller. Another push with the same number may hold one too.
            let holders = 1 + usize::from(Arc::ptr_eq(last.get(), claim));
            if Arc::strong_count(last.get()) > holders {
                break;
            }
            last.remove();
        }
        if of_producer.is_empty() {
            self.waiting.remove(&claim.producer);
        }
    }

    /// Fails all waiting claims of a producer, after one of its lower numbers was lost.
    pub(super) fn fail(&mut self, producer: &str, error: &SharedResult) {
        let claims = self.waiting.remove(producer).unwrap_or_default();
        claims.into_values().for_each(|claim| claim.done(Err(error.clone())));
    }
}
