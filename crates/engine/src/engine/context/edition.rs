//! How a program chooses its edition, allows doubts, and reads them (docs/doubts.md).

use super::builder::Builder;
use super::running::Running;
use millpond_connector::doubt::{Doubt, RaisedDoubt};

impl<C> Builder<C> {
    /// Chooses what happens where Millpond would have to guess, drop a record or change a value. Default: 1, which does so and
    /// shows a [`Doubt`]. New programs should choose 2, which takes a safe default or else refuses.
    ///
    /// You can change the edition of an application that has state. Its keys, its positions and its planned batches stay as they are.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// let builder = StreamingContext::builder("payments").edition(2);
    /// ```
    pub fn edition(mut self, edition: u32) -> Self {
        self.settings.edition.number = edition;
        self
    }

    /// Accepts one doubt at one place: Millpond behaves there as without the [edition](Self::edition), and only counts it.
    ///
    /// The message of the doubt names its place, such as `orders-out:paid_at`. The name before the colon includes all parts.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// let builder = StreamingContext::builder("clicks").edition(2).allow(Doubt::LATE_RECORDS, "per-minute");
    /// ```
    pub fn allow(mut self, doubt: Doubt, place: &str) -> Self {
        self.settings.edition.allowed.push((doubt, place.to_owned()));
        self
    }
}

impl Running {
    /// Returns the doubts since the start, including the allowed ones, in the order of their first occurrence.
    ///
    /// ```
    /// # fn f(running: &millpond::Running) {
    /// assert!(running.doubts().iter().all(|raised| raised.is_allowed));
    /// # }
    /// ```
    pub fn doubts(&self) -> Vec<RaisedDoubt> {
        self.metrics.doubts.raised()
    }
}
