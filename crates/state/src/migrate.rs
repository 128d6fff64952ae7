//! Migrates stored values from an older schema, all at once when the operator is opened. The result is ingested as
//! sorted table files, and becomes durable with the next checkpoint. After a crash before that, the migration starts
//! again from the old snapshot.

use crate::StateValue;
use crate::bulk_load::BulkLoad;
use crate::error::{Error, Result};
use crate::rows::{encode_stored, split_stored};
use crate::shared::Shared;
use millpond_connector::codec;

pub(crate) fn migrate<V: StateValue>(
    shared: &Shared,
    operator: &str,
    from: u32,
    to: u32,
    convert: &dyn Fn(&[u8]) -> Result<V>,
) -> Result<()> {
    let mut load = BulkLoad::new(shared);
    let mut migrated = Vec::new();
    let mut rows = 0_u64;
    shared.database.scan(operator, &[], None, |key, stored| -> Result<bool> {
        let (version, payload) = split_stored(stored)?;
        if version != from {
            return Err(Error::corrupt(format!(
                "operator `{operator}`: a stored value has schema version {version} instead of {from}"
            )));
        }
        let value = convert(payload).map_err(|error| error.context(format_args!("operator `{operator}`")))?;
        migrated.clear();
        encode_stored(&value, to, &mut migrated)?;
        if rows == 0 {
            codec::check_bytes_round_trip::<V>(split_stored(&migrated)?.1)
                .map_err(|error| error.context(format_args!("operator `{operator}`")))?;
        }
        load.put(key, &migrated)?;
        rows += 1;
        Ok(true)
    })?;
    load.ingest(operator)?;
    tracing::info!(operator, from, to, rows, "migrated stored values");
    Ok(())
}
