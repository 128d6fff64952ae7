//! Tells systemd how the service is: ready, stopping, alive. This is the protocol of `sd_notify`: datagrams to a socket that
//! the environment names. Without that variable, nothing happens.

use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use super::running::RunningContext;
use crate::observe::status::{ContextState, StatusSnapshot};

const SOCKET: &str = "NOTIFY_SOCKET";
/// The time within which systemd wants a sign of life, in µs.
const WATCHDOG: &str = "WATCHDOG_USEC";

/// Sends a message such as `READY=1`.
pub fn notify_systemd(message: &str) {
    let Some(socket) = std::env::var_os(SOCKET) else { return };
    if let Err(error) = send(&socket.to_string_lossy(), message) {
        tracing::warn!(%error, message, "systemd does not hear from this service");
    }
}

fn send(socket: &str, message: &str) -> io::Result<()> {
    let address = match socket.strip_prefix('@') {
        #[cfg(target_os = "linux")]
        Some(name) => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address).map(drop)
}

impl RunningContext {
    pub(crate) fn give_signs_of_life(&self) {
        let running = self.clone();
        let is_stopped = |shown: &StatusSnapshot| (shown.state == ContextState::Stopped).then_some(());
        let status = running.status.clone();
        give_signs(move |limit| status.wait(Some(limit), is_stopped).is_some(), move || is_hung(&running));
    }
}

/// Whether the driver of a context does nothing any more.
pub(crate) fn is_hung(running: &RunningContext) -> bool {
    running.status.read().is_hung(running.clock.now_ms())
}

/// Gives signs of life, if systemd wants them, unless `is_hung`. `has_stopped` waits for the end, up to a limit.
pub(crate) fn give_signs(
    has_stopped: impl Fn(Duration) -> bool + Send + 'static,
    is_hung: impl Fn() -> bool + Send + 'static,
) {
    let interval = std::env::var(WATCHDOG).ok().and_then(|us| us.parse().ok()).map(Duration::from_micros);
    let Some(interval) = interval.filter(|interval| !interval.is_zero()) else { return };
    let signs = move || {
        // Half of the interval, as systemd recommends.
        while !has_stopped(interval / 2) {
            if !is_hung() {
                notify_systemd("WATCHDOG=1");
            }
        }
    };
    if let Err(error) = std::thread::Builder::new().name("watchdog".into()).spawn(signs) {
        tracing::warn!(%error, "no thread for signs of life: systemd will restart this service");
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn a_message_reaches_a_socket_with_a_path_and_one_with_an_abstract_name() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("notify");
        let name = format!("millpond-test-{}", std::process::id());
        let abstract_name = SocketAddr::from_abstract_name(&name).expect("a name");
        let sockets = [
            (UnixDatagram::bind(&path).expect("a socket"), path.to_string_lossy().into_owned()),
            (UnixDatagram::bind_addr(&abstract_name).expect("a socket"), format!("@{name}")),
        ];
        for (socket, address) in sockets {
            send(&address, "READY=1").expect("it is sent");
            let mut message = [0; 64];
            let length = socket.recv(&mut message).expect("a message");
            assert_eq!(&message[..length], b"READY=1");
        }
    }
}
