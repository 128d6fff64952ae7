//! A real PostgreSQL server for tests, from the packages of this machine or from conda-forge. It can be killed and restarted,
//! and ends with its owner.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::{INSTALL_LIMIT, LIMIT, Server, finish};
use crate::broker::config::Ports;
use crate::broker::process::wait_until;
use crate::broker::{Error, ErrorKind, Result, unique_name};
use crate::install::{cache_directory, finish_within, once};

/// Environment variable with the major version of all servers for which the test names none.
const VERSION_VARIABLE: &str = "MILLPOND_POSTGRES_VERSION";
/// Maximum number of attempts with new ports, in case another program takes one.
const START_TRIES: u32 = 5;
/// The server refuses to run as root. Debian's package creates this user.
const USER: &str = "postgres";
/// Small, because a test machine runs other servers beside it.
const SETTINGS: &[&str] = &["listen_addresses=127.0.0.1", "shared_buffers=32MB", "max_connections=50"];

/// A PostgreSQL server with an empty data directory.
///
/// Databases are read with `psql`, PostgreSQL's own client.
///
/// ```no_run
/// use millpond_chaos::PostgresServer;
///
/// let server = PostgresServer::start(&["max_connections=10"])?;
/// let shop = server.create_database()?;
/// server.query(&shop, "CREATE TABLE counts (word text PRIMARY KEY, total bigint)")?;
/// println!("give this to the pipeline: {}", server.connection(&shop));
///
/// server.kill(); // as in a crash
/// server.restart()?;
/// assert_eq!(server.query(&shop, "SELECT count(*) FROM counts")?, "0\n");
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct PostgresServer {
    server: Server,
    programs: PathBuf,
    port: u16,
    settings: Vec<String>,
}

impl PostgresServer {
    /// Starts a server with these settings (`name=value`), and blocks until it answers.
    ///
    /// It is the newest server of this machine. If `MILLPOND_POSTGRES_VERSION` is set, for example to `18`, this is the same as
    /// [`start_version`](PostgresServer::start_version).
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`] if PostgreSQL is missing. [`ErrorKind::Retry`] if the server is not ready in time.
    /// [`ErrorKind::Failed`] if it exits. The message contains the last lines of its log.
    pub fn start(settings: &[&str]) -> Result<Self> {
        PostgresServer::start_empty(chosen_version()?, settings)
    }

    /// Starts a server of this major version. The first call on a machine installs it from conda-forge into the user's cache,
    /// which for root is `/var/cache/millpond`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`] if `micromamba` is missing. Otherwise like [`start`](PostgresServer::start).
    pub fn start_version(major: u32, settings: &[&str]) -> Result<Self> {
        PostgresServer::start_empty(Some(major), settings)
    }

    fn start_empty(version: Option<u32>, settings: &[&str]) -> Result<Self> {
        PostgresServer::start_with(version, settings, |server| {
            let mut initdb = server.command("initdb");
            initdb.args([
                "-U",
                USER,
                "--auth=trust",
                "--no-sync",
                "--no-instructions",
                "-E",
                "UTF8",
                "--locale=C",
                "-D",
            ]);
            initdb.arg(server.data());
            finish("initdb", initdb).map(drop)
        })
    }

    /// Starts a replica of the server at this port, which may be that of a proxy.
    ///
    /// # Errors
    ///
    /// Like [`start`](PostgresServer::start).
    pub fn replica_of(port: u16) -> Result<Self> {
        PostgresServer::start_with(chosen_version()?, &[], |server| {
            let mut copy = server.command("pg_basebackup");
            copy.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-U", USER, "-R", "-c", "fast", "-D"])
                .arg(server.data());
            finish("pg_basebackup", copy).map(drop)
        })
    }

    /// Starts a server. `fill` makes its data directory.
    fn start_with(
        version: Option<u32>,
        settings: &[&str],
        fill: impl Fn(&PostgresServer) -> Result<()>,
    ) -> Result<Self> {
        let programs = version.map_or_else(programs, install)?;
        let mut tries = 1;
        loop {
            let server = PostgresServer::prepare(programs.clone(), settings)?;
            fill(&server)?;
            match server.restart() {
                Err(_) if tries < START_TRIES && server.server.log().contains("could not bind") => tries += 1,
                outcome => return outcome.map(|()| server),
            }
        }
    }

    /// Returns a server that all tests of this process share.
    ///
    /// # Panics
    ///
    /// If it cannot be started.
    pub fn shared() -> &'static PostgresServer {
        static SHARED: OnceLock<PostgresServer> = OnceLock::new();
        SHARED.get_or_init(|| PostgresServer::start(&[]).expect("PostgreSQL"))
    }

    fn prepare(programs: PathBuf, settings: &[&str]) -> Result<Self> {
        let server = Server::new("PostgreSQL")?;
        if is_root() {
            let mut chown = Command::new("chown");
            chown.arg(format!("{USER}:")).arg(server.path());
            finish("chown", chown)?;
        }
        let settings = SETTINGS.iter().chain(settings).map(|setting| (*setting).to_owned()).collect();
        let port = Ports::free()?.clients;
        Ok(PostgresServer { server, programs, port, settings })
    }

    /// Returns the directory of the server, for certificates and the like. The server's user owns it.
    pub fn directory(&self) -> &Path {
        self.server.path()
    }

    fn data(&self) -> PathBuf {
        self.server.path().join("data")
    }

    /// Returns a command that runs a program of the server as its user.
    fn command(&self, program: &str) -> Command {
        let program = self.programs.join(program);
        let mut command = match is_root() {
            true => {
                let mut command = Command::new("setpriv");
                command.args(["--reuid", USER, "--regid", USER, "--clear-groups"]).arg(program);
                command
            }
            false => Command::new(program),
        };
        command.current_dir("/");
        command
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the connection string of a database.
    pub fn connection(&self, database: &str) -> String {
        format!("host=127.0.0.1 port={} user={USER} dbname={database}", self.port)
    }

    /// Kills the server with `SIGKILL`. Does nothing if it is not running.
    pub fn kill(&self) {
        self.server.kill();
    }

    /// Starts the server again with the same data. Kills it first if it is running.
    ///
    /// # Errors
    ///
    /// Like [`start`](PostgresServer::start).
    pub fn restart(&self) -> Result<()> {
        self.kill();
        let mut command = self.command("postgres");
        command.arg("-D").arg(self.data()).args(["-p", &self.port.to_string(), "-k"]).arg(self.server.path());
        command.args(self.settings.iter().flat_map(|setting| ["-c", setting]));
        let ready = wait_until(LIMIT, || {
            // After a kill, the first attempts fail until the old server's own processes are gone.
            if self.server.has_ended()? {
                if self.server.log().contains("could not bind") {
                    return Err(self.server.error(ErrorKind::Failed, "found its port taken"));
                }
                self.server.launch(&command)?;
            }
            Ok(self.query("postgres", "SELECT 1").is_ok())
        })?;
        if ready { Ok(()) } else { Err(self.server.error(ErrorKind::Retry, "does not answer")) }
    }

    /// Creates a database with a unique name and returns the name.
    ///
    /// # Errors
    ///
    /// Like [`query`](PostgresServer::query).
    pub fn create_database(&self) -> Result<String> {
        let name = unique_name("database").replace('-', "_");
        self.query("postgres", &format!("CREATE DATABASE {name}"))?;
        Ok(name)
    }

    /// Runs SQL with `psql` and returns the rows, with tabs between the columns.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the message of the server.
    pub fn query(&self, database: &str, sql: &str) -> Result<String> {
        let mut psql = Command::new(self.programs.join("psql"));
        psql.args(["-X", "-q", "-A", "-t", "-F", "\t", "-v", "ON_ERROR_STOP=1", "-c", sql, "-d"]);
        psql.arg(self.connection(database));
        Ok(finish("psql", psql)?.stdout)
    }
}

fn is_root() -> bool {
    rustix::process::getuid().is_root()
}

fn chosen_version() -> Result<Option<u32>> {
    let Some(text) = std::env::var_os(VERSION_VARIABLE).filter(|text| !text.is_empty()) else { return Ok(None) };
    let what = format!("{VERSION_VARIABLE} is {text:?}. Set it to a major version, such as 18");
    text.to_string_lossy().parse().map(Some).map_err(|_| Error::new(ErrorKind::Install, what))
}

/// Returns the programs of a major version, downloading them if they are missing.
fn install(major: u32) -> Result<PathBuf> {
    // The server's user cannot read root's home, and the programs work only at the path that is written into them.
    let cache = if is_root() { PathBuf::from("/var/cache/millpond") } else { cache_directory() };
    let home = cache.join("postgresql").join(major.to_string());
    once(&home, "server", |partial| {
        let mut micromamba = Command::new("micromamba");
        micromamba.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
        micromamba.arg("--relocate-prefix").arg(home.join("server")).arg("--prefix").arg(partial);
        micromamba.arg(format!("postgresql={major}"));
        finish_within(INSTALL_LIMIT, "micromamba", micromamba).map(drop).map_err(|error| match error.kind() {
            ErrorKind::Install => Error::new(
                ErrorKind::Install,
                format!(
                    "micromamba is missing, and a test needs it to install PostgreSQL {major} from conda-forge. Install it as \
                     the manual of Mamba describes, and add it to PATH"
                ),
            ),
            _ => error,
        })
    })?;
    Ok(home.join("server/bin"))
}

/// Returns the directory of the newest server. Debian keeps it out of the path.
fn programs() -> Result<PathBuf> {
    let versions =
        fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|entry| entry.path().join("bin"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut found: Vec<PathBuf> = versions.chain(std::env::split_paths(&path)).collect();
    found.retain(|directory| ["initdb", "psql"].iter().all(|program| directory.join(program).is_file()));
    found.sort();
    let missing = || Error::new(ErrorKind::Install, "PostgreSQL is missing: apt-get install postgresql");
    found.pop().ok_or_else(missing)
}
