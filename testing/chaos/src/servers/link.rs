//! A network link to a server that loses a message or the answer to it, falls silent, or is interrupted for a time.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::broker::{Error, ErrorKind, Result};

/// A port that forwards to a server, whatever the protocol is. Messages are recognized by some of their bytes.
///
/// ```no_run
/// use millpond_chaos::{LIMIT, Link, PostgresServer, wait_until};
///
/// let server = PostgresServer::start(&[])?;
/// let link = Link::to(server.port())?;
/// // ... start a pipeline that uses `link.port()` ...
/// link.lose_answer(b"COMMIT");
/// wait_until(LIMIT, "a lost commit", || Ok(link.has_lost().then_some(())))?;
/// link.lose_message(b"BEGIN");
/// wait_until(LIMIT, "another connection", || Ok((link.connections() > 2).then_some(())))?;
/// link.set_silent(true);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Link {
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    trap: Mutex<Option<Trap>>,
    is_silent: AtomicBool,
    has_ended: AtomicBool,
    connections: AtomicU32,
    /// Until then, all bytes wait.
    interrupted_until: Mutex<Option<Instant>>,
    /// The address of a Kafka broker and that of the link, as answers contain them.
    addresses: Option<[Vec<u8>; 2]>,
}

#[derive(Debug)]
struct Trap {
    mark: Vec<u8>,
    fate: Fate,
}

/// What happens to the expected message.
#[derive(Clone, Debug)]
enum Fate {
    LosesAnswer,
    IsLost,
    /// It gets this answer, and does not reach the server.
    IsAnswered(Vec<u8>),
}

impl Link {
    /// Listens on a free port, and forwards to `port`, both on 127.0.0.1.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Retry`] if there is no free port.
    pub fn to(port: u16) -> Result<Self> {
        Link::listen(port, None)
    }

    /// Like [`to`](Link::to), for a Kafka broker at `host:port` on this machine. Its answers name the link instead of the broker, so
    /// all connections of a client take the link, and other clients can take another.
    ///
    /// ```no_run
    /// use millpond_chaos::{Link, broker::KafkaBroker};
    ///
    /// let link = Link::to_kafka(KafkaBroker::shared().bootstrap_servers())?;
    /// // ... start a program with the broker 127.0.0.1 and `link.port()` ...
    /// link.interrupt(std::time::Duration::from_secs(10));
    /// assert!(link.is_interrupted());
    /// # Ok::<(), millpond_chaos::broker::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Retry`] if there is no free port, and [`ErrorKind::Failed`] if `broker` is no such address.
    pub fn to_kafka(broker: &str) -> Result<Self> {
        let address = broker.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) =
            address.ok_or_else(|| Error::new(ErrorKind::Failed, format!("`{broker}` is not host:port")))?;
        Link::listen(port, Some(host))
    }

    fn listen(port: u16, kafka_host: Option<&str>) -> Result<Self> {
        let cannot = |error: std::io::Error| Error::new(ErrorKind::Retry, "a link cannot listen").because(error);
        let listener = TcpListener::bind("127.0.0.1:0").map_err(cannot)?;
        let own_port = listener.local_addr().map_err(cannot)?.port();
        let as_in_answers =
            |host: &str| [port, own_port].map(|port| [host.as_bytes(), &u32::from(port).to_be_bytes()].concat());
        let shared = Arc::new(Shared { addresses: kafka_host.map(as_in_answers), ..Shared::default() });
        let of_thread = Arc::clone(&shared);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                if of_thread.has_ended.load(Ordering::SeqCst) {
                    return;
                }
                of_thread.connections.fetch_add(1, Ordering::SeqCst);
                if let Ok(server) = TcpStream::connect(("127.0.0.1", port)) {
                    connect(client, server, &of_thread);
                }
            }
        });
        Ok(Link { port: own_port, shared })
    }

    /// Returns the port for clients.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the number of connections so far.
    pub fn connections(&self) -> u32 {
        self.shared.connections.load(Ordering::SeqCst)
    }

    /// Forwards the next message of a client that contains `mark`, and closes its connection instead of answering.
    pub fn lose_answer(&self, mark: &[u8]) {
        self.expect(mark, Fate::LosesAnswer);
    }

    /// Closes the connection instead of forwarding the next message of a client that contains `mark`.
    pub fn lose_message(&self, mark: &[u8]) {
        self.expect(mark, Fate::IsLost);
    }

    /// Answers the next message of a client that contains `mark` itself, and closes the connection.
    pub fn answer(&self, mark: &[u8], answer: impl Into<Vec<u8>>) {
        self.expect(mark, Fate::IsAnswered(answer.into()));
    }

    fn expect(&self, mark: &[u8], fate: Fate) {
        *self.shared.trap() = Some(Trap { mark: mark.to_vec(), fate });
    }

    /// Returns whether the expected message has come and has met its fate.
    pub fn has_lost(&self) -> bool {
        self.shared.trap().is_none()
    }

    /// Holds all bytes back for a time, as a network partition does. They arrive afterwards, even if their sender has given up.
    pub fn interrupt(&self, time: Duration) {
        let mut until = self.shared.interrupted_until.lock().unwrap_or_else(PoisonError::into_inner);
        *until = (*until).max(Some(Instant::now() + time));
    }

    /// Returns whether bytes are held back.
    pub fn is_interrupted(&self) -> bool {
        self.shared.interruption().is_some()
    }

    /// Sets whether connections stay open, but nothing arrives.
    pub fn set_silent(&self, is_silent: bool) {
        self.shared.is_silent.store(is_silent, Ordering::SeqCst);
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(("127.0.0.1", self.port)); // wakes the thread
    }
}

impl Shared {
    /// Returns for how long bytes are still held back.
    fn interruption(&self) -> Option<Duration> {
        self.interrupted_until
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .as_ref()?
            .checked_duration_since(Instant::now())
    }

    /// Replaces the broker's address in an answer. One that is divided between two reads is missed, which is rare and only lets a
    /// connection pass by the link.
    fn readdress(&self, bytes: &mut [u8]) {
        let Some([broker, link]) = &self.addresses else { return };
        while let Some(at) = bytes.windows(broker.len()).position(|part| part == broker) {
            bytes[at..at + link.len()].copy_from_slice(link);
        }
    }

    fn trap(&self) -> MutexGuard<'_, Option<Trap>> {
        self.trap.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn connect(client: TcpStream, server: TcpStream, shared: &Arc<Shared>) {
    let (Ok(from_server), Ok(to_client)) = (server.try_clone(), client.try_clone()) else { return };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    // Whether the next answer of this connection is the one to lose.
    let is_caught = Arc::new(AtomicBool::new(false));
    let (shared, caught) = (Arc::clone(shared), Arc::clone(&is_caught));
    let of_answers = Arc::clone(&shared);
    thread::spawn(move || {
        forward(client, server, |bytes| {
            let next = shared.next();
            let mut trap = shared.trap();
            let is_expected = |trap: &&Trap| bytes.windows(trap.mark.len()).any(|part| part == trap.mark);
            match trap.as_ref().filter(is_expected).map(|trap| trap.fate.clone()) {
                None => next,
                Some(Fate::LosesAnswer) => {
                    caught.store(true, Ordering::SeqCst);
                    next
                }
                Some(fate) => {
                    *trap = None;
                    Next::Close(if let Fate::IsAnswered(answer) = fate { answer } else { Vec::new() })
                }
            }
        });
    });
    thread::spawn(move || {
        forward(from_server, to_client, |bytes| match is_caught.load(Ordering::SeqCst) {
            true => {
                *of_answers.trap() = None;
                Next::Close(Vec::new())
            }
            false => {
                of_answers.readdress(bytes);
                of_answers.next()
            }
        });
    });
}

/// What happens to some bytes.
enum Next {
    Forward,
    Swallow,
    /// Sends these bytes back first.
    Close(Vec<u8>),
}

impl Shared {
    fn next(&self) -> Next {
        while let Some(rest) = self.interruption() {
            thread::sleep(rest);
        }
        if self.is_silent.load(Ordering::SeqCst) { Next::Swallow } else { Next::Forward }
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, mut decide: impl FnMut(&mut [u8]) -> Next) {
    let mut bytes = [0; 64 << 10];
    while let Ok(read @ 1..) = from.read(&mut bytes) {
        match decide(&mut bytes[..read]) {
            Next::Swallow => {}
            Next::Forward if to.write_all(&bytes[..read]).is_ok() => {}
            Next::Forward => break,
            Next::Close(answer) => {
                let _ = from.write_all(&answer);
                break;
            }
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
