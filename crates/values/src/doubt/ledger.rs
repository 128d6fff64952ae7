//! Counts the doubts of a context, and logs them.

use std::fmt::{self, Display};
use std::io::Write;

use super::Doubt;
use super::edition::PART;

/// Number of entries from which on a new column, or another part, counts for its whole place.
const MOST_ENTRIES: usize = 1000;

/// How often a [`Doubt`] has occurred at one place since the start. It contains no key and no value of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RaisedDoubt {
    /// Its kind.
    pub doubt: Doubt,
    /// The name of a source, an operator or a sink, as `allow` takes it. A column or a field follows after a colon.
    pub place: String,
    /// Number of records or values that it concerns. A doubt about a setting counts once for each start.
    pub count: u64,
    /// What happened the first time.
    pub detail: String,
    /// The ways out.
    pub remedy: String,
    /// The program allows it, so it is only counted.
    pub is_allowed: bool,
}

impl Display for RaisedDoubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RaisedDoubt { doubt, place, detail, remedy, .. } = self;
        f.write_str(&crate::printable::line(format_args!("doubt {doubt} at `{place}`: {detail}. {remedy}")))
    }
}

impl RaisedDoubt {
    /// Logs the first occurrence, and each count that has one digit more. `added` is the newest part of the count.
    pub(super) fn log(&self, added: u64) {
        let count = self.count;
        if self.is_allowed || count.checked_ilog10() == (count - added).checked_ilog10() {
            return;
        }
        if tracing::event_enabled!(target: "millpond::doubt", tracing::Level::WARN) {
            tracing::warn!(target: "millpond::doubt", count, "{self}");
        } else {
            // `eprintln` would panic if stderr is closed.
            let _ = std::io::stderr().write_all(format!("millpond: {self} (count: {count})\n").as_bytes());
        }
    }
}

/// Doubts in the order of their first occurrence.
#[derive(Debug, Default)]
pub(super) struct Ledger(pub(super) Vec<RaisedDoubt>);

impl Ledger {
    pub(super) fn find(&mut self, doubt: Doubt, place: &str) -> Option<&mut RaisedDoubt> {
        self.0.iter_mut().find(|known| known.doubt == doubt && known.place == place)
    }

    /// Returns the entry that has got the count.
    pub(super) fn add(&mut self, mut more: RaisedDoubt) -> &RaisedDoubt {
        if self.0.len() >= MOST_ENTRIES && self.find(more.doubt, &more.place).is_none() {
            more.place.truncate(more.place.find(PART).unwrap_or(more.place.len()));
        }
        let at = self.0.iter().position(|known| known.doubt == more.doubt && known.place == more.place);
        match at {
            Some(at) => self.0[at].count += more.count,
            None => self.0.push(more),
        }
        &self.0[at.unwrap_or(self.0.len() - 1)]
    }
}
