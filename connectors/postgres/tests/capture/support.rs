//! A database with the table `orders`, and a pipeline that writes its changes and differences to files.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex};

use millpond::listen::{ReceiverInfo, StreamingListener};
use millpond::postgres::{Change, ChangeKind};
use millpond::prelude::*;
use millpond::source::DataLoss;
use millpond::{Difference, MaterializedTable};
use millpond_chaos::{LIMIT, PostgresServer, wait_until};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) id: i64,
    pub(crate) version: i64,
    pub(crate) note: Option<String>,
}

pub(crate) type Orders = BTreeMap<i64, Order>;

/// Without compression, a note of more than 2 KB is stored out of line (TOAST).
pub(crate) const CREATE: &str = "CREATE TABLE orders (id bigint PRIMARY KEY, version bigint NOT NULL DEFAULT 0, note text); ALTER \
                                 TABLE orders ALTER note SET STORAGE EXTERNAL";

pub(crate) const SETTINGS: [&str; 5] =
    ["wal_level=logical", "max_replication_slots=80", "max_wal_senders=40", "max_connections=100", "fsync=off"];

pub(crate) fn own_server() -> Arc<PostgresServer> {
    Arc::new(PostgresServer::start(&SETTINGS).unwrap())
}

pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    wait_until(LIMIT, what, || Ok(paced(holds()).then_some(()))).unwrap();
}

/// Pauses if a condition does not hold. Most conditions start a process, which would take a whole core at the usual pace.
pub(crate) fn paced(holds: bool) -> bool {
    if !holds {
        std::thread::sleep(milliseconds(200));
    }
    holds
}

#[track_caller]
pub(crate) fn assert_says(text: &str, expected: &str) {
    assert!(text.contains(expected), "{text}");
}

pub(crate) struct Shop {
    pub(crate) server: Arc<PostgresServer>,
    /// Also the name of the slot.
    pub(crate) database: String,
    pub(crate) place: TempDir,
    pub(crate) errors: Errors,
}

#[derive(Clone, Default)]
pub(crate) struct Errors(pub(crate) Arc<Mutex<Vec<String>>>);

impl StreamingListener for Errors {
    fn on_receiver_error(&mut self, receiver: &ReceiverInfo) {
        receiver.error.iter().for_each(|error| eprintln!("{error}"));
        self.0.lock().unwrap().extend(receiver.error.clone());
    }
}

pub(crate) fn table(changes: DStream<'_, Change<Order>>) -> MaterializedTable<'_, i64, Order> {
    changes.as_table(|row| row.id)
}

pub(crate) fn open(place: &Path, source: PostgresSource, errors: Errors) -> StreamingContext {
    let builder = StreamingContext::builder("shop").directory(place.join("pond")).listener(errors).partitions(2);
    let context = builder.batch_interval(milliseconds(200)).checkpoint_interval(seconds(1)).open(|graph| {
        let changes = graph.source("orders", source.changes::<Order>().restart_delay(milliseconds(200)));
        changes.clone().sink("changes", FileSink::json(place.join("changes")));
        table(changes).differences().sink("differences", FileSink::json(place.join("differences")));
        Ok(())
    });
    context.unwrap()
}

impl Shop {
    /// Creates the table on the shared server, and runs SQL.
    pub(crate) fn with(sql: &str) -> Self {
        static SHARED: LazyLock<Arc<PostgresServer>> = LazyLock::new(own_server);
        Shop::on(SHARED.clone(), sql)
    }

    pub(crate) fn on(server: Arc<PostgresServer>, sql: &str) -> Self {
        let database = server.create_database().unwrap();
        let shop = Shop { server, database, place: TempDir::new().unwrap(), errors: Errors::default() };
        shop.sql(&format!("{CREATE}; {sql}"));
        shop
    }

    /// Runs SQL in one transaction, unless it has `COMMIT`s.
    pub(crate) fn sql(&self, sql: &str) -> String {
        self.server.query(&self.database, sql).unwrap().trim().to_owned()
    }

    pub(crate) fn connection(&self) -> String {
        self.server.connection(&self.database)
    }

    pub(crate) fn source(&self) -> PostgresSource {
        PostgresSource::table(self.connection(), "orders").slot(&self.database)
    }

    /// Returns a source that copies the table again after a gap.
    pub(crate) fn skipping(&self) -> PostgresSource {
        self.source().on_data_loss(DataLoss::Skip)
    }

    pub(crate) fn start(&self, source: PostgresSource) -> Running {
        open(self.place.path(), source, self.errors.clone()).start().unwrap()
    }

    /// Starts the pipeline, and waits for the end of its first copy.
    pub(crate) fn copied(&self, source: PostgresSource) -> Running {
        let running = self.start(source);
        self.await_change(&running, "finished");
        running
    }

    /// Runs the pipeline until it has a new row, which follows all that the source checks at its start.
    pub(crate) fn catch_up(&self, source: PostgresSource, id: i64) {
        let (end, running) = (self.sql("SELECT pg_logical_emit_message(true, '', ''::text)"), self.start(source));
        let has_read = || self.of_slot(&format!("confirmed_flush_lsn >= '{end}'")) == "t";
        until("the backlog", || !running.await_termination_for(Duration::ZERO).unwrap() && has_read());
        self.sql(&format!("INSERT INTO orders (id) VALUES ({id})"));
        self.await_change(&running, &format!("insert {id}"));
        self.stop(running);
    }

    /// Returns the error with which the pipeline stops.
    pub(crate) fn refusal(&self, source: PostgresSource) -> String {
        let running = open(self.place.path(), source, Errors::default()).start();
        running.and_then(|running| running.await_termination_for(LIMIT)).unwrap_err().to_string()
    }

    pub(crate) fn of_slot(&self, expression: &str) -> String {
        self.sql(&format!("SELECT {expression} FROM pg_replication_slots WHERE slot_name = current_database()"))
    }

    /// Stops the pipeline, and waits until the server has noticed.
    pub(crate) fn stop(&self, running: Running) {
        running.stop_gracefully().unwrap();
        until("a free slot", || self.of_slot("active") == "f");
    }

    pub(crate) fn select(&self) -> Orders {
        let rows = self.sql("SELECT to_json(o) FROM (SELECT * FROM orders) o");
        rows.lines().map(|row| serde_json::from_str::<Order>(row).unwrap()).map(|row| (row.id, row)).collect()
    }

    /// Returns the output of a sink by batch.
    pub(crate) fn batches<T: DeserializeOwned>(&self, sink: &str) -> Vec<Vec<T>> {
        let list = |directory: &Path, prefix: &str| {
            let mut paths: Vec<_> =
                fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path()).collect();
            paths.retain(|path| path.file_name().unwrap().to_string_lossy().starts_with(prefix));
            paths.sort();
            paths.into_iter()
        };
        let batches = list(&self.place.path().join(sink), "batch-");
        let texts = batches
            .map(|batch| list(&batch, "part-").map(|part| fs::read_to_string(part).unwrap()).collect::<String>());
        texts.map(|text| text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()).collect()
    }

    /// Returns the changes so far, such as `update 7`.
    pub(crate) fn changes(&self) -> Vec<String> {
        let describe = |change: Change<Order>| {
            let kind = match &change.kind {
                ChangeKind::CopyStarted { gap } => gap.as_deref().unwrap_or("started"),
                ChangeKind::Copied(_) => "copied",
                ChangeKind::CopyFinished => "finished",
                ChangeKind::Insert(_) => "insert",
                ChangeKind::Update(_) => "update",
                ChangeKind::PartialInsert(_) => "partial insert",
                ChangeKind::PartialUpdate(_) => "partial update",
                ChangeKind::Delete => "delete",
                ChangeKind::Truncate => "truncate",
                ChangeKind::SchemaChanged(text) => text,
                other => panic!("{other:?}"),
            };
            change.key.get::<i64>("id").unwrap().map_or(kind.to_owned(), |id| format!("{kind} {id}"))
        };
        self.batches("changes").into_iter().flatten().map(describe).collect()
    }

    pub(crate) fn differences(&self) -> Vec<(i64, Difference<Order>)> {
        self.batches("differences").concat()
    }

    /// Applies all differences. Each must begin where the one before it ended.
    pub(crate) fn folded(&self) -> Orders {
        let mut orders = Orders::new();
        for (id, Difference { before, after }) in self.differences() {
            assert_ne!(before, after);
            assert_eq!(orders.remove(&id), before);
            orders.extend(after.map(|row| (id, row)));
        }
        orders
    }

    /// Waits for a change, and then until the differences add up to the table.
    pub(crate) fn await_change(&self, running: &Running, change: &str) {
        let is_running = || !running.await_termination_for(Duration::ZERO).unwrap();
        until(change, || is_running() && self.changes().iter().any(|found| found == change));
        let expected = self.select();
        until("the rows of the table", || is_running() && self.folded() == expected);
    }

    /// Waits for a reported error with this text, and returns it.
    pub(crate) fn await_error(&self, text: &str) -> String {
        let find = || self.errors.0.lock().unwrap().iter().find(|error| error.contains(text)).cloned();
        until(text, || find().is_some());
        find().unwrap()
    }

    /// Returns the keyed state in the newest checkpoint.
    pub(crate) fn state(&self) -> Orders {
        let (saved, mut orders) =
            (millpond::inspect::read_state(&self.place.path().join("pond")).unwrap(), Orders::new());
        let scanned = saved.scan("orders.table", |entry| {
            let (id, row) = serde_json::from_str(&serde_json::to_string(&(entry.key, entry.value)).unwrap()).unwrap();
            orders.insert(id, row);
            Ok(true)
        });
        scanned.map(|()| orders).unwrap()
    }
}
