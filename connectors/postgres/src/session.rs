//! A connection with a limit for every wait. It belongs to one thread, and its client runs only while that
//! thread waits for it.

use std::cell::Cell;
use std::future::Future;
use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::SinkExt;
use millpond_connector::{Error, ErrorKind, Result};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use tokio_postgres::{Client, SimpleQueryMessage, Statement};

use crate::connection::Connection;
use crate::error::{failed, kind_of};
use crate::options::{Options, place};

/// How much longer than the server the client waits for an answer. The server's own error says more.
const GRACE: Duration = Duration::from_secs(5);
/// Pause between two attempts to connect.
const REST: Duration = Duration::from_millis(100);
/// Part of the client's error for a server without TLS.
const NO_TLS: &str = "server does not support TLS";

const AS_REPLICA: &str = "SET LOCAL session_replication_role = replica";
const AS_ORIGIN: &str = "SET LOCAL session_replication_role TO DEFAULT";

/// An open connection.
pub(crate) struct Session {
    client: Client,
    runtime: Runtime,
    limit: Duration,
    numbers: Cell<u64>,
    /// The open transaction sets off no triggers at the moment.
    is_replica: Cell<bool>,
    /// A pool may give the server's session to other clients, so nothing in it may outlast a transaction.
    is_pooled: bool,
}

impl Session {
    /// Connects. Waits for a server that is unavailable or cannot write yet.
    pub(crate) fn open(options: &Options, application: &str) -> Result<Session> {
        Session::connect(options, application, false)
    }

    /// Like [`open`](Self::open), for a caller that makes all its requests in transactions.
    pub(crate) fn open_or_borrow(options: &Options, application: &str) -> Result<Session> {
        Session::connect(options, application, true)
    }

    fn connect(options: &Options, application: &str, may_be_pooled: bool) -> Result<Session> {
        let connection = options.resolve(application)?;
        let config = &connection.config;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| {
            Error::new(ErrorKind::Retry, "cannot start the runtime of the Postgres client").with_source(error)
        })?;
        let place = place(config);
        let began = Instant::now();
        // Postgres counts in milliseconds, up to 24 days. Zero would be no limit.
        let statement_timeout =
            options.statement_timeout.clamp(Duration::from_millis(1), Duration::from_millis(i32::MAX as u64));
        loop {
            let attempt = async {
                // For each host.
                let hosts = config.get_hosts().len().max(config.get_hostaddrs().len()) as u32;
                let limit = config.get_connect_timeout().copied().unwrap_or_default().saturating_mul(hosts) + GRACE;
                let silent = |_| Error::new(ErrorKind::Retry, format!("the server has not answered for {limit:?}"));
                timeout(limit, connect(&connection, statement_timeout, may_be_pooled))
                    .await
                    .unwrap_or_else(|late| Err(silent(late)))
            };
            let error = match runtime.block_on(attempt) {
                Ok((client, is_pooled)) => {
                    let (numbers, is_replica) = Default::default();
                    return Ok(Session { client, is_pooled, runtime, limit: statement_timeout, numbers, is_replica });
                }
                Err(error) if options.root_certificate.is_some() && error.to_string().contains(NO_TLS) => {
                    Error::configuration(format!(
                        "{error}, which `root_certificate` requires. Turn TLS on in the server. To connect without encryption, \
                         put sslmode=prefer or sslmode=disable into the connection string"
                    ))
                }
                Err(error) => error,
            };
            let is_over = began.elapsed() + REST >= options.server_timeout || options.given_up.0.get().is_some();
            if error.kind() == ErrorKind::Configuration || is_over {
                return Err(error.context(format!("cannot connect to {place}")));
            }
            tracing::debug!(place, %error, "no connection yet");
            millpond_connector::source::server_waits::tries_again(&error);
            std::thread::sleep(REST);
        }
    }

    /// Runs a request. If the server does not answer, the outcome is unknown, and the connection must be dropped.
    pub(crate) fn run<T>(
        &self,
        what: &str,
        request: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T> {
        let limit = self.limit + GRACE;
        match self.runtime.block_on(async { timeout(limit, request).await }) {
            Ok(outcome) => outcome.map_err(|error| failed(what, error)),
            Err(_) => Err(Error::new(ErrorKind::Retry, format!("{what}: the server has not answered for {limit:?}"))),
        }
    }

    /// Runs statements without results.
    pub(crate) fn execute(&self, what: &str, sql: &str) -> Result<()> {
        self.run(what, self.client.batch_execute(sql))
    }

    /// Runs statements, and returns the first value of their last row.
    pub(crate) fn value(&self, what: &str, sql: &str) -> Result<Option<String>> {
        self.run(what, last_value(&self.client, sql))
    }

    pub(crate) fn is_pooled(&self) -> bool {
        self.is_pooled
    }

    /// Begins a transaction. Behind a pool, that includes the settings, and `mark`.
    pub(crate) fn begin(&self, mark: &str) -> Result<()> {
        self.is_replica.set(false);
        let sql = if self.is_pooled {
            format!("BEGIN ISOLATION LEVEL READ COMMITTED; {}; {mark}", settings(self.limit, true))
        } else {
            "BEGIN".into()
        };
        self.execute("cannot begin a transaction", &sql).map_err(|error| {
            match error.to_string().contains("statement pooling") {
                true => {
                    Error::configuration(format!("{error}. Set the pool_mode of the pool to session or transaction"))
                }
                false => error,
            }
        })
    }

    /// Turns triggers and foreign keys off for the next statements of the transaction, as Postgres's own subscriber does, or on again.
    pub(crate) fn set_replica(&self, what: &str, is_replica: bool) -> Result<()> {
        if self.is_replica.replace(is_replica) == is_replica {
            return Ok(());
        }
        self.execute(what, if is_replica { AS_REPLICA } else { AS_ORIGIN })
    }

    /// Fails if the role may not call [`set_replica`](Self::set_replica). It needs no transaction.
    pub(crate) fn try_replica(&self, what: &str) -> Result<()> {
        self.is_replica.set(false);
        self.execute(what, &format!("{AS_REPLICA}; {AS_ORIGIN}"))
    }

    /// Makes requests outside of a batch. Behind a pool, they need a transaction, and `work` must drop its rows, which hold statements.
    pub(crate) fn on_one_server<R>(&self, work: impl FnOnce() -> Result<R>) -> Result<R> {
        if !self.is_pooled {
            return work();
        }
        // A process that pauses here must not keep the locks that its successor needs.
        self.begin("SET LOCAL idle_in_transaction_session_timeout = '10s'")?;
        let outcome = work();
        let ended = self.execute("cannot end a transaction", if outcome.is_ok() { "COMMIT" } else { "ROLLBACK" });
        outcome.and_then(|result| ended.map(|()| result))
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns a number that is unique on this connection.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.replace(self.numbers.get() + 1)
    }

    /// Whether the connection is known to be lost.
    pub(crate) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Sends rows to a prepared `COPY`.
    pub(crate) fn copy(&self, what: &str, statement: &Statement, rows: Vec<u8>) -> Result<()> {
        self.run(what, async {
            let mut copy = pin!(self.client.copy_in::<_, Bytes>(statement).await?);
            copy.send(Bytes::from(rows)).await?;
            copy.finish().await.map(|_| ())
        })
    }
}

async fn last_value(client: &Client, sql: &str) -> Result<Option<String>, tokio_postgres::Error> {
    let messages = client.simple_query(sql).await?;
    let row =
        messages.iter().rev().find_map(|one| if let SimpleQueryMessage::Row(row) = one { Some(row) } else { None });
    Ok(row.and_then(|row| row.get(0)).map(str::to_owned))
}

fn settings(statement_timeout: Duration, are_local: bool) -> String {
    let sql = SETTINGS.replace("LIMIT", &statement_timeout.as_millis().to_string());
    if are_local { sql.replace("SET ", "SET LOCAL ").replace("false", "true") } else { sql }
}

/// Connects, and returns whether a pool answers. Otherwise it sets what the transactions need.
async fn connect(
    Connection { config, tls }: &Connection,
    statement_timeout: Duration,
    may_be_pooled: bool,
) -> Result<(Client, bool)> {
    #[cfg(feature = "tls")]
    let (client, connection) = config.connect(crate::tls::connector(tls)?).await.map_err(no_connection)?;
    #[cfg(not(feature = "tls"))]
    let (client, connection) = {
        if tls.roots.is_some() || config.get_ssl_mode() == tokio_postgres::config::SslMode::Require {
            let what = "the connection string or a PGSSL variable asks for TLS: build with the feature `tls`";
            return Err(Error::new(ErrorKind::Configuration, what));
        }
        config.connect(tokio_postgres::NoTls).await.map_err(no_connection)?
    };
    tokio::spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "the connection to Postgres has ended");
        }
    });
    // The server itself has our name from the login. A pool has logged in before, and sets it afterwards.
    let origin = "SELECT source FROM pg_settings WHERE name = 'application_name'";
    let is_pooled =
        may_be_pooled && last_value(&client, origin).await.map_err(no_connection)?.as_deref() != Some("client");
    if !is_pooled {
        client.batch_execute(&settings(statement_timeout, false)).await.map_err(no_connection)?;
    }
    Ok((client, is_pooled))
}

/// - A host that vanishes would hold its locks for hours without keepalives.
/// - A commit must survive a crash of the server, because the engine forgets what it has committed.
/// - A transaction is open while its batch is computed, and a pipeline can be idle for days.
const SETTINGS: &str = "SET statement_timeout = LIMIT; SET tcp_keepalives_idle = 30; SET tcp_keepalives_interval = 10; SET \
                        tcp_keepalives_count = 3; SET default_transaction_isolation = 'read committed'; SELECT \
                        set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'; SELECT \
                        set_config(name, '0', false) FROM pg_settings WHERE name IN ('idle_in_transaction_session_timeout', \
                        'idle_session_timeout', 'transaction_timeout')";

fn no_connection(error: tokio_postgres::Error) -> Error {
    if let Some(refusal) = error.as_db_error() {
        return Error::new(kind_of(refusal.code()), refusal.message().to_owned());
    }
    let error = Error::new(ErrorKind::Retry, "no connection").with_source(error);
    let text = error.to_string();
    // The client does not tell the kinds of these errors apart.
    let is_permanent = [
        "invalid configuration",
        "authentication error",
        "certificate verify failed",
        NO_TLS,
        "alert unknown ca",
        "weak sslmode",
    ];
    match is_permanent.iter().any(|permanent| text.contains(permanent)) {
        true => Error::new(ErrorKind::Configuration, text),
        false => error,
    }
}
