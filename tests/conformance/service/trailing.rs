//! Sinks that commit behind the pipeline, and tables that are waited for once. `tests/postgres` has both with a server and SIGKILL.

mod changes;
mod clusters;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};

use millpond::orders::{self, Order};
use millpond::prelude::*;
use millpond::sink::{
    Cursor, Encoded, Guarantee, Json, Records, Sink, SinkCapabilities, SinkStart, SourcePositions, trailing,
};
use millpond::source::{Asker, channel, requests};
use millpond::{Builder, Error, ErrorKind, Result, StateBackend};
use millpond_connector::files::MemoryFiles;
use millpond_engine::testing::TestHooks;
use millpond_testkit::{CollectingSink, Collection, TestPond};
use serde::de::DeserializeOwned;

use super::real_time::{App, start};
use super::{assert_has, runtime};
use crate::support::{LIMIT, until};

/// A database that can be away, and can refuse numbers.
#[derive(Clone, Default)]
struct Database {
    rows: Collection,
    faults: Arc<Mutex<Faults>>,
}

#[derive(Default)]
struct Faults {
    is_away: bool,
    refused: BTreeSet<String>,
    /// So many commits take place, and report an error.
    lost_answers: u32,
}

struct Table(CollectingSink, Database);

impl Database {
    fn away() -> Self {
        let database = Database::default();
        database.faults().is_away = true;
        database
    }

    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap()
    }

    fn sink(&self) -> Encoded<Table, Json> {
        Encoded(Table(self.rows.sink(), self.clone()), Json)
    }

    fn rows<T: DeserializeOwned>(&self, sink: &str) -> Vec<T> {
        let records = self.rows.committed(sink).into_iter().flat_map(|batch| batch.records);
        records.map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap()).collect()
    }

    /// Lets the database return, and checks that `out` gets these totals.
    #[track_caller]
    fn gets(&self, running: &Running, totals: impl IntoIterator<Item = u64>) {
        self.faults().is_away = false;
        runtime().block_on(running.processed(LIMIT)).unwrap();
        assert_eq!(self.rows::<u64>("out"), Vec::from_iter(totals));
    }
}

impl Table {
    fn reach(&mut self) -> Result<&mut CollectingSink> {
        if self.1.faults().is_away {
            Err(Error::new(ErrorKind::Retry, "the database is away"))
        } else {
            Ok(&mut self.0)
        }
    }
}

impl Sink for Table {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        "a table".into()
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { takes_several_batches: true, ..SinkCapabilities::default() }
    }

    fn idle_until(&self) -> Option<BatchTime> {
        Some(BatchTime::NEVER)
    }

    fn join(&mut self, task: &millpond::cluster_storage::Task) {
        self.0.join(task);
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.reach()?.read_cursor(start)
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.reach()?.fence(start)
    }

    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        self.reach()?.begin(batch, positions)
    }

    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        let refused = self.1.faults().refused.clone();
        if records.iter().any(|record| refused.iter().any(|row| record.value() == Some(row.as_bytes()))) {
            return Err(Error::new(ErrorKind::Program, "a check is violated"));
        }
        self.0.write(batch, records)
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.0.prepare(cursor)
    }

    fn commit(&mut self) -> Result<()> {
        self.reach()?.commit()?;
        let lost = &mut self.1.faults().lost_answers;
        let is_lost = std::mem::replace(lost, lost.saturating_sub(1)) > 0;
        if is_lost { Err(Error::new(ErrorKind::Retry, "the answer is lost")) } else { Ok(()) }
    }

    fn abort(&mut self) -> Result<()> {
        self.0.abort()
    }
}

/// Answers with the sum of all requests so far, and panics at 0 after `output` has got that sum.
struct Service {
    running: Running,
    asker: Asker<u64, u64>,
}

impl Service {
    fn try_with(builder: Builder, output: impl FnOnce(DStream<'_, u64>)) -> Result<Self> {
        let (asker, source) = requests(minutes(60));
        let running = start(builder, |graph| {
            let asked = graph.source("in", source).map(|request| (0_u8, request));
            let totals = asked.map_with_state("total", |_, _, request, total: &mut State<'_, u64>| {
                let (id, amount): (String, u64) = request?;
                total.update(total.get().unwrap_or(&0) + amount);
                Some((id, amount, *total.get()?))
            });
            output(totals.clone().map(|(_, _, total)| total));
            totals.map(|(id, amount, total)| (id, total * amount / amount)).answer("in", &asker);
        });
        Ok(Service { running: running?, asker })
    }

    fn try_start(builder: Builder, database: &Database) -> Result<Self> {
        Service::try_with(builder, |totals| totals.sink("out", trailing(database.sink())))
    }

    fn start(builder: Builder, database: &Database) -> Self {
        Service::try_start(builder, database).unwrap()
    }

    /// Adds 1 for each of the totals, which must be the answers.
    #[track_caller]
    fn count(&self, totals: RangeInclusive<u64>) -> &Running {
        for total in totals {
            assert_eq!(self.asker.ask(&total.to_string(), 1, LIMIT).wait().unwrap(), total);
        }
        &self.running
    }

    fn gauge(&self, name: &str) -> f64 {
        let page = self.running.prometheus();
        let line = page.lines().find(|line| line.starts_with(name) && line.contains("sink=\"out\""));
        line.map_or(-1.0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
    }

    fn verdict(&self) -> String {
        let request = millpond::console::Request::get("/status").with_header("Host", "localhost");
        String::from_utf8_lossy(&self.running.console().respond(&request).body).into_owned()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.running.stop();
    }
}

#[test]
fn answers_and_checkpoints_go_on_without_the_sink_which_then_gets_all_in_order() {
    let (app, database) = (App::new(), Database::away());
    Service::start(app.builder(), &database).count(1..=10);
    let service = Service::start(app.builder().checkpoint_interval(milliseconds(50)), &database);
    let committed = service.count(11..=20).progress().committed;
    service.running.await_checkpoint(committed, LIMIT).unwrap();
    until("a lag", || {
        service.gauge("millpond_trailing_seconds") > 0.0 && service.gauge("millpond_trailing_bytes") > 0.0
    });
    until("the status", || service.verdict().contains("trailing sink `out`"));
    assert_eq!(runtime().block_on(service.running.processed(milliseconds(50))).unwrap_err().kind(), ErrorKind::Retry);
    drop(service);
    Service::start(app.builder(), &database).count(21..=30).stop_gracefully().unwrap();

    let service = Service::start(app.builder(), &database);
    database.faults().lost_answers = 3;
    database.gets(&service.running, 1..=30);
    database.gets(service.count(31..=40), 1..=40);
    until("no lag", || {
        service.gauge("millpond_trailing_seconds") == 0.0 && service.gauge("millpond_trailing_bytes") == 0.0
    });
    assert_eq!(service.running.progress().recoveries, 0);
}

#[test]
fn what_the_sink_has_got_before_a_kill_does_not_come_again() {
    let (app, database) = (App::new(), Database::default());
    for life in 0..10 {
        Service::start(app.builder(), &database).count(5 * life + 1..=5 * life + 5);
    }
    database.gets(&Service::start(app.builder(), &database).running, 1..=50);
}

#[test]
fn the_output_outlives_a_lost_disk_with_a_store() {
    let (app, database, files) = (App::new(), Database::default(), MemoryFiles::new());
    let start = |disk| Service::start(app.builder().directory(app.path(disk)).store(files.clone()), &database);
    database.gets(start("first").count(1..=5), 1..=5);
    database.faults().is_away = true;
    start("second").count(6..=10).stop_gracefully().unwrap();
    start("third").count(11..=15);
    database.gets(&start("last").running, 1..=15);
}

#[test]
fn the_output_of_a_request_that_fails_is_not_sent() {
    let (app, database) = (App::new(), Database::away());
    let service = Service::start(app.builder(), &database);
    for total in 1..=6 {
        database.faults().is_away = total < 4;
        let bad = service.asker.ask(&format!("bad {total}"), 0, LIMIT);
        service.count(total..=total);
        assert_eq!(bad.wait().unwrap_err().kind(), ErrorKind::Program);
    }
    database.gets(&service.running, 1..=6);
}

#[test]
fn a_batch_that_another_sink_has_not_committed_reaches_the_trailing_one_once() {
    let (app, database, other) = (App::new(), Database::default(), Database::default());
    let service = Service::try_with(app.builder(), |totals| {
        totals.clone().sink("out", trailing(database.sink()));
        totals.sink("other", other.sink());
    });
    let service = service.unwrap();
    for total in 1..=4 {
        other.rows.fail_next_commit("other");
        service.count(total..=total);
    }
    database.gets(&service.running, 1..=4);
    assert_eq!((other.rows::<u64>("other"), service.running.progress().recoveries), (vec![1, 2, 3, 4], 4));
}

#[test]
fn batches_that_are_computed_again_send_only_what_the_sink_lacks() {
    let (app, database, other) = (App::new(), Database::default(), Database::default());
    let start = || {
        let hooks = TestHooks { replays: true, unsaved_limit: Some(Duration::MAX), ..TestHooks::default() };
        let service = Service::try_with(app.builder().test_hooks(hooks), |totals| {
            totals.clone().sink("out", trailing(database.sink()));
            totals.sink("other", other.sink());
        });
        service.unwrap()
    };
    database.gets(start().count(1..=3), 1..=3);
    database.faults().is_away = true;
    start().count(4..=6);
    database.gets(start().count(7..=7), 1..=7);
}

#[test]
fn at_the_limit_the_sources_wait_and_nothing_is_lost() {
    let (app, database) = (App::new(), Database::away());
    let start =
        || Service::try_with(app.builder(), |totals| totals.sink("out", trailing(database.sink()).limit_bytes(1)));
    let service = start().unwrap();
    service.count(1..=1);
    let is_held =
        |service: &Service| service.asker.ask("2", 1, milliseconds(200)).wait().unwrap_err().kind() == ErrorKind::Retry;
    assert!(is_held(&service));
    service.running.stop_gracefully().unwrap();
    let service = start().unwrap();
    assert!(is_held(&service));
    database.gets(&service.running, 1..=2);
    database.gets(service.count(2..=5), 1..=5);
}

#[test]
fn more_output_than_memory_keeps_arrives_in_order_without_further_input() {
    let (app, database, (pusher, source)) = (App::new(), Database::away(), channel::<u64>());
    let builder = app.builder().state_backend(StateBackend::default()).memory(mebibytes(32));
    let running = start(builder, |graph| {
        let sink = trailing(Table(database.rows.sink(), database.clone()));
        graph.source("in", source).sink_key_value("out", sink, |number| (vec![0; 9 << 20], number.to_string()));
    });
    let running = running.unwrap();
    for number in 1..=5 {
        pusher.push_blocking(number).unwrap();
        until("a batch", || running.progress().records == number);
    }
    running.await_committed(running.progress().planned, LIMIT).unwrap();
    database.gets(&running, 1..=5);
    running.stop_gracefully().unwrap();
}

#[test]
fn a_refused_row_holds_up_only_its_sink_until_a_repair_or_an_order() {
    let (app, database) = (App::new(), Database::away());
    database.faults().refused = ["3", "7"].map(String::from).into();
    let service = Service::start(app.builder(), &database);
    service.count(1..=8);
    database.faults().is_away = false;
    until("the refusal", || service.verdict().contains("a check is violated"));
    assert_eq!(database.rows::<u64>("out"), [1, 2]);
    service.count(9..=9);
    database.faults().refused.remove("3");
    until("the next rows", || database.rows::<u64>("out").len() == 6);
    let (after, mut record) = (database.rows.cursor("out").unwrap().batch.as_ms(), None);
    until("the name of the row", || {
        let status = service.verdict();
        let mut named = status.split("row ").filter_map(|rest| rest.split_once("/1: ")?.0.parse::<u64>().ok());
        record = named.find(|batch_ms| *batch_ms > after).map(|batch_ms| format!("{batch_ms}/1"));
        record.is_some()
    });
    Order::Skip { source: "out".into(), record: record.unwrap() }.give(app.path("pond")).unwrap();
    database.gets(&service.running, [1, 2, 3, 4, 5, 6, 8, 9]);
    assert_has(orders::list(app.path("pond")).unwrap()[0].outcome.as_ref().unwrap(), &["Skipped 1", "sink `out`"]);
}

#[test]
fn a_refused_row_becomes_a_dead_letter() {
    let (app, database, (pusher, source)) = (App::new(), Database::default(), channel::<u64>());
    database.faults().refused = ["3", "7"].map(String::from).into();
    let running = app.start(|graph| {
        graph.dead_letters(2).map(|letter| letter.value.unwrap()[0]).sink("dead", trailing(database.sink()));
        graph.source("in", source).flat_map(|last| 1..=last).sink("out", trailing(database.sink()));
    });
    pusher.push_blocking(9).unwrap();
    database.gets(&running, [1, 2, 4, 5, 6, 8, 9]);
    until("the letters", || database.rows::<u64>("dead").len() >= 2);
    running.stop_gracefully().unwrap();
    assert_eq!(database.rows::<u8>("dead"), b"37");
}

#[test]
fn files_roll_while_the_pipeline_is_idle() {
    let (app, (pusher, source)) = (App::new(), channel::<u64>());
    let files = FileSink::text(app.path("out")).roll_interval(milliseconds(300));
    let running = app.start(|graph| graph.source("in", source).sink("out", trailing(files)));
    pusher.push_blocking(1).unwrap();
    let names = || std::fs::read_dir(app.path("out")).into_iter().flatten().map(|entry| entry.unwrap().file_name());
    until("a directory", || names().any(|name| name.to_string_lossy().starts_with("batch-")));
    running.stop_gracefully().unwrap();
}

#[test]
fn in_the_test_kit_the_output_comes_with_its_batch() {
    let mut pond = TestPond::new(|graph| {
        graph.source("in", FileSource::directory("in").json::<u64>()).sink("out", trailing(FileSink::json("out")));
        Ok(())
    });
    pond.feed("in", ["7"]).tick();
    assert_eq!(pond.output_bytes("out"), [(None, Some(b"7".to_vec()))]);
}
