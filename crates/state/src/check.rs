//! Makes sure that what a task has changed can be read again, before its batch commits (H16).

use millpond_connector::codec::KeyCodec;

use crate::StateValue;
use crate::error::Result;
use crate::partition::Partition;

impl<V: StateValue> Partition<V> {
    /// Returns the codec that the operator's spec has named for its keys, or one that always writes bincode.
    #[inline]
    pub fn key_codec(&self) -> &KeyCodec {
        &self.operator.key_codec
    }

    pub(crate) fn check_changes(&self, slots: impl Iterator<Item = u32>) -> Result<()> {
        let (codec, keys) = (&self.form.codec, self.key_codec());
        let entry = |slot: u32| &self.table.entries[slot as usize];
        let failed = |slot: u32, error: millpond_connector::Error| {
            error.context(self.operator.name_with(entry(slot).key.as_bytes()))
        };
        for slot in self.fresh.iter().take_while(|_| !keys.is_bincode()) {
            keys.check_encoded(entry(*slot).key.as_bytes()).map_err(|error| failed(*slot, error))?;
        }
        self.operator.watch_classes(self.fresh.iter().map(|slot| entry(*slot).key.as_bytes()));
        let mut is_first = true;
        for slot in slots.take_while(|_| !codec.is_bincode()) {
            let Some(value) = &entry(slot).value else { continue };
            // The structure does not show a `Serialize` of the program that changes values, so one of them is always decoded.
            let is_tried = std::mem::take(&mut is_first);
            let checked = if is_tried { codec.encode_checked(value, &mut Vec::new()) } else { codec.check(value) };
            checked.map_err(|error| failed(slot, error))?;
        }
        Ok(())
    }
}
