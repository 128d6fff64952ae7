//! Chooses the partitions of a relay for pushes. Only those in the same partition keep their order.

use std::sync::Arc;

use crate::codec::KeyCodec;
use crate::error::{Error, ErrorKind, Result};
use crate::source::{MalformedRecord, OwnedRecord, Relay, RelayWriter, SourceOutput};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ChannelSource;
use super::decode::Decoder;

/// Returns the hash of the key of a record.
pub(super) type KeyOf<T> = Arc<dyn Fn(&T) -> Result<[u8; 8]> + Send + Sync>;

impl<T: Send + 'static> ChannelSource<T> {
    /// Spreads the pushes that go [`through`](Self::through) a topic over its partitions by a key. Acknowledged pushes with the same
    /// key keep their order, through whichever process they come. Without a topic, or with ids, all pushes keep it anyway.
    ///
    /// ```
    /// let (pusher, source) = millpond::source::channel::<(String, u64)>();
    /// let source = source.order_by(|(account, _)| account.clone());
    /// ```
    #[must_use]
    pub fn order_by<K: Serialize + DeserializeOwned + 'static>(
        mut self,
        key: impl Fn(&T) -> K + Send + Sync + 'static,
    ) -> Self {
        let codec = KeyCodec::of::<K>();
        self.key_of = Some(Arc::new(move |record| {
            let mut bytes = Vec::new();
            codec.encode(&key(record), &mut bytes).map(|()| xxhash_rust::xxh3::xxh3_64(&bytes).to_le_bytes())
        }));
        self
    }

    pub(super) fn writer_to(&self, relay: &dyn Relay) -> Result<Box<dyn RelayWriter>> {
        // The first task remembers all ids.
        if self.id_retention.is_some() {
            return relay.first_task_writer();
        }
        Ok(match self.key_of.clone() {
            Some(key_of) => Box::new(ByKey { writer: relay.shared_writer(), key_of, decoder: self.decoder.clone() }),
            // A relay without partitions has only the one kind of writer.
            None => relay.first_task_writer().unwrap_or_else(|_| relay.shared_writer()),
        })
    }
}

/// Writes each push to the partition of its key.
struct ByKey<T> {
    writer: Box<dyn RelayWriter>,
    key_of: KeyOf<T>,
    decoder: Decoder<T>,
}

impl<T> RelayWriter for ByKey<T> {
    fn set_header(&mut self, name: &'static str, value: &'static str) -> bool {
        self.writer.set_header(name, value)
    }

    fn write(&mut self, values: &[Vec<u8>], _: &[u8]) -> Result<()> {
        let record = |value: &Vec<u8>| OwnedRecord { value: Some(value.clone()), ..OwnedRecord::default() };
        let mut keys = Keys(&self.key_of, Vec::new());
        self.decoder.decode_relayed(&Vec::from_iter(values.iter().map(record)), &mut &[][..], &mut keys)?;
        self.writer.write_by_key(values, &keys.1)
    }
}

struct Keys<'a, T>(&'a KeyOf<T>, Vec<[u8; 8]>);

impl<T> SourceOutput<T> for Keys<'_, T> {
    fn records(&mut self, chunk: Vec<T>) -> Result<()> {
        chunk.iter().try_for_each(|record| self.0(record).map(|key| self.1.push(key)))
    }

    fn wants_malformed(&self) -> bool {
        true
    }

    fn malformed(&mut self, _: MalformedRecord) -> Result<()> {
        Err(Error::new(ErrorKind::Program, "a pushed record cannot be read back, so it has no key for order_by"))
    }

    fn skipped(&mut self, _: u64, _: &str) {}
}
