//! A real HDFS for tests: a name node and a data node in one JVM. It ends with its owner.

use std::fs;
use std::process::Command;
use std::sync::OnceLock;

use super::{Server, between, curl, finish, found};
use crate::broker::config::Ports;
use crate::broker::{Error, ErrorKind, Result};
use crate::install::{Jars, cache_directory};

const VERSION: &str = "3.5.0";

/// An HDFS without files. Hadoop's own shell reads it.
///
/// ```no_run
/// use millpond_chaos::HdfsCluster;
///
/// let cluster = HdfsCluster::start()?;
/// println!("give this to the pipeline: {}/counts", cluster.url());
/// println!("{:?}", cluster.list("/counts")?);
/// println!("{}", cluster.shell(&["-cat", "/counts/*.txt"])?);
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct HdfsCluster {
    server: Server,
    jars: Jars,
    port: u16,
    web_port: u16,
}

impl HdfsCluster {
    /// Starts the cluster, and blocks until it serves. The first start on a machine downloads Hadoop from Maven Central (about
    /// 100 MB).
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`] if Java or Maven is missing. [`ErrorKind::Retry`] if the download fails or the cluster is not
    /// ready in time. [`ErrorKind::Failed`] if it exits.
    pub fn start() -> Result<Self> {
        let home = cache_directory().join("hadoop").join(VERSION);
        let pom = include_str!("hadoop.xml").replace("@HADOOP_VERSION@", VERSION);
        let jars = Jars::fetch(home, &format!("Hadoop {VERSION}"), &pom)?;
        let cannot = |error: std::io::Error| Error::new(ErrorKind::Failed, "cannot start HDFS").because(error);
        // The shell does not start without it.
        fs::write(jars.home().join("core-site.xml"), "<configuration/>").map_err(cannot)?;
        let (server, ports) = (Server::new("HDFS")?, Ports::free()?);
        let up = server.path().join("up.json");
        let mut java = jars.java(256);
        java.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
        java.arg(format!("-Dtest.build.data={}", server.path().join("data").display()));
        java.args([
            "org.apache.hadoop.test.MiniDFSClusterManager",
            "-format",
            "-datanodes",
            "1",
            "-D",
            "dfs.replication=1",
        ]);
        java.args(["-nnport", &ports.clients.to_string(), "-httpport", &ports.controller.to_string(), "-writeDetails"]);
        java.arg(&up);
        // The port answers earlier.
        server.start(&java, || up.is_file())?;
        Ok(HdfsCluster { server, jars, port: ports.clients, web_port: ports.controller })
    }

    /// Returns a cluster that all tests of this process share.
    ///
    /// # Panics
    ///
    /// If it cannot be started.
    pub fn shared() -> &'static HdfsCluster {
        static SHARED: OnceLock<HdfsCluster> = OnceLock::new();
        SHARED.get_or_init(|| HdfsCluster::start().expect("HDFS"))
    }

    /// Returns the port of the name node on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the URL of the root directory, without a slash at the end.
    pub fn url(&self) -> String {
        format!("hdfs://127.0.0.1:{}", self.port)
    }

    /// Returns the names of the files in a directory, over WebHDFS. Empty if it does not exist.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] if there is no answer.
    pub fn list(&self, directory: &str) -> Result<Vec<String>> {
        let Some(text) = self.web(directory, "LISTSTATUS")? else { return Ok(Vec::new()) };
        Ok(between(&text, "\"pathSuffix\":\"", "\""))
    }

    /// Returns a file as text, over WebHDFS; `None` if it does not exist. Much faster than the [`shell`](Self::shell), which
    /// starts a JVM.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] if there is no answer.
    pub fn get(&self, path: &str) -> Result<Option<String>> {
        self.web(path, "OPEN")
    }

    fn web(&self, path: &str, operation: &str) -> Result<Option<String>> {
        let url = format!("http://127.0.0.1:{}/webhdfs/v1{path}?op={operation}", self.web_port);
        found(path, curl(&["--location"], &url)?)
    }

    /// Runs a command of Hadoop's file system shell and returns what it printed.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the message of the command.
    pub fn shell(&self, arguments: &[&str]) -> Result<String> {
        let mut java: Command = self.jars.java(128);
        java.args([
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
            "org.apache.hadoop.fs.FsShell",
            "-fs",
            &self.url(),
        ]);
        java.args(arguments).current_dir(self.server.path());
        Ok(finish("Hadoop's shell", java)?.stdout)
    }
}
