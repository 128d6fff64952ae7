//! [`FlumeSource`]: the receiving side of Flume's Avro sink.
//!
//! `protocol` reads its messages, `transport` decompresses them, and `tls` encrypts its connections.

mod protocol;
mod tls;
mod transport;

use std::io::{self, ErrorKind};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use millpond_connector::source::{DataLoss, OwnedRecord};
use millpond_connector::source::{Receiver, ReceiverHandle, ReceiverSource};
use socket2::{SockRef, TcpKeepalive};

use self::protocol::{Input, framed, read_message};
use self::tls::Encryption;
use self::transport::{Transport, Waiting};
use crate::policy::{self, Handle};
use millpond_connector::extend::ReceiverSourceHints;

/// How often an idle connection looks whether it should stop.
const LOOK: Duration = Duration::from_millis(100);
/// Silence after which the system probes whether an agent still exists, and the time between two probes.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// Minimum time between two reports of refused connections.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Receives the events of Flume agents, whose Avro sink connects to this source.
///
/// A batch of events is acknowledged once it is in the log. An agent whose batch was not acknowledged sends it again. After a
/// crash or a lost connection, only events whose acknowledgement was under way may come twice. An event over 3 MiB stops the pipeline
/// by default.
///
/// Choose a decoder last. With [`raw`](FlumeSource::raw), records have the headers of their event.
///
/// ```
/// use millpond::receivers::FlumeSource;
///
/// // agent.sinks.pond.type = avro
/// // agent.sinks.pond.hostname = 10.0.0.7
/// // agent.sinks.pond.port = 4141
/// let lines = FlumeSource::listen("0.0.0.0:4141").utf8();
/// ```
#[derive(Clone)]
pub struct FlumeSource {
    address: String,
    certificate: Option<Certificate>,
    idle_limit: Duration,
    connections_limit: usize,
    on_large: DataLoss,
}

/// PEM files.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "nothing reads them"))]
struct Certificate {
    chain: PathBuf,
    key: PathBuf,
}

crate::decoders!(FlumeSource, FlumeReceiver);

impl FlumeSource {
    /// Creates a source that listens at `address`, given as `HOST:PORT`.
    pub fn listen(address: impl Into<String>) -> Self {
        FlumeSource {
            address: address.into(),
            certificate: None,
            idle_limit: Duration::from_secs(10 * 60),
            connections_limit: 100,
            on_large: DataLoss::Stop,
        }
    }

    /// Encrypts connections with the certificates and the private key in these PEM files. Needs the feature `tls`.
    ///
    /// In the agents, set `ssl = true` for the sink, and a truststore unless the system trusts the certificate.
    pub fn certificate(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.certificate = Some(Certificate { chain: chain.into(), key: key.into() });
        self
    }

    /// Maximum time without a byte, after which an agent is disconnected. Default: 10 minutes.
    ///
    /// The agent connects again when it has events.
    pub fn idle_limit(mut self, limit: Duration) -> Self {
        self.idle_limit = limit;
        self
    }

    /// Maximum number of connections, each with a thread. Further ones are refused and reported. Default: 100.
    pub fn connections_limit(mut self, connections: usize) -> Self {
        self.connections_limit = connections;
        self
    }

    /// Sets what happens to an event over 3 MiB.
    /// Default: [`DataLoss::Stop`].
    pub fn on_large_record(mut self, policy: DataLoss) -> Self {
        self.on_large = policy;
        self
    }

    fn source(self) -> ReceiverSource<FlumeReceiver> {
        let identity = self.address.clone();
        ReceiverSource::raw(FlumeReceiver { options: self, thread: None }).of_kind("flume").identity(identity)
    }
}

/// The receiver of a [`FlumeSource`]. Serves each agent on a thread of its own.
pub struct FlumeReceiver {
    options: FlumeSource,
    thread: Option<JoinHandle<()>>,
}

impl Receiver for FlumeReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        let encryption = match self.options.certificate.as_ref().map(Encryption::open).transpose() {
            Ok(encryption) => encryption,
            Err(error) => return handle.fail(error),
        };
        let options = self.options.clone();
        self.thread = handle.spawn("flume", move |handle| {
            accept(&options, encryption.as_ref(), handle)
                .map_err(|error| format!("cannot listen at {}: {error}", options.address))
        });
    }

    fn on_stop(&mut self) {
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Serves agents until the source stops.
fn accept(options: &FlumeSource, encryption: Option<&Encryption>, handle: &Handle) -> io::Result<()> {
    let listener = TcpListener::bind(&options.address)?;
    listener.set_nonblocking(true)?;
    // Each connection has a clone.
    let connected = Arc::new(());
    let connections = || Arc::strong_count(&connected) - 1;
    let mut next_report = Instant::now();
    while !handle.is_stopped() {
        let (stream, peer) = match listener.accept() {
            Ok(accepted) if connections() < options.connections_limit => accepted,
            Ok((_, peer)) => {
                if next_report <= Instant::now() {
                    next_report = Instant::now() + REPORT_INTERVAL;
                    let limit = options.connections_limit;
                    handle.report_error(format_args!(
                        "refused the agent at {peer}: raise connections_limit above {limit}"
                    ));
                }
                continue;
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                thread::sleep(LOOK / 10);
                continue;
            }
            Err(error) => {
                handle.report_error(format_args!("a connection failed: {error}"));
                thread::sleep(LOOK);
                continue;
            }
        };
        let (connected, options, encryption, own) =
            (Arc::clone(&connected), options.clone(), encryption.cloned(), handle.clone());
        let spawned = thread::Builder::new().name("flume-agent".into()).spawn(move || {
            let _connected = connected;
            if let Err(error) = serve(stream, &options, encryption.as_ref(), &own)
                && error.kind() != ErrorKind::UnexpectedEof
            {
                own.report_error(format_args!("the agent at {peer}: {error}"));
            }
        });
        if let Err(error) = spawned {
            handle.report_error(format_args!("refused the agent at {peer}: cannot start a thread: {error}"));
        }
    }
    // Agents send again what is not acknowledged, so nothing has to be waited for but the threads.
    while connections() > 0 {
        thread::sleep(LOOK / 10);
    }
    Ok(())
}

/// Answers the calls of an agent until it or the source stops.
fn serve(stream: TcpStream, options: &FlumeSource, encryption: Option<&Encryption>, handle: &Handle) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(LOOK))?;
    stream.set_write_timeout(Some(Duration::from_secs(10)))?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    let connection = match encryption {
        Some(encryption) => encryption.accept(stream, || handle.is_stopped())?,
        None => Box::new(stream),
    };
    let mut transport = Transport::open(Waiting { connection, idle_limit: options.idle_limit, handle })?;
    let mut is_known = false;
    while !handle.is_stopped() {
        let (serial, message) = read_message(&mut transport)?;
        let mut input = Input(&message);
        let mut answer = Vec::new();
        if !is_known {
            input.handshake()?;
            // Both protocols are known, so neither is sent: match, no protocol, no hash, no metadata.
            answer.extend([0, 0, 0, 0]);
            is_known = true;
        }
        match input.call()? {
            // A ping, which ends with the handshake.
            None => answer.extend([0, 0]),
            Some(events) => {
                match policy::store_all(handle, events, options.on_large) {
                    Err(error) if policy::is_fatal(&error) => {
                        handle.fail(error);
                        break;
                    }
                    outcome => outcome.map_err(io::Error::other)?,
                }
                // No metadata, no error, and the status OK.
                answer.extend([0, 0, 0]);
            }
        }
        transport.send(framed(serial, &answer))?;
    }
    Ok(())
}
