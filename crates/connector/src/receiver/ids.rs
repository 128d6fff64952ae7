//! The ids of the records in a block (crates/engine/FORMAT.md, "Plans and positions of sources"). The engine finds the repeated ones.

use crate::bytes::{Reader, Writer};
use crate::error::{Error, Result};
use crate::source::RecordId;

const MAX_ID_BYTES: usize = 255;

/// Refuses an id that the channel cannot remember.
pub(super) fn check(id: &str, has_retention: bool) -> Result<()> {
    match id.len() {
        _ if !has_retention => Err(Error::configuration(
            "a push has an id, but its channel remembers none. Set id_retention on the channel to the time for which clients retry",
        )),
        1..=MAX_ID_BYTES => Ok(()),
        bytes => {
            Err(Error::configuration(format!("the id of a push has {bytes} bytes: 1 to {MAX_ID_BYTES} are valid")))
        }
    }
}

/// Appends the id of the record with this index.
pub(super) fn append(ids: &mut Vec<u8>, index: u64, id: &str, received_ms: u64) {
    let mut out = Writer::new();
    out.u64(index);
    out.text(id);
    out.u64(received_ms);
    ids.extend_from_slice(out.as_bytes());
}

/// Returns the ids, each with the index of its record.
pub(super) fn decode(mut rest: &[u8]) -> Result<Vec<(u64, RecordId)>> {
    let mut ids = Vec::new();
    while !rest.is_empty() {
        let mut bytes = Reader::new("the ids of a block", rest);
        ids.push((bytes.u64()?, RecordId { id: bytes.text()?, received_ms: bytes.u64()?, digest: None }));
        rest = bytes.rest();
    }
    Ok(ids)
}
