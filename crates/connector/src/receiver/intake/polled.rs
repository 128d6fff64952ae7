//! Adds records on behalf of futures: without blocking, and numbered pushes in sequence order.

use std::sync::Arc;
use std::sync::MutexGuard;
use std::task::{Context, Poll};

use super::{Added, Intake, Run, State};
use crate::error::Result;
use crate::receiver::claims::Claim;
use crate::receiver::ticket::Ticket;

impl Intake {
    /// Like [`store_durably`](Intake::store_durably) up to the ticket, but never blocks.
    pub(crate) fn poll_add(&self, run: Run<'_>, context: &Context<'_>) -> Poll<Result<Option<Arc<Ticket>>>> {
        loop {
            let mut state = self.lock();
            match state.add(run, true)? {
                Added::Yes(ticket) => return Poll::Ready(Ok(ticket)),
                waits => std::task::ready!(self.poll_room(state, waits, context)),
            }
        }
    }

    /// Reserves the place of a numbered push in the sequence order of its producer.
    pub(crate) fn claim(&self, producer: String, number: u64, record: Vec<u8>) -> Result<Arc<Claim>> {
        self.check_process()?;
        Ok(self.lock().claim(producer, number, record))
    }

    /// Adds the record of a claim, after those with lower numbers.
    pub(crate) fn poll_claim(&self, claim: &Claim, context: &Context<'_>) -> Poll<Result<Option<Arc<Ticket>>>> {
        loop {
            let mut state = self.lock();
            let waits = state.add_claimed(&claim.producer, claim.number);
            if let Some(outcome) = claim.outcome() {
                return Poll::Ready(outcome);
            }
            if let Some(waits) = waits {
                std::task::ready!(self.poll_room(state, waits, context));
            }
        }
    }

    /// Called when the future of a claim is dropped.
    pub(crate) fn give_up(&self, claim: &Arc<Claim>) {
        if self.check_process().is_err() {
            return;
        }
        self.lock().give_up(claim);
    }

    /// Ready when adding the record should be tried again.
    fn poll_room(&self, mut state: MutexGuard<'_, State>, waits: Added, context: &Context<'_>) -> Poll<()> {
        if let Added::After(ticket) = waits {
            drop(state);
            return ticket.poll(context).map(drop);
        }
        state.add_waker(context.waker().clone());
        drop(state);
        // The logger waits until the next permit is available, and wakes this future.
        self.changed.notify_all();
        Poll::Pending
    }
}
