//! The columns that an upsert has ever filled. It resets those that a record lacks, so it stores their names with its cursor.
//!
//! They precede the cursor in its column, because the role may not be allowed to alter the table of cursors.

use std::collections::BTreeSet;

use millpond_connector::sink::Cursor;
use millpond_connector::{Error, ErrorKind, Result};

const MAGIC: &[u8] = b"MPUP";
const VERSION: u8 = 1;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Filled {
    pub(crate) columns: BTreeSet<String>,
    /// The sink has once committed without storing names, so it may have filled other columns too.
    pub(crate) is_partial: bool,
}

impl Filled {
    pub(crate) fn add(&mut self, other: Filled) {
        self.columns.extend(other.columns);
        self.is_partial |= other.is_partial;
    }

    pub(crate) fn encode(&self, cursor: &Cursor) -> Vec<u8> {
        let names = Vec::from_iter(self.columns.iter().flat_map(|name| name.bytes().chain([0])));
        [MAGIC, &[VERSION, self.is_partial.into()], &(names.len() as u32).to_le_bytes(), &names, &cursor.encode()]
            .concat()
    }

    /// Also takes a bare cursor.
    pub(crate) fn decode(bytes: &[u8]) -> Result<(Filled, Cursor)> {
        let broken = || Error::new(ErrorKind::Restore, "not a valid Millpond cursor: its names of columns are damaged");
        let (is_partial, rest) = match bytes.strip_prefix(MAGIC) {
            None => return Ok((Filled { is_partial: true, ..Filled::default() }, Cursor::decode(bytes)?)),
            Some([VERSION, flag @ (0 | 1), rest @ ..]) => (*flag == 1, rest),
            Some([version, ..]) if *version > VERSION => {
                return Err(Error::newer_format("the cursor of an upsert", format_args!("version {version}")));
            }
            Some(_) => return Err(broken()),
        };
        let (length, rest) = rest.split_first_chunk().ok_or_else(broken)?;
        let (names, cursor) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(broken)?;
        let columns = str::from_utf8(names).map_err(|_| broken())?.split_terminator('\0').map(String::from).collect();
        Ok((Filled { columns, is_partial }, Cursor::decode(cursor)?))
    }
}

#[cfg(test)]
mod tests {
    use millpond_connector::BatchTime;

    use super::*;

    #[test]
    fn names_precede_the_cursor_and_a_bare_cursor_has_none() {
        let batch = BatchTime::from_ms(1000);
        let cursor = Cursor { deployment: [1; 16], run: [2; 16], batch, plans: 3, digest: 4, records: 5 };
        let filled = Filled { columns: ["id", "name"].map(String::from).into(), is_partial: false };
        let bytes = [b"MPUP\x01\0\x08\0\0\0id\0name\0", &cursor.encode()[..]].concat();
        assert_eq!(filled.encode(&cursor), bytes);
        assert_eq!(Filled::decode(&bytes).unwrap(), (filled, cursor.clone()));
        assert!(Filled::decode(&cursor.encode()).unwrap().0.is_partial);
        assert!((0..bytes.len()).all(|length| Filled::decode(&bytes[..length]).is_err()));
        assert_eq!(Filled::decode(b"MPUP\x02").unwrap_err().kind(), ErrorKind::Configuration);
    }
}
