//! Migrates stored values from an older schema, all at once when the operator is opened. The result is ingested as
//! sorted table files, and becomes durable with the next checkpoint. After a crash before that, the migration starts
//! again from the old snapshot.

use millpond_connector::codec;

use crate::bulk_load::BulkLoad;
use crate::error::{Error, ErrorKind, Result};
use crate::place::Untyped;
use crate::rows::{SHARD_BYTES, payload_of};
use crate::schema::Schema;
use crate::shared::OperatorShared;
use crate::spec::{Migrate, Rescue};

/// Number of values that a start decodes if their type can change without a change of its text.
const CHECKED_AT_START: usize = 1000;

/// Number of rescued values of an operator whose keys a start logs.
const LOGGED_RESCUES: u64 = 100;

/// What must be done with every stored value.
pub(crate) struct Rewrite {
    pub(crate) convert: Migrate<Untyped>,
    /// The type is the same, so a value that cannot be read may stay until it is needed.
    pub(crate) is_same_type: bool,
}

enum Read {
    Yes { is_rescued: bool },
    No(Error),
}

/// Converts all values, and returns the number of keys that `rescue` has removed.
pub(crate) fn rewrite(operator: &OperatorShared, old: &Schema, work: &Rewrite, rescue: Option<&Rescue>) -> Result<u64> {
    let mut place = (operator.of.empty)();
    // Appends the new stored value, or nothing to remove the key.
    let mut each = |key: &[u8], payload: &[u8], out: &mut Vec<u8>| {
        let (value, is_rescued) = match ((work.convert)(payload), rescue) {
            (Ok(value), _) => (Some(value), false),
            (Err(_), Some(rescue)) => (rescue(key, payload)?, true),
            (Err(error), None) => return Ok(Read::No(error)),
        };
        place.set(value);
        operator.form().encode_from(&*place, out)?;
        Ok(Read::Yes { is_rescued })
    };
    let (mut load, mut new) = (BulkLoad::new(&operator.shared), Vec::new());
    let (mut rows, mut rescued, mut removed, mut unreadable) = (0_u64, 0_u64, 0, 0_u64);
    operator.shared.database.scan(&operator.name, &[], None, |full, stored| -> Result<bool> {
        let key = full.get(SHARD_BYTES..).unwrap_or_default();
        new.clear();
        let read = payload_of(stored, old.version).and_then(|payload| each(key, payload, &mut new));
        match read.map_err(|error| error.context(operator.named()))? {
            Read::No(_) if work.is_same_type => unreadable += 1,
            Read::No(error) => {
                let (was, is, why) = (&old.shape, &operator.schema.shape, operator.unreadable(error));
                let message = format!(
                    "operator `{}` stores {was} in this checkpoint, the code now wants {is}. For {why}",
                    operator.name
                );
                return Err(Error::new(ErrorKind::Mismatch, message));
            }
            Read::Yes { .. } if new == stored => {}
            Read::Yes { is_rescued } => {
                load.put(full, Some(&new[..]).filter(|new| !new.is_empty()))?;
                if is_rescued && rescued < LOGGED_RESCUES {
                    tracing::warn!(
                        place = operator.named(),
                        "a stored value cannot be read, and is replaced or removed"
                    );
                }
                rows += 1;
                rescued += u64::from(is_rescued);
                removed += u64::from(new.is_empty());
            }
        }
        Ok(true)
    })?;
    load.ingest(&operator.name)?;
    let (from, to, operator) = (old.version, operator.schema.version, &operator.name);
    tracing::info!(operator, from, to, rows, "migrated stored values");
    if rescued > 0 {
        tracing::warn!(operator, rescued, removed, "unreadable values were replaced or removed");
    }
    if unreadable > 0 {
        tracing::warn!(
            operator,
            unreadable,
            "stored values cannot be read, and their keys will stop the pipeline: use on_unreadable or drop_unreadable"
        );
    }
    Ok(removed)
}

/// Decodes the first values, so that most changes inside a tagged enum refuse the start. Each of the others is checked when
/// it is loaded.
pub(crate) fn check_some(operator: &OperatorShared) -> Result<()> {
    let (mut rows, mut bytes, mut value) = (0, 0, (operator.of.empty)());
    operator.shared.database.scan(&operator.name, &[], None, |_, stored| {
        if stored.first() == Some(&codec::CODEC_CBOR)
            && let Err(error) = operator.form().decode_into(stored, &mut *value)
        {
            let why = operator.unreadable(error);
            return Err(Error::new(ErrorKind::Mismatch, why.to_string()));
        }
        (rows, bytes) = (rows + 1, bytes + stored.len());
        Ok(rows < CHECKED_AT_START && bytes < 1 << 20)
    })
}
