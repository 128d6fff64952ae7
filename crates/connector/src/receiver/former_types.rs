//! What a program calls to read the records that an earlier one has stored.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::values::Former;
use super::{ChannelSource, Receiver, ReceiverSource};
use crate::codec::Codec;

fn former<Old: Serialize + DeserializeOwned + 'static, T>(
    convert: impl Fn(Old) -> T + Send + Sync + 'static,
) -> Former<T> {
    let codec = Codec::<Old>::new();
    (codec.shape(), Arc::new(move |record| record.read(&codec).map(&convert)))
}

impl<T> ChannelSource<T> {
    /// Converts the records that an earlier program has pushed with the type `Old`. Call it once for each former type, before
    /// `through`. A new field with a default and a new variant need no conversion.
    ///
    /// ```
    /// let (pusher, cents) = millpond::source::channel::<i64>();
    /// let cents = cents.convert_from(|old: u32| i64::from(old)).skip_malformed();
    /// ```
    #[must_use]
    pub fn convert_from<Old: Serialize + DeserializeOwned + 'static>(
        mut self,
        convert: impl Fn(Old) -> T + Send + Sync + 'static,
    ) -> Self {
        self.decoder.former.push(former(convert));
        self
    }

    /// Skips and counts the records that cannot be decoded. Records of another shape are never skipped.
    #[must_use]
    pub fn skip_malformed(mut self) -> Self {
        self.decoder.on_malformed = crate::source::OnMalformed::Skip;
        self
    }
}

impl<R: Receiver> ReceiverSource<R> {
    /// Like [`ChannelSource::convert_from`], for a source made with [`new`](Self::new).
    #[must_use]
    pub fn convert_from<Old: Serialize + DeserializeOwned + 'static>(
        mut self,
        convert: impl Fn(Old) -> R::Item + Send + Sync + 'static,
    ) -> Self {
        self.decoder.former.push(former(convert));
        self
    }
}
