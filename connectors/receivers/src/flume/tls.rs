//! Encrypted connections of agents, over the system's OpenSSL (feature `tls`).

use std::io;
use std::net::TcpStream;

use millpond_connector::{Error, ErrorKind, Result};

use super::Certificate;
use super::transport::Connection;

#[cfg(feature = "tls")]
mod with_openssl {
    use std::time::{Duration, Instant};

    use openssl::error::ErrorStack;
    use openssl::ssl::{HandshakeError, SslAcceptor, SslFiletype, SslMethod};

    use super::*;

    /// Whether the other side has closed the connection.
    fn is_end(error: &openssl::ssl::Error) -> bool {
        let is_unexpected =
            |error: &openssl::error::Error| error.reason().is_some_and(|text| text.contains("unexpected eof"));
        match error.ssl_error() {
            Some(errors) => errors.errors().iter().any(is_unexpected),
            None => error.io_error().is_none_or(|error| error.kind() == io::ErrorKind::ConnectionReset),
        }
    }

    /// Maximum time of a handshake.
    const LIMIT: Duration = Duration::from_secs(10);

    #[derive(Clone)]
    pub(in crate::flume) struct Encryption(SslAcceptor);

    impl Encryption {
        /// Reads certificate and key.
        pub(in crate::flume) fn open(certificate: &Certificate) -> Result<Self> {
            let Certificate { chain, key } = certificate;
            let cannot =
                |what: String| move |error: ErrorStack| Error::new(ErrorKind::Configuration, what).with_source(error);
            let mut acceptor = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())
                .map_err(cannot("cannot set up TLS".into()))?;
            let read = acceptor.set_certificate_chain_file(chain);
            read.map_err(cannot(format!("cannot read the certificate {}", chain.display())))?;
            let read = acceptor.set_private_key_file(key, SslFiletype::PEM).and_then(|()| acceptor.check_private_key());
            read.map_err(cannot(format!("{} is not the key of the certificate", key.display())))?;
            Ok(Encryption(acceptor.build()))
        }

        /// Waits for the handshake of an agent.
        pub(in crate::flume) fn accept(
            &self,
            stream: TcpStream,
            is_stopped: impl Fn() -> bool,
        ) -> io::Result<Box<dyn Connection>> {
            let began = Instant::now();
            let mut outcome = self.0.accept(stream);
            loop {
                outcome = match outcome {
                    Ok(stream) => return Ok(Box::new(stream)),
                    // The socket's own limit is short.
                    Err(HandshakeError::WouldBlock(handshake)) if began.elapsed() < LIMIT && !is_stopped() => {
                        handshake.handshake()
                    }
                    // Someone has looked whether the port is open.
                    Err(HandshakeError::Failure(handshake)) if is_end(handshake.error()) => {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    Err(error) => return Err(io::Error::other(format!("no encrypted connection: {error}"))),
                };
            }
        }
    }
}

#[cfg(feature = "tls")]
pub(super) use with_openssl::Encryption;

/// Cannot be created.
#[cfg(not(feature = "tls"))]
#[derive(Clone)]
pub(super) enum Encryption {}

#[cfg(not(feature = "tls"))]
impl Encryption {
    pub(super) fn open(_: &Certificate) -> Result<Self> {
        Err(Error::new(ErrorKind::Configuration, "encrypted connections need the feature `tls`"))
    }

    pub(super) fn accept(&self, _: TcpStream, _: impl Fn() -> bool) -> io::Result<Box<dyn Connection>> {
        match *self {}
    }
}
