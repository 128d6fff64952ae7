//! Opens a replication connection to the server of a session: socket, TLS and authentication.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use millpond_connector::Result;
use postgres_protocol::message::frontend;
use tokio_postgres::config::Host;

use super::authentication::authenticate;
use super::retry;
use super::wire::{READ_TIMEOUT, Socket, Wire, lost};
use crate::connection::Connection;
use crate::options::Options;
use crate::session::Session;

const APPLICATION: &str = "millpond";

/// - The copy and the log must write the same value as the same text.
/// - The log ignores row security, so a copy that it would filter must fail.
/// - A mark need not wait for a standby.
/// - The planner overestimates recursive queries of the catalog, and would compile them.
const SETTINGS: &str = "SET datestyle = 'ISO, YMD'; SET timezone = 'UTC'; SET intervalstyle = 'iso_8601'; SET extra_float_digits \
                        = 3; SET bytea_output = 'hex'; SET row_security = off; SET synchronous_commit = local; SET jit = off";

/// A socket, and the hash of the server's certificate if it is encrypted.
type Channel = (Box<dyn Socket>, Option<Vec<u8>>);

/// Opens the connection for queries.
pub(super) fn session(options: &Options) -> Result<Session> {
    let session = Session::open(options, APPLICATION)?;
    session.execute("cannot set up the connection", SETTINGS)?;
    Ok(session)
}

/// Opens the connection for the log. Of several hosts, it picks the one that `session` is connected to.
pub(super) fn replication(options: &Options, session: &Session) -> Result<Wire> {
    let connection = options.resolve(APPLICATION)?;
    let config = &connection.config;
    let sql = "SELECT session_user::text, current_database()::text, pg_postmaster_start_time()::text";
    let row = session.run("cannot identify the server", session.client().query_typed_one(sql, &[]))?;
    let [user, database, started] = [0, 1, 2].map(|column| row.get::<_, &str>(column));
    let limit = options.statement_timeout;
    let attempt = |host: usize| {
        let (socket, certificate) = connect(&connection, options, host).map_err(lost)?;
        let mut wire = Wire::new(socket, limit);
        let parameters = [
            ("user", user),
            ("database", database),
            ("replication", "database"),
            ("client_encoding", "UTF8"),
            ("application_name", config.get_application_name().unwrap_or_default()),
            ("options", config.get_options().unwrap_or_default()),
        ];
        wire.send(|out| frontend::startup_message(parameters, out))?;
        authenticate(&mut wire, config, user, certificate)?;
        while wire.next()?.0 != b'Z' {}
        // A busy server replies only after half of this timeout.
        let timeout = format!("SET wal_sender_timeout = {}", limit.as_millis());
        let [found] = wire.command(&format!("{SETTINGS}; {timeout}; SELECT pg_postmaster_start_time()"))?;
        if found == started { Ok(wire) } else { Err(retry("it has reached another server than the first connection")) }
    };
    let hosts = config.get_hosts().len().max(config.get_hostaddrs().len());
    let outcome = (1..hosts).fold(attempt(0), |outcome, host| outcome.or_else(|_| attempt(host)));
    outcome.map_err(|error| error.context("cannot open a replication connection"))
}

fn connect(connection: &Connection, options: &Options, host: usize) -> io::Result<Channel> {
    let config = &connection.config;
    let port = config.get_ports().get(host).or(config.get_ports().first()).copied().unwrap_or(5432);
    let limit = config.get_connect_timeout().copied().unwrap_or(Duration::MAX);
    let name = match config.get_hosts().get(host) {
        Some(Host::Tcp(name)) => name,
        #[cfg(unix)]
        Some(Host::Unix(directory)) if config.get_hostaddrs().is_empty() => {
            let socket = std::os::unix::net::UnixStream::connect(directory.join(format!(".s.PGSQL.{port}")))?;
            socket.set_read_timeout(Some(READ_TIMEOUT))?;
            socket.set_write_timeout(Some(options.statement_timeout))?;
            return Ok((Box::new(socket), None));
        }
        _ => "",
    };
    let addresses: Vec<SocketAddr> = match config.get_hostaddrs().get(host) {
        Some(address) => vec![(*address, port).into()],
        None => (name, port).to_socket_addrs()?.collect(),
    };
    let mut socket = Err(io::Error::other(format!("host {name} has no address")));
    for address in addresses {
        socket = socket.or_else(|_| TcpStream::connect_timeout(&address, limit));
    }
    let socket = socket?;
    socket.set_nodelay(true)?;
    socket.set_write_timeout(Some(options.statement_timeout))?;
    socket.set_read_timeout(Some(limit))?;
    #[cfg(feature = "tls")]
    let channel = encrypt(socket.try_clone()?, connection, name)?;
    // The session has refused settings that require TLS.
    #[cfg(not(feature = "tls"))]
    let channel: Channel = (Box::new(socket.try_clone()?), None);
    socket.set_read_timeout(Some(READ_TIMEOUT))?;
    Ok(channel)
}

#[cfg(feature = "tls")]
fn encrypt(mut socket: TcpStream, Connection { config, tls }: &Connection, name: &str) -> io::Result<Channel> {
    use openssl::{hash::MessageDigest, nid::Nid};
    use std::io::{Read, Write};
    use tokio_postgres::config;

    if config.get_ssl_mode() == config::SslMode::Disable {
        return Ok((Box::new(socket), None));
    }
    let (mut request, mut answer) = (bytes::BytesMut::new(), *b"S");
    if config.get_ssl_negotiation() != config::SslNegotiation::Direct {
        frontend::ssl_request(&mut request);
        socket.write_all(&request)?;
        socket.read_exact(&mut answer)?;
    }
    match (&answer, config.get_ssl_mode()) {
        (b"S", _) => {}
        (_, config::SslMode::Prefer) => return Ok((Box::new(socket), None)),
        _ => return Err(io::Error::other("the server does not support TLS")),
    }
    let connector = crate::tls::configuration(tls).map_err(io::Error::other)?;
    let stream = connector.connect(name, socket).map_err(io::Error::other)?;
    // RFC 5929, tls-server-end-point.
    let hash = stream.ssl().peer_certificate().and_then(|certificate| {
        let digest = match certificate.signature_algorithm().object().nid().signature_algorithms()?.digest {
            Nid::MD5 | Nid::SHA1 => MessageDigest::sha256(),
            other => MessageDigest::from_nid(other)?,
        };
        Some(certificate.digest(digest).ok()?.to_vec())
    });
    Ok((Box::new(stream), hash))
}
