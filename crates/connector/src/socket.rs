//! Reads lines of text from a TCP server.

use std::io::{ErrorKind as IoErrorKind, Read};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::receiver::{RawValues, Receiver, ReceiverHandle, ReceiverSource};
use crate::error::Result;
use crate::receiver::ReceiverSourceHints;
use crate::source::OwnedRecord;

/// Bytes per read.
const BLOCK: usize = 64 << 10;
/// Maximum number of bytes kept of a line that is too long, for its report as malformed.
const SHOWN: usize = 1024;

/// Reads lines of text from a TCP server.
///
/// Connects when the context starts. If a connection is refused or closed, the source reports it and reconnects after a
/// [delay](ReceiverSource::restart_delay). A line that is too long or cannot be decoded is malformed. It stops the
/// pipeline, unless the program [skips](ReceiverSource::skip_malformed) such lines, or reads them as a second stream.
///
/// Lines are written to the log within one block interval (200 ms). A crash before that loses them. So does a server
/// that sends while the source is not connected.
///
/// ```
/// use millpond::source::SocketSource;
///
/// let lines = SocketSource::connect("localhost:9999").line_limit_bytes(4096);
/// let numbers = SocketSource::connect("localhost:9998").json::<u64>();
/// ```
pub type SocketSource<T = String> = ReceiverSource<SocketReceiver, T>;

impl ReceiverSource<SocketReceiver, String> {
    /// Creates a source of the lines sent by the server at `address`, given as `HOST:PORT`. They are UTF-8 text unless
    /// you choose another decoder.
    pub fn connect(address: impl Into<String>) -> Self {
        let address = address.into();
        let receiver = SocketReceiver {
            address: address.clone(),
            line_limit_bytes: 1 << 20,
            connect_limit: Duration::from_secs(10),
            connection: Arc::default(),
            reader: None,
        };
        ReceiverSource::raw(receiver).utf8().of_kind("socket").identity(address).of_lines()
    }
}

impl<T> ReceiverSource<SocketReceiver, T> {
    /// Maximum length of a line in bytes. Longer lines are malformed. Default: 1 MiB.
    pub fn line_limit_bytes(self, bytes: usize) -> Self {
        self.change_receiver(|receiver| receiver.line_limit_bytes = bytes)
    }

    /// Maximum time to establish a connection. Default: 10 seconds.
    pub fn connect_limit(self, limit: Duration) -> Self {
        self.change_receiver(|receiver| receiver.connect_limit = limit)
    }
}

/// The receiver of a [`SocketSource`]. Connects and reads on a separate thread.
#[derive(Debug)]
pub struct SocketReceiver {
    address: String,
    line_limit_bytes: usize,
    connect_limit: Duration,
    /// The open connection, so that another thread can close it.
    connection: Arc<Mutex<Option<TcpStream>>>,
    reader: Option<JoinHandle<()>>,
}

impl Receiver for SocketReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        let (address, limit) = (self.address.clone(), self.connect_limit);
        let connection = Arc::clone(&self.connection);
        let mut lines = Lines::new(self.line_limit_bytes);
        self.reader = handle.spawn("socket", move |handle| {
            let outcome = connect(&address, limit).and_then(|stream| {
                let kept = stream.try_clone()?;
                *connection.lock().unwrap_or_else(PoisonError::into_inner) = Some(kept);
                if handle.is_stopped() {
                    return Ok(());
                }
                receive(stream, &mut lines, handle)
            });
            match outcome {
                Ok(()) => Err(format!("{address} closed the connection")),
                Err(error) => Err(format!("{address}: {error}")),
            }
        });
    }

    fn on_stop(&mut self) {
        let connection = self.connection.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let (Some(connection), Some(reader)) = (connection, self.reader.take()) {
            // Wakes the reading thread, which stores what it has. An error means that the connection is closed already.
            // A thread that is still connecting is not joined; it notices the stop by itself.
            let _ = connection.shutdown(Shutdown::Both);
            let _ = reader.join();
        }
    }
}

/// Connects to a host name, trying all its addresses.
fn connect(address: &str, limit: Duration) -> std::io::Result<TcpStream> {
    let mut last = std::io::Error::new(IoErrorKind::NotFound, "the name has no address");
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, limit) {
            Ok(stream) => return keep_alive(&stream).map(|()| stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// The source never writes, so only probes notice a peer that has vanished without closing the connection.
fn keep_alive(stream: &TcpStream) -> std::io::Result<()> {
    use rustix::net::sockopt;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(60))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(10))?;
    Ok(sockopt::set_socket_keepalive(stream, true)?)
}

/// Reads lines until the end of the stream.
fn receive(mut stream: TcpStream, lines: &mut Lines, handle: &ReceiverHandle<OwnedRecord>) -> std::io::Result<()> {
    let mut block = vec![0; BLOCK];
    loop {
        let count = match stream.read(&mut block) {
            Ok(0) => {
                // The last line may have no terminator.
                return lines.end(|lines| handle.store_values(RawValues(lines))).map_err(std::io::Error::other);
            }
            Ok(count) => count,
            Err(error) if error.kind() == IoErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        lines.push(&block[..count], |lines| handle.store_values(RawValues(lines))).map_err(std::io::Error::other)?;
    }
}

/// Splits received bytes into lines. Buffers at most one line of maximum length.
#[derive(Debug)]
struct Lines {
    limit_bytes: usize,
    /// Beginning of an incomplete line.
    partial: Vec<u8>,
    /// The line exceeds the limit, so the rest of it is skipped.
    too_long: bool,
}

impl Lines {
    fn new(limit_bytes: usize) -> Self {
        Lines { limit_bytes, partial: Vec::new(), too_long: false }
    }

    /// Adds bytes, and passes complete lines to `store`, each with a flag that says whether it was truncated.
    fn push(&mut self, bytes: &[u8], store: impl FnOnce(Vec<(&[u8], bool)>) -> Result<()>) -> Result<()> {
        let Some(end) = memchr::memrchr(b'\n', bytes) else {
            self.keep(bytes);
            return Ok(());
        };
        let (whole, rest) = (&bytes[..end], &bytes[end + 1..]);
        let first_end = memchr::memchr(b'\n', whole).unwrap_or(whole.len());
        self.keep(&whole[..first_end]);
        let mut records = vec![self.fit(&self.partial, self.too_long)];
        if first_end < whole.len() {
            records.extend(whole[first_end + 1..].split(|byte| *byte == b'\n').map(|line| self.fit(line, false)));
        }
        let outcome = store(records);
        self.partial.clear();
        self.too_long = false;
        self.keep(rest);
        outcome
    }

    fn keep(&mut self, bytes: &[u8]) {
        // One extra byte for a carriage return, which does not count.
        let room = (self.limit_bytes + 1).saturating_sub(self.partial.len());
        self.too_long |= bytes.len() > room;
        self.partial.extend_from_slice(&bytes[..bytes.len().min(room)]);
    }

    fn end(&mut self, store: impl FnOnce(Vec<(&[u8], bool)>) -> Result<()>) -> Result<()> {
        if self.partial.is_empty() {
            return Ok(());
        }
        let outcome = store(vec![self.fit(&self.partial, self.too_long)]);
        self.partial.clear();
        self.too_long = false;
        outcome
    }

    /// Returns a line without its carriage return, or the beginning of a line that is too long.
    fn fit<'a>(&self, line: &'a [u8], too_long: bool) -> (&'a [u8], bool) {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if too_long || line.len() > self.limit_bytes { (&line[..line.len().min(SHOWN)], true) } else { (line, false) }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::TcpListener;
    use std::sync::mpsc::{Receiver as Inbox, channel};
    use std::thread;

    use super::*;
    use crate::source::{PlanRequest, Source, SourceEvent, SourceEvents};
    use crate::testing::{Collected, ManualClock, PATIENCE, collect, eventually, started_with};
    use crate::time::BatchTime;

    /// A source with a clock and its reported errors.
    struct World {
        source: SocketSource,
        clock: Arc<ManualClock>,
        events: Inbox<SourceEvent>,
    }

    fn world(source: SocketSource) -> World {
        let clock = Arc::<ManualClock>::default();
        let (sender, events) = channel();
        let source = started_with(source, None, |start| {
            start.clock = Arc::<ManualClock>::clone(&clock);
            start.events = SourceEvents::new(move |event| {
                if matches!(event, SourceEvent::Error(_) | SourceEvent::Fatal(_)) {
                    let _ = sender.send(event);
                }
            });
        });
        World { source, clock, events }
    }

    impl World {
        /// Waits for a reported error. Everything received before it is stored by then.
        fn next_error(&self) -> String {
            match self.events.recv_timeout(PATIENCE).unwrap() {
                SourceEvent::Error(error) => error.to_string(),
                other => panic!("{other:?}"),
            }
        }

        fn batch(&mut self, time_ms: u64) -> Collected<String> {
            let time = BatchTime::from_ms(time_ms);
            let request = PlanRequest { time, interval: Duration::from_secs(1), ..PlanRequest::default() };
            let plan = self.source.plan(&request).unwrap();
            let collected = collect(&mut self.source, &plan).unwrap();
            assert_eq!(collected.records.len() as u64 + collected.skipped, plan.records);
            collected
        }
    }

    /// Returns the next connection. Panics if there is none in time.
    fn accept(listener: &TcpListener) -> TcpStream {
        let listener = listener.try_clone().unwrap();
        let (sender, accepted) = channel();
        thread::spawn(move || drop(sender.send(listener.accept().unwrap().0)));
        accepted.recv_timeout(PATIENCE).unwrap()
    }

    fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    #[test]
    fn k1_the_lines_of_a_socket_come_in_order() {
        let (listener, address) = listen();
        let mut world = world(SocketSource::connect(address));
        let mut server = accept(&listener);
        for line in 1..=5 {
            writeln!(server, "{line}").unwrap();
        }
        drop(server);
        assert!(world.next_error().contains("closed the connection"));
        assert_eq!(world.batch(1000).records, ["1", "2", "3", "4", "5"]);
    }

    #[test]
    fn k2_a_socket_without_data_gives_empty_batches() {
        let (listener, address) = listen();
        let mut world = world(SocketSource::connect(address));
        let _server = accept(&listener);
        assert_eq!(world.batch(1000).records, [""; 0]);
        assert!(!world.source.backlog().has_pending);
    }

    #[test]
    fn a_refused_connection_is_told_and_tried_again_after_the_delay() {
        let (listener, address) = listen();
        drop(listener);
        let world = world(SocketSource::connect(address.clone()).restart_delay(Duration::from_secs(3)));
        let told = world.next_error();
        assert!(told.contains(&address) && told.contains("started again in 3000 ms"), "{told}");
        assert!(world.events.try_recv().is_err());
        let listener = TcpListener::bind(&address).unwrap();
        // The delay starts when the receiver has stopped, so advance the clock until the connection is established.
        let (sender, accepted) = channel();
        thread::spawn(move || drop(sender.send(listener.accept().unwrap().0)));
        for second in 1.. {
            world.clock.set_ms(second * 1000);
            if accepted.recv_timeout(Duration::from_millis(20)).is_ok() {
                assert!(second >= 3, "connected after {second} s");
                break;
            }
            assert!(second < 1000, "never connected again");
        }
    }

    #[test]
    fn a_connection_that_breaks_is_made_again_and_no_line_is_mixed_with_another() {
        let (listener, address) = listen();
        let mut world = world(SocketSource::connect(address).restart_delay(Duration::ZERO));
        let mut server = accept(&listener);
        write!(server, "one\ntw").unwrap();
        drop(server);
        assert!(world.next_error().contains("closed the connection"));
        let mut server = accept(&listener);
        write!(server, "three\nfour").unwrap();
        drop(server);
        assert!(world.next_error().contains("closed the connection"));
        assert_eq!(world.batch(1000).records, ["one", "tw", "three", "four"]);
    }

    #[test]
    fn lines_that_are_no_utf8_or_too_long_are_malformed() {
        let (listener, address) = listen();
        let mut world = world(SocketSource::connect(address).line_limit_bytes(10).skip_malformed());
        let mut server = accept(&listener);
        server.write_all(b"good\r\nb\xFFd\n0123456789\r\n0123456789a\n\n").unwrap();
        server.write_all(&[b'x'; 300_000]).unwrap();
        server.write_all(b"\nlast").unwrap();
        drop(server);
        world.next_error();
        let collected = world.batch(1000);
        assert_eq!(collected.records, ["good", "0123456789", "", "last"]);
        assert_eq!(collected.skipped, 3);
    }

    #[test]
    fn a_malformed_line_fails_its_batch_by_default() {
        let (listener, address) = listen();
        let mut world = world(SocketSource::connect(address));
        accept(&listener).write_all(b"b\xFFd\n").unwrap();
        world.next_error();
        let request = PlanRequest { time: BatchTime::from_ms(1000), ..PlanRequest::default() };
        let plan = world.source.plan(&request).unwrap();
        let error = collect(&mut world.source, &plan).map(drop).unwrap_err();
        assert_eq!(error.kind(), crate::ErrorKind::Program, "{error}");
    }

    #[test]
    fn a_graceful_stop_keeps_what_was_read() {
        let (listener, address) = listen();
        let mut world = world(SocketSource::connect(address));
        let mut server = accept(&listener);
        writeln!(server, "a").unwrap();
        eventually("the line is stored", || world.source.backlog().has_pending);
        world.source.stop_receiving(Duration::from_secs(10)).unwrap();
        assert_eq!(world.batch(1000).records, ["a"]);
        assert!(!world.source.backlog().has_pending);
        assert_eq!(world.batch(2000).records, [""; 0]);
    }

    #[test]
    fn fed_records_are_lines() {
        let source = SocketSource::connect("nowhere:1");
        assert_eq!(Collected::of(&*source.feed(vec!["a b".into()]).unwrap()).unwrap().records, ["a b"]);
    }

    #[test]
    fn every_way_to_divide_the_bytes_gives_the_same_lines() {
        let text = b"one\r\ntwo\n\nfour and more\nfive\r";
        let expected: Vec<(&[u8], bool)> =
            vec![(b"one", false), (b"two", false), (b"", false), (b"four and mor", true), (b"five", false)];
        for step in 1..=text.len() {
            let mut lines = Lines::new(11);
            let mut seen: Vec<(Vec<u8>, bool)> = Vec::new();
            let mut store = |records: Vec<(&[u8], bool)>| {
                seen.extend(records.into_iter().map(|(line, cut)| (line.to_vec(), cut)));
                Ok(())
            };
            text.chunks(step).for_each(|chunk| lines.push(chunk, &mut store).unwrap());
            lines.end(&mut store).unwrap();
            let fits = |(seen, cut): &(Vec<u8>, bool), (line, too_long): &(&[u8], bool)| {
                *cut == *too_long && if *cut { seen.starts_with(b"four and") } else { seen == line }
            };
            assert!(seen.len() == 5 && seen.iter().zip(&expected).all(|(a, b)| fits(a, b)), "{step}: {seen:?}");
        }
    }

    #[test]
    fn a_silent_connection_is_probed_after_a_minute() {
        use rustix::net::sockopt;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = connect(&listener.local_addr().unwrap().to_string(), Duration::from_secs(60)).unwrap();
        assert_eq!(
            (sockopt::socket_keepalive(&stream), sockopt::tcp_keepidle(&stream)),
            (Ok(true), Ok(Duration::from_secs(60)))
        );
    }
}
