//! A service whose prices and invoices are in one database answers while that is away, also after SIGKILL.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use millpond::postgres::{PostgresSink, PostgresSource};
use millpond::prelude::*;
use millpond::sink::trailing;
use millpond::source::requests;
use millpond_chaos::{LIMIT, PostgresServer, wait_until};
use serde::{Deserialize, Serialize};

/// The directory and the connection of the service.
const ORDER: &str = "MILLPOND_TRAILING_SERVICE";

#[derive(Clone, Serialize, Deserialize)]
struct Price {
    item: i64,
    cents: i64,
}

/// Charges for one item for each id on standard input, and prints the total.
#[test]
#[ignore = "the program of a process that other tests start"]
fn service() {
    let Ok(order) = std::env::var(ORDER) else { return };
    let ((directory, db), (asker, source)) = (order.split_once('\n').unwrap(), requests::<i64, i64>(minutes(60)));
    let builder = StreamingContext::builder("billing").directory(directory).checkpoint_interval(seconds(1));
    let context = builder.open(|graph| {
        let catalogue = graph.source("catalogue", PostgresSource::tables(db, ["prices"]).all_changes());
        let prices = catalogue.of_table::<Price>("prices", "prices").as_table(|row| row.item).loaded_once();
        let priced = graph.source("checks", source).map(|(id, item)| (item, id)).join_table(&prices);
        let totals = priced.map_with_state("spent", |_, _, check, spent: &mut State<i64>| {
            let (id, price): (String, Price) = check?;
            spent.update(spent.get().unwrap_or(&0) + price.cents);
            Some((id, *spent.get()?))
        });
        totals.clone().sink("invoices", trailing(PostgresSink::to(db, "invoices")));
        totals.clone().sink("audit", trailing(PostgresSink::to(db, "audit")));
        totals.answer("checks", &asker);
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    running.await_ready(LIMIT).unwrap();
    for id in std::io::stdin().lines() {
        println!("total {}", asker.ask(&id.unwrap(), 1, LIMIT).wait().unwrap());
    }
    running.stop_gracefully().unwrap();
}

/// Dropping it kills the process.
struct Service(Child, Lines<BufReader<ChildStdout>>);

impl Service {
    fn start(directory: &Path, db: &str) -> Self {
        let mut program = Command::new(std::env::current_exe().unwrap());
        program.args(["trailing::service", "--exact", "--ignored", "--nocapture"]);
        program.env(ORDER, format!("{}\n{db}", directory.display())).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = program.spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Service(child, lines)
    }

    fn ask(&mut self, id: i64) -> i64 {
        writeln!(self.0.stdin.as_ref().unwrap(), "{id}").unwrap();
        self.1.find_map(|line| line.unwrap().rsplit_once("total ")?.1.parse().ok()).expect("an answer")
    }

    fn stop(mut self) {
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn every_check_is_answered_through_an_outage_with_a_kill_and_the_invoices_are_exact() {
    let (server, place) = (PostgresServer::start(&["wal_level=logical"]).unwrap(), tempfile::tempdir().unwrap());
    let query = |sql: &str| server.query("postgres", sql).unwrap();
    query(
        "CREATE TABLE prices (item bigint PRIMARY KEY, cents bigint); INSERT INTO prices VALUES (1, 5); \
         CREATE TABLE invoices (id text, total bigint, place serial); CREATE TABLE audit (id text, total bigint)",
    );
    let start = || Service::start(&place.path().join("pond"), &server.connection("postgres"));
    let count =
        |service: &mut Service, ids| Vec::from_iter(ids).into_iter().for_each(|id| assert_eq!(service.ask(id), 5 * id));
    let has = |rows: i64| {
        let has_all = || query("SELECT count(*) FROM invoices").trim().parse::<i64>().unwrap() >= rows;
        wait_until(LIMIT, "the invoices", || Ok(has_all().then_some(()))).unwrap();
    };

    let mut service = start();
    count(&mut service, 1..=10);
    has(10);
    count(&mut service, 11..=20);
    server.kill();
    count(&mut service, 21..=40);
    drop(service);
    let mut service = start();
    count(&mut service, 35..=60);
    service.stop();
    let mut service = start();
    count(&mut service, 61..=80);
    server.restart().unwrap();
    has(80);
    // Each of these kills may meet a commit.
    for round in 8..12 {
        count(&mut service, 10 * round + 1..=10 * round + 10);
        drop(service);
        service = start();
    }
    count(&mut service, 121..=121);
    service.stop();

    let expected = String::from_iter((1..=121).map(|id| format!("{id}\t{}\n", 5 * id)));
    assert_eq!(query("SELECT id, total FROM invoices ORDER BY place"), expected);
    assert_eq!(query("SELECT id, total FROM audit ORDER BY total"), expected);
}
