//! [`Relay`]: a log on a server that keeps what a source receives, instead of the local disk.

use super::{OwnedRecord, PartitionPosition, Source};
use crate::error::{Error, Result};

/// A log through which received records reach the tasks of a cluster. `KafkaTopic` implements it.
///
/// ```
/// # use millpond_connector::{Result, source::Relay};
/// # fn f(relay: impl Relay) -> Result<()> {
/// let (mut writer, positions) = relay.exclusive_writer("orders")?;
/// if positions.is_empty() {
///     writer.write(&[b"the first record".to_vec()], b"1")?;
/// }
/// # Ok(())
/// # }
/// ```
pub trait Relay: Send + Sync + 'static {
    /// Returns a source of all that was written, which replays by position. Does not connect.
    fn source(&self) -> Box<dyn Source<Item = OwnedRecord>>;

    /// Returns one of any number of writers. It stores no positions, and can be used again after an error. Does not connect.
    fn shared_writer(&self) -> Box<dyn RelayWriter>;

    /// Like [`shared_writer`](Relay::shared_writer), but the first task of a cluster reads all that such writers append, in one order.
    ///
    /// # Errors
    /// The log has no such writers, which is the default.
    fn first_task_writer(&self) -> Result<Box<dyn RelayWriter>> {
        Err(Error::configuration("id_retention needs a relay that implements first_task_writer, such as KafkaTopic"))
    }

    /// Returns whether these are positions of its [`source`](Relay::source), and not those that a receiver had without the relay.
    /// Default: true.
    fn has_positions(&self, _positions: &[PartitionPosition]) -> bool {
        true
    }

    /// Returns the name of another relay, if a source with these positions has read that one last.
    fn former(&self, _positions: &[PartitionPosition]) -> Option<String> {
        None
    }

    /// Asks the server for all that a writer needs there, such as topics and rights, and changes nothing. Default: nothing.
    /// The argument is the application of an [exclusive](Relay::exclusive_writer) one.
    ///
    /// # Errors
    /// The server cannot be reached, or refuses the login.
    fn needs(&self, _exclusive_for: Option<&str>) -> Result<Vec<crate::Need>> {
        Ok(Vec::new())
    }

    /// Fences the earlier writers of an application. Returns a writer that stores values and positions atomically, and the newest
    /// positions, which are empty at first.
    ///
    /// # Errors
    /// The settings are invalid, or the server remains unavailable.
    fn exclusive_writer(&self, application: &str) -> Result<(Box<dyn RelayWriter>, Vec<u8>)>;
}

/// Appends to a [`Relay`]. The records of one writer keep their order.
pub trait RelayWriter: Send {
    /// Appends a record for each value, and blocks until all are durable.
    ///
    /// # Errors
    /// After an error the outcome is unknown. [`TakenOver`](crate::ErrorKind::TakenOver) if a later writer has fenced this one.
    fn write(&mut self, values: &[Vec<u8>], positions: &[u8]) -> Result<()>;

    /// Like [`write`](RelayWriter::write), with a key for each value. The records of a key keep their order among all shared writers.
    ///
    /// # Errors
    /// Also if the log has no keys, which is the default.
    fn write_by_key(&mut self, _values: &[Vec<u8>], _keys: &[[u8; 8]]) -> Result<()> {
        Err(Error::configuration("order_by needs a relay that implements write_by_key, such as KafkaTopic"))
    }

    /// Returns whether a write that has failed with [`Retry`](crate::ErrorKind::Retry) can be repeated, and then counts once. A receiver
    /// then repeats it until it succeeds. Default: false, and the error stops the context.
    fn can_repeat(&self) -> bool {
        false
    }

    /// Gives all later records this header. Returns false if the log has no headers, which is the default.
    fn set_header(&mut self, _name: &'static str, _value: &'static str) -> bool {
        false
    }
}
