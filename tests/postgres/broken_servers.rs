//! Servers that die, fall silent, refuse writes or forget: the pipeline goes on or says why it cannot, and each row is there
//! once.

use std::time::{Duration, Instant};

use millpond::ErrorKind;
use millpond::postgres::PostgresSink;
use millpond_chaos::{LIMIT, Link, PostgresServer, wait_until};

use crate::{Database, Writer};

const ROWS: &str = "SELECT count(*), count(DISTINCT value) FROM out";

fn wait_for_rows(count: u64, query: impl Fn() -> Option<String>) {
    let expected = format!("{count}\t{count}\n");
    wait_until(LIMIT, "the rows", || Ok((query().as_ref() == Some(&expected)).then_some(()))).unwrap();
}

fn push(writer: &Writer<u64>, values: std::ops::Range<u64>) {
    writer.pusher.push_blocking(values.collect()).unwrap();
}

#[test]
fn a_commit_whose_answer_is_lost_counts_once() {
    let database = Database::with("CREATE TABLE out (value bigint)");
    let link = Link::to(database.server.port()).unwrap();
    let port = format!("port={}", database.server.port());
    let connection = database.connection().replace(&port, &format!("port={}", link.port()));
    let writer = Writer::start(PostgresSink::to(connection, "out")).unwrap();
    for round in 0..5 {
        link.lose_answer(b"COMMIT");
        push(&writer, round * 10..round * 10 + 10);
        wait_for_rows(round * 10 + 10, || Some(database.query(ROWS)));
        wait_until(LIMIT, "a lost commit", || Ok(link.has_lost().then_some(()))).unwrap();
    }
    writer.running.stop_gracefully().unwrap();
    assert_eq!(database.query(ROWS), "50\t50\n");
}

#[test]
fn a_silent_server_is_given_up_within_the_limit_and_the_pipeline_goes_on() {
    let database = Database::with("CREATE TABLE out (value bigint)");
    let link = Link::to(database.server.port()).unwrap();
    let port = format!("port={}", database.server.port());
    let connection = database.connection().replace(&port, &format!("port={}", link.port()));
    let sink = PostgresSink::to(connection + " connect_timeout=1", "out").statement_timeout(Duration::from_secs(1));
    let writer = Writer::start(sink).unwrap();
    push(&writer, 0..10);
    wait_for_rows(10, || Some(database.query(ROWS)));
    link.set_silent(true);
    let (since, before) = (Instant::now(), link.connections());
    push(&writer, 10..20);
    wait_until(LIMIT, "a new connection", || Ok((link.connections() > before).then_some(()))).unwrap();
    assert!(since.elapsed() < Duration::from_secs(20), "{:?}", since.elapsed());
    link.set_silent(false);
    wait_for_rows(20, || Some(database.query(ROWS)));
    writer.running.stop_gracefully().unwrap();
}

#[test]
fn a_server_that_is_killed_again_and_again_has_every_row_once() {
    let server = PostgresServer::start(&[]).unwrap();
    server.query("postgres", "CREATE TABLE out (value bigint)").unwrap();
    let writer = Writer::start(PostgresSink::to(server.connection("postgres"), "out")).unwrap();
    for round in 0..3 {
        push(&writer, round * 1000..round * 1000 + 1000);
        server.kill();
        server.restart().unwrap();
    }
    wait_for_rows(3000, || server.query("postgres", ROWS).ok());
    writer.running.stop_gracefully().unwrap();
}

#[test]
fn a_read_only_server_is_waited_for_and_then_named() {
    let database = Database::with("CREATE TABLE out (value bigint)");
    let set = |value: &str| {
        let sql = format!("ALTER DATABASE {} SET default_transaction_read_only = {value}", database.name);
        database.server.query("postgres", &sql).unwrap();
    };
    set("on");
    let sink = || database.sink("out").server_timeout(Duration::from_millis(500));
    let Err(error) = Writer::<u64>::start(sink()) else { panic!("it started") };
    assert_eq!(error.kind(), ErrorKind::Retry);
    assert!(error.to_string().contains("does not allow writes"), "{error}");
    set("off");
    Writer::start(sink()).unwrap().write(vec![1_u64]).unwrap();
    assert_eq!(database.query(ROWS), "1\t1\n");
}

#[test]
fn another_session_that_locks_the_table_delays_the_rows_and_loses_none() {
    let database = Database::with("CREATE TABLE out (value bigint)");
    let writer = Writer::start(database.sink("out").statement_timeout(Duration::from_secs(3))).unwrap();
    let pids =
        |kind: &str| database.query(&format!("SELECT pid FROM pg_locks WHERE relation = 'out'::regclass AND {kind}"));
    let first = |kind: &str| wait_until(LIMIT, kind, || Ok(pids(kind).lines().next().map(str::to_owned))).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            database.server.query(&database.name, "BEGIN; LOCK TABLE out; SELECT pg_sleep(120)").unwrap_err()
        });
        let holder = first("granted AND mode = 'AccessExclusiveLock'");
        push(&writer, 0..10);
        let waiter = first("NOT granted");
        let has_left = || Ok(pids("NOT granted").lines().all(|pid| pid != waiter).then_some(()));
        wait_until(LIMIT, "the timeout", has_left).unwrap();
        database.query(&format!("SELECT pg_terminate_backend({holder})"));
        wait_for_rows(10, || Some(database.query(ROWS)));
    });
    writer.running.stop_gracefully().unwrap();
}

#[test]
fn a_replica_takes_over_with_all_rows_and_one_that_was_behind_is_refused() {
    let first = PostgresServer::start(&[]).unwrap();
    first.query("postgres", "CREATE TABLE out (value bigint)").unwrap();
    let link = Link::to(first.port()).unwrap();
    let mut servers = vec![first, PostgresServer::replica_of(link.port()).unwrap()];
    let ports = format!("{},{}", servers[0].port(), servers[1].port());
    let both = format!("host=127.0.0.1,127.0.0.1 port={ports} user=postgres dbname=postgres");
    let writer = Writer::start(PostgresSink::to(both, "out")).unwrap();
    push(&writer, 0..100);
    wait_for_rows(100, || servers[1].query("postgres", ROWS).ok());
    let checkpoint = || {
        let progress = writer.running.progress();
        Ok((progress.snapshot == progress.committed).then_some(()))
    };

    // Nothing reaches the replica any more, and the first server dies with the newest rows.
    link.set_silent(true);
    push(&writer, 100..200);
    wait_for_rows(200, || servers[0].query("postgres", ROWS).ok());
    wait_until(LIMIT, "a checkpoint", checkpoint).unwrap();
    drop(servers.remove(0));
    servers[0].query("postgres", "SELECT pg_promote()").unwrap();
    push(&writer, 200..201);
    let error = writer.running.await_termination_for(LIMIT).unwrap_err();
    assert!(error.to_string().contains("has lost output that it had committed"), "{error}");
}

#[test]
fn a_database_that_has_forgotten_commits_is_refused() {
    let database = Database::with("CREATE TABLE out (value bigint)");
    let writer = Writer::start(database.sink("out")).unwrap();
    push(&writer, 0..10);
    wait_for_rows(10, || Some(database.query(ROWS)));
    // As a replica that was behind when it took over.
    let old = database.query("SELECT encode(cursor, 'hex') FROM millpond_cursors").trim().to_owned();
    push(&writer, 10..20);
    wait_for_rows(20, || Some(database.query(ROWS)));
    wait_until(LIMIT, "a checkpoint", || {
        let progress = writer.running.progress();
        Ok((progress.snapshot == progress.committed).then_some(()))
    })
    .unwrap();
    let forget = "UPDATE millpond_cursors SET cursor = decode('OLD', 'hex'), epoch = epoch + 1; DELETE FROM out WHERE value >= 10";
    database.query(&forget.replace("OLD", &old));
    push(&writer, 200..201);
    let error = writer.running.await_termination_for(LIMIT).unwrap_err();
    assert!(error.to_string().contains("has lost output that it had committed"), "{error}");
}
