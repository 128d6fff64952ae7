//! What the data of earlier releases needs of today's code.
//!
//! A directory that was killed has plans whose output is committed, and whose state must be computed again. Today's code
//! computes them, except where that would fail, or would lose or double a result. Each such exception is a named field of
//! [`Legacy`]. The decoder of a plan fills the fields from its [`Planner`], and the task of the batch carries them.
//!
//! Only decoders of stored data import this module. Other code reads the fields, and knows no release.

mod batches;
mod files;
mod operators;
mod planner;
pub(crate) mod plans;
mod python;
mod records;
mod shuffles;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

pub use planner::{Places, Planner, Release};
pub use plans::EarlierPlan;

/// How one batch differs from a batch that this release plans. The default is no difference.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Legacy {
    /// An earlier release has committed the batch, so no check that it lacked may fail a record.
    pub is_committed: bool,
    pub batches: batches::Batches,
    pub files: files::Files,
    pub operators: operators::Operators,
    pub python: python::Python,
    pub records: records::Records,
    pub shuffles: shuffles::Shuffles,
}

impl Legacy {
    /// Returns the differences of a batch that an earlier release has planned.
    pub fn of(planner: &Planner, is_committed: bool) -> Legacy {
        Legacy {
            is_committed,
            batches: batches::Batches::of(planner),
            files: files::Files::of(planner),
            operators: operators::Operators::of(planner),
            python: python::Python::of(planner),
            records: records::Records::of(planner),
            shuffles: shuffles::Shuffles::of(planner),
        }
    }

    /// Returns the value for a batch of this release.
    pub fn none() -> &'static Arc<Legacy> {
        static NONE: LazyLock<Arc<Legacy>> = LazyLock::new(Arc::default);
        &NONE
    }
}

/// What a context has inherited from earlier releases, for code that has no task at hand, such as sinks and add-ons.
#[derive(Debug, Default)]
pub struct Inherited {
    of_batch: RwLock<Option<Arc<Legacy>>>,
    has_older_rows: AtomicBool,
}

impl Inherited {
    /// Returns the differences of the batch that the context computes. Call it once for a chunk, or before an error.
    pub fn of_batch(&self) -> Arc<Legacy> {
        self.of_batch.read().unwrap_or_else(PoisonError::into_inner).as_ref().unwrap_or(Legacy::none()).clone()
    }

    /// The engine calls this before each batch.
    pub fn begin_batch(&self, legacy: Arc<Legacy>) {
        *self.of_batch.write().unwrap_or_else(PoisonError::into_inner) = Some(legacy);
    }

    /// Returns whether the sinks may have rows whose keys have an older form, or whose columns an upsert has left as they were.
    pub fn has_older_rows(&self) -> bool {
        self.has_older_rows.load(Ordering::Relaxed)
    }

    /// The engine calls this before the first batch, if the checkpoint says so.
    pub fn set_older_rows(&self) {
        self.has_older_rows.store(true, Ordering::Relaxed);
    }
}
