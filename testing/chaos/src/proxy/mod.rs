//! A TCP proxy in front of a Kafka broker that can delay, cut, drop and repeat requests.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use super::Dice;
use super::frame::{read_frame, without_brokers};
use crate::broker::{Error, ErrorKind, Result};

/// Maximum time to wait for the answer to a late request.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);

/// A type of Kafka request.
///
/// The proxy can hold back, repeat or lose one request of a type:
///
/// ```no_run
/// use millpond_chaos::{LIMIT, Process, Proxy, Request, Result};
///
/// fn unreliable_requests(proxy: &Proxy, process: &mut Process) -> Result<()> {
///     // The broker gets some records twice.
///     proxy.repeat(Request::Produce);
///     process.wait_while_alive(LIMIT, "records", || Ok(proxy.has_caught()))?;
///     proxy.deliver()?;
///
///     // A commit arrives after the program has given it up and committed again.
///     proxy.keep_back(Request::EndTransaction);
///     process.wait_while_alive(LIMIT, "a commit", || Ok(proxy.has_caught()))?;
///     let commits = proxy.passed(Request::EndTransaction);
///     process.wait_while_alive(LIMIT, "a commit", || Ok(proxy.passed(Request::EndTransaction) > commits))?;
///     proxy.deliver()?;
///
///     // The program dies without knowing whether the broker has committed.
///     proxy.lose_answer_and_refuse(Request::EndTransaction);
///     process.wait_while_alive(LIMIT, "a commit", || Ok(proxy.has_caught()))?;
///     process.kill()?;
///     proxy.calm();
///     Ok(())
/// }
///
/// /// The broker gets the record `order-7`, but never its commit.
/// fn lose_one_commit(proxy: &Proxy) {
///     proxy.trap_from("order-7");
///     proxy.keep_back_and_refuse(Request::EndTransaction);
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    /// Writes records.
    Produce,
    /// Adds partitions to a transaction.
    AddPartitions,
    /// Adds input offsets to a transaction.
    Offsets,
    /// Commits the offsets of a consumer group, outside of a transaction.
    CommitOffsets,
    /// Commits or aborts a transaction.
    EndTransaction,
    /// Asks for brokers and topics.
    Metadata,
}

impl Request {
    fn number(self) -> i16 {
        match self {
            Request::Produce => 0,
            Request::AddPartitions => 24,
            Request::Offsets => 28,
            Request::CommitOffsets => 8,
            Request::EndTransaction => 26,
            Request::Metadata => 3,
        }
    }
}

/// A proxy that runs until it is dropped, which closes all its connections.
///
/// ```no_run
/// use std::time::Duration;
///
/// use millpond_chaos::broker::KafkaBroker;
/// use millpond_chaos::{Proxy, Request};
///
/// // `KafkaBrokerBuilder::with_proxy` does the same.
/// let proxy = Proxy::listen()?;
/// let broker = KafkaBroker::builder().proxied_by(proxy.address()).start()?;
/// proxy.forward_to(broker.behind_proxy());
/// // ... start the program with `proxy.address()` as its broker ...
/// proxy.delay(Duration::from_millis(30));
/// proxy.lose_answer(Request::Produce); // the program has to send these records again
/// proxy.cut();
/// proxy.refuse(true);
/// std::thread::sleep(Duration::from_secs(2));
/// proxy.refuse(false);
/// proxy.hide_brokers(true); // as if the broker had lost its session with the controller
/// std::thread::sleep(Duration::from_secs(2));
/// proxy.calm();
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    delay_us: AtomicU64,
    refuses: AtomicBool,
    hides_brokers: AtomicBool,
    ended: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    target: Option<SocketAddr>,
    trap: Option<(i16, Trap)>,
    /// The trap is inactive until a request contains this text.
    trap_from: Option<String>,
    /// A caught request, or one whose answer was caught.
    caught: Option<Vec<u8>>,
    /// Refuse all connections after a request or an answer has been dropped.
    goes_away: bool,
    connections: Vec<TcpStream>,
    /// Number of requests sent to the broker, by request type.
    passed: BTreeMap<i16, u64>,
}

/// The correlation id of a request, which its answer repeats.
type Correlation = [u8; 4];

/// The requests of a connection whose answers are not just forwarded.
#[derive(Debug, Default)]
struct Awaited {
    /// The request whose answer has to be dropped.
    lost: Option<(Correlation, Vec<u8>)>,
    /// Requests whose answers have to name no broker.
    metadata: Vec<Correlation>,
}

/// What to do with the next request of a type.
#[derive(Clone, Copy, Debug)]
enum Trap {
    KeepBack,
    LoseAnswer,
    Repeat,
}

impl Proxy {
    /// Listens on a free port of 127.0.0.1. Forwards nothing until [`forward_to`](Proxy::forward_to) is called.
    ///
    /// # Errors
    /// [`ErrorKind::Retry`] if there is no free port.
    pub fn listen() -> Result<Self> {
        let failed =
            |error: io::Error| Error::new(ErrorKind::Retry, "a proxy cannot listen on 127.0.0.1").because(error);
        let listener = TcpListener::bind("127.0.0.1:0").map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let shared: Arc<Shared> = Arc::default();
        let of_thread = Arc::clone(&shared);
        thread::Builder::new()
            .name("proxy".into())
            .spawn(move || {
                for client in listener.incoming() {
                    if of_thread.ended.load(Ordering::Relaxed) {
                        return;
                    }
                    // Refusing means closing the connection as soon as it is established.
                    let Ok(client) = client else { continue };
                    if !of_thread.refuses.load(Ordering::Relaxed) {
                        let shared = Arc::clone(&of_thread);
                        thread::spawn(move || serve(client, &shared));
                    }
                }
            })
            .map_err(failed)?;
        Ok(Proxy { address, shared })
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the address of the broker.
    pub fn forward_to(&self, broker: SocketAddr) {
        self.shared.lock().target = Some(broker);
    }

    /// Delays every request and every answer by a random time up to `up_to`; zero disables this.
    pub fn delay(&self, up_to: Duration) {
        self.shared.delay_us.store(up_to.as_micros() as u64, Ordering::Relaxed);
    }

    /// Cuts all open connections. Clients may reconnect immediately.
    pub fn cut(&self) {
        for connection in self.shared.lock().connections.drain(..) {
            let _ = connection.shutdown(Shutdown::Both);
        }
    }

    /// Sets whether connections are refused. If so, also cuts the open ones.
    pub fn refuse(&self, refuses: bool) {
        self.shared.refuses.store(refuses, Ordering::Relaxed);
        if refuses {
            self.cut();
        }
    }

    /// Sets whether answers to metadata requests name no broker. A broker that has lost its session with the controller
    /// answers like this until it has a new one, if there is no other broker. Supports version 9 of the request and
    /// later ones.
    pub fn hide_brokers(&self, hides: bool) {
        self.shared.hides_brokers.store(hides, Ordering::Relaxed);
    }

    /// Holds back the next request of a type and closes its connection. [`deliver`](Proxy::deliver) sends it later,
    /// when the client no longer waits for it.
    pub fn keep_back(&self, next: Request) {
        self.set(next, Trap::KeepBack, false);
    }

    /// Like [`keep_back`](Proxy::keep_back), and starts to [`refuse`](Proxy::refuse) connections at the same moment, so
    /// that the request cannot be retried.
    pub fn keep_back_and_refuse(&self, next: Request) {
        self.set(next, Trap::KeepBack, true);
    }

    /// Forwards the next request of a type, but closes the client's connection instead of returning the answer.
    pub fn lose_answer(&self, next: Request) {
        self.set(next, Trap::LoseAnswer, false);
    }

    /// Like [`lose_answer`](Proxy::lose_answer), and starts to [`refuse`](Proxy::refuse) connections at the same
    /// moment, so that the request cannot be retried.
    pub fn lose_answer_and_refuse(&self, next: Request) {
        self.set(next, Trap::LoseAnswer, true);
    }

    /// Forwards the next request of a type, and keeps a copy of it for [`deliver`](Proxy::deliver).
    pub fn repeat(&self, next: Request) {
        self.set(next, Trap::Repeat, false);
    }

    /// Catches nothing before a request contains `text`, for example the key of a record. That request can be caught
    /// itself. Call it before you set the trap. The proxy does not decompress records.
    pub fn trap_from(&self, text: &str) {
        self.shared.lock().trap_from = Some(text.to_owned());
    }

    fn set(&self, next: Request, trap: Trap, goes_away: bool) {
        let mut state = self.shared.lock();
        (state.trap, state.caught, state.goes_away) = (Some((next.number(), trap)), None, goes_away);
    }

    /// Returns whether the expected request was caught. For a dropped answer, returns whether the broker has answered.
    pub fn has_caught(&self) -> bool {
        self.shared.lock().caught.is_some()
    }

    /// Returns how many requests of a type were sent to the broker.
    pub fn passed(&self, request: Request) -> u64 {
        self.shared.lock().passed.get(&request.number()).copied().unwrap_or(0)
    }

    /// Sends the caught request to the broker on a new connection. Blocks until the broker answers or closes the
    /// connection. Does nothing if no request was caught.
    ///
    /// # Errors
    /// [`ErrorKind::Retry`] if the broker is unavailable or does not answer.
    pub fn deliver(&self) -> Result<()> {
        let (frame, target) = {
            let mut state = self.shared.lock();
            (state.caught.take(), state.target)
        };
        let (Some(frame), Some(target)) = (frame, target) else { return Ok(()) };
        let deliver = || {
            let mut broker = TcpStream::connect_timeout(&target, ANSWER_LIMIT)?;
            broker.set_read_timeout(Some(ANSWER_LIMIT))?;
            broker.write_all(&frame)?;
            match read_frame(&mut broker) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(error),
                // A closed connection counts as an answer.
                _ => Ok(()),
            }
        };
        deliver().map_err(|error: io::Error| {
            Error::new(ErrorKind::Retry, format!("a request could not be delivered to {target}")).because(error)
        })
    }

    /// Resets traps, delays and refusals, so that everything is forwarded.
    pub fn calm(&self) {
        self.delay(Duration::ZERO);
        self.refuse(false);
        self.hide_brokers(false);
        let mut state = self.shared.lock();
        (state.trap, state.caught, state.goes_away) = (None, None, false);
        state.trap_from = None;
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.ended.store(true, Ordering::Relaxed);
        self.cut();
        // Wakes the listening thread.
        let _ = TcpStream::connect(self.address);
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores a request that was dropped, or whose answer was. Refuses connections from now on if the trap says so.
    fn catch(&self, request: Option<Vec<u8>>) {
        let mut state = self.lock();
        state.caught = request;
        if state.goes_away {
            self.refuses.store(true, Ordering::Relaxed);
            for connection in state.connections.drain(..) {
                let _ = connection.shutdown(Shutdown::Both);
            }
        }
    }

    /// Sleeps for a random delay. The delay is the fault, so this does not wait for an event.
    fn hold_up(&self, dice: &mut Dice) {
        let up_to = self.delay_us.load(Ordering::Relaxed);
        if up_to > 0 {
            thread::sleep(Duration::from_micros(dice.below(up_to)));
        }
    }
}

fn serve(client: TcpStream, shared: &Arc<Shared>) {
    let Some(target) = shared.lock().target else { return };
    let Ok(broker) = TcpStream::connect(target) else { return };
    let clones = [client.try_clone(), broker.try_clone(), client.try_clone(), broker.try_clone()];
    let [Ok(client_again), Ok(broker_again), Ok(to_client), Ok(answers)] = clones else { return };
    for socket in [&client, &broker] {
        // Like librdkafka: avoids delays for frames that are sent in two parts.
        let _ = socket.set_nodelay(true);
    }
    {
        let mut state = shared.lock();
        state.connections.retain(|connection| connection.peer_addr().is_ok());
        state.connections.extend([client_again, broker_again]);
    }
    let awaited: Arc<Mutex<Awaited>> = Arc::default();
    let back = {
        let (shared, awaited) = (Arc::clone(shared), Arc::clone(&awaited));
        thread::spawn(move || forward_answers(answers, to_client, &shared, &awaited))
    };
    forward_requests(client, broker, shared, &awaited);
    let _ = back.join();
}

fn forward_answers(mut broker: TcpStream, mut client: TcpStream, shared: &Shared, awaited: &Mutex<Awaited>) {
    let mut dice = Dice::new(1);
    while let Ok(mut frame) = read_frame(&mut broker) {
        let mut awaited = awaited.lock().unwrap_or_else(PoisonError::into_inner);
        let is_answer_to = |correlation: &Correlation| frame.get(4..8) == Some(&correlation[..]);
        if awaited.lost.as_ref().is_some_and(|(correlation, _)| is_answer_to(correlation)) {
            shared.catch(awaited.lost.take().map(|(_, request)| request));
            break;
        }
        if let Some(at) = awaited.metadata.iter().position(is_answer_to) {
            awaited.metadata.swap_remove(at);
            frame = without_brokers(&frame).unwrap_or(frame);
        }
        drop(awaited);
        shared.hold_up(&mut dice);
        if client.write_all(&frame).is_err() {
            break;
        }
    }
    let _ = client.shutdown(Shutdown::Both);
    let _ = broker.shutdown(Shutdown::Both);
}

fn forward_requests(mut client: TcpStream, mut broker: TcpStream, shared: &Shared, awaited: &Mutex<Awaited>) {
    let mut dice = Dice::new(2);
    while let Ok(frame) = read_frame(&mut client) {
        let kind = frame.get(4..6).map_or(-1, |kind| i16::from_be_bytes([kind[0], kind[1]]));
        let trap = {
            let mut state = shared.lock();
            state.trap_from.take_if(|text| String::from_utf8_lossy(&frame).contains(text.as_str()));
            let is_active = state.trap_from.is_none();
            state.trap.take_if(|(wanted, _)| is_active && *wanted == kind).map(|(_, trap)| trap)
        };
        let correlation = frame.get(8..12).and_then(|id| id.try_into().ok()).unwrap_or_default();
        let lock = || awaited.lock().unwrap_or_else(PoisonError::into_inner);
        if kind == Request::Metadata.number() && shared.hides_brokers.load(Ordering::Relaxed) {
            lock().metadata.push(correlation);
        }
        match trap {
            Some(Trap::KeepBack) => {
                shared.catch(Some(frame));
                break;
            }
            Some(Trap::LoseAnswer) => lock().lost = Some((correlation, frame.clone())),
            Some(Trap::Repeat) => shared.lock().caught = Some(frame.clone()),
            None => {}
        }
        shared.hold_up(&mut dice);
        if broker.write_all(&frame).is_err() {
            break;
        }
        *shared.lock().passed.entry(kind).or_default() += 1;
    }
    let _ = client.shutdown(Shutdown::Both);
    let _ = broker.shutdown(Shutdown::Both);
}

#[cfg(test)]
mod tests;
