//! The cursor that a sink commits together with each batch. Recovery trusts only this.

use crate::error::{Error, ErrorKind, Result};
use crate::time::BatchTime;

const MAGIC: [u8; 4] = *b"MPCU";
const VERSION: u8 = 1;
const LENGTH: usize = 4 + 1 + 16 + 16 + 8 + 8 + 8 + 8 + 4;

/// The position that a sink commits in the same transaction as a batch's output.
///
/// [`encode`](Cursor::encode) returns 73 bytes (crates/engine/FORMAT.md), for sinks that store cursors as bytes.
///
/// ```
/// use millpond_connector::BatchTime;
/// use millpond_connector::sink::Cursor;
/// let batch = BatchTime::from_ms(1000);
/// let cursor = Cursor { deployment: [1; 16], run: [2; 16], batch, plans: 3, digest: 4, records: 5 };
/// assert_eq!(Cursor::decode(&cursor.encode())?, cursor);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// Random id of the directory, set when it was created. Cursors with another id are refused.
    pub deployment: [u8; 16],
    /// Random id of the process start that committed the cursor. An id that is not in the log belongs to a newer
    /// process.
    pub run: [u8; 16],
    /// The last committed batch.
    pub batch: BatchTime,
    /// Hash of all plans up to this batch.
    pub plans: u64,
    /// Names the attempt of the batch that was committed. A sink stores it, and returns it as it is.
    pub digest: u64,
    /// Number of records that this batch wrote to this sink, which allows a partially written batch to be detected.
    pub records: u64,
}

impl Cursor {
    /// Encodes the cursor, with magic bytes, version and checksum.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(LENGTH);
        out.extend_from_slice(&MAGIC);
        out.push(VERSION);
        out.extend_from_slice(&self.deployment);
        out.extend_from_slice(&self.run);
        for value in [self.batch.as_ms(), self.plans, self.digest, self.records] {
            out.extend_from_slice(&value.to_le_bytes());
        }
        let checksum = crc32fast::hash(&out);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    /// Decodes a cursor encoded by [`encode`](Cursor::encode).
    ///
    /// # Errors
    /// [`ErrorKind::Restore`] if the bytes are malformed. [`ErrorKind::Configuration`] for a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Cursor> {
        let broken = |what: String| Error::new(ErrorKind::Restore, format!("not a valid Millpond cursor: {what}"));
        if bytes.len() < 5 || bytes[..4] != MAGIC {
            return Err(broken(format!("{} bytes without the magic bytes", bytes.len())));
        }
        // Every version ends with this checksum, so a flipped bit does not pass for a newer format.
        let (body, checksum) = bytes.split_at(bytes.len() - 4);
        let is_intact = crc32fast::hash(body).to_le_bytes() == checksum;
        if is_intact && bytes[4] > VERSION {
            return Err(Error::newer_format("the cursor", format_args!("version {}", bytes[4])));
        }
        if bytes[4] != VERSION {
            return Err(broken(format!("version {}, this program reads version {VERSION}", bytes[4])));
        }
        if bytes.len() != LENGTH {
            return Err(broken(format!("{} bytes long instead of {LENGTH}", bytes.len())));
        }
        if !is_intact {
            return Err(broken("wrong checksum".into()));
        }
        let id = |at: usize| <[u8; 16]>::try_from(&body[at..at + 16]).map_err(|_| broken("too short".into()));
        let number = |at: usize| {
            Ok::<_, Error>(u64::from_le_bytes(body[at..at + 8].try_into().map_err(|_| broken("too short".into()))?))
        };
        Ok(Cursor {
            deployment: id(5)?,
            run: id(21)?,
            batch: BatchTime::from_ms(number(37)?),
            plans: number(45)?,
            digest: number(53)?,
            records: number(61)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor() -> Cursor {
        Cursor { deployment: [1; 16], run: [2; 16], batch: BatchTime::from_ms(3), plans: 4, digest: 5, records: 6 }
    }

    #[test]
    fn a_cursor_comes_back_as_written() {
        assert_eq!(Cursor::decode(&cursor().encode()).ok(), Some(cursor()));
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let bytes = cursor().encode();
        for bit in 0..bytes.len() * 8 {
            let mut broken = bytes.clone();
            broken[bit / 8] ^= 1 << (bit % 8);
            assert!(Cursor::decode(&broken).is_err(), "bit {bit}");
        }
        for length in 0..bytes.len() {
            assert!(Cursor::decode(&bytes[..length]).is_err(), "{length} bytes");
        }
    }
}
