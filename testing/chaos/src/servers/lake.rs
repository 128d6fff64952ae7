//! Other programs' views of Delta and Iceberg tables, and a REST catalog.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::OnceLock;

use super::{INSTALL_LIMIT, LIMIT, Server, curl, done};
use crate::broker::config::Ports;
use crate::broker::{Error, ErrorKind, Result};
use crate::install::{Jars, cache_directory, finish_within, once};

/// Raise it when `PACKAGES` or `lake.xml` change.
const EDITION: &str = "2";
const PACKAGES: [&str; 5] =
    ["deltalake==1.7.0", "duckdb==1.5.5", "duckdb-extension-delta==1.5.5", "pyarrow==27.0.0", "pyiceberg==0.12.0"];

fn jars() -> Result<Jars> {
    Jars::fetch(cache_directory().join("lake-java").join(EDITION), "Delta and Iceberg", include_str!("lake.xml"))
}

/// Runs programs that read and change tables, with the libraries that your readers use.
///
/// The first use on a machine downloads them from PyPI (about 180 MB) and from Maven Central (about 100 MB).
///
/// ```no_run
/// let count = "import deltalake; print(deltalake.DeltaTable('orders').to_pyarrow_table().num_rows)";
/// assert_eq!(millpond_chaos::TableReaders::shared().python(count)?, "3\n");
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct TableReaders {
    server: Server,
}

impl TableReaders {
    /// Returns the readers of this process.
    ///
    /// # Panics
    /// If Python or its packages cannot be installed or started.
    pub fn shared() -> &'static TableReaders {
        static SHARED: OnceLock<TableReaders> = OnceLock::new();
        SHARED.get_or_init(|| TableReaders::start().expect("readers of tables"))
    }

    fn start() -> Result<Self> {
        let home = cache_directory().join("lake-python").join(EDITION);
        once(&home, "python", |partial| {
            let mut pip = Command::new("pip3");
            pip.args([
                "install",
                "--quiet",
                "--disable-pip-version-check",
                "--root-user-action=ignore",
                "--no-compile",
            ]);
            pip.arg("--target").arg(partial).args(PACKAGES);
            finish_within(INSTALL_LIMIT, "pip (pip3)", pip).map(drop)
        })?;
        let readers = TableReaders { server: Server::new("Python")? };
        // Other users must not reach a socket that runs code.
        fs::set_permissions(readers.server.path(), fs::Permissions::from_mode(0o700))
            .map_err(|error| Error::new(ErrorKind::Failed, "cannot protect a directory").because(error))?;
        let mut python = Command::new("env");
        python.arg(format!("PYTHONPATH={}", home.join("python").display()));
        // Without the packages of the machine, which may not match.
        python.args(["python3", "-S", "-c", include_str!("lake.py"), &readers.socket()]);
        readers.server.start(&python, || readers.python("pass").is_ok())?;
        Ok(readers)
    }

    fn socket(&self) -> String {
        self.server.path().join("socket").display().to_string()
    }

    /// Runs Python code, and returns what it prints. It can import `deltalake`, `duckdb`, `duckdb_extension_delta`, `pyarrow` and
    /// `pyiceberg`. Calls run one after the other.
    ///
    /// # Errors
    /// [`ErrorKind::Failed`] with the exception.
    pub fn python(&self, code: &str) -> Result<String> {
        let (file, limit) = (format!("@{}", self.server.file(code)?.display()), LIMIT.as_secs().to_string());
        let arguments = ["--unix-socket", &self.socket(), "--max-time", &limit, "--data-binary", &file];
        done("Python", curl(&arguments, "http://localhost/")?)
    }

    /// Runs a Java source file with Delta's kernel and Iceberg's core library, and returns what it prints.
    ///
    /// ```no_run
    /// let source = std::fs::read_to_string("Count.java").unwrap();
    /// assert_eq!(millpond_chaos::TableReaders::shared().java(&source, &["orders"]).unwrap(), "3\n");
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::Install`] if Java or Maven is missing, and [`ErrorKind::Failed`] with the exception.
    pub fn java(&self, source: &str, arguments: &[&str]) -> Result<String> {
        let mut java = jars()?.java(512);
        java.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-Dfile.encoding=UTF-8", "--source", "17"]);
        java.arg(self.server.file(source)?).args(arguments);
        Ok(finish_within(INSTALL_LIMIT, "Java (java)", java)?.stdout)
    }
}

/// The REST catalog of Apache Iceberg's own tests. It keeps its tables' metadata in memory, and listens on all interfaces.
///
/// ```no_run
/// let url = millpond_chaos::IcebergCatalog::shared().url();
/// ```
#[derive(Debug)]
pub struct IcebergCatalog {
    server: Server,
    port: u16,
}

impl IcebergCatalog {
    /// Returns the catalog of this process. New tables are in a temporary directory, unless they name a location.
    ///
    /// # Panics
    /// If it cannot be installed or started.
    pub fn shared() -> &'static IcebergCatalog {
        static SHARED: OnceLock<IcebergCatalog> = OnceLock::new();
        SHARED.get_or_init(|| IcebergCatalog::start().expect("an Iceberg catalog"))
    }

    fn start() -> Result<Self> {
        let java = jars()?.java(768);
        let catalog = IcebergCatalog { server: Server::new("the Iceberg catalog")?, port: Ports::free()?.clients };
        let mut command = Command::new("env");
        command.arg(format!("CATALOG_REST_PORT={}", catalog.port));
        command.arg(format!("CATALOG_WAREHOUSE=file://{}/tables", catalog.server.path().display()));
        command.arg("CATALOG_CATALOG__IMPL=org.apache.iceberg.inmemory.InMemoryCatalog");
        command.arg(java.get_program()).args(java.get_args());
        command.args(["-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "org.apache.iceberg.rest.RESTCatalogServer"]);
        catalog.server.start(&command, || curl(&[], &format!("{}/v1/config", catalog.url())).is_ok())?;
        Ok(catalog)
    }

    /// Returns its port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns its URL, without `/v1`.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }
}
