//! The settings of a sink, and how sinks and sources connect.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::sink::GivenUp;
use millpond_connector::source::{Origin, OriginTable};
use millpond_connector::{Error, Inherited, Result};
use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};

use crate::connection::Connection;

#[derive(Clone)]
pub(crate) struct Options {
    /// The connection string. It may contain a password.
    pub(crate) connection: String,
    pub(crate) table: String,
    pub(crate) columns: Vec<String>,
    pub(crate) optional_columns: Vec<String>,
    pub(crate) upsert: Option<Vec<String>>,
    /// An upsert keeps the values of the columns that a record lacks.
    pub(crate) patches: bool,
    /// The records are the keys and rows of a table.
    pub(crate) is_mirror: bool,
    /// A mirror accepts other rows.
    pub(crate) is_shared: bool,
    /// The table in a database that a mirror copies.
    pub(crate) origin: Option<OriginTable>,
    /// Set if the sink mirrors all tables of a database. `table` is a schema then.
    pub(crate) all_of: Option<Arc<dyn Origin>>,
    pub(crate) cursor_table: String,
    pub(crate) server_timeout: Duration,
    pub(crate) has_time_limit: bool,
    pub(crate) given_up: Arc<GivenUp>,
    pub(crate) inherited: Arc<Inherited>,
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
            patches: false,
            is_mirror: false,
            is_shared: false,
            origin: None,
            all_of: None,
            cursor_table: "millpond_cursors".into(),
            server_timeout: Duration::from_secs(5 * 60),
            has_time_limit: false,
            given_up: Arc::default(),
            inherited: Arc::default(),
            statement_timeout: Duration::from_secs(60),
            root_certificate: None,
        }
    }

    /// Returns the settings of a connection to a server that can write.
    pub(crate) fn resolve(&self, application: &str) -> Result<Connection> {
        let variable = |name: &str| std::env::var(name).ok();
        Connection::resolve(&self.connection, self.root_certificate.as_deref(), application, &variable).map_err(|why| {
            Error::configuration(format!("the connection string of table {} is invalid: {why}", self.table))
        })
    }
}

/// Returns the first setting in which two sinks on one database differ. They share a connection, so only the addresses of the
/// server may.
pub(crate) fn difference(ours: &Options, other: &Options) -> Result<Option<&'static str>> {
    let (Connection { config: one, tls }, Connection { config: two, tls: other_tls }) =
        (ours.resolve("")?, other.resolve("")?);
    // A socket ignores the options of TLS. It can share a transaction with a connection that does not insist on them.
    let (is_required, is_other_required) =
        (one.get_ssl_mode() == SslMode::Require, two.get_ssl_mode() == SslMode::Require);
    let settings = [
        ("the cursor table", ours.cursor_table == other.cursor_table),
        ("the user", one.get_user() == two.get_user()),
        ("the option `options`", one.get_options() == two.get_options()),
        ("the root certificate", ours.root_certificate == other.root_certificate),
        ("sslmode", is_required == is_other_required),
        ("an option of TLS", !is_required || tls == other_tls),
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
    let hosts: Vec<String> = hosts.collect();
    let database = config.get_dbname().or(config.get_user()).unwrap_or("of the user");
    format!("database {database} at {}", hosts.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_part_of_a_password_is_taken_for_the_host() {
        let place = |url: &str| {
            Options::new(url, "t").resolve("").map(|found| place(&found.config)).map_err(|error| error.to_string())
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
