//! A real MQTT broker for tests: Mosquitto, from the packages of this machine. It ends with its owner.

use std::fs;
use std::net::TcpStream;
use std::process::Command;

use super::{Server, finish};
use crate::broker::Result;
use crate::broker::config::Ports;

/// An MQTT broker without users. Its own clients publish and subscribe.
///
/// ```no_run
/// use millpond_chaos::MosquittoBroker;
///
/// let broker = MosquittoBroker::start()?;
/// // As if the pipeline had subscribed before: the broker keeps messages for it.
/// broker.subscribe("greenhouse", "sensors/#")?;
/// broker.publish("sensors/1", &["21.5", "21.7"])?;
/// println!("give this to the pipeline: {}", broker.url());
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct MosquittoBroker {
    server: Server,
    port: u16,
}

impl MosquittoBroker {
    /// Starts a broker, and blocks until it accepts connections.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`](crate::broker::ErrorKind::Failed) if Mosquitto is missing, and
    /// [`ErrorKind::Retry`](crate::broker::ErrorKind::Retry) if it is not ready in time.
    pub fn start() -> Result<Self> {
        MosquittoBroker::start_with("")
    }

    /// Like [`start`](Self::start), with more lines of `mosquitto.conf`.
    ///
    /// # Errors
    ///
    /// Like [`start`](Self::start).
    pub fn start_with(more: &str) -> Result<Self> {
        let (server, port) = (Server::new("Mosquitto")?, Ports::free()?.clients);
        // No limits, because tests publish faster than a pipeline takes the messages.
        let settings = format!("listener {port} 127.0.0.1\nallow_anonymous true\nmax_queued_messages 0\n{more}\n");
        // Debian puts it where only root's path leads.
        let program =
            if fs::exists("/usr/sbin/mosquitto").unwrap_or(false) { "/usr/sbin/mosquitto" } else { "mosquitto" };
        let mut command = Command::new(program);
        command.arg("-c").arg(server.file(settings)?);
        server.start(&command, || TcpStream::connect(("127.0.0.1", port)).is_ok())?;
        Ok(MosquittoBroker { server, port })
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL for clients.
    pub fn url(&self) -> String {
        format!("mqtt://127.0.0.1:{}", self.port)
    }

    /// Publishes messages with quality of service 1, in order.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`](crate::broker::ErrorKind::Failed) with the message of the client.
    pub fn publish<M: AsRef<str>>(&self, topic: &str, messages: &[M]) -> Result<()> {
        let text: String = messages.iter().map(|message| format!("{}\n", message.as_ref())).collect();
        let file = self.server.file(text)?;
        let arguments = r#"exec mosquitto_pub -h 127.0.0.1 -p "$1" -q 1 -t "$2" -l < "$3""#;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", arguments, "sh", &self.port.to_string(), topic]).arg(&file);
        finish("mosquitto_pub", shell).map(drop)
    }

    /// Subscribes a client and disconnects it. The broker keeps its messages from now on.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`](crate::broker::ErrorKind::Failed) with the message of the client.
    pub fn subscribe(&self, client_id: &str, topic: &str) -> Result<()> {
        let mut client = Command::new("mosquitto_sub");
        client.args([
            "-h",
            "127.0.0.1",
            "-p",
            &self.port.to_string(),
            "-q",
            "1",
            "-c",
            "-i",
            client_id,
            "-t",
            topic,
            "-E",
        ]);
        finish("mosquitto_sub", client).map(drop)
    }
}
