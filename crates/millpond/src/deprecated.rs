//! Names of earlier releases, which forward to the current ones.
//!
//! Each `in_` module holds what the public module of that name exports in addition.

#![allow(deprecated)]

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::source::{Pusher, channel};
use crate::{DStream, Graph};

pub(crate) mod in_root {
    #[deprecated(note = "use the module of `millpond_connector`")]
    #[doc(hidden)]
    pub use millpond_connector::{bytes, clock, error, time};
    #[deprecated(note = "use the module of `millpond_engine`")]
    #[doc(hidden)]
    pub use millpond_engine::{engine, simulation, testing};

    #[deprecated(note = "use `millpond_connector::log` and `millpond_wal`")]
    #[doc(hidden)]
    pub mod log {
        pub use millpond_connector::log::*;
        pub use millpond_wal::{LocalBatchLog, LogOptions as LocalBatchLogOptions};
    }
}

pub(crate) mod in_batch {
    #[deprecated(note = "use `millpond::{BatchContext, Broadcast}` and `millpond_engine::batch::BatchBuilder`")]
    #[doc(hidden)]
    pub use millpond_engine::batch::{BatchBuilder, BatchContext, Broadcast};
}

pub(crate) mod in_source {
    #[deprecated(note = "use `RecordRef`")]
    #[doc(hidden)]
    pub type LineRef<'a> = crate::source::RecordRef<'a>;

    #[deprecated(note = "use `MalformedRecord`")]
    #[doc(hidden)]
    pub type RefusedRecord = crate::source::MalformedRecord;
}

pub(crate) mod in_prelude {
    // Without a name, the trait cannot collide with an item of the program.
    #[deprecated(note = "use `source::channel` and `Graph::source`")]
    #[doc(hidden)]
    pub use super::GraphChannel as _;
    #[deprecated(note = "use `MalformedRecord`")]
    #[doc(hidden)]
    pub use super::in_source::RefusedRecord;
}

#[deprecated(note = "use `source::channel` and `Graph::source`")]
#[doc(hidden)]
pub trait GraphChannel<'g> {
    fn channel<T: Serialize + DeserializeOwned + Send + 'static>(&self, name: &str) -> (Pusher<T>, DStream<'g, T>);
}

impl<'g> GraphChannel<'g> for Graph<'g> {
    fn channel<T: Serialize + DeserializeOwned + Send + 'static>(&self, name: &str) -> (Pusher<T>, DStream<'g, T>) {
        let (pusher, source) = channel();
        (pusher, self.source(name, source))
    }
}
