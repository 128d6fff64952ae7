//! What Postgres sends to a source, what that stores, and connection strings.

#[path = "../../../../connectors/postgres/src/source/authentication.rs"]
mod authentication;
#[path = "../../../../connectors/postgres/src/source/interval.rs"]
mod interval;
#[path = "../../../../connectors/postgres/src/source/pgoutput.rs"]
mod pgoutput;
#[path = "../../../../connectors/postgres/src/source/position.rs"]
mod position;
#[path = "../../../../connectors/postgres/src/source/record.rs"]
mod record;
#[path = "../../../../connectors/postgres/src/connection/syntax.rs"]
mod syntax;
#[path = "../../../../connectors/postgres/src/source/text.rs"]
mod text;
#[path = "../../../../connectors/postgres/src/source/wire.rs"]
#[allow(unexpected_cfgs, reason = "the features are those of its own crate")]
mod wire;

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::time::Duration;

use millpond_connector::codec::VALUE_LIMIT_BYTES;
use millpond_connector::{Error, ErrorKind};
use serde_json::Value as Json;

use self::position::{Lsn, Position};
use self::record::{Field, Header, Value};
use crate::check::{FLAT_BYTES, comes_back, watched, within};

fn retry(what: impl Into<String>) -> Error {
    Error::new(ErrorKind::Retry, what)
}

pub(super) fn run(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    match which % 6 {
        // An update reserves two rows, whose numbers of columns have 16 bits.
        0 => drop(within((4 << 20) + 64 * bytes.len(), bytes, |bytes| pgoutput::parse(bytes).map(drop))),
        1 => {
            // A text may allocate the length that it claims, as in the target `codec`.
            if let Some(position) = within(VALUE_LIMIT_BYTES + (8 << 20), bytes, Position::decode) {
                comes_back(&position, Position::decode, |position| position.encode(false).expect("it was decoded"));
            }
        }
        2 => drop(watched(bytes, |bytes| record::fields(Header::split(bytes)?.1).map(drop))),
        4 => {
            let whole = conversation(bytes, u64::MAX);
            assert_eq!(conversation(bytes, 1 + u64::from(which / 6)), whole, "the messages depend on the packets");
        }
        5 => {
            let text = String::from_utf8_lossy(bytes);
            within(FLAT_BYTES + 128 * bytes.len(), bytes, |_| syntax::parse(&text));
            watched(bytes, |_| Lsn::parse(&text));
        }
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

/// Returns the answer to a command, and the messages after it.
fn conversation(bytes: &[u8], packet_bytes: u64) -> Option<impl PartialEq + std::fmt::Debug> {
    let mut wire = wire::Wire::new(Box::new(Server { unread: bytes.to_vec().into(), packet_bytes }), Duration::MAX);
    within(FLAT_BYTES + 128 * bytes.len(), bytes, |_| {
        let row = wire.command::<3>("IDENTIFY_SYSTEM")?;
        Ok::<_, Error>((row, Vec::from_iter(std::iter::from_fn(|| wire.next().ok()))))
    })
}

/// Logs in to a server that sends these bytes.
pub(super) fn login(bytes: &[u8], option: u8) {
    use tokio_postgres::config::ChannelBinding::{Disable, Prefer, Require};
    let server = Server { unread: bytes.to_vec().into(), packet_bytes: u64::MAX };
    let (mut wire, mut config) = (wire::Wire::new(Box::new(server), Duration::MAX), tokio_postgres::Config::new());
    config.password("sesame").channel_binding([Disable, Prefer, Require][usize::from(option % 3)]);
    let certificate = (option % 2 == 1).then(|| vec![0; 32]);
    let outcome = watched(bytes, |_| authentication::authenticate(&mut wire, &config, "me", certificate));
    // The input cannot know the client's nonce.
    assert!(outcome.is_none() || config.get_channel_binding() != Require, "logged in without channel binding");
}

/// Sends its bytes, and ignores what it receives.
struct Server {
    unread: VecDeque<u8>,
    packet_bytes: u64,
}

impl wire::Socket for Server {}

impl Read for Server {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&mut self.unread).take(self.packet_bytes).read(buffer)
    }
}

impl Write for Server {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
