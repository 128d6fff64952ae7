//! What leaves the files, the store and a cluster's logs, and when. Time is real, and the tests step the clock over hours.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millpond::collections::Map;
use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::{PartitionedSource, Pusher, channel};
use millpond::{Builder, StateBackend};
use millpond_connector::block_on;
use millpond_connector::clock::Clock;
use millpond_connector::cluster::{ClusterStorage, MemberSettings, MemoryTasks};
use millpond_connector::files::{FileStore, MemoryFiles};
use millpond_testkit::Collection;

use crate::cluster::tasks::Lines;
use crate::support::unpack::{files_in, has, has_plainly};
use crate::support::{LIMIT, Wall, until};

const NAME: &str = "customer Annabel Quixote";
const DAY: Duration = Duration::from_hours(24);
const DAY_MS: u64 = DAY.as_millis() as u64;

/// A name, and whether the customer comes or is to be forgotten.
type Message = (String, bool);

/// Names that begin alike, so that compression hides them.
fn others() -> impl Iterator<Item = String> {
    (200..300).map(|number| format!("customer Annabel Quix{number}"))
}

millpond::entity! {
    struct Account {
        address: String,
        orders: Map<u8, String>,
    }
}

/// Keeps each customer in four operators, whose deadlines are at least a day away. Puts out the name of each one that is due.
fn customers<'g>(messages: DStream<'g, Message>, out: &Collection) {
    let keep = |time: BatchTime, name: &String, comes: Option<bool>, state: &mut State<'_, String>, has_timer: bool| {
        match comes {
            Some(true) => state.update(format!("the address of {name}")),
            Some(false) => state.remove(),
            None => return Some(name.clone()),
        }
        if has_timer && comes == Some(true) {
            state.set_timer(time.as_ms() + DAY_MS);
        }
        None
    };
    let timed =
        messages.clone().map_with_state("timed", move |time, name, comes, state| keep(time, name, comes, state, false));
    timed.timeout(DAY).sink("timeouts", out.sink());
    let reminded = messages
        .clone()
        .map_with_state("reminded", move |time, name, comes, state| keep(time, name, comes, state, true));
    reminded.timers().sink("timers", out.sink());
    let accounts = messages.graph().entities::<String, Account, (String,)>("accounts");
    let accounts = accounts.on(messages.clone(), |call, comes, account| {
        if comes {
            account.address = format!("the address of {}", call.key());
            account.orders.insert_until(1, call.key().clone(), call.time() + 365 * DAY);
            call.set_timer(call.time() + 365 * DAY);
        } else {
            call.remove();
        }
        Ok(())
    });
    accounts.on_timer(|_, _| Ok(())).on_timeout(365 * DAY, |_, _| Ok(())).results().discard();
    let orders = messages.map_with_collection("orders", |time, name, comes, orders: &mut Map<u8, String>| {
        match comes {
            true => drop(orders.insert_until(1, name.clone(), time.as_ms() + 365 * DAY_MS)),
            false => orders.clear(),
        }
        // The output of a later sink is in the log.
        Some(name.clone())
    });
    orders.sink("receipts", out.sink());
}

fn output(out: &Collection, sink: &str) -> Vec<String> {
    let records = out.committed(sink).into_iter().flat_map(|batch| batch.records);
    let mut names = Vec::from_iter(records.map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap()));
    names.sort();
    names
}

struct Shop {
    place: tempfile::TempDir,
    store: MemoryFiles,
    wall: Arc<Wall>,
    out: Collection,
}

impl Shop {
    fn new() -> Self {
        Shop {
            place: tempfile::tempdir().unwrap(),
            store: MemoryFiles::new(),
            wall: Arc::default(),
            out: Collection::new(),
        }
    }

    fn builder(&self, machine: &str) -> Builder {
        StreamingContext::builder("shop")
            .directory(self.place.path().join(machine))
            .clock(self.wall.clone())
            .partitions(2)
            .log_segment_bytes(64 << 10)
            .batch_interval(milliseconds(25))
            .checkpoint_interval(milliseconds(100))
            .graceful_stop_timeout(LIMIT)
    }

    fn start(&self, builder: Builder) -> (Running, Pusher<Message>) {
        let (pusher, source) = channel();
        let context = builder.open(|graph| {
            customers(graph.source("in", source), &self.out);
            Ok(())
        });
        (context.unwrap().start().unwrap(), pusher)
    }

    fn pass(&self, time: Duration) {
        self.wall.ahead_ms.fetch_add(time.as_millis() as u64, Ordering::Relaxed);
    }

    fn files(&self) -> Vec<(String, Vec<u8>)> {
        let local = std::iter::repeat_with(|| files_in(self.place.path())).flatten().next().unwrap().into_iter();
        let objects = self.store.list(&mut |_| false).unwrap().into_iter().filter_map(|object| {
            let mut content = Vec::new();
            self.store.open(&object.path, 0..object.size).unwrap()?.read_to_end(&mut content).unwrap();
            Some((Path::new("store").join(object.path), content))
        });
        local.chain(objects).map(|(path, content)| (path.display().to_string(), content)).collect()
    }

    /// Returns the files and the objects that have a text.
    fn with(&self, text: &str) -> BTreeSet<String> {
        self.files().into_iter().filter(|(_, content)| has(content, text)).map(|(path, _)| path).collect()
    }

    #[track_caller]
    fn await_name_in(&self, places: &[&str]) {
        for place in places {
            until(place, || self.with(NAME).iter().any(|path| path.contains(place)));
        }
    }

    /// Waits until the pipeline says that it has erased what was removed in a batch. From then on, no file may have the name.
    #[track_caller]
    fn await_erased(&self, running: &Running, removed: BatchTime) {
        until("the erasure", || erased_ms(running) >= removed.as_ms());
        assert_eq!(self.with(NAME), BTreeSet::new());
        assert!(self.wall.wall_ms() < removed.as_ms() + DAY_MS, "the deadline has passed");
        assert!(!self.with("customer Annabel Quix299").is_empty(), "the others are still found");
    }
}

/// Returns the oldest value of the metric among all tasks.
fn erased_ms(running: &Running) -> u64 {
    let metrics = running.prometheus();
    let lines = metrics.lines().filter(|line| line.starts_with("millpond_erased_timestamp_seconds"));
    lines.map(|line| (line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() * 1000.0) as u64).min().unwrap_or(0)
}

/// Returns the batch of the messages, once a checkpoint has it.
fn send((running, pusher): &(Running, Pusher<Message>), names: impl Iterator<Item = String>, comes: bool) -> BatchTime {
    names.for_each(|name| pusher.push_blocking((name, comes)).unwrap());
    let batch = block_on(running.processed(LIMIT)).unwrap();
    running.await_checkpoint(batch, LIMIT).unwrap();
    batch
}

fn annabel() -> impl Iterator<Item = String> {
    std::iter::once(NAME.to_owned())
}

#[test]
fn a_removed_key_leaves_every_file_of_a_directory_within_its_deadline_and_the_timers_of_all_others_stay() {
    for backend in [StateBackend::default(), StateBackend::Memory] {
        let shop = Shop::new();
        let builder = || shop.builder("one").state_backend(backend).erase_within(DAY);
        let life = shop.start(builder());
        send(&life, others().chain(annabel()), true);
        shop.await_name_in(&["/log/", "/checkpoints/", "/live/"]);
        if backend == StateBackend::RocksDb {
            let is_hidden = |(_, content): &(_, Vec<u8>)| has(content, NAME) && !has_plainly(content, NAME);
            until("a compressed name", || shop.files().iter().any(is_hidden));
        }
        let removed = send(&life, annabel(), false);
        // The file with the tombstone begins and ends with the name.
        shop.await_name_in(if backend == StateBackend::RocksDb { &["MANIFEST"] } else { &[".sst"] });
        shop.pass(DAY / 2);
        shop.await_erased(&life.0, removed);

        life.0.stop().unwrap();
        let life = shop.start(builder());
        // Her entries are gone, so she needs new ones.
        send(&life, annabel(), true);
        shop.pass(DAY + minutes(60));
        let all = Vec::from_iter(BTreeSet::from_iter(others().chain(annabel())));
        for sink in ["timeouts", "timers"] {
            until(sink, || output(&shop.out, sink).len() >= all.len());
            assert_eq!(output(&shop.out, sink), all);
        }
        life.0.stop().unwrap();
    }
}

#[test]
fn a_start_erases_what_has_become_due_while_the_process_was_down_also_if_the_setting_is_new() {
    for had_deadline in [true, false] {
        let shop = Shop::new();
        let life = shop.start(if had_deadline { shop.builder("one").erase_within(DAY) } else { shop.builder("one") });
        send(&life, others().chain(annabel()), true);
        let removed = send(&life, annabel(), false);
        if !had_deadline {
            // The mark passes without a sweep.
            shop.pass(DAY / 2);
            life.0.await_checkpoint(BatchTime::from_ms(shop.wall.wall_ms()), LIMIT).unwrap();
        }
        life.0.stop().unwrap();
        shop.await_name_in(&["/checkpoints/"]);
        shop.pass(if had_deadline { DAY / 2 } else { DAY / 4 });
        let life = shop.start(shop.builder("one").erase_within(DAY));
        shop.await_erased(&life.0, removed);
        life.0.stop().unwrap();
    }
}

#[test]
fn a_removed_key_leaves_a_store_and_the_directory_of_a_successor() {
    let shop = Shop::new();
    let builder = |machine| shop.builder(machine).store(shop.store.clone()).erase_within(DAY);
    let life = shop.start(builder("one"));
    send(&life, others().chain(annabel()), true);
    let removed = send(&life, annabel(), false);
    shop.await_name_in(&["store/"]);
    life.0.stop().unwrap();
    std::fs::remove_dir_all(shop.place.path().join("one")).unwrap();
    let life = shop.start(builder("two"));
    shop.pass(DAY / 2);
    shop.await_erased(&life.0, removed);
    life.0.stop().unwrap();
}

#[test]
fn an_idle_pipeline_makes_the_checkpoints_that_the_deadline_needs_whatever_their_interval() {
    let shop = Shop::new();
    let builder = shop.builder("one").checkpoint_interval(7 * DAY).retained_checkpoints(4);
    let (running, pusher) = shop.start(builder.erase_within(seconds(2)));
    others().chain(annabel()).for_each(|name| pusher.push_blocking((name, true)).unwrap());
    shop.await_name_in(&["/checkpoints/"]);
    pusher.push_blocking((NAME.into(), false)).unwrap();
    shop.await_erased(&running, block_on(running.processed(LIMIT)).unwrap());
    running.stop().unwrap();
}

#[test]
fn by_default_input_and_output_leave_the_log_of_an_idle_pipeline_within_a_day() {
    for has_store in [false, true] {
        let (shop, (pusher, source)) = (Shop::new(), channel::<String>());
        let builder = if has_store { shop.builder("one").store(shop.store.clone()) } else { shop.builder("one") };
        let context = builder.open(|graph| {
            let names = graph.source("in", source);
            names.clone().sink("first", shop.out.sink());
            names.sink("logged", shop.out.sink());
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        pusher.push_blocking(NAME.into()).unwrap();
        until("the output", || output(&shop.out, "logged") == [NAME]);
        assert!(has_store || !shop.with(NAME).is_empty());
        shop.pass(DAY / 4);
        until("a log without the name", || shop.with(NAME).is_empty());
        running.stop().unwrap();
    }
}

#[test]
fn a_removed_key_leaves_the_schedule_of_an_operator_over_event_time() {
    let (shop, (pusher, source)) = (Shop::new(), channel::<(String, (u64, bool))>());
    let context = shop.builder("one").erase_within(seconds(2)).open(|graph| {
        let events = graph.source("in", source).event_time("time", |(_, (at_ms, _))| *at_ms, Watermarks::ascending());
        let due = events.map_with_state("reminded", |at_ms, name, event, state: &mut State<'_, ()>| {
            match event {
                Some((_, true)) => {
                    state.update(());
                    state.set_timer(at_ms + 10_000);
                }
                Some((_, false)) => state.remove(),
                None => return Some(name.clone()),
            }
            None
        });
        due.into_stream().sink("timers", shop.out.sink());
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    let send = |names: Vec<String>, event| {
        names.into_iter().for_each(|name| pusher.push_blocking((name, event)).unwrap());
        block_on(running.processed(LIMIT)).unwrap()
    };
    send(others().chain(annabel()).collect(), (1000, true));
    send(annabel().collect(), (2000, false));
    shop.await_erased(&running, send(vec!["clock".into()], (3000, false)));
    send(vec!["clock".into()], (20_000, false));
    until("the timers", || output(&shop.out, "timers").len() == others().count());
    running.stop().unwrap();
}

#[test]
fn a_removed_key_leaves_the_logs_the_shuffle_the_store_and_every_machine_of_a_cluster() {
    for (followers, standbys) in [(1, 0), (0, 1), (0, 0)] {
        let (shop, lines) = (Shop::new(), Lines::default());
        let storage = ClusterStorage { count: 2, ..ClusterStorage::new(MemoryTasks::new(), shop.store.clone()) };
        let start = |machine| {
            let member = MemberSettings { followers, standbys, ..Default::default() };
            let (builder, lines, out) =
                (shop.builder(machine).erase_within(seconds(2)), lines.clone(), shop.out.clone());
            let context = builder.cluster(ClusterStorage { member, ..storage.clone() }).open(move |graph| {
                let lines = lines.clone();
                let lines = graph.source("in", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8());
                customers(lines.map(|line| (line[1..].to_owned(), line.starts_with('+'))).shuffle("by-name"), &out);
                Ok(())
            });
            context.unwrap().start().unwrap()
        };
        let is_in_logs = || {
            let mut all = Vec::new();
            let mut add = |bytes: &[u8]| {
                all.extend_from_slice(bytes);
                Ok(())
            };
            for log in (0..2).map(|task| storage.of_task("shop", task).log) {
                log.read(&mut |_, record| add(record)).unwrap();
                log.read_shuffled("by-name", &[], &mut |one| add(&[one.key, one.value].concat())).unwrap();
            }
            has(&all, NAME)
        };
        let receipts = || {
            let names = (0..2).flat_map(|task| output(&shop.out, &format!("receipts/{task}")));
            names.filter(|name| name.starts_with(NAME)).count()
        };
        lines.add_partitions();
        let one = start("one");
        // Each task has some.
        let annabels = || (0..16).map(|number| format!("{NAME} {number}"));
        lines.write(others().chain(annabels()).map(|name| format!("+{name}")));
        shop.await_name_in(&["store/", "/live/"]);
        until("her arrival", || receipts() == 16);
        // One task moves, and leaves its files behind.
        let two = start("two");
        two.await_tasks(1, LIMIT).unwrap();
        lines.write(annabels().map(|name| format!("-{name}")));
        until("the removal", || receipts() == 32);
        until("logs without the name", || !is_in_logs());
        until("a cluster without the name", || shop.with(NAME).is_empty() && !is_in_logs());
        assert!(shop.with("customer Annabel Quix299").iter().any(|path| path.starts_with("store/")));
        [one, two].iter().for_each(|process| process.stop().unwrap());
    }
}

#[test]
fn a_deadline_that_the_batch_interval_cannot_meet_is_refused() {
    let builder = Shop::new().builder("one").batch_interval(minutes(60)).checkpoint_interval(minutes(60));
    let error = builder.erase_within(DAY).open(|_| Ok(())).map(drop).unwrap_err().to_string();
    assert!(error.contains("erase_within is 86400s") && error.contains("needs 115200s"), "{error}");
}
