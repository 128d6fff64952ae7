//! What errors and the console may show of a program's data, and how long files keep it.

use std::time::Duration;

use super::builder::Builder;

impl<C> Builder<C> {
    /// Lets errors name the key for which a function has failed, and the console its largest and busiest keys. Default: they show no
    /// key, because keys are often personal data. An operator that is `hidden` never shows its keys.
    pub fn show_keys(mut self) -> Self {
        self.settings.shows_keys = true;
        self
    }

    /// Time in which a removed key, and any value that was replaced, leaves the checkpoints, the files of the database, the store and a
    /// cluster's own topics. Default: they stay until their files happen to be merged.
    ///
    /// The state of each operator that has changed is rewritten twice in this time, in the background, and uploaded again. The log
    /// forgets consumed input and delivered results in this time too, and always within a day. Output that a sink still lacks stays.
    ///
    /// It must be at least 32 batch intervals, and 4 more for each [retained checkpoint](Builder::retained_checkpoints) beyond two.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// let builder = millpond::StreamingContext::builder("billing").erase_within(Duration::from_hours(7 * 24));
    /// ```
    pub fn erase_within(mut self, deadline: Duration) -> Self {
        self.settings.erase_within = Some(deadline);
        self
    }
}
