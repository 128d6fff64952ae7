//! Names of earlier releases, which forward to `millpond-chaos`.

#[deprecated(note = "use `millpond_chaos::broker`")]
#[doc(hidden)]
pub use millpond_chaos::broker::{Error, ErrorKind, Result};
#[deprecated(note = "use `millpond_chaos`")]
#[doc(hidden)]
pub use millpond_chaos::{
    self as chaos, Difference, LiveReader, LiveReading, Outgoing, Producer, READ_LIMIT, Record, Transaction, broker,
    oracle, read_committed, read_committed_within,
};
