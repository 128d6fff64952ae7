//! The Postgres sink against a real server, read with the server's own client.

mod altered;
mod broken_servers;
mod refusals;
mod rows;
mod targets;
mod tls;
mod trailing;
mod transactions;
mod upserts;
mod values;

use std::time::Duration;

use millpond::postgres::PostgresSink;
use millpond::prelude::*;
use millpond::source::{Pusher, channel};
use millpond_chaos::PostgresServer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

/// A database on the shared server.
struct Database {
    server: &'static PostgresServer,
    name: String,
}

impl Database {
    /// Creates a database and runs SQL in it.
    fn with(sql: &str) -> Self {
        let server = PostgresServer::shared();
        let database = Database { server, name: server.create_database().unwrap() };
        database.query(sql);
        database
    }

    fn query(&self, sql: &str) -> String {
        self.server.query(&self.name, sql).unwrap()
    }

    fn connection(&self) -> String {
        self.server.connection(&self.name)
    }

    fn sink(&self, table: &str) -> PostgresSink {
        PostgresSink::to(self.connection(), table)
    }
}

/// A running pipeline that writes what is pushed.
struct Writer<T: Send + 'static> {
    running: Running,
    pusher: Pusher<Vec<T>>,
    _directory: TempDir,
}

impl<T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static> Writer<T> {
    fn start(sink: PostgresSink) -> millpond::Result<Self> {
        let directory = TempDir::new().unwrap();
        let (context, pusher) = StreamingContext::builder("writer")
            .directory(directory.path().join("pond"))
            .batch_interval(Duration::from_millis(20))
            .open_with(|graph| {
                let (pusher, source) = channel::<Vec<T>>();
                graph.source("rows", source).flat_map(|rows| rows).sink("out", sink);
                Ok(pusher)
            })?;
        Ok(Writer { running: context.start()?, pusher, _directory: directory })
    }

    /// Writes these rows and stops.
    fn write(self, rows: Vec<T>) -> millpond::Result<()> {
        self.pusher.push_blocking(rows)?;
        self.running.stop_gracefully()
    }
}

/// Writes rows with a pipeline of their own.
fn write<T>(sink: PostgresSink, rows: Vec<T>) -> millpond::Result<()>
where
    T: Serialize + DeserializeOwned + Clone + Send + Sync + 'static,
{
    Writer::start(sink)?.write(rows)
}
