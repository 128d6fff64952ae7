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
        if has_stray_at(&self.connection, &config) {
            return Err(Error::configuration(format!(
                "the connection string of table {} is invalid: in a URL, write an `@` of the password as %40",
                self.table
            )));
        }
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

/// Returns whether the parser has ended the login of a URL at an `@` of the password. The rest of the password would be printed, and
/// looked up as a host.
fn has_stray_at(connection: &str, config: &Config) -> bool {
    let Some(url) = ["postgres://", "postgresql://"].iter().find_map(|scheme| connection.strip_prefix(scheme)) else {
        return false;
    };
    let Some((login, rest)) = url.split_once('@') else { return false };
    let is_in_host = |host: &Host| matches!(host, Host::Tcp(name) if name.contains('@'));
    // The name of a database may have an `@`, but no port or path after it.
    let has_second_address =
        rest.split('?').next().and_then(|rest| rest.split_once('@')).is_some_and(|(_, end)| end.contains([':', '/']));
    config.get_hosts().iter().any(is_in_host)
        || has_second_address
        || login.contains('?') && login.contains("password=")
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
    if config.get_dbname().is_some_and(|name| name.contains('@')) {
        return "a database with `@` in its name (in a password, write it as %40)".into();
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_password_is_taken_for_the_host() {
        let place = |url: &str| {
            Options::new(url, "t").config("").map(|config| place(&config)).map_err(|error| error.to_string())
        };
        for url in [
            "postgres://u:p@sesame@db/shop",
            "postgresql://u:p@sesame@db",
            "postgres://u:p@sesame/x@db/shop",
            "postgres://db/shop?password=p@sesame",
        ] {
            let error = place(url).unwrap_err();
            assert!(error.contains("%40") && !error.contains("sesame"), "{error}");
        }
        assert!(!place("postgres://u:p@sesame/x@db").unwrap().contains("sesame"));
        for url in [
            "postgres://u:p%40sesame@db/shop",
            "postgres://u@db/shop?password=p@s/e",
            "host=db dbname=shop password=p@s@e/",
        ] {
            assert_eq!(place(url).unwrap(), "database shop at db");
        }
    }
}
