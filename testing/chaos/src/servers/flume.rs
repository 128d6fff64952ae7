//! A real Flume agent for tests, which receives lines and delivers them to a pipeline. It ends with its owner.

use std::net::{SocketAddr, TcpStream};

use super::Server;
use crate::broker::Result;
use crate::broker::config::Ports;
use crate::install::{Jars, cache_directory};

const VERSION: &str = "1.11.0";

/// An agent with a file channel: it keeps lines until they are acknowledged.
///
/// ```no_run
/// use std::io::Write;
///
/// use millpond_chaos::FlumeAgent;
///
/// // To a pipeline that listens at port 4141.
/// let agent = FlumeAgent::start(4141)?;
/// let mut lines = std::net::TcpStream::connect(agent.input()).expect("the agent listens");
/// writeln!(lines, "hello").expect("a line");
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct FlumeAgent {
    input: SocketAddr,
    _server: Server,
}

impl FlumeAgent {
    /// Starts an agent that delivers to this port on 127.0.0.1, and blocks until it takes lines. The first start on a machine
    /// downloads Flume from Maven Central (about 40 MB).
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`](crate::broker::ErrorKind::Install) if Java or Maven is missing, and
    /// [`ErrorKind::Retry`](crate::broker::ErrorKind::Retry) if the agent is not ready in time.
    pub fn start(port: u16) -> Result<Self> {
        FlumeAgent::start_with(port, "")
    }

    /// Like [`start`](FlumeAgent::start), with an encrypted connection that accepts any certificate.
    ///
    /// # Errors
    ///
    /// Like [`start`](FlumeAgent::start).
    pub fn start_encrypted(port: u16) -> Result<Self> {
        FlumeAgent::start_with(port, "a.sinks.k.ssl=true\na.sinks.k.trust-all-certs=true\n")
    }

    /// Like [`start`](FlumeAgent::start), with more lines of configuration. The sink is `a.sinks.k`.
    ///
    /// # Errors
    ///
    /// Like [`start`](FlumeAgent::start).
    pub fn start_with(port: u16, more: &str) -> Result<Self> {
        let home = cache_directory().join("flume").join(VERSION);
        let pom = include_str!("flume.xml").replace("@FLUME_VERSION@", VERSION);
        let jars = Jars::fetch(home, &format!("Flume {VERSION}"), &pom)?;
        let server = Server::new("the Flume agent")?;
        let input = SocketAddr::from(([127, 0, 0, 1], Ports::free()?.clients));
        let (at, listen) = (server.path().display(), input.port());
        let settings = format!(
            "a.sources=s\na.channels=c\na.sinks=k\n\
             a.sources.s.type=netcat\na.sources.s.bind=127.0.0.1\na.sources.s.port={listen}\na.sources.s.channels=c\n\
             a.sources.s.ack-every-event=false\n\
             a.channels.c.type=file\na.channels.c.checkpointDir={at}/checkpoint\na.channels.c.dataDirs={at}/data\n\
             a.sinks.k.type=avro\na.sinks.k.hostname=127.0.0.1\na.sinks.k.port={port}\na.sinks.k.channel=c\na.sinks.k.batch-size=50\n{more}"
        );
        let file = server.file(settings)?;
        let mut java = jars.java(128);
        java.args(["org.apache.flume.node.Application", "-n", "a", "--no-reload-conf", "-f"]).arg(&file);
        server.start(&java, || TcpStream::connect(input).is_ok())?;
        Ok(FlumeAgent { input, _server: server })
    }

    /// Returns the address for lines of text.
    pub fn input(&self) -> SocketAddr {
        self.input
    }
}
