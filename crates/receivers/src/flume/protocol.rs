//! Avro RPC, as Flume's Avro sink uses it.
//!
//! A message consists of frames. It begins with a handshake on a new connection, then come metadata, the name of the call and
//! its argument: one event, or an array of them. An event has headers and a body.

use std::io::{self, ErrorKind, Read};

use millpond_connector::source::OwnedRecord;

/// Maximum size of a message. Larger ones end the connection.
const MESSAGE_LIMIT_BYTES: u64 = 64 << 20;
/// Maximum number of frames, and of events and headers, in a message. An empty event takes far more memory than input.
const ITEMS_LIMIT: usize = 2_000_000;

/// Returns the number of the next call, and the content of its frames. Memory is taken as the bytes arrive.
pub(super) fn read_message(input: &mut impl Read) -> io::Result<(u32, Vec<u8>)> {
    let (serial, frames, mut message) = (number(input)?, number(input)?, Vec::new());
    if frames as usize > ITEMS_LIMIT {
        return Err(invalid("too many frames. Source and agent must agree on `ssl`"));
    }
    for _ in 0..frames {
        let length = u64::from(number(input)?);
        if message.len() as u64 + length > MESSAGE_LIMIT_BYTES {
            return Err(too_large("64 MiB"));
        }
        if input.by_ref().take(length).read_to_end(&mut message)? as u64 != length {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
    Ok((serial, message))
}

/// Returns the message that answers the call with this number.
pub(super) fn framed(serial: u32, answer: &[u8]) -> Vec<u8> {
    [[serial, 1, answer.len() as u32].map(u32::to_be_bytes).as_flattened(), answer].concat()
}

fn number(input: &mut impl Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    Ok(u32::from_be_bytes(bytes))
}

fn too_large(limit: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("a batch has more than {limit}: lower the agent's `batch-size`"))
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("this is not the protocol of Flume's Avro sink: {what}"))
}

/// The rest of a message, in Avro's binary encoding.
pub(super) struct Input<'m>(pub(super) &'m [u8]);

impl<'m> Input<'m> {
    fn take(&mut self, count: usize) -> io::Result<&'m [u8]> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or_else(|| invalid("a message is cut off"))?;
        self.0 = rest;
        Ok(taken)
    }

    /// A number with a variable length, whose lowest bit is the sign.
    fn long(&mut self) -> io::Result<i64> {
        let mut bits = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            bits |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok((bits >> 1) as i64 ^ -((bits & 1) as i64));
            }
        }
        Err(invalid("a number is too long"))
    }

    fn bytes(&mut self) -> io::Result<&'m [u8]> {
        let length = usize::try_from(self.long()?).map_err(|_| invalid("a negative length"))?;
        self.take(length)
    }

    /// The items of an array or a map, which come in blocks.
    fn items(&mut self, mut item: impl FnMut(&mut Self) -> io::Result<()>) -> io::Result<()> {
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            if count < 0 {
                self.long()?; // the size of the block in bytes
            }
            (0..count.unsigned_abs()).try_for_each(|_| item(self))?;
        }
    }

    fn skip_metadata(&mut self) -> io::Result<()> {
        self.items(|input| input.bytes().and_then(|_| input.bytes()).map(drop))
    }

    /// The client's hash and protocol, the hash of ours that it knows, and metadata.
    pub(super) fn handshake(&mut self) -> io::Result<()> {
        self.take(16)?;
        if self.long()? == 1 {
            self.bytes()?;
        }
        self.take(16)?;
        if self.long()? == 1 {
            self.skip_metadata()?;
        }
        Ok(())
    }

    /// Returns the events of a call; `None` for a ping.
    pub(super) fn call(&mut self) -> io::Result<Option<Vec<OwnedRecord>>> {
        self.skip_metadata()?;
        let (mut events, mut items) = (Vec::new(), 0);
        match self.bytes()? {
            b"" => return Ok(None),
            b"append" => events.push(self.event(&mut items)?),
            b"appendBatch" => self.items(|input| {
                events.push(input.event(&mut items)?);
                Ok(())
            })?,
            name => {
                return Err(invalid(&format!("the call {:?}", String::from_utf8_lossy(&name[..name.len().min(100)]))));
            }
        }
        Ok(Some(events))
    }

    fn event(&mut self, items: &mut usize) -> io::Result<OwnedRecord> {
        let mut count = || {
            *items += 1;
            if *items > ITEMS_LIMIT { Err(too_large("2,000,000 events and headers")) } else { Ok(()) }
        };
        count()?;
        let mut headers = Vec::new();
        self.items(|input| {
            headers.push((String::from_utf8_lossy(input.bytes()?).into_owned(), Some(input.bytes()?.to_vec())));
            count()
        })?;
        Ok(OwnedRecord { headers, value: Some(self.bytes()?.to_vec()), ..OwnedRecord::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_over_a_limit_is_refused() {
        for (head, expected) in [([1, u32::MAX, 0], "too many frames"), ([1, 1, u32::MAX], "64 MiB")] {
            let error = read_message(&mut head.map(u32::to_be_bytes).as_flattened()).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
        let with_one_header = |mut items| Input(&[2, 0, 0, 0, 0]).event(&mut items);
        assert!(with_one_header(ITEMS_LIMIT - 2).is_ok());
        assert!(with_one_header(ITEMS_LIMIT - 1).unwrap_err().to_string().contains("batch-size"));
    }
}
