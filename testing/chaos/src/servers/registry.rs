//! A real schema registry for tests: Apicurio, in memory. It ends with its owner.

use std::process::Command;

use super::{INSTALL_LIMIT, Server, curl};
use crate::broker::Result;
use crate::broker::config::Ports;
use crate::install::{cache_directory, finish_within, once};

const VERSION: &str = "2.3.1.Final";

/// A server with the API of Confluent's Schema Registry.
///
/// ```no_run
/// let registry = millpond_chaos::RegistryServer::start()?;
/// println!("{}/subjects", registry.url());
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct RegistryServer {
    url: String,
    _server: Server,
}

impl RegistryServer {
    /// Starts a server, and blocks until it answers. The first start on a machine downloads it from Maven Central (about 100 MB).
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`](crate::broker::ErrorKind::Install) if Java or Maven is missing, and
    /// [`ErrorKind::Retry`](crate::broker::ErrorKind::Retry) if the server is not ready in time.
    pub fn start() -> Result<Self> {
        let home = cache_directory().join("apicurio").join(VERSION);
        once(&home, "app", |partial| {
            let mut maven = Command::new("mvn");
            maven.current_dir(&home).args([
                "--batch-mode",
                "--quiet",
                "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:unpack",
            ]);
            maven.arg(format!("-Dartifact=io.apicurio:apicurio-registry-app:{VERSION}:tar.gz:all"));
            maven.args(["-Dmdep.overWriteReleases=true", &format!("-DoutputDirectory={}", partial.display())]);
            finish_within(INSTALL_LIMIT, "Maven (mvn), which fetches Apicurio Registry,", maven).map(drop)
        })?;
        let (server, port) = (Server::new("the schema registry")?, Ports::free()?.clients);
        let url = format!("http://127.0.0.1:{port}/apis/ccompat/v6");
        let mut java = Command::new("java");
        java.args(["-Xmx400m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dquarkus.http.host=127.0.0.1"]);
        java.args([&format!("-Dquarkus.http.port={port}"), "-jar"]);
        java.arg(home.join(format!("app/apicurio-registry-app-{VERSION}-runner.jar")));
        let listens = || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok();
        server.start(&java, || listens() && matches!(curl(&[], &format!("{url}/subjects")), Ok((200, _))))?;
        Ok(RegistryServer { url, _server: server })
    }

    /// Returns the URL for clients.
    pub fn url(&self) -> &str {
        &self.url
    }
}
