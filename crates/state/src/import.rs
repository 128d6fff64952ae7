//! Copies ranges of shards from a snapshot into a store, as table files and without decoding a row.

use std::ops::Range;

use crate::bulk_load::BulkLoad;
use crate::error::{Error, ErrorKind, Result};
use crate::reader::StateReader;
use crate::rows::SHARD_BYTES;
use crate::snapshot::OperatorRecord;
use crate::store::{StateStore, lock};

impl StateStore {
    /// Adds the rows that an operator has in ascending ranges of shards of a snapshot. Creates the operator if it is new. The store must not have
    /// rows in these shards yet, and the operator must not be open. The rows become durable with the next checkpoint.
    ///
    /// ```
    /// # use millpond_state::{StateReader, StateStore};
    /// # fn f(store: &StateStore, reader: &StateReader) -> millpond_state::Result<()> {
    /// // The first and the third quarter of the keys.
    /// store.import(reader, "counts", &[0..32, 64..96])?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Mismatch`](ErrorKind::Mismatch) if the snapshot has another number of shards, or if the store has the operator with
    /// other types. A failed read or write, after which the store is unusable.
    pub fn import(&self, from: &StateReader, operator: &str, shards: &[Range<u16>]) -> Result<()> {
        self.import_keys(from, operator, shards, &|_| true)
    }

    /// Adds a stored operator without its rows, to find out whether a program could open it.
    pub fn declare(&self, record: &OperatorRecord) -> Result<()> {
        self.inner.shared.database.create_operator(&record.name)?;
        lock(&self.inner.operators).stored.insert(record.name.clone(), record.clone());
        Ok(())
    }

    /// Like [`import`](Self::import), for some of the encoded keys.
    pub fn import_keys(
        &self,
        from: &StateReader,
        operator: &str,
        shards: &[Range<u16>],
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<()> {
        let (shared, record) = (&self.inner.shared, from.record(operator)?);
        shared.check_poison()?;
        let mut checkpoints = lock(&self.inner.checkpoints);
        let mut operators = lock(&self.inner.operators);
        if operators.open.iter().any(|open| open.shared.name == operator) {
            return Err(Error::misuse(format!("operator `{operator}` is open, and cannot import rows")));
        }
        let known = operators.stored.get(operator);
        let differs = |known: &OperatorRecord| (&known.kind, &known.schema) != (&record.kind, &record.schema);
        if from.shards != shared.options.shards || known.is_some_and(differs) {
            let what = format!("the rows of operator `{operator}` have other types or shards than those of the store");
            return Err(Error::new(ErrorKind::Mismatch, what));
        }
        checkpoints.wants_full();
        let mut keys = known.map_or(0, |known| known.keys);
        let mut copy = || {
            if known.is_none() {
                shared.database.create_operator(operator)?;
            }
            let mut load = BulkLoad::new(shared);
            for Range { start, end } in shards {
                from.database.scan(operator, &start.to_be_bytes(), Some(end.to_be_bytes().into()), |key, stored| {
                    if is_wanted(&key[SHARD_BYTES..]) {
                        load.put(key, Some(stored))?;
                        keys += 1;
                    }
                    Ok::<_, Error>(true)
                })?;
            }
            load.ingest(operator)
        };
        shared.guard(copy())?;
        lock(&self.inner.disk).keys.insert(operator.to_owned(), keys);
        operators
            .stored
            .insert(operator.to_owned(), OperatorRecord { keys, table_bytes: 0, ..record.clone().without_notes() });
        Ok(())
    }
}
