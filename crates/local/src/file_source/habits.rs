//! The defaults that a source keeps from its first start on, because keys are made of its records.

use std::sync::Arc;

use super::FileSource;
use super::ledger::Habits;
use crate::formats::{Encoding, Framing};
use millpond_connector::Doubt;

impl<T> FileSource<T> {
    /// Says that the decoder hands out the bytes of each line, so they are no text unless an encoding is set.
    #[doc(hidden)]
    pub fn of_bytes(mut self) -> Self {
        self.settings.has_bytes = true;
        self
    }

    pub(super) fn first_habits(&self) -> Habits {
        match self.settings.has_bytes {
            _ if Doubt::LONE_CARRIAGE_RETURN.is_prevented() => Habits::LineFeeds,
            true => Habits::Bytes,
            false => Habits::Usual,
        }
    }

    /// Sets what the program has left open.
    pub(super) fn adopt(&mut self, habits: Habits) {
        let is_binary = habits == Habits::First || self.settings.has_bytes && habits != Habits::Usual;
        if is_binary && !self.settings.has_encoding && matches!(self.format.framing, Framing::Lines { .. }) {
            self.format.encoding = Encoding::BINARY;
        }
        self.format.prefers_line_feeds = habits == Habits::LineFeeds;
        if habits == Habits::First && self.place.local.is_some() {
            self.place.filter.get_or_insert_with(|| {
                Arc::new(|path| !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")))
            });
        }
    }
}
