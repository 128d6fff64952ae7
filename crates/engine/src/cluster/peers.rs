//! The port on which the processes of a cluster ask each other. A connection begins with the token, and then carries one question
//! and its answer at a time. Each message is its length in four bytes, and its content.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, Result};
use millpond_connector::remedy::Term;

use super::open::InCluster;
use crate::context::builder::Builder;

/// Stands before the token, and has the version of the messages.
const GREETING: &str = "millpond peers 1 ";
/// Maximum size of a message.
pub(super) const LIMIT_BYTES: usize = 64 << 20;
/// Maximum number of connections to a process. Each has a thread.
const CONNECTIONS: usize = 512;
/// Number of unused connections that a process keeps to each other one.
const KEPT: usize = 4;
/// Time limit for connecting, and for the token.
const PATIENCE: Duration = Duration::from_secs(2);
/// Time after which an unused connection is closed.
const IDLE: Duration = Duration::from_secs(60);

pub(super) struct Port {
    address: String,
    greeting: Arc<str>,
    unused: Mutex<Vec<(SocketAddr, TcpStream, Instant)>>,
}

impl std::fmt::Debug for Port {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.address.fmt(f)
    }
}

impl Builder<InCluster> {
    /// Lets the processes ask each other, so that reads of state, `processed` and answers work from any of them. This process listens
    /// at `address`, which the others must reach. All have the same `token`, of 16 to 256 bytes. Nothing is encrypted, so use a
    /// private network.
    pub fn peers(mut self, address: &str, token: &str) -> Self {
        self.cluster.port = Some(Port {
            address: address.into(),
            greeting: format!("{GREETING}{token}").into(),
            unused: Mutex::default(),
        });
        self
    }
}

pub(super) type Listener = (TcpListener, SocketAddr);
type Answer = dyn Fn(&[u8]) -> Vec<u8> + Send + Sync;

/// Exists as long as the server, although an answer may take longer.
struct Served(Arc<Answer>);

/// Dropping it closes the port.
pub(super) struct Server(Option<Arc<Served>>, SocketAddr);

impl Port {
    pub(super) const ADVICE: Term<'static> = Term(
        "Call .peers(address, token) on the builder of all processes",
        "Pass peers=(address, token) to the Cluster of all processes",
    );

    pub(super) fn bind(&self) -> Result<Listener> {
        if !(16..=256).contains(&(self.greeting.len() - GREETING.len())) {
            return Err(Error::configuration("the token for peers must have 16 to 256 bytes"));
        }
        let cannot =
            |error| Error::configuration(format!("cannot listen for peers at {}", self.address)).with_source(error);
        let listener = TcpListener::bind(&self.address).map_err(cannot)?;
        match listener.local_addr().map_err(cannot)? {
            address if address.ip().is_unspecified() => Err(Error::configuration(format!(
                "peers cannot reach {address}. Give the address of this machine or pod"
            ))),
            address => Ok((listener, address)),
        }
    }

    pub(super) fn serve(&self, (listener, address): Listener, answer: Arc<Answer>) -> io::Result<Server> {
        let (answer, greeting) = (Arc::new(Served(answer)), self.greeting.clone());
        let served = Arc::downgrade(&answer);
        let thread = || std::thread::Builder::new().name("millpond-peers".into());
        thread().spawn(move || {
            while served.strong_count() > 0 {
                match listener.accept() {
                    Ok((stream, _)) if served.weak_count() <= CONNECTIONS => {
                        let (greeting, served) = (greeting.clone(), served.clone());
                        // The other side reports a connection that ends.
                        let _ = thread().spawn(move || converse(&stream, &greeting, &served));
                    }
                    Ok(_) => {}
                    Err(_) => std::thread::sleep(PATIENCE / 20),
                }
            }
        })?;
        Ok(Server(Some(answer), address))
    }

    pub(super) fn ask(&self, address: SocketAddr, question: &[u8], limit: Duration) -> io::Result<Vec<u8>> {
        let unused = || self.unused.lock().unwrap_or_else(PoisonError::into_inner);
        unused().retain(|(.., since)| since.elapsed() < IDLE / 2);
        let exchange = |stream: TcpStream| -> io::Result<_> {
            send(&stream, question)?;
            let answer = receive(&stream, LIMIT_BYTES, limit + PATIENCE)?;
            if unused().iter().filter(|(to, ..)| *to == address).count() < KEPT {
                unused().push((address, stream, Instant::now()));
            }
            Ok(answer)
        };
        let (kept, since) = (unused().extract_if(.., |(to, ..)| *to == address).next(), Instant::now());
        // The other process may have restarted.
        if let Some(outcome) =
            kept.map(|(_, stream, _)| exchange(stream)).filter(|outcome| outcome.is_ok() || since.elapsed() >= limit)
        {
            return outcome;
        }
        let stream = TcpStream::connect_timeout(&address, PATIENCE)?;
        send(&stream, self.greeting.as_bytes())?;
        exchange(stream)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.0 = None;
        // Wakes the thread that accepts.
        let _ = TcpStream::connect_timeout(&self.1, PATIENCE);
    }
}

fn converse(stream: &TcpStream, greeting: &str, answer: &Weak<Served>) -> io::Result<()> {
    let given = receive(stream, 512, PATIENCE)?;
    // The time must not tell how much of it is right.
    let difference =
        given.iter().zip(greeting.bytes()).fold(0, |all, (one, other)| std::hint::black_box(all | (one ^ other)));
    if difference != 0 || given.len() != greeting.len() {
        return Ok(());
    }
    loop {
        let question = receive(stream, LIMIT_BYTES, IDLE)?;
        let Some(answer) = answer.upgrade().map(|served| Arc::clone(&served.0)) else { return Ok(()) };
        send(stream, &answer(&question))?;
    }
}

fn send(mut stream: &TcpStream, message: &[u8]) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_write_timeout(Some(IDLE))?;
    stream.write_all(&[&(message.len() as u32).to_le_bytes(), message].concat())
}

fn receive(mut stream: &TcpStream, limit_bytes: usize, limit: Duration) -> io::Result<Vec<u8>> {
    let since = Instant::now();
    let mut read = |mut into: &mut [u8]| {
        while !into.is_empty() {
            stream.set_read_timeout(Some(limit.checked_sub(since.elapsed()).ok_or(io::ErrorKind::TimedOut)?))?;
            match stream.read(into) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => into = &mut into[count..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    };
    let mut length = [0; 4];
    read(&mut length)?;
    let length = Some(u32::from_le_bytes(length) as usize).filter(|length| *length <= limit_bytes);
    let mut message = vec![0; length.ok_or(io::ErrorKind::InvalidData)?];
    read(&mut message).map(|()| message)
}
