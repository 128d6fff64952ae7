//! What errors and the console may show of a program's data.

use super::builder::Builder;

impl<C> Builder<C> {
    /// Lets errors name the key for which a function has failed, and the console its largest and busiest keys. Default: they show no
    /// key, because keys are often personal data. An operator that is `hidden` never shows its keys.
    pub fn show_keys(mut self) -> Self {
        self.settings.shows_keys = true;
        self
    }
}
