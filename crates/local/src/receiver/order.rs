//! Chooses the partitions of a relay for pushes. Only those in the same partition keep their order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use millpond_connector::codec::KeyCodec;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::{MalformedRecord, OwnedRecord, Relay, RelayWriter, SourceOutput};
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

    /// `spreads` says by the first push whether each process takes a partition of its own.
    pub(super) fn writer_to(&self, relay: &dyn Relay, spreads: &Arc<AtomicBool>) -> Result<Box<dyn RelayWriter>> {
        // The first task remembers all ids.
        if self.id_retention.is_some() {
            return relay.first_task_writer();
        }
        let by_key = self.key_of.clone().map(|key_of| (key_of, self.decoder.clone()));
        Ok(Box::new(Writer {
            chosen: relay.shared_writer(),
            to_first: relay.first_task_writer().ok(),
            spreads: spreads.clone(),
            by_key,
        }))
    }
}

struct Writer<T> {
    chosen: Box<dyn RelayWriter>,
    /// The other choice, until the first push.
    to_first: Option<Box<dyn RelayWriter>>,
    spreads: Arc<AtomicBool>,
    by_key: Option<(KeyOf<T>, Decoder<T>)>,
}

impl<T> RelayWriter for Writer<T> {
    fn set_header(&mut self, name: &'static str, value: &'static str) -> bool {
        self.chosen.set_header(name, value)
            && self.to_first.as_mut().is_none_or(|writer| writer.set_header(name, value))
    }

    fn write(&mut self, values: &[Vec<u8>], positions: &[u8]) -> Result<()> {
        if let Some((key_of, decoder)) = &self.by_key {
            let records = Vec::from_iter(
                values.iter().map(|value| OwnedRecord { value: Some(value.clone()), ..OwnedRecord::default() }),
            );
            let mut keys = Keys(key_of, Vec::new());
            decoder.decode_relayed(&records, &mut &[][..], &mut keys)?;
            return self.chosen.write_by_key(values, &keys.1);
        }
        if let Some(to_first) = self.to_first.take().filter(|_| !self.spreads.load(Ordering::Relaxed)) {
            self.chosen = to_first;
        }
        self.chosen.write(values, positions)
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
