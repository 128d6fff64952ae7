//! A small HTTP server on the standard library: one thread per connection, a limit on everything.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::console::Console;
use crate::framing;
use crate::http::{Request, Response};

/// Maximum number of connections whose request is incomplete. One more displaces the oldest.
const MAX_UNREAD: usize = 64;
/// Time in which a request must have arrived.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that one write may block. A browser that does not read is cut off.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two events of an open page.
const EVENT_INTERVAL: Duration = Duration::from_millis(500);
/// Time that a server which stops waits for its last event to reach the open pages.
const LAST_EVENT_TIMEOUT: Duration = WRITE_TIMEOUT;
const STACK_BYTES: usize = 256 << 10;

/// A running server. Dropping it sends a last event to the open pages, and closes the port and all connections.
#[derive(Debug)]
pub struct Server {
    address: SocketAddr,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    stopped: Condvar,
}

#[derive(Debug, Default)]
struct State {
    stop: bool,
    /// The connections whose request is incomplete, oldest first.
    unread: VecDeque<Arc<TcpStream>>,
    /// Number of connections that are being answered, for each [`Purpose`].
    answering: [usize; 3],
}

/// What a connection is for. Each purpose has its own limit, so that none can crowd out another.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Monitoring,
    Events,
    Other,
}

impl Purpose {
    /// Returns what a request can count as, the best first.
    fn of(request: &Request) -> &'static [Purpose] {
        match request.path() {
            "/livez" | "/readyz" | "/metrics" => &[Purpose::Monitoring],
            // A page that gets only one event asks again.
            path if path.ends_with("/events") && request.method == "GET" => &[Purpose::Events, Purpose::Other],
            _ => &[Purpose::Other],
        }
    }

    fn limit(self) -> usize {
        if self == Purpose::Monitoring { 64 } else { 16 }
    }
}

impl State {
    /// Adds a connection, and returns the one that it displaces.
    fn open(&mut self, stream: Arc<TcpStream>) -> Option<Arc<TcpStream>> {
        self.unread.push_back(stream);
        if self.unread.len() > MAX_UNREAD { self.unread.pop_front() } else { None }
    }

    /// Counts a connection whose request has arrived. Returns `None` if there is no room.
    fn admit(&mut self, stream: &Arc<TcpStream>, request: &Request) -> Option<Purpose> {
        self.remove(stream, None);
        let purpose =
            *Purpose::of(request).iter().find(|purpose| self.answering[**purpose as usize] < purpose.limit())?;
        self.answering[purpose as usize] += 1;
        Some(purpose)
    }

    fn remove(&mut self, stream: &Arc<TcpStream>, purpose: Option<Purpose>) {
        match purpose {
            Some(purpose) => self.answering[purpose as usize] -= 1,
            None => self.unread.retain(|other| !Arc::ptr_eq(other, stream)),
        }
    }
}

impl Shared {
    fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        change(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Waits for the next event. Returns false if the server stops.
    fn pause(&self) -> bool {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.stopped.wait_timeout_while(state, EVENT_INTERVAL, |state| !state.stop);
        !waited.unwrap_or_else(PoisonError::into_inner).0.stop
    }
}

impl Console {
    /// Starts a server at `address`. With port 0 the system chooses one; see [`Server::address`].
    ///
    /// # Errors
    /// Fails if the port is taken, if the token is empty, or if other machines could connect and no token is set.
    pub fn serve(self, address: SocketAddr) -> io::Result<Server> {
        if let Some(why) = self.access().refuses_address(address) {
            return Err(io::Error::new(ErrorKind::InvalidInput, why));
        }
        let listener = TcpListener::bind(address)?;
        let (address, shared) = (listener.local_addr()?, Arc::new(Shared::default()));
        let accept = {
            let shared = Arc::clone(&shared);
            move || accept(&listener, &Arc::new(self), &shared)
        };
        let thread = std::thread::Builder::new().name("console".into()).stack_size(STACK_BYTES).spawn(accept)?;
        Ok(Server { address, shared, thread: Some(thread) })
    }
}

impl Server {
    /// Returns the address that the server listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.shared.change(|state| state.stop = true);
        self.shared.stopped.notify_all();
        // Wakes the thread that accepts. An address such as 0.0.0.0 cannot be connected to.
        let mut own = self.address;
        if own.ip().is_unspecified() {
            own.set_ip(if own.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        let woken = TcpStream::connect_timeout(&own, Duration::from_secs(1)).is_ok();
        if let Some(thread) = self.thread.take().filter(|_| woken) {
            let _ = thread.join();
        }
        let state = self.shared.state.lock().unwrap_or_else(PoisonError::into_inner);
        let is_sending = |state: &mut State| state.answering[Purpose::Events as usize] > 0;
        drop(self.shared.stopped.wait_timeout_while(state, LAST_EVENT_TIMEOUT, is_sending));
    }
}

fn accept(listener: &TcpListener, console: &Arc<Console>, shared: &Arc<Shared>) {
    for stream in listener.incoming() {
        if shared.change(|state| state.stop) {
            return;
        }
        // Fails if the process is out of file descriptors, among others: do not spin.
        let Ok(stream) = stream.map(Arc::new) else {
            shared.pause();
            continue;
        };
        if let Some(oldest) = shared.change(|state| state.open(Arc::clone(&stream))) {
            // Only ends the wait. A request that has arrived is still read and answered.
            let _ = oldest.shutdown(Shutdown::Read);
        }
        let mut connection =
            Connection { stream, purpose: None, console: Arc::clone(console), shared: Arc::clone(shared) };
        let thread = std::thread::Builder::new().name("console page".into()).stack_size(STACK_BYTES);
        // A client that has gone away is no error. If there are no more threads, the connection is dropped.
        let _ = thread.spawn(move || connection.serve().ok());
    }
}

struct Connection {
    stream: Arc<TcpStream>,
    purpose: Option<Purpose>,
    console: Arc<Console>,
    shared: Arc<Shared>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.change(|state| state.remove(&self.stream, self.purpose));
        self.shared.stopped.notify_all();
    }
}

impl Connection {
    fn serve(&mut self) -> io::Result<()> {
        self.stream.set_write_timeout(Some(WRITE_TIMEOUT))?;
        let request = match read(&self.stream) {
            Ok(request) => request,
            Err(error) if error.kind() == ErrorKind::InvalidData => {
                return write(&self.stream, &Response::text(400, error.to_string()));
            }
            Err(error) => return Err(error),
        };
        self.purpose = self.shared.change(|state| state.admit(&self.stream, &request));
        if self.purpose.is_none() {
            return write(&self.stream, &Response::text(503, "too many requests at once"));
        }
        let response = self.console.respond(&request);
        let mut out = &*self.stream;
        if request.method == "HEAD" {
            return write_head(out, &response, Some(response.body.len()));
        }
        let task =
            self.console.task_at(request.path()).filter(|(.., rest)| *rest == "/events").map(|(_, task, _)| task);
        let console = task.as_ref().or((request.path() == "/events").then_some(&*self.console));
        let Some(console) = console.filter(|_| self.purpose == Some(Purpose::Events) && response.status == 200) else {
            return write(out, &response);
        };
        write_head(out, &response, None)?;
        out.write_all(&response.body)?;
        loop {
            let goes_on = self.shared.pause();
            let (event, is_last) = console.event();
            out.write_all(event.as_bytes())?;
            if is_last || !goes_on {
                return Ok(());
            }
        }
    }
}

/// Reads a request, within its limits of size and time.
fn read(mut stream: &TcpStream) -> io::Result<Request> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    framing::read(|bytes| {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(ErrorKind::TimedOut.into());
        }
        stream.set_read_timeout(Some(left))?;
        let mut part = [0; 4096];
        match stream.read(&mut part)? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            count => {
                bytes.extend_from_slice(&part[..count]);
                Ok(())
            }
        }
    })
}

fn write(mut stream: &TcpStream, response: &Response) -> io::Result<()> {
    write_head(stream, response, Some(response.body.len()))?;
    stream.write_all(&response.body)
}

fn write_head(mut stream: &TcpStream, response: &Response, length: Option<usize>) -> io::Result<()> {
    // Clients read the number and not the words after it.
    let mut head = format!("HTTP/1.1 {} -\r\nConnection: close\r\n", response.status);
    let length = length.map(|length| ("Content-Length", length.to_string()));
    for (name, value) in response.headers.iter().chain(length.iter()) {
        // A line break would begin another header.
        let value: String = value.chars().filter(|letter| !letter.is_control()).collect();
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    head.push_str("\r\n");
    stream.write_all(head.as_bytes())
}
