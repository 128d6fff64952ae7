//! Parses the messages of logical replication: the plugin `pgoutput`, protocol version 1. It sends only committed transactions.
//!
//! A message has at most 1 GiB and a row at most 1,600 columns, as in the server. Nothing nests, and values are borrowed.

use millpond_connector::{Error, Result};

use super::position::Lsn;
use super::record::{Column, Value};
use super::retry;

/// Postgres counts time from the year 2000.
const EPOCH_MS: u64 = 946_684_800_000;
const COLUMNS_LIMIT: usize = 1600;

pub(super) enum Message<'a> {
    /// The server has sent all transactions that committed before this position. With the flag, it waits for an acknowledgement,
    /// as before it shuts down.
    Keepalive(Lsn, bool),
    Begin {
        commit: Lsn,
        time_ms: u64,
        xid: u32,
    },
    Commit {
        end: Lsn,
    },
    /// Describes the rows that follow. The flag of a column says whether a delete carries it.
    Relation {
        table: u32,
        columns: Vec<(Column, bool)>,
    },
    /// An update has `old` only if the key has changed or is stored out of line, or with `REPLICA IDENTITY FULL`.
    Row {
        table: u32,
        is_update: bool,
        old: Option<Vec<Value<'a>>>,
        new: Option<Vec<Value<'a>>>,
    },
    Truncate(Vec<u32>),
    /// The content of a `pg_logical_emit_message`.
    Mark(&'a [u8]),
    /// Origins and names of types.
    Other,
}

/// Parses the body of a `CopyData` message.
pub(super) fn parse(body: &[u8]) -> Result<Message<'_>> {
    let mut input = Input(body);
    match input.u8()? {
        b'k' => return Ok(Message::Keepalive(Lsn(input.u64()?), body.last() == Some(&1))),
        // Two positions and the time of sending.
        b'w' => input.bytes(24)?,
        _ => return Err(malformed()),
    };
    Ok(match input.u8()? {
        b'B' => {
            Message::Begin { commit: Lsn(input.u64()?), time_ms: input.u64()? / 1000 + EPOCH_MS, xid: input.u32()? }
        }
        b'C' => {
            let (_flags, _commit) = (input.u8()?, input.u64()?);
            Message::Commit { end: Lsn(input.u64()?) }
        }
        b'R' => {
            let (table, _schema, _name, _identity) = (input.u32()?, input.name()?, input.name()?, input.u8()?);
            let columns = (0..input.columns()?).map(|_| {
                let (flags, name) = (input.u8()?, input.name()?);
                Ok((Column { name, type_id: input.u32()?, modifier: input.u32()? as i32 }, flags & 1 != 0))
            });
            Message::Relation { table, columns: columns.collect::<Result<_>>()? }
        }
        tag @ (b'I' | b'U' | b'D') => {
            let (table, mut old, mut new) = (input.u32()?, None, None);
            while !input.0.is_empty() {
                match input.u8()? {
                    b'K' | b'O' => old = Some(input.tuple()?),
                    b'N' => new = Some(input.tuple()?),
                    _ => return Err(malformed()),
                }
            }
            if if tag == b'D' { old.is_none() } else { new.is_none() } {
                return Err(malformed());
            }
            Message::Row { table, is_update: tag == b'U', old, new }
        }
        b'T' => {
            let (count, _options) = (input.u32()?, input.u8()?);
            Message::Truncate((0..count).map(|_| input.u32()).collect::<Result<_>>()?)
        }
        b'M' => {
            let (_flags, _lsn, _prefix, length) = (input.u8()?, input.u64()?, input.name()?, input.u32()?);
            Message::Mark(input.bytes(length as usize)?)
        }
        b'O' | b'Y' => Message::Other,
        _ => return Err(malformed()),
    })
}

pub(super) fn malformed() -> Error {
    retry("the server has sent a malformed replication message")
}

/// The unread rest of a message. Numbers are big-endian.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    pub(super) fn bytes(&mut self, count: usize) -> Result<&'a [u8]> {
        self.0.split_off(..count).ok_or_else(malformed)
    }

    pub(super) fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.bytes(N)?.try_into().map_err(|_| malformed())
    }

    fn u8(&mut self) -> Result<u8> {
        self.fixed().map(u8::from_be_bytes)
    }

    pub(super) fn u16(&mut self) -> Result<u16> {
        self.fixed().map(u16::from_be_bytes)
    }

    pub(super) fn u32(&mut self) -> Result<u32> {
        self.fixed().map(u32::from_be_bytes)
    }

    fn u64(&mut self) -> Result<u64> {
        self.fixed().map(u64::from_be_bytes)
    }

    /// Reads a number of columns. Each takes at least one byte.
    fn columns(&mut self) -> Result<usize> {
        Some(self.u16()?.into()).filter(|count| *count <= COLUMNS_LIMIT.min(self.0.len())).ok_or_else(malformed)
    }

    fn name(&mut self) -> Result<String> {
        let length = self.0.iter().position(|byte| *byte == 0).ok_or_else(malformed)?;
        Ok(String::from_utf8_lossy(&self.bytes(length + 1)?[..length]).into_owned())
    }

    fn tuple(&mut self) -> Result<Vec<Value<'a>>> {
        let count = self.columns()?;
        let mut values = Vec::with_capacity(count);
        for _ in 0..count {
            values.push(match self.u8()? {
                b'n' => Value::Null,
                b'u' => Value::Omitted,
                b't' => {
                    let length = self.u32()? as usize;
                    Value::Text(str::from_utf8(self.bytes(length)?).map_err(|_| malformed())?)
                }
                _ => return Err(malformed()),
            });
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_at_most_1600_columns() {
        let insert = |count: u16| {
            [&b"w"[..], &[0; 24], b"I\0\0\0\x07N", &count.to_be_bytes(), &vec![b'n'; count.into()]].concat()
        };
        assert_eq!([1600, 1601].map(|count| parse(&insert(count)).is_ok()), [true, false]);
    }

    #[test]
    fn an_update_that_is_cut_anywhere_is_an_error() {
        let update = [&b"w"[..], &[0; 24], b"U\0\0\0\x07K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x012u"].concat();
        let Ok(Message::Row { table: 7, old: Some(old), new: Some(new), .. }) = parse(&update) else { panic!() };
        assert_eq!([old, new], [[Value::Text("1"), Value::Null], [Value::Text("2"), Value::Omitted]]);
        assert!((0..update.len()).all(|length| parse(&update[..length]).is_err()));
    }
}
