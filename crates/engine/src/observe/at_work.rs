//! Which call of a source or a sink is under way.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::source::server_waits::ServerWaits;

/// The sink or source that is at work, and since when. The console shows it when the context waits.
#[derive(Clone, Debug, Default)]
pub(crate) struct AtWork(Arc<Mutex<Option<Call>>>, ServerWaits);

/// A call of a connector: its name, and when it began.
type Call = (Arc<str>, Instant);

impl AtWork {
    pub(crate) fn now(&self) -> Option<(Arc<str>, Duration)> {
        let at_work = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        at_work.as_ref().map(|(sink, since)| (sink.clone(), since.elapsed()))
    }

    pub(crate) fn waits(&self) -> &ServerWaits {
        &self.1
    }

    pub(crate) fn during<R>(&self, name: Arc<str>, call: impl FnOnce() -> R) -> R {
        self.set(Some((name, Instant::now())));
        let result = self.1.count(call);
        self.set(None);
        result
    }

    fn set(&self, at_work: Option<Call>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = at_work;
    }
}
