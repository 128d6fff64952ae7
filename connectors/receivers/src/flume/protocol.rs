//! Avro RPC, as Flume's Avro sink uses it.
//!
//! A message consists of frames. It begins with a handshake on a new connection, then come metadata, the name of the call and
//! its argument: one event, or an array of them. An event has headers and a body.

use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::sync::LazyLock;

use apache_avro::Schema;
use apache_avro::error::Details;
use apache_avro::reader::datum::GenericDatumReader;
use millpond_connector::source::OwnedRecord;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error, SeqAccess, Visitor};
use serde_bytes::ByteBuf;

/// Maximum size of a message. Larger ones end the connection.
const MESSAGE_LIMIT_BYTES: u64 = 64 << 20;
/// Maximum number of frames, and of events and headers, in a message. An empty event takes far more memory than input.
const ITEMS_LIMIT: usize = 2_000_000;
const TOO_MANY: &str = "2,000,000 events and headers";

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

/// The schemas of the parts of a message.
struct Schemas {
    handshake: Schema,
    call: Schema,
    event: Schema,
    batch: Schema,
}

static SCHEMAS: LazyLock<Schemas> = LazyLock::new(|| {
    // A map has the same bytes as this array, which keeps the order, and also takes names that are not UTF-8.
    let pairs = r#"{"type": "array", "items": {"type": "record", "name": "Pair", "fields": [
        {"name": "name", "type": "bytes"}, {"name": "value", "type": "bytes"}]}}"#;
    let handshake = r#"{"type": "record", "name": "HandshakeRequest", "fields": [
        {"name": "clientHash", "type": {"type": "fixed", "name": "MD5", "size": 16}},
        {"name": "clientProtocol", "type": ["null", "bytes"]},
        {"name": "serverHash", "type": "MD5"},
        {"name": "meta", "type": ["null", PAIRS]}]}"#;
    let event = r#"{"type": "record", "name": "Event", "fields": [
        {"name": "headers", "type": PAIRS}, {"name": "body", "type": "bytes"}]}"#;
    let call = r#"{"type": "record", "name": "Call", "fields": [
        {"name": "meta", "type": PAIRS}, {"name": "name", "type": "string"}]}"#;
    let batch = format!(r#"{{"type": "array", "items": {event}}}"#);
    let parse = |text: &str| Schema::parse_str(&text.replace("PAIRS", pairs)).expect("the schema is valid");
    Schemas { handshake: parse(handshake), call: parse(call), event: parse(event), batch: parse(&batch) }
});

/// The rest of a message.
pub(super) struct Input<'m>(pub(super) &'m [u8]);

impl Input<'_> {
    /// The library believes a length of up to 512 MiB, but touches that memory only if the bytes are there.
    fn read<T: DeserializeOwned>(&mut self, schema: &Schema) -> io::Result<T> {
        let read = GenericDatumReader::builder(schema).build().and_then(|reader| reader.read_deser(&mut self.0));
        read.map_err(|error| match error.details() {
            Details::DeserializeValue(why) if why == TOO_MANY => too_large(TOO_MANY),
            _ => invalid(&error.to_string()),
        })
    }

    pub(super) fn handshake(&mut self) -> io::Result<()> {
        self.read::<(ByteBuf, Option<ByteBuf>, ByteBuf, Option<Items<Pair>>)>(&SCHEMAS.handshake).map(drop)
    }

    /// Returns the events of a call; `None` for a ping.
    pub(super) fn call(&mut self) -> io::Result<Option<Vec<OwnedRecord>>> {
        let (_, name): (Items<Pair>, String) = self.read(&SCHEMAS.call)?;
        let Items(events) = match name.as_str() {
            "" => return Ok(None),
            "append" => Items(vec![self.read(&SCHEMAS.event)?]),
            "appendBatch" => self.read(&SCHEMAS.batch)?,
            _ => return Err(invalid(&format!("the call {:?}", format!("{name:.100}")))),
        };
        let header = |(name, value): Pair| (String::from_utf8_lossy(&name).into_owned(), Some(value.into_vec()));
        let record = |(Items(headers), body): Event| OwnedRecord {
            headers: headers.into_iter().map(header).collect(),
            value: Some(body.into_vec()),
            ..OwnedRecord::default()
        };
        Ok(Some(events.into_iter().map(record).collect()))
    }
}

type Pair = (ByteBuf, ByteBuf);
type Event = (Items<Pair>, ByteBuf);

trait Item: DeserializeOwned {
    /// Returns the number of items inside of this one.
    fn inner(&self) -> usize {
        0
    }
}

impl Item for Pair {}

impl Item for Event {
    fn inner(&self) -> usize {
        self.0.0.len()
    }
}

/// An array that is refused as soon as it exceeds [`ITEMS_LIMIT`].
struct Items<T>(Vec<T>);

impl<'de, T: Item> Deserialize<'de> for Items<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Items(Vec::new()))
    }
}

impl<'de, T: Item> Visitor<'de> for Items<T> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<Self, A::Error> {
        let mut count = 0;
        while let Some(item) = array.next_element::<T>()? {
            count += 1 + item.inner();
            if count > ITEMS_LIMIT {
                return Err(A::Error::custom(TOO_MANY));
            }
            self.0.push(item);
        }
        Ok(self)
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
        // Each block has one event with one header.
        let call = [&b"\0\x16appendBatch"[..], &[2, 2, 0, 0, 0, 0].repeat(ITEMS_LIMIT / 2 + 1), &[0]].concat();
        assert!(Input(&call).call().unwrap_err().to_string().contains("batch-size"));
    }

    #[test]
    fn headers_keep_their_order_and_a_call_that_is_cut_off_is_refused() {
        let call = b"\0\x0cappend\x04\x02z\x021\x02\xff\x022\0\x08body";
        let events = Input(call).call().unwrap().unwrap();
        assert_eq!(events[0].headers, [("z".into(), Some(b"1".into())), ("\u{fffd}".into(), Some(b"2".into()))]);
        assert_eq!(events[0].value.as_deref(), Some(&b"body"[..]));
        (0..call.len()).for_each(|length| assert!(Input(&call[..length]).call().is_err(), "{length} bytes"));
    }
}
