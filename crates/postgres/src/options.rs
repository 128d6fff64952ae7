//! The settings of a sink, and how sinks and sources connect.

use std::error::Error as _;
use std::path::PathBuf;
use std::time::Duration;

use millpond_connector::{Error, ErrorKind, Result};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, TargetSessionAttrs};

/// Maximum time of one attempt to connect to a host, unless the connection string has `connect_timeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which a silent connection is tested, unless the connection string has `keepalives_idle`. The client's own default
/// is two hours.
const KEEPALIVES_IDLE: Duration = Duration::from_secs(30);
const DEFAULT_KEEPALIVES_IDLE: Duration = Duration::from_secs(2 * 60 * 60);

#[derive(Clone)]
pub(crate) struct Options {
    /// The connection string. It may contain a password.
    pub(crate) connection: String,
    pub(crate) table: String,
    pub(crate) columns: Vec<String>,
    pub(crate) optional_columns: Vec<String>,
    pub(crate) upsert: Option<Vec<String>>,
    pub(crate) cursor_table: String,
    pub(crate) server_timeout: Duration,
    pub(crate) statement_timeout: Duration,
    pub(crate) root_certificate: Option<PathBuf>,
}

impl Options {
    pub(crate) fn new(connection: impl Into<String>, table: impl Into<String>) -> Self {
        Options {
            connection: connection.into(),
            table: table.into(),
            columns: Vec::new(),
            optional_columns: Vec::new(),
            upsert: None,
            cursor_table: "millpond_cursors".into(),
            server_timeout: Duration::from_secs(5 * 60),
            statement_timeout: Duration::from_secs(60),
            root_certificate: None,
        }
    }

    /// Returns the settings of a connection to a server that can write.
    pub(crate) fn config(&self, application: &str) -> Result<Config> {
        // The message of the parser can quote a part of the string, which may be the password.
        let invalid = |error: tokio_postgres::Error| {
            let reason = error.source().map(ToString::to_string).unwrap_or_default();
            let what = if reason.contains("unknown option") {
                "it has an option that the client does not know. Instead of `sslrootcert`, call root_certificate()"
            } else {
                "it is neither a URL (postgres://user@host/database) nor a list (host=localhost dbname=shop)"
            };
            Error::new(
                ErrorKind::Configuration,
                format!("the connection string of table {} is invalid: {what}", self.table),
            )
        };
        let mut config: Config = self.connection.parse().map_err(invalid)?;
        if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
            config.host("localhost");
        }
        if config.get_password().is_none()
            && let Ok(password) = std::env::var("PGPASSWORD")
        {
            config.password(password);
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        if config.get_keepalives_idle() == DEFAULT_KEEPALIVES_IDLE {
            config.keepalives_idle(KEEPALIVES_IDLE);
        }
        if config.get_application_name().is_none() {
            config.application_name(application);
        }
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        Ok(config)
    }
}

/// Returns the first setting in which two sinks on one database differ. They share a connection, so only the addresses of the
/// server may.
pub(crate) fn difference(ours: &Options, other: &Options) -> Result<Option<&'static str>> {
    let (one, two) = (ours.config("")?, other.config("")?);
    let settings = [
        ("the cursor table", ours.cursor_table == other.cursor_table),
        ("the user", one.get_user() == two.get_user()),
        ("the option `options`", one.get_options() == two.get_options()),
        ("sslmode", one.get_ssl_mode() == two.get_ssl_mode()),
        ("the root certificate", ours.root_certificate == other.root_certificate),
        ("the statement timeout", ours.statement_timeout == other.statement_timeout),
    ];
    Ok(settings.into_iter().find(|(_, is_same)| !is_same).map(|(name, _)| name))
}

/// Describes database and server, without secrets.
pub(crate) fn place(config: &Config) -> String {
    let hosts = config.get_hosts().iter().map(|host| match host {
        Host::Tcp(name) => name.clone(),
        #[cfg(unix)]
        Host::Unix(path) => path.display().to_string(),
    });
    let addresses = config.get_hostaddrs().iter().map(ToString::to_string);
    let hosts: Vec<String> = if config.get_hosts().is_empty() { addresses.collect() } else { hosts.collect() };
    let database = config.get_dbname().or(config.get_user()).unwrap_or("of the user");
    format!("database {database} at {}", hosts.join(","))
}
