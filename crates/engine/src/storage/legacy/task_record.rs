//! Versions 1 to 3 of the records of a task log.

use millpond_connector::bytes::Reader;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

use crate::storage::record::{TaskRecord, decode_plan};

/// The kind of log entry that all their plans have.
const PLAN: u8 = 2;

/// Reads what follows the version. Version 1 had no epoch, committed batch or digest, and only version 3 had a successor.
pub(crate) fn read(version: u32, bytes: &mut Reader<'_>) -> Result<TaskRecord> {
    let mut record = TaskRecord { deployment: bytes.fixed()?, run: bytes.fixed()?, ..TaskRecord::default() };
    if version > 1 {
        (record.epoch, record.committed) = (bytes.u64()?, BatchTime::from_ms(bytes.u64()?));
        let _digest = bytes.u64()?;
    }
    record.checkpoints = bytes.list(Reader::text)?;
    record.successor = (version == 3).then(|| bytes.text()).transpose()?;
    let plan = bytes.rest();
    record.plan = if plan.is_empty() { None } else { decode_plan(PLAN, plan)? };
    Ok(record)
}
