//! Keeps requests from waiting: one starts a batch, and the other sources get only what a short batch manages.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use millpond_connector::log::BatchPlan;

use super::Inputs;
use crate::operators::program::Program;
use crate::protocol::pacing::capacity::Capacity;
use crate::runtime::mailbox::Mailbox;
use crate::runtime::pacing::bell::Bell;

pub(crate) struct Requests {
    sources: Vec<Arc<str>>,
    pub(crate) bell: Arc<Bell>,
    brief: Capacity,
    /// Batches may begin between the multiples of the interval.
    pub(crate) may_hurry: bool,
}

impl Requests {
    pub(crate) fn of(parts: &Program, mailbox: &Mailbox) -> Option<Self> {
        let (sources, round) = (parts.calls.requests.clone(), parts.calls.in_flight.iter().copied().min());
        let (bell, brief) = (Bell::new(mailbox.sender()), Capacity::brief(round));
        (!sources.is_empty()).then_some(Requests { sources, bell, brief, may_hurry: false })
    }

    fn is_source(&self, name: &str) -> bool {
        self.sources.iter().any(|own| **own == *name)
    }

    /// Returns what a source has to wake when it has logged a block.
    pub(super) fn waker_for(&self, source: &str) -> Option<Waker> {
        self.is_source(source).then(|| self.bell.clone().into())
    }

    /// Returns the most records that a plan has of another source.
    fn beside(&self, plan: &BatchPlan) -> u64 {
        plan.sources.iter().filter(|of| !self.is_source(&of.source)).map(|of| of.plan.records).max().unwrap_or(0)
    }

    pub(crate) fn computed(&mut self, plan: &BatchPlan, took: Duration) {
        self.brief.computed(self.beside(plan), took, Duration::ZERO);
    }

    /// Notes how long the sinks have worked for the commit of some plans.
    pub(crate) fn written<'p>(&mut self, plans: impl Iterator<Item = &'p BatchPlan>, took: Duration) {
        self.brief.written(plans.map(|plan| self.beside(plan)).sum(), took);
    }
}

impl Inputs {
    /// Returns the requests, unless they have to wait for the interval.
    pub(crate) fn hurried_requests(&self) -> Option<&Requests> {
        self.requests.as_ref().filter(|requests| requests.may_hurry && !self.has_rates)
    }

    /// A source that cannot hurry would get this little only once in each interval.
    pub(super) fn brief_limit(&self, source: usize) -> Option<u64> {
        let source = &self.sources[source];
        let requests = self.hurried_requests().filter(|requests| !requests.is_source(source.name()))?;
        source.backlog().can_hurry.then(|| requests.brief.records())
    }

    pub(crate) fn have_waiting_request(&self) -> bool {
        self.hurried_requests().is_some_and(|requests| requests.bell.has_rung() || self.round_needs_plan())
            && self.begun.is_none()
    }
}
