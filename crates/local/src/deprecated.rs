//! Names of earlier releases, which forward to the current ones.

use millpond_connector::Result;

use crate::{FileSource, Receiver, ReceiverHandle, ReceiverSource};

impl<T: Send + 'static> FileSource<T> {
    #[deprecated(note = "use `skip_malformed`")]
    #[doc(hidden)]
    pub fn skip_refused(self) -> Self {
        self.skip_malformed()
    }
}

impl<R: Receiver, T> ReceiverSource<R, T> {
    #[deprecated(note = "use `skip_malformed`")]
    #[doc(hidden)]
    pub fn skip_refused(self) -> Self {
        self.skip_malformed()
    }
}

impl<T> ReceiverHandle<T> {
    #[deprecated(note = "use `store_batch_with_position`")]
    #[doc(hidden)]
    pub fn store_group_at(&self, records: &[T], position: &[u8]) -> Result<()> {
        self.store_batch_with_position(records, position)
    }
}
