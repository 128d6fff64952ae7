//! [`Position`]: everything that the source needs to continue. It is stored with each group of records (crates/engine/FORMAT.md).

use std::fmt;

use millpond_connector::bytes::Reader;
use millpond_connector::{Error, Result, codec};
use serde::{Deserialize, Serialize};

use super::pgoutput::malformed;
use super::record::Column;

const VERSION: u8 = 5;
/// The limit of receivers for a position.
const LIMIT_BYTES: usize = 64 << 10;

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
    /// All transactions that committed before it are stored. Zero while the slot is being created.
    pub(super) lsn: Lsn,
    /// The commit position of a transaction that is stored in part, and the number of its stored changes.
    pub(super) partial: Option<(Lsn, u64)>,
    pub(super) tables: Vec<TableState>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct TableState {
    /// Empty unless the source has a list of tables.
    pub(super) name: String,
    /// The identity of the table. Empty if the log lacks changes, or the primary key of one.
    pub(super) identity: String,
    /// Rises with each copy and each `TRUNCATE`.
    pub(super) generation: u64,
    /// During a copy, the highest key that is copied; empty before the first range.
    pub(super) copied: Option<Vec<String>>,
    /// During a copy, the key above which all rows are copied too.
    pub(super) ceiling: Option<Vec<String>>,
    /// Whether the copy passes all changes on.
    pub(super) is_refresh: bool,
    /// Why such a copy is due.
    pub(super) stale: Option<String>,
    /// The columns of the newest record.
    pub(super) columns: Vec<Column>,
    pub(super) publication: Revision,
    pub(super) survey: Survey,
    /// It follows all tables.
    #[serde(skip)]
    pub(super) readers: Readers,
}

/// What the program has got of a table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Readers {
    /// Each column once for each type of rows that has left it out.
    pub(super) unread: Vec<String>,
    /// The source has read no rows of the table before the copy that runs.
    pub(super) is_first_copy: bool,
}

/// A version of the publication's row in the catalog.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Revision {
    pub(super) xid: String,
    /// The owner, and the options that withhold no change.
    pub(super) settings: String,
    /// The highest place of any publication's row: its page times 65,536, plus its number in the page.
    pub(super) last_place: i64,
}

/// What the catalog said about a table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Survey {
    /// The versions of the catalog entries that lead from the publication to the table. `None` if it names the table.
    pub(super) entries: Option<Vec<String>>,
    /// The oldest transaction that could still change the catalog.
    pub(super) xid: u32,
    /// The table and all its partitions, by ascending id.
    pub(super) parts: Vec<Part>,
    pub(super) values: Option<Values>,
}

/// A table or a partition. Zero stands for none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) id: u32,
    /// The transaction that has attached it. Zero for the table, and for a partition that only the log has shown.
    pub(super) link: u32,
    /// Its `relfilenode`.
    pub(super) file: u32,
    pub(super) toast: u32,
    /// The transaction of its newest `TRUNCATE` in the log.
    pub(super) truncated: u32,
}

/// Digests of what determines the values of the rows that exist.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Values {
    /// The highest number of a column and id of an enum's label. Later ones are additions.
    pub(super) last_column: i16,
    pub(super) last_label: u32,
    pub(super) facts: i64,
    /// Of the versions of the columns in the catalog.
    pub(super) versions: i64,
    /// Of their names and types, which the log shows too.
    pub(super) columns: i32,
}

impl Survey {
    pub(super) fn part(&self, id: u32) -> Option<&Part> {
        self.parts.binary_search_by_key(&id, |part| part.id).ok().map(|at| &self.parts[at])
    }

    /// Adds a partition that the log has shown.
    pub(super) fn add_unsurveyed(&mut self, id: u32) {
        self.parts.insert(self.parts.partition_point(|part| part.id < id), Part { id, file: id, ..Part::default() });
    }
}

/// The beginning of versions 1 to 3, which have one table.
#[derive(Serialize, Deserialize)]
struct Single {
    system: String,
    timeline: u32,
    slot: String,
    /// Begins with `TABLE,PUBLICATION XID`.
    identity: String,
    lsn: Lsn,
    partial: Option<(Lsn, u64)>,
    generation: u64,
    copied: Option<Vec<String>>,
    columns: Vec<Column>,
}

impl Single {
    fn migrate(self, seen: Option<(Vec<String>, u32, String)>, ceiling: Option<Vec<String>>) -> Position {
        let Single { system, timeline, slot, identity, lsn, partial, generation, copied, columns } = self;
        let (ids, rest) = identity.split_once(' ').unwrap_or_default();
        let (xid, rest) = rest.split_at(rest.find([' ', ',']).unwrap_or(0));
        let id = ids.split(',').next().and_then(|id| id.parse().ok()).unwrap_or(0);
        let survey = seen.map(|(entries, file, xid)| Survey {
            entries: Some(entries),
            xid: xid.parse().unwrap_or(0),
            parts: vec![Part { id, file, ..Part::default() }],
            values: None,
        });
        let table = TableState {
            identity: [ids, rest].concat(),
            generation,
            copied,
            ceiling,
            columns,
            publication: Revision { xid: xid.into(), ..Revision::default() },
            survey: survey.unwrap_or_default(),
            ..TableState::default()
        };
        Position { system, timeline, slot, lsn, partial, tables: vec![table] }
    }
}

impl Position {
    /// `is_unfinished` keeps the group in one batch with the next.
    pub(super) fn encode(&self, is_unfinished: bool) -> Result<Vec<u8>> {
        let mut bytes = vec![VERSION, is_unfinished.into()];
        codec::encode(&(self, Vec::from_iter(self.tables.iter().map(|table| &table.readers))), &mut bytes)?;
        if bytes.len() > LIMIT_BYTES {
            return Err(Error::configuration(format!(
                "the source needs {} bytes to describe its columns and partitions, and the limit is {LIMIT_BYTES}. Divide the \
                 tables or partitions among several sources",
                bytes.len()
            )));
        }
        Ok(bytes)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Position> {
        let mut bytes = Reader::new("the position of a Postgres source", bytes);
        match bytes.fixed()? {
            [1, _] => codec::decode(bytes.rest()).map(|single| Single::migrate(single, None, None)),
            [2, _] => codec::decode(bytes.rest()).map(|(single, seen)| Single::migrate(single, Some(seen), None)),
            [3, _] => codec::decode(bytes.rest()).map(|(single, seen, ceiling)| Single::migrate(single, seen, ceiling)),
            [4, _] => codec::decode(bytes.rest()),
            [VERSION, _] => codec::decode(bytes.rest()).map(|(mut position, readers): (Position, Vec<Readers>)| {
                position.tables.iter_mut().zip(readers).for_each(|(table, readers)| table.readers = readers);
                position
            }),
            [other, _] => Err(bytes.unknown("version", other)),
        }
    }

    pub(super) fn is_copying(&self) -> bool {
        self.tables.iter().any(|table| table.copied.is_some())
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
        let table = TableState {
            identity: "9,8 6,i".into(),
            generation: 6,
            copied: Some(vec!["k".into()]),
            columns: vec![Column { name: "id".into(), type_id: 20, modifier: -1 }],
            publication: Revision { xid: "7".into(), ..Revision::default() },
            ..TableState::default()
        };
        let with = |table| Position {
            system: "s".into(),
            timeline: 2,
            slot: "l".into(),
            lsn: Lsn(3),
            partial: Some((Lsn(4), 5)),
            tables: vec![table],
        };
        let single = b"\x01\x01s\x02\x01l\x099,8 7 6,i\x03\x01\x04\x05\x06\x01\x01\x01k\x01\x02id\x14\x01";
        let decode = |version: u8, end: &[u8]| Position::decode(&[&[version], &single[..], end].concat()).unwrap();
        let parts = vec![Part { id: 9, file: 7, ..Part::default() }];
        let mut survey = Survey { entries: Some(vec!["e".into()]), xid: 8, parts, values: None };
        assert_eq!(decode(1, b""), with(table.clone()));
        assert_eq!(decode(2, b"\x01\x01e\x07\x018"), with(TableState { survey: survey.clone(), ..table.clone() }));
        assert_eq!(
            decode(3, b"\0\x01\x01\x01z"),
            with(TableState { ceiling: Some(vec!["z".into()]), ..table.clone() })
        );

        survey.values = Some(Values { last_column: 1, last_label: 3, facts: 2, versions: 3, columns: 4 });
        let position =
            with(TableState { name: "t".into(), stale: Some("w".into()), is_refresh: true, survey, ..table });
        let bytes = b"\x04\x01\x01s\x02\x01l\x03\x01\x04\x05\x01\x01t\x079,8 6,i\x06\x01\x01\x01k\0\x01\x01\x01w\x01\x02id\x14\x01\
                      \x017\0\0\x01\x01\x01e\x08\x01\x09\0\x07\0\0\x01\x02\x03\x04\x06\x08";
        assert_eq!(Position::decode(bytes).unwrap(), position);

        let (mut position, bytes) = (position, &[b"\x05", &bytes[1..], b"\x01\x01\x01u\x01"].concat()[..]);
        position.tables[0].readers = Readers { unread: vec!["u".into()], is_first_copy: true };
        assert_eq!(position.encode(true).unwrap(), bytes);
        assert_eq!(Position::decode(bytes).unwrap(), position);
        assert!((0..bytes.len()).all(|length| Position::decode(&bytes[..length]).is_err()));
    }

    #[test]
    fn a_later_version_is_called_newer() {
        let Err(error) = Position::decode(&[VERSION + 1, 0]) else { panic!("it was accepted") };
        assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
    }
}
