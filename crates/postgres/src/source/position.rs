//! [`Position`]: everything that the source needs to continue. It is stored with each group of records (docs/formats.md).

use std::fmt;

use millpond_connector::bytes::Reader;
use millpond_connector::{Result, codec};
use serde::{Deserialize, Serialize};

use super::pgoutput::malformed;
use super::record::Column;

/// A position without a ceiling has version 2, and without a membership too, version 1.
const VERSION: u8 = 3;

/// A position in Postgres's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Lsn(pub(super) u64);

impl Lsn {
    pub(super) fn parse(text: &str) -> Result<Lsn> {
        let half = |half| u32::from_str_radix(half, 16).map(u64::from).map_err(|_| malformed());
        let (high, low) = text.split_once('/').ok_or_else(malformed)?;
        Ok(Lsn(half(high)? << 32 | half(low)?))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Position {
    /// The system identifier, which a primary shares with its standbys.
    pub(super) system: String,
    pub(super) timeline: u32,
    pub(super) slot: String,
    /// The [`identity`](super::catalog::Table::identity) of the table. Empty if the log lacks changes, or the primary key of one.
    pub(super) table: String,
    /// All transactions that committed before it are stored. Zero while the slot is being created.
    pub(super) lsn: Lsn,
    /// The commit position of a transaction that is stored in part, and the number of its stored changes.
    pub(super) partial: Option<(Lsn, u64)>,
    /// Rises with each copy and each `TRUNCATE`.
    pub(super) generation: u64,
    /// During a copy, the highest key that is copied; empty before the first range.
    pub(super) copied: Option<Vec<String>>,
    /// The columns of the newest record.
    pub(super) columns: Vec<Column>,
    /// Follows the other fields.
    #[serde(skip)]
    pub(super) membership: Option<Membership>,
    /// During a copy, the key above which all rows are copied too. Follows the membership.
    #[serde(skip)]
    pub(super) ceiling: Option<Vec<String>>,
}

/// How the table was last seen in a publication that does not name it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Membership {
    /// The versions of the catalog entries that lead from the publication to the table.
    pub(super) entries: Vec<String>,
    /// The table's `relfilenode`.
    pub(super) file: u32,
    /// The oldest transaction that could still change them.
    pub(super) xid: String,
}

impl Position {
    /// `is_unfinished` keeps the group in one batch with the next.
    pub(super) fn encode(&self, is_unfinished: bool) -> Result<Vec<u8>> {
        let version = if self.ceiling.is_some() { VERSION } else { 1 + u8::from(self.membership.is_some()) };
        let mut bytes = vec![version, is_unfinished.into()];
        codec::encode(self, &mut bytes)?;
        match &self.ceiling {
            Some(_) => codec::encode(&(&self.membership, &self.ceiling), &mut bytes)?,
            None => self.membership.iter().try_for_each(|membership| codec::encode(membership, &mut bytes))?,
        }
        Ok(bytes)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Position> {
        let mut bytes = Reader::new("the position of a Postgres source", bytes);
        match bytes.fixed()? {
            [1, _] => codec::decode(bytes.rest()),
            [2, _] => codec::decode(bytes.rest()).map(|(rest, seen)| Position { membership: Some(seen), ..rest }),
            [VERSION, _] => {
                codec::decode(bytes.rest()).map(|(rest, membership, ceiling)| Position { membership, ceiling, ..rest })
            }
            [other, _] => Err(bytes.unknown("version", other)),
        }
    }

    pub(super) fn is_unfinished(bytes: &[u8]) -> bool {
        matches!(bytes, [1..=VERSION, 1, ..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_keeps_its_bytes() {
        let position = Position {
            system: "s".into(),
            timeline: 2,
            slot: "l".into(),
            table: "t".into(),
            lsn: Lsn(3),
            partial: Some((Lsn(4), 5)),
            generation: 6,
            copied: Some(vec!["k".into()]),
            columns: vec![Column { name: "id".into(), type_id: 20, modifier: -1 }],
            membership: None,
            ceiling: None,
        };
        let bytes = b"\x01\x01\x01s\x02\x01l\x01t\x03\x01\x04\x05\x06\x01\x01\x01k\x01\x02id\x14\x01";
        assert_eq!(position.encode(true).unwrap(), bytes);
        assert_eq!(Position::decode(bytes).unwrap(), position);
        assert!((0..bytes.len()).all(|length| Position::decode(&bytes[..length]).is_err()));

        let capped = Position { ceiling: Some(vec!["z".into()]), ..position.clone() };
        let third = [b"\x03", &bytes[1..], b"\x00\x01\x01\x01z"].concat();
        assert_eq!((capped.encode(true).unwrap(), Position::decode(&third).unwrap()), (third, capped));

        let membership = Some(Membership { entries: vec!["e".into()], file: 7, xid: "8".into() });
        let (position, bytes) =
            (Position { membership, ..position }, [b"\x02", &bytes[1..], b"\x01\x01e\x07\x018"].concat());
        assert_eq!(position.encode(true).unwrap(), bytes);
        assert_eq!(Position::decode(&bytes).unwrap(), position);
    }

    #[test]
    fn a_later_version_is_called_newer() {
        let Err(error) = Position::decode(&[VERSION + 1, 0]) else { panic!("it was accepted") };
        assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
    }
}
