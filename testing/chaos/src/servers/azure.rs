//! Azure's blob storage for tests: Azurite, Microsoft's own emulator.

use std::process::Command;

use super::{Server, between, curl, done, found, npm_package};
use crate::broker::config::Ports;
use crate::broker::{Result, unique_name};

const VERSION: &str = "3.35.0";
/// The account and its key are the same in every Azurite, and are documented.
const ACCOUNT: &str = "devstoreaccount1";
const KEY: &str = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";
/// Permits everything until 2099. Signed with that key, because `curl` cannot sign.
const PERMISSION: &str = "sv=2021-08-06&ss=b&srt=sco&sp=rwdlac&se=2099-01-01T00%3A00%3A00Z&spr=https%2Chttp\
                          &sig=kV1%2FDJNn7340SUtIltqF6L9gEwifTOYTqBxfQeMSrhM%3D";

/// A storage account without containers. `curl` reads it.
///
/// ```no_run
/// use millpond_chaos::AzureServer;
///
/// let server = AzureServer::start()?;
/// let container = server.create_container()?;
/// for (name, value) in server.settings() {
///     println!("give this to the pipeline: {name}={value}");
/// }
/// server.put(&format!("{container}/orders/1.txt"), "one\n")?;
/// println!("{:?}", server.list(&container, "orders/")?);
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct AzureServer {
    _server: Server,
    endpoint: String,
}

impl AzureServer {
    /// Starts a server, and blocks until it answers. The first start on a machine installs it with npm.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`](crate::broker::ErrorKind::Install) if Node.js or npm is missing, and
    /// [`ErrorKind::Retry`](crate::broker::ErrorKind::Retry) if the server is not ready in time.
    pub fn start() -> Result<Self> {
        let server = Server::new("Azurite")?;
        let port = Ports::free()?.clients.to_string();
        let mut node = Command::new("node");
        node.arg(npm_package("azurite", VERSION)?.join("dist/src/blob/main.js"));
        node.args(["--blobPort", &port, "--silent", "--skipApiVersionCheck", "--disableTelemetry", "--location"]);
        node.arg(server.path());
        let endpoint = format!("http://127.0.0.1:{port}/{ACCOUNT}");
        server.start(&node, || curl(&[], &endpoint).is_ok())?;
        Ok(AzureServer { _server: server, endpoint })
    }

    /// Returns the client's settings: endpoint, account and key.
    pub fn settings(&self) -> [(&'static str, String); 4] {
        [
            ("azure_storage_endpoint", self.endpoint.clone()),
            ("azure_allow_http", "true".into()),
            ("azure_storage_account_name", ACCOUNT.into()),
            ("azure_storage_account_key", KEY.into()),
        ]
    }

    fn request(&self, arguments: &[&str], path: &str, query: &str) -> Result<(u16, String)> {
        curl(arguments, &format!("{}/{path}?{query}{PERMISSION}", self.endpoint))
    }

    /// Creates a container with a unique name and returns the name.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`](crate::broker::ErrorKind::Failed) with the answer of the server.
    pub fn create_container(&self) -> Result<String> {
        let name = unique_name("container").to_lowercase();
        done(
            &name,
            self.request(&["--request", "PUT", "--header", "content-length: 0"], &name, "restype=container&")?,
        )?;
        Ok(name)
    }

    /// Returns a blob as text; `None` if it does not exist. `path` begins with the container.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`](crate::broker::ErrorKind::Failed) with the answer of the server.
    pub fn get(&self, path: &str) -> Result<Option<String>> {
        found(path, self.request(&[], path, "")?)
    }

    /// Writes a blob.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`](crate::broker::ErrorKind::Failed) with the answer of the server.
    pub fn put(&self, path: &str, text: &str) -> Result<()> {
        let arguments = ["--request", "PUT", "--header", "x-ms-blob-type: BlockBlob", "--data-binary", text];
        done(path, self.request(&arguments, path, "")?).map(drop)
    }

    /// Returns the names of the blobs below a prefix, sorted, without the container. At most 5,000.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`](crate::broker::ErrorKind::Failed) with the answer of the server.
    pub fn list(&self, container: &str, prefix: &str) -> Result<Vec<String>> {
        let query = format!("restype=container&comp=list&prefix={prefix}&");
        Ok(between(&done(container, self.request(&[], container, &query)?)?, "<Name>", "</Name>"))
    }
}
