//! The numbered objects of a log in a store (crates/engine/FORMAT.md, "In a store").

use std::ops::Range;

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::Result;

use crate::protocol::admin::GivenOrder;
use crate::storage::record::TaskRecord;

/// The version of an object with letters. One without them has version 1.
const VERSION: u8 = 2;

pub(super) fn name_of(number: u64) -> String {
    format!("log.{number:020}")
}

pub(super) fn number_of(name: &str) -> Option<u64> {
    name.strip_prefix("log.")?.parse().ok()
}

/// What an object says besides its entries. A start needs the record of only the newest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) record: TaskRecord,
    /// The end of the log before and after this object.
    pub(super) span: Range<u128>,
    /// Earlier entries whose appends have failed, although the store got them.
    pub(super) void: Vec<u128>,
    /// The orders with a dead letter that no batch has committed yet.
    pub(super) letters: Vec<GivenOrder>,
}

/// An entry: its position in the log, and where its kind and content are in the object.
pub(super) type Placed = (u128, Range<usize>);

pub(super) fn encode(head: &Head, entries: &[(u128, Vec<u8>)]) -> Vec<u8> {
    let mut out = Writer::new();
    out.u8(if head.letters.is_empty() { 1 } else { VERSION });
    out.bytes(&head.record.encode());
    [head.span.start, head.span.end].iter().for_each(|at| out.fixed(&at.to_be_bytes()));
    out.list(&head.void, |out, at| out.fixed(&at.to_be_bytes()));
    if !head.letters.is_empty() {
        out.list(&head.letters, |out, letter| out.bytes(&letter.encode()));
    }
    out.list(entries, |out, (at, entry)| {
        out.fixed(&at.to_be_bytes());
        out.bytes(entry);
    });
    out.u32(crc32fast::hash(out.as_bytes()));
    out.into_bytes()
}

pub(super) fn decode(bytes: &[u8]) -> Result<(Head, Vec<Placed>)> {
    let (body, checksum) = bytes.split_at(bytes.len().saturating_sub(4));
    let mut reader = Reader::new("an object of the log", body);
    if checksum != crc32fast::hash(body).to_le_bytes() {
        return Err(reader.broken("wrong checksum"));
    }
    let version = reader.version(VERSION)?;
    let position = |reader: &mut Reader<'_>| reader.fixed().map(u128::from_be_bytes);
    let record = TaskRecord::decode(reader.bytes()?)?;
    let (span, void) = (position(&mut reader)?..position(&mut reader)?, reader.list(position)?);
    let letters = if version > 1 { reader.list(|reader| GivenOrder::decode(reader.bytes()?))? } else { Vec::new() };
    let head = Head { record, span, void, letters };
    let entries = reader.list(|reader| {
        let (at, entry) = (position(reader)?, reader.bytes()?);
        let start = entry.as_ptr().addr() - bytes.as_ptr().addr();
        Ok((at, start..start + entry.len()))
    })?;
    reader.end().map(|()| (head, entries))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_1_keeps_its_layout_and_any_damage_is_noticed() {
        let head = Head { span: 5..7, void: vec![4], ..Head::default() };
        let at = u128::to_be_bytes;
        let one = &1_u32.to_le_bytes()[..];
        let body =
            [&[1, 60, 0, 0, 0, 5][..], &[0; 59], &at(5), &at(7), one, &at(4), one, &at(6), b"\x02\0\0\0ab"].concat();
        let bytes = [&body[..], &crc32fast::hash(&body).to_le_bytes()].concat();
        assert_eq!(encode(&head, &[(6, b"ab".into())]), bytes);
        assert_eq!(decode(&bytes).expect("it is whole"), (head, vec![(6, body.len() - 2..body.len())]));
        for place in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[place] ^= 1;
            assert!(decode(&changed).is_err() && decode(&bytes[..place]).is_err(), "{place}");
        }
    }

    #[test]
    fn version_2_has_letters_before_the_entries() {
        let letter = br#"{"version":4,"id":"1-a","given_ms":1,"task":null,"order":{"skip":{"source":"out","record":"5/1"}},"outcome":null,"sought_after":null,"letter":{"origin":"5/1","reason":"no","key":null,"value":[7],"headers":[]}}"#;
        let letters = [&1_u32.to_le_bytes()[..], &(letter.len() as u32).to_le_bytes(), letter].concat();
        let body = [&[2, 60, 0, 0, 0, 5][..], &[0; 59 + 32 + 4], &letters, &[0; 4]].concat();
        let bytes = [&body[..], &crc32fast::hash(&body).to_le_bytes()].concat();
        let (head, _) = decode(&bytes).expect("it is whole");
        assert_eq!(head.letters[0].letter.as_ref().and_then(|letter| letter.value.clone()), Some(vec![7]));
        assert_eq!(encode(&head, &[]), bytes);
    }
}
