//! A replication connection. `tokio-postgres` has none, so this exchanges the protocol's messages over a blocking socket.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use millpond_connector::{Error, Result};
use postgres_protocol::message::frontend;
use tokio_postgres::error::SqlState;

use super::pgoutput::Input;
use super::position::Lsn;
use super::retry;
use crate::error::kind_of;

/// Maximum time of one read, so that the reader can store, acknowledge and stop in between.
pub(super) const READ_TIMEOUT: Duration = Duration::from_millis(20);
const READ_BYTES: usize = 256 << 10;
/// Pause after a small read. The server sends each change on its own, and waking up for each would slow both sides.
const GATHER: Duration = Duration::from_micros(500);
/// The pause while a server on this machine has a backlog. Its process handles both ends of each TCP packet, which takes half of
/// its time. During a pause the receive window fills up, and further changes share their packets.
const GATHER_LOCAL_BACKLOG: Duration = Duration::from_millis(50);
/// The server's own limit for a message.
const MESSAGE_LIMIT_BYTES: usize = 1 << 30;

pub(super) trait Socket: Read + Write {
    /// Returns whether this is unencrypted TCP to this machine.
    fn is_plain_loopback(&self) -> bool {
        false
    }
}

impl Socket for TcpStream {
    fn is_plain_loopback(&self) -> bool {
        self.peer_addr().is_ok_and(|peer| peer.ip().is_loopback())
    }
}

#[cfg(unix)]
impl Socket for std::os::unix::net::UnixStream {}

#[cfg(feature = "tls")]
impl Socket for openssl::ssl::SslStream<TcpStream> {}

pub(super) struct Wire {
    socket: Box<dyn Socket>,
    received: BytesMut,
    scratch: Vec<u8>,
    /// The pause before the next read.
    pause: Duration,
    has_local_backlog: bool,
    /// Time spent in reads since the last byte. Backpressure does not count.
    silence: Duration,
    silence_limit: Duration,
    /// Whether the server has answered that the slot or the publication does not exist.
    pub(super) lacks_object: bool,
}

pub(super) fn lost(error: io::Error) -> Error {
    retry("the replication connection has failed").with_source(error)
}

impl Wire {
    /// `socket` must have the [`READ_TIMEOUT`].
    pub(super) fn new(socket: Box<dyn Socket>, silence_limit: Duration) -> Self {
        let (received, scratch) = (BytesMut::new(), vec![0; READ_BYTES]);
        Wire {
            socket,
            received,
            scratch,
            pause: Duration::ZERO,
            has_local_backlog: false,
            silence: Duration::ZERO,
            silence_limit,
            lacks_object: false,
        }
    }

    pub(super) fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut message = BytesMut::new();
        write(&mut message).and_then(|()| self.socket.write_all(&message)).map_err(lost)
    }

    /// Sets whether throughput matters more than latency.
    pub(super) fn set_backlog(&mut self, has_backlog: bool) {
        self.has_local_backlog = has_backlog && self.socket.is_plain_loopback();
    }

    /// Receives what has arrived, or waits for the [`READ_TIMEOUT`].
    pub(super) fn fill(&mut self) -> Result<()> {
        use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
        std::thread::sleep(std::mem::take(&mut self.pause));
        let began = Instant::now();
        match self.socket.read(&mut self.scratch) {
            Ok(0) => return Err(retry("the server has closed the replication connection")),
            Ok(bytes) => {
                self.received.extend_from_slice(&self.scratch[..bytes]);
                self.pause = match bytes {
                    ..4096 if self.has_local_backlog => GATHER_LOCAL_BACKLOG,
                    // With TLS, a read returns one message even if more have arrived. Only a read that has waited is a sign.
                    ..4096 if began.elapsed() > GATHER / 10 => GATHER,
                    _ => Duration::ZERO,
                };
                self.silence = Duration::ZERO;
            }
            Err(error) if matches!(error.kind(), Interrupted | TimedOut | WouldBlock) => {
                self.silence += began.elapsed()
            }
            Err(error) => return Err(lost(error)),
        }
        if self.silence > self.silence_limit {
            return Err(retry(format!("the replication connection has been silent for {:?}", self.silence_limit)));
        }
        Ok(())
    }

    /// Returns tag and body of the next message that has arrived. An error of the server is returned as an error.
    pub(super) fn take(&mut self) -> Result<Option<(u8, Bytes)>> {
        let Some(&[tag, length @ ..]) = self.received.first_chunk::<5>() else { return Ok(None) };
        let length = u32::from_be_bytes(length) as usize;
        if !(4..=MESSAGE_LIMIT_BYTES).contains(&length) {
            return Err(retry(format!("the server has announced a message of {length} bytes")));
        }
        if self.received.len() <= length {
            return Ok(None);
        }
        self.received.advance(5);
        let body = self.received.split_to(length - 4).freeze();
        if tag != b'E' {
            return Ok(Some((tag, body)));
        }
        let missing = SqlState::UNDEFINED_OBJECT;
        self.lacks_object =
            body.split(|byte| *byte == 0).any(|field| field.strip_prefix(b"C") == Some(missing.code().as_bytes()));
        Err(server_error(&body))
    }

    /// Returns the next message of the log that has arrived.
    pub(super) fn take_data(&mut self) -> Result<Option<Bytes>> {
        while let Some((tag, body)) = self.take()? {
            match tag {
                b'd' => return Ok(Some(body)),
                b'c' | b'C' => return Err(retry("the server has ended the replication")),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Blocks until the next message.
    pub(super) fn next(&mut self) -> Result<(u8, Bytes)> {
        loop {
            match self.take()? {
                Some(message) => return Ok(message),
                None => self.fill()?,
            }
        }
    }

    /// Runs a command until it completes or begins to stream. Returns the first `N` values of its last row; NULL is empty.
    pub(super) fn command<const N: usize>(&mut self, text: &str) -> Result<[String; N]> {
        self.send(|out| frontend::query(text, out))?;
        let mut row = [const { String::new() }; N];
        loop {
            match self.next()? {
                (b'Z' | b'W', _) => return Ok(row),
                (b'D', body) => {
                    let mut input = Input(&body);
                    for value in row.iter_mut().take(input.u16()?.into()) {
                        let length = Some(input.u32()?).filter(|length| *length != u32::MAX).unwrap_or(0);
                        *value = String::from_utf8_lossy(input.bytes(length as usize)?).into_owned();
                    }
                }
                _ => {}
            }
        }
    }

    /// Allows the server to discard its log up to `stored`. Asks for a reply, which shows that the server is alive.
    pub(super) fn acknowledge(&mut self, stored: Lsn) -> Result<()> {
        let lsn = stored.0.to_be_bytes();
        let status = [&b"r"[..], &lsn, &lsn, &lsn, &[0; 8], &[1]].concat();
        self.send(|out| frontend::CopyData::new(&status[..]).map(|data| data.write(out)))
    }
}

fn server_error(body: &[u8]) -> Error {
    let body = String::from_utf8_lossy(body);
    let field = |tag: char| body.split('\0').find_map(|field| field.strip_prefix(tag));
    let text = ['M', 'D', 'H'].into_iter().filter_map(field).collect::<Vec<_>>().join("; ");
    match field('C').filter(|code| code.len() == 5 && code.is_ascii()).map(SqlState::from_code) {
        // The next connection finds out that slot or publication are missing, and names the gap.
        Some(code) if code != SqlState::UNDEFINED_OBJECT => Error::new(kind_of(&code), text),
        _ => retry(text),
    }
}
