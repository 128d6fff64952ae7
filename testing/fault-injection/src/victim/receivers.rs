//! Receives lines from a [server](crate::line_server), with a reliable receiver and with a channel that uses sequence
//! numbers.

use std::convert::Infallible;
use std::io::{BufRead, BufReader, ErrorKind as IoErrorKind, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use millpond::source::{Pusher, Receiver, ReceiverHandle};
use millpond::{BoxError, Error, ErrorKind};
use serde::Serialize;

/// Number of lines stored together.
const GROUP: usize = 3;
/// How often an idle reader checks whether it should stop.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Name of the producer that pushes the lines.
const PRODUCER: &str = "line-server";

/// Receives the lines of a server, continuing where the previous process stopped.
pub(super) struct Tcp {
    address: String,
}

impl Tcp {
    pub(super) fn of(address: &str) -> Self {
        Tcp { address: address.to_owned() }
    }
}

impl Receiver for Tcp {
    type Item = String;

    fn on_start(&mut self, handle: ReceiverHandle<String>) {
        let address = self.address.clone();
        thread::spawn(move || {
            if let Err(error) = receive(&address, &handle) {
                handle.restart(error);
            }
        });
    }

    fn on_stop(&mut self) {}
}

/// A connection that returns the lines after the first `position`.
struct Lines {
    reader: BufReader<TcpStream>,
    line: String,
}

impl Lines {
    fn connect(address: &str, position: u64) -> std::io::Result<Self> {
        let mut server = TcpStream::connect(address)?;
        server.set_read_timeout(Some(LOOK_EVERY))?;
        server.write_all(&position.to_le_bytes())?;
        Ok(Lines { reader: BufReader::new(server), line: String::new() })
    }

    /// Returns the next line, or `None` if there is none yet.
    fn next(&mut self) -> std::io::Result<Option<String>> {
        match self.reader.read_line(&mut self.line) {
            Ok(0) => Err(IoErrorKind::UnexpectedEof.into()),
            Ok(_) if self.line.ends_with('\n') => Ok(Some(std::mem::take(&mut self.line).trim_end().to_owned())),
            Ok(_) => Ok(None),
            // Keep the part of the line that has arrived.
            Err(error) if matches!(error.kind(), IoErrorKind::WouldBlock | IoErrorKind::TimedOut) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn receive(address: &str, handle: &ReceiverHandle<String>) -> Result<(), Box<dyn std::error::Error>> {
    let position = handle.last_position().and_then(|bytes| bytes.try_into().ok());
    let mut position = position.map_or(0, u64::from_le_bytes);
    let mut lines = Lines::connect(address, position)?;
    let mut group = Vec::new();
    while !handle.is_stopped() {
        let line = lines.next()?;
        let waits = line.is_none();
        group.extend(line);
        if !group.is_empty() && (waits || group.len() == GROUP) {
            position += group.len() as u64;
            handle.store_batch_with_position(&group, &position.to_le_bytes())?;
            group.clear();
        }
    }
    Ok(())
}

type Parse<T> = fn(&str) -> Result<T, BoxError>;

/// Pushes the lines of a server, starting with the first one that is not in the log, until the context stops. Retries
/// while the log cannot be written to. If events cannot be pushed for any other reason, the service must exit, because
/// it would otherwise look healthy while receiving nothing.
pub(super) fn push<T: Serialize + Send + 'static>(address: String, pusher: Pusher<T>, parse: Parse<T>) {
    thread::spawn(move || {
        let Err(error) = push_all(&address, &pusher, parse);
        if !error.downcast_ref::<Error>().is_some_and(|error| error.kind() == ErrorKind::Stopped) {
            eprintln!("no more events can be pushed: {error}");
            std::process::exit(1);
        }
    });
}

fn push_all<T: Serialize + Send + 'static>(
    address: &str,
    pusher: &Pusher<T>,
    parse: Parse<T>,
) -> Result<Infallible, BoxError> {
    let mut next = pusher.last_sequence(PRODUCER).map_or(0, |last| last + 1);
    let mut lines = Lines::connect(address, next)?;
    loop {
        if let Some(line) = lines.next()? {
            // Retrying is safe because the push has a sequence number. A full disk may have space later.
            while let Err(error) = pusher.push_once_blocking(PRODUCER, next, parse(&line)?) {
                match error.kind() {
                    ErrorKind::Retry | ErrorKind::Restart => thread::sleep(LOOK_EVERY),
                    _ => return Err(error.into()),
                }
            }
            next += 1;
        }
    }
}
