//! Google Cloud Storage for tests: fake-gcs-server, with the uploads that clients over the XML API use (`gcs/main.go`).

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::{INSTALL_LIMIT, Server, between, curl, done, found};
use crate::broker::config::Ports;
use crate::broker::{Error, ErrorKind, Result, unique_name};
use crate::install::{cache_directory, finish_within, go, once};

const VERSION: &str = "v1.56.1";

/// A storage without buckets. `curl` reads it.
///
/// ```no_run
/// use millpond_chaos::GcsServer;
///
/// let server = GcsServer::start()?;
/// let bucket = server.create_bucket()?;
/// for (name, value) in server.settings() {
///     println!("give this to the pipeline: {name}={value}");
/// }
/// server.put(&format!("{bucket}/orders/1.txt"), "one\n")?;
/// println!("{:?}", server.list(&bucket, "orders/")?);
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct GcsServer {
    _server: Server,
    endpoint: String,
}

impl GcsServer {
    /// Starts a server, and blocks until it answers. The first start on a machine builds it with Go.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`] if Go is missing or too old. [`ErrorKind::Retry`] if the server is not ready in time.
    pub fn start() -> Result<Self> {
        let server = Server::new("the server for Google Cloud Storage")?;
        let address = format!("127.0.0.1:{}", Ports::free()?.clients);
        let endpoint = format!("http://{address}");
        let mut command = Command::new(program()?);
        command.arg(address);
        server.start(&command, || curl(&[], &endpoint).is_ok())?;
        Ok(GcsServer { _server: server, endpoint })
    }

    /// Returns the client's settings: an endpoint, and a token that it does not check.
    pub fn settings(&self) -> [(&'static str, String); 2] {
        [("google_base_url", self.endpoint.clone()), ("google_bearer_token", "any".into())]
    }

    /// Creates a bucket with a unique name and returns the name.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn create_bucket(&self) -> Result<String> {
        let name = unique_name("bucket").to_lowercase();
        let body = format!("{{\"name\":\"{name}\"}}");
        let arguments = ["--header", "content-type: application/json", "--data-binary", &body];
        done(&name, curl(&arguments, &format!("{}/storage/v1/b?project=test", self.endpoint))?)?;
        Ok(name)
    }

    /// Returns an object as text; `None` if it does not exist. `path` begins with the bucket.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn get(&self, path: &str) -> Result<Option<String>> {
        found(path, curl(&[], &format!("{}/{path}", self.endpoint))?)
    }

    /// Writes an object.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn put(&self, path: &str, text: &str) -> Result<()> {
        done(path, curl(&["--request", "PUT", "--data-binary", text], &format!("{}/{path}", self.endpoint))?).map(drop)
    }

    /// Returns the names of the objects below a prefix, sorted, without the bucket. At most 1,000.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn list(&self, bucket: &str, prefix: &str) -> Result<Vec<String>> {
        let listing = curl(&[], &format!("{}/{bucket}?list-type=2&prefix={prefix}", self.endpoint))?;
        Ok(between(&done(bucket, listing)?, "<Key>", "</Key>"))
    }
}

/// Returns the program, building it if it is missing.
fn program() -> Result<PathBuf> {
    let home = cache_directory().join("fake-gcs-server").join(VERSION);
    once(&home, "server", |partial| {
        let module = format!("module gcs\n\ngo 1.25\n\nrequire github.com/fsouza/fake-gcs-server {VERSION}\n");
        let cannot = |error: std::io::Error| Error::new(ErrorKind::Failed, "cannot write a program").because(error);
        fs::create_dir(partial).map_err(cannot)?;
        fs::write(partial.join("go.mod"), module).map_err(cannot)?;
        fs::write(partial.join("main.go"), include_str!("gcs/main.go")).map_err(cannot)?;
        let mut go = go("build");
        go.env("GOFLAGS", "-mod=mod").current_dir(partial).args(["-o", "server", "."]);
        finish_within(INSTALL_LIMIT, "Go (go), 1.25 or newer", go).map(drop)
    })?;
    Ok(home.join("server/server"))
}
