//! Makes sure that what a task has changed can be read again, before its batch commits.

use crate::error::Result;
use crate::table::RECALLED;
use crate::task::Core;

impl Core {
    pub(crate) fn check_changes(&self) -> Result<()> {
        let (codec, keys) = (self.form.codec, &self.operator.key_codec);
        let entry = |slot: u32| &self.table.entries[slot as usize];
        let failed = |error: millpond_connector::Error| error.context(self.operator.named());
        for slot in self.fresh.iter().take_while(|_| !keys.is_bincode()) {
            keys.check_encoded(entry(*slot).key.as_bytes()).map_err(failed)?;
        }

        let of_records = self.fresh.iter().map(|slot| entry(*slot)).filter(|entry| entry.flags & RECALLED == 0);
        self.operator.watch_keys(of_records.map(|entry| entry.key.as_bytes()));
        let mut is_first = true;
        let slots = (0..if codec.is_bincode() { 0 } else { self.table.entries.changes() })
            .map(|number| self.table.entries.changed_slot(number));
        for slot in slots.filter(|slot| !entry(*slot).value.is_none()) {
            // The structure does not show a `Serialize` of the program that changes values, so one of them is always decoded.
            entry(slot).value.check(codec, std::mem::take(&mut is_first)).map_err(failed)?;
        }
        Ok(())
    }
}
