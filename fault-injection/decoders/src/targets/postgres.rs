//! What Postgres sends to a source, and what that stores.

#[path = "../../../../crates/postgres/src/source/interval.rs"]
mod interval;
#[path = "../../../../crates/postgres/src/source/pgoutput.rs"]
mod pgoutput;
#[path = "../../../../crates/postgres/src/source/position.rs"]
mod position;
#[path = "../../../../crates/postgres/src/source/record.rs"]
mod record;
#[path = "../../../../crates/postgres/src/source/text.rs"]
mod text;

use millpond_connector::codec::DECODED_LIMIT_BYTES;
use millpond_connector::{Error, ErrorKind};
use serde_json::Value as Json;

use self::position::Position;
use self::record::{Field, Header, Value};
use crate::check::{comes_back, watched, within};

fn retry(what: impl Into<String>) -> Error {
    Error::new(ErrorKind::Retry, what)
}

pub(super) fn run(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    match which % 4 {
        // An update reserves two rows, whose numbers of columns have 16 bits.
        0 => drop(within((4 << 20) + 64 * bytes.len(), bytes, |bytes| pgoutput::parse(bytes).map(drop))),
        1 => {
            // A text may allocate the length that it claims, as in the target `codec`.
            if let Some(position) = within(DECODED_LIMIT_BYTES + (8 << 20), bytes, Position::decode) {
                comes_back(&position, Position::decode, |position| position.encode(false).expect("it was decoded"));
            }
        }
        2 => drop(watched(bytes, |bytes| record::fields(Header::split(bytes)?.1).map(drop))),
        _ => {
            let Some((type_id, rest)) = bytes.split_first_chunk() else { return };
            let text = String::from_utf8_lossy(rest);
            let field = Field { name: "a", type_id: u16::from_be_bytes(*type_id).into(), value: Value::Text(&text) };
            within((1 << 20) + 1024 * rest.len(), rest, |_| text::value::<Json>(field));
            watched(rest, |_| text::value::<Vec<u8>>(field));
            watched(rest, |_| interval::seconds_and_nanos(&text).ok_or("no interval"));
        }
    }
}
