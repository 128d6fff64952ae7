//! The calls in which this build differs from the last release, as the upgrade steps rewrite them.
//!
//! `scripts/fixtures` replaces this file with the one in `legacy` that has the name of the release.

#![allow(dead_code, unused_imports, unused_macros, reason = "each test program uses some of them")]

use millpond::event::Watermarks;
use millpond::{Builder, DStream, StreamingContext};

pub(crate) fn builder(application: &str) -> Builder {
    StreamingContext::builder(application)
}

/// For watermarks that the release has advanced in silence.
pub(crate) fn keep_pace(watermarks: Watermarks) -> Watermarks {
    watermarks.keep_pace()
}

/// For results that the release has taken for facts of their own.
pub(crate) fn as_events<T: Send + 'static>(stream: DStream<'_, T>) -> DStream<'_, T> {
    stream.as_events()
}

/// For a learner that needs a modifier to keep the results that it had without the edition.
macro_rules! unless_edition {
    ($learner:expr, $modifier:ident) => {
        if millpond_upgrade::has_edition() { $learner } else { $learner.$modifier() }
    };
}
pub(crate) use unless_edition;
