//! Doubts: the cases in which Millpond has to guess, drops a record, or changes a value (docs/doubts.md).
//!
//! `table` has a row for each [`Doubt`]. `edition` says which of them a program prevents, `gate` decides what becomes of
//! one that is raised, and `ledger` counts and logs them for a context.

mod edition;
mod gate;
mod ledger;
mod table;
#[cfg(test)]
mod tests;

use std::fmt::{self, Display};

#[doc(hidden)]
pub use edition::{Edition, VIEW_PART};
#[doc(hidden)]
pub use gate::Doubts;
pub use ledger::RaisedDoubt;

use crate::error::{Error, Result};

/// A case in which Millpond has to guess, drops a record, or changes a value. Every program counts and shows its doubts.
/// One that sets an edition prevents them, except where it allows one.
///
/// ```
/// use millpond_connector::Doubt;
///
/// assert_eq!(Doubt::named("late_records")?, Doubt::LATE_RECORDS);
/// assert!(Doubt::all().any(|doubt| doubt.name() == "unescaped_text"));
/// # Ok::<_, millpond_connector::Error>(())
/// ```
#[derive(Clone, Copy)]
pub struct Doubt(&'static Row);

/// A row of the table of doubts.
#[doc(hidden)]
pub struct Row {
    pub name: &'static str,
    /// What happens without the edition.
    pub meaning: &'static str,
    pub treatment: Treatment,
    /// The remedies. One is empty if that language cannot have the doubt.
    pub rust: &'static str,
    pub python: &'static str,
}

/// What the edition does about a doubt.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// Takes the safe default that the text describes. Plans record this, so it must not make a batch fail.
    SafeDefault(&'static str),
    /// Refuses the start.
    RefusesStart,
    /// Refuses the start, where a drop can be foreseen, and otherwise fails the record.
    NeedsOutlet,
    /// Fails the record, so that dead letters and `skip` apply.
    FailsRecord,
    /// Stops the pipeline, because the doubt is about a whole column, type or setting.
    Stops,
    /// Nothing, because the truth cannot be known, or the harm is done.
    Shown,
}

impl Doubt {
    /// Returns all doubts that this release knows.
    pub fn all() -> impl Iterator<Item = Doubt> {
        table::SUBJECTS.iter().flat_map(|(_, doubts)| doubts.iter().copied())
    }

    /// Returns the doubt with this [name](Self::name).
    ///
    /// # Errors
    /// Fails if there is none.
    pub fn named(name: &str) -> Result<Doubt> {
        Doubt::all().find(|doubt| doubt.name() == name).ok_or_else(|| {
            let names = Vec::from_iter(Doubt::all().map(Doubt::name)).join(", ");
            Error::configuration(format!("no doubt is named {name:?}. The names are {names}"))
        })
    }

    /// Returns its name in the log, in metrics and in Python. It never changes.
    pub fn name(self) -> &'static str {
        self.0.name
    }

    #[doc(hidden)]
    pub fn row(self) -> &'static Row {
        self.0
    }

    #[doc(hidden)]
    pub fn by_subject() -> &'static [(&'static str, &'static [Doubt])] {
        table::SUBJECTS
    }

    /// Raises the doubt once, at the place for which this thread works. See [`Doubts::raise`].
    #[doc(hidden)]
    #[cold]
    pub fn raise(self, detail: impl Display) -> Result<()> {
        Doubts::here().raise(self, 1, detail)
    }

    /// Returns whether the edition prevents the doubt at the place for which this thread works.
    #[doc(hidden)]
    pub fn is_prevented(self) -> bool {
        Doubts::here().prevents(self)
    }
}

impl PartialEq for Doubt {
    fn eq(&self, other: &Doubt) -> bool {
        self.name() == other.name()
    }
}

impl Eq for Doubt {}

impl Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Debug for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Doubt::{}", self.name().to_uppercase())
    }
}
