//! The fault that strikes at one place of a program, and a state that fails where it is encoded or dropped.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use millpond::{Error, ErrorKind, Result};
use millpond_connector::guard::{Place, here};
use serde::ser::Error as _;
use serde::{Deserialize, Serialize, Serializer};

/// The message of the failing code.
pub(super) const WORDS: &str = "my own words";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum How {
    Panics,
    ReturnsAnError,
}

thread_local! {
    /// Whether this is the test's own thread, which may call user code directly.
    pub(super) static IS_OURS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Makes code fail in one place.
pub(super) struct Fault {
    pub(super) place: Place,
    pub(super) how: How,
    pub(super) left: AtomicU32,
    pub(super) struck: AtomicBool,
    /// Threads that have called user code outside the guard.
    pub(super) strayed: Mutex<BTreeSet<String>>,
}

impl Fault {
    /// Called by all user code of the test.
    pub(super) fn strike(&self) -> Result<()> {
        let here = here();
        if here.is_none() && !IS_OURS.get() {
            let thread = std::thread::current().name().unwrap_or_default().to_owned();
            self.strayed.lock().unwrap_or_else(PoisonError::into_inner).insert(thread);
        }
        let fewer = |left: u32| left.checked_sub(1);
        if here != Some(self.place)
            || std::thread::panicking()
            || self.left.try_update(Ordering::SeqCst, Ordering::SeqCst, fewer).is_err()
        {
            return Ok(());
        }
        self.struck.store(true, Ordering::SeqCst);
        match self.how {
            // Panics without printing a message.
            How::Panics => std::panic::resume_unwind(Box::new(WORDS)),
            How::ReturnsAnError => Err(Error::new(ErrorKind::Program, WORDS)),
        }
    }

    /// Like [`strike`](Fault::strike), for code that cannot return an error.
    pub(super) fn may_panic(&self) {
        let _ = self.strike();
    }
}

/// The faults of all worlds. Serde and drop implementations only know the index of theirs.
pub(super) static FAULTS: Mutex<Vec<Arc<Fault>>> = Mutex::new(Vec::new());

fn fault_of(world: usize) -> Arc<Fault> {
    FAULTS.lock().unwrap_or_else(PoisonError::into_inner)[world].clone()
}

/// A state: the index of its world, a sum, and padding that makes it large.
#[derive(Debug, Deserialize)]
pub(super) struct Total(pub(super) usize, pub(super) u64, pub(super) String);

impl Clone for Total {
    fn clone(&self) -> Self {
        if here() == Some(Place::ReadState) {
            fault_of(self.0).may_panic();
        }
        Total(self.0, self.1, self.2.clone())
    }
}

impl Serialize for Total {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        fault_of(self.0).strike().map_err(S::Error::custom)?;
        (self.0, self.1, &self.2).serialize(serializer)
    }
}

impl Drop for Total {
    fn drop(&mut self) {
        // Schema tracing creates made-up values, which belong to no world.
        let is_ours = self.0 < FAULTS.lock().unwrap_or_else(PoisonError::into_inner).len();
        if is_ours && matches!(here(), None | Some(Place::CloseState)) {
            fault_of(self.0).may_panic();
        }
    }
}
