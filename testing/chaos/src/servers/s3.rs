//! A real S3 server for tests: versitygw, which checks signatures and conditions. It ends with its owner.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::{INSTALL_LIMIT, Server, between, curl, done, found};
use crate::broker::config::Ports;
use crate::broker::{Error, ErrorKind, Result, unique_name};
use crate::install::{cache_directory, finish_within, go, once};

const VERSION: &str = "v1.8.0";
const USER: &str = "pond";
const SECRET: &str = "pondpond";

/// An S3 server without buckets. `curl` reads it.
///
/// ```no_run
/// use millpond_chaos::S3Server;
///
/// let server = S3Server::start()?;
/// let bucket = server.create_bucket()?;
/// for (name, value) in server.settings() {
///     println!("give this to the pipeline: {name}={value}");
/// }
/// for name in server.list(&bucket, "counts/")? {
///     println!("{name}: {}", server.get(&format!("{bucket}/{name}"))?.unwrap_or_default());
/// }
/// server.kill();
/// server.restart()?;
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct S3Server {
    server: Server,
    program: PathBuf,
    port: u16,
}

impl S3Server {
    /// Starts a server, and blocks until it answers. The first start on a machine builds it with Go.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`] if Go is missing or too old, and
    /// [`ErrorKind::Retry`] if the server is not ready in time.
    pub fn start() -> Result<Self> {
        let server = Server::new("the S3 server")?;
        let cannot = |error: std::io::Error| Error::new(ErrorKind::Failed, "cannot create a directory").because(error);
        std::fs::create_dir(server.path().join("buckets")).map_err(cannot)?;
        let server = S3Server { server, program: program()?, port: Ports::free()?.clients };
        server.restart()?;
        Ok(server)
    }

    /// Returns a server that all tests of this process share.
    ///
    /// # Panics
    ///
    /// If it cannot be started.
    pub fn shared() -> &'static S3Server {
        static SHARED: OnceLock<S3Server> = OnceLock::new();
        SHARED.get_or_init(|| S3Server::start().expect("an S3 server"))
    }

    fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Returns the directory whose subdirectories are the buckets. Objects are files in them.
    pub fn directory(&self) -> PathBuf {
        self.server.path().join("buckets")
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the client's settings: endpoint, region and credentials.
    pub fn settings(&self) -> [(&'static str, String); 5] {
        [
            ("aws_endpoint", self.endpoint()),
            ("aws_allow_http", "true".into()),
            ("aws_region", "us-east-1".into()),
            ("aws_access_key_id", USER.into()),
            ("aws_secret_access_key", SECRET.into()),
        ]
    }

    /// Kills the server with `SIGKILL`. Does nothing if it is not running.
    pub fn kill(&self) {
        self.server.kill();
    }

    /// Starts the server again with the same buckets. Kills it first if it is running.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Retry`] if it is not ready in time, and
    /// [`ErrorKind::Failed`] if it exits.
    pub fn restart(&self) -> Result<()> {
        let mut command = Command::new("env");
        command.args([&format!("ROOT_ACCESS_KEY={USER}"), &format!("ROOT_SECRET_KEY={SECRET}")]).arg(&self.program);
        command.args(["--port", &format!("127.0.0.1:{}", self.port), "--quiet", "posix"]).arg(self.directory());
        self.server.start(&command, || self.request(&[], "").is_ok())
    }

    /// Creates a bucket with a unique name and returns the name.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn create_bucket(&self) -> Result<String> {
        let name = unique_name("bucket").to_lowercase();
        done(&name, self.request(&["--request", "PUT"], &name)?)?;
        Ok(name)
    }

    /// Returns an object as text; `None` if it does not exist. `path` begins with the bucket.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn get(&self, path: &str) -> Result<Option<String>> {
        found(path, self.request(&[], path)?)
    }

    /// Writes an object.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn put(&self, path: &str, content: impl AsRef<[u8]>) -> Result<()> {
        let file = self.server.file(content)?;
        done(path, self.request(&["--upload-file", &file.display().to_string()], path)?).map(drop)
    }

    /// Returns the names of the objects below a prefix, sorted, without the bucket.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn list(&self, bucket: &str, prefix: &str) -> Result<Vec<String>> {
        let (mut names, mut after) = (Vec::new(), String::new());
        loop {
            let query = format!("{bucket}?list-type=2&prefix={}&start-after={}", encoded(prefix), encoded(&after));
            let text = done(bucket, self.request(&[], &query)?)?;
            names.extend(between(&text, "<Key>", "</Key>"));
            if !text.contains("<IsTruncated>true") {
                return Ok(names);
            }
            after = names.last().cloned().unwrap_or_default();
        }
    }

    fn request(&self, arguments: &[&str], path: &str) -> Result<(u16, String)> {
        let user = format!("{USER}:{SECRET}");
        let signed = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"];
        curl(&[&signed[..], &["--user", &user], arguments].concat(), &format!("{}/{path}", self.endpoint()))
    }
}

/// Encodes a name for a query. It has letters, digits and hyphens besides.
fn encoded(name: &str) -> String {
    name.replace('%', "%25").replace('/', "%2F").replace(' ', "%20")
}

/// Returns the program, building it if it is missing.
fn program() -> Result<PathBuf> {
    let home = cache_directory().join("versitygw").join(VERSION);
    once(&home, "versitygw", |partial: &Path| {
        let mut go = go("install");
        go.env("GOBIN", partial).arg(format!("github.com/versity/versitygw/cmd/versitygw@{VERSION}"));
        finish_within(INSTALL_LIMIT, "Go (go), 1.25 or newer", go).map(drop)
    })?;
    Ok(home.join("versitygw/versitygw"))
}
