//! Finds out which `security.protocol` a broker expects.
//!
//! A broker closes connections with the wrong one, and so does a load balancer whose broker is away. Only the first is a refusal. The
//! question contains no credentials.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Maximum time of each step.
const LIMIT: Duration = Duration::from_secs(1);
/// Maximum number of brokers that are asked.
const BROKERS: usize = 3;
/// SaslHandshake, version 1, for a mechanism without a name.
const QUESTION: &[u8] = b"\0\0\0\x0c\0\x11\0\x01pond\0\0\0\0";

/// Returns what the brokers expect, if all that answer expect something else than `ours`.
pub(crate) fn other_protocol(brokers: &str, ours: &str) -> Option<&'static str> {
    let addresses = brokers.split(',').filter_map(|broker| broker.trim().rsplit('/').next());
    let expected = Vec::from_iter(addresses.take(BROKERS).filter_map(protocol));
    let fits = |expected: &&str| expected.split(" or ").any(|one| one.eq_ignore_ascii_case(ours));
    expected.first().copied().filter(|_| !expected.iter().any(fits))
}

fn protocol(address: &str) -> Option<&'static str> {
    let plain = ask(connect(address)?);
    if let Some(has_sasl) = has_sasl(&plain) {
        return Some(if has_sasl { "SASL_PLAINTEXT" } else { "PLAINTEXT" });
    }
    #[cfg(feature = "tls")]
    if let Some(has_sasl) = ask_with_tls(address).as_deref().and_then(has_sasl) {
        return Some(if has_sasl { "SASL_SSL" } else { "SSL" });
    }
    // An alert of TLS.
    plain.starts_with(&[0x15, 3]).then_some("SSL or SASL_SSL")
}

fn connect(address: &str) -> Option<TcpStream> {
    let stream =
        address.to_socket_addrs().ok()?.take(2).find_map(|one| TcpStream::connect_timeout(&one, LIMIT).ok())?;
    stream.set_read_timeout(Some(LIMIT)).ok().map(|()| stream)
}

/// Returns what arrives of the answer's length, id and error code.
fn ask(mut stream: impl Read + Write) -> Vec<u8> {
    let mut answer = Vec::new();
    let _ = stream.write_all(QUESTION).and_then(|()| stream.take(10).read_to_end(&mut answer));
    answer
}

/// Verifies no certificate: the answer only chooses the text of an error.
#[cfg(feature = "tls")]
fn ask_with_tls(address: &str) -> Option<Vec<u8>> {
    use openssl::ssl::{Ssl, SslContext, SslMethod};
    let mut tls = Ssl::new(&SslContext::builder(SslMethod::tls_client()).ok()?.build()).ok()?;
    tls.set_hostname(address.rsplit_once(':')?.0).ok()?;
    Some(ask(tls.connect(connect(address)?).ok()?))
}

fn has_sasl(answer: &[u8]) -> Option<bool> {
    match answer.get(4..)?.strip_prefix(b"pond")? {
        // UNSUPPORTED_SASL_MECHANISM and ILLEGAL_SASL_STATE.
        [0, 33] => Some(true),
        [0, 34] => Some(false),
        _ => None,
    }
}
