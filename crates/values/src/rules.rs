//! The [`Rules`] by which a batch is computed. They let a release correct a parser or an encoder, and still replay what
//! an older release has planned.

use std::cell::Cell;

/// How a release parses and encodes records. A batch is always computed by the rules of the release that planned it,
/// so that a replay after an upgrade has the output that was committed. Later rules compare as greater.
///
/// ```
/// use millpond_connector::rules::Rules;
///
/// fn parse(line: &str) -> &str {
///     if Rules::of_batch() < Rules::Second { line } else { line.trim() }
/// }
///
/// assert_eq!(parse("7 "), "7");
/// assert_eq!(Rules::First.apply(|| parse("7 ")), ("7 ", None));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Rules {
    /// The rules of the releases that did not record theirs.
    First,
    /// JSON keeps its digits, and hash maps are written in a fixed order.
    Second,
    /// Plans record the edition, and Python's classes convert their own input.
    Third,
}

thread_local! {
    static RULES: Cell<Rules> = const { Cell::new(Rules::NEWEST) };
    static NOT_KEPT: Cell<Option<&'static str>> = const { Cell::new(None) };
}

impl Rules {
    /// The rules of the batches that this release plans.
    pub const NEWEST: Rules = Rules::Third;

    /// Returns the rules of the batch that this thread computes, or the newest rules if it computes none.
    #[inline]
    pub fn of_batch() -> Rules {
        RULES.get()
    }

    /// Reports that a record is not treated as these rules demand. Does nothing in a batch with later rules.
    ///
    /// If the replayed output then differs from what was committed, the engine logs a warning with `change` and
    /// continues. Call this only for a record that the change can affect, because it weakens the check for determinism.
    ///
    /// ```
    /// use millpond_connector::rules::Rules;
    ///
    /// let merge = || Rules::First.cannot_keep("10 and 10.0 are now one key");
    /// assert_eq!(Rules::First.apply(merge).1, Some("10 and 10.0 are now one key"));
    /// assert_eq!(Rules::Second.apply(merge).1, None);
    /// ```
    #[inline]
    pub fn cannot_keep(self, change: &'static str) {
        if Rules::of_batch() <= self {
            NOT_KEPT.set(NOT_KEPT.get().or(Some(change)));
        }
    }

    /// Runs `work` on this thread by these rules, as the engine does with every task. Returns its result, and the first
    /// change that it has passed to [`cannot_keep`](Rules::cannot_keep).
    pub fn apply<R>(self, work: impl FnOnce() -> R) -> (R, Option<&'static str>) {
        let _outer = Outer(RULES.replace(self), NOT_KEPT.take());
        (work(), NOT_KEPT.get())
    }
}

/// Restores what the thread had before, also after a panic.
struct Outer(Rules, Option<&'static str>);

impl Drop for Outer {
    fn drop(&mut self) {
        RULES.set(self.0);
        NOT_KEPT.set(self.1);
    }
}
