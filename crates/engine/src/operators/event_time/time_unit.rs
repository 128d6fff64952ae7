//! Finds times that are in another unit than milliseconds, with which no window would close at the right time.

use millpond_connector::error::{Error, Result};
use millpond_connector::remedy::Term;

const RECENT_MS: u64 = 20 * 365 * 86_400_000;
const REMEDY: Term = Term("Return milliseconds since 1970", "Return a datetime, or milliseconds since 1970");

/// What times look like. Several together have the greatest variant: next to a usual time, others are wrong clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimeUnit {
    #[default]
    Unknown,
    Other(&'static str),
    Milliseconds,
}

impl TimeUnit {
    /// A time has another unit if it is recent only in that one. The clock of a test, near 1970, says nothing.
    pub(crate) fn of(time: u64, batch_ms: u64) -> Self {
        let is_recent = |time_ms: u64| time_ms.abs_diff(batch_ms) < RECENT_MS;
        if time == 0 {
            return TimeUnit::Unknown;
        }
        if is_recent(time) || is_recent(0) {
            return TimeUnit::Milliseconds;
        }
        [("seconds", time.saturating_mul(1000)), ("microseconds", time / 1000), ("nanoseconds", time / 1_000_000)]
            .into_iter()
            .find(|(_, time_ms)| is_recent(*time_ms))
            .map_or(TimeUnit::Milliseconds, |(unit, _)| TimeUnit::Other(unit))
    }

    /// Stops the pipeline for another unit. `function` has given the times to the part `name`.
    pub(crate) fn check(self, function: &str, name: &str) -> Result<()> {
        let TimeUnit::Other(unit) = self else { return Ok(()) };
        Err(Error::configuration(format!(
            "the first times of `{name}` look like {unit}. {REMEDY} from the function of {function}"
        )))
    }
}
