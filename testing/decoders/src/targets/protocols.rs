//! Server-sent events, calls of Flume, positions in Kinesis and HTTP streams, topics of MQTT, and Java's properties.

#[path = "../../../../connectors/receivers/src/http/events.rs"]
mod events;
#[path = "../../../../connectors/receivers/src/http/position.rs"]
mod http;
#[path = "../../../../connectors/receivers/src/kinesis/position.rs"]
mod position;
#[path = "../../../../connectors/kafka/src/java/properties.rs"]
mod properties;
#[path = "../../../../connectors/receivers/src/flume/protocol.rs"]
mod protocol;
#[path = "../../../../connectors/receivers/src/mqtt/topics.rs"]
mod topics;

use self::position::{Origin, Position};
use crate::check::{FLAT_BYTES, stable, watched, within};

pub(super) fn run(input: &[u8]) {
    let Some((&[which, option], bytes)) = input.split_first_chunk() else { return };
    match which % 6 {
        0 => {
            let whole = items(option, bytes, usize::MAX);
            assert_eq!(items(option, bytes, 1 + usize::from(which / 6)), whole, "the items depend on the chunks");
        }
        1 => drop(watched(bytes, |mut bytes| protocol::read_message(&mut bytes))),
        2 => {
            // The library believes each length up to this limit, and two bytes make a record.
            within(
                FLAT_BYTES + apache_avro::util::max_allocation_bytes(64 << 10) + 512 * bytes.len(),
                bytes,
                |bytes| {
                    let mut input = protocol::Input(bytes);
                    if option % 2 == 1 {
                        input.handshake()?;
                    }
                    input.call()
                },
            );
        }
        3 => {
            stable(bytes, Position::decode, |position| position.encode().into());
            stable(bytes, Origin::decode, |origin| origin.encode().into());
            stable(bytes, |bytes| http::Position::decode(Some(bytes.to_vec())), http::Position::encode);
        }
        5 => drop(within(FLAT_BYTES + 128 * bytes.len(), bytes, |bytes| str::from_utf8(bytes).map(properties::parse))),
        _ => {
            let text = String::from_utf8_lossy(bytes);
            let (filter, topic) = text.split_once(' ').unwrap_or_default();
            assert!(topics::matches(filter, topic) == (filter == topic) || filter.contains(['+', '#', '$']));
        }
    }
}

fn items(option: u8, bytes: &[u8], chunk_bytes: usize) -> Vec<events::Item> {
    let (mut parser, mut items) = (events::Parser::new(option % 2 == 1, None, option.into()), Vec::new());
    for mut chunk in bytes.chunks(chunk_bytes) {
        items.extend(std::iter::from_fn(|| parser.next(&mut chunk)));
    }
    items.extend(parser.rest());
    items
}
