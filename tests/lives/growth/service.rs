//! A service with two tasks in two processes: pushes, reads and answers from either, and the ways to another version.

use std::collections::BTreeMap;
use std::ops::Deref;

use millpond::event::Watermarks;
use millpond::source::{Pusher, ReceiverSource, channel, requests};
use millpond::{Builder, ErrorKind, InCluster, Result, Running, StateBackend};
use millpond_connector::block_on;
use millpond_engine::extend::save_cluster;
use tempfile::TempDir;

use super::inputs::{CoPartitioned, Sender};
use super::topic::Topic;
use super::*;

const TOKEN: &str = "a token for the tests";
const ANY_PORT: &str = "127.0.0.1:0";

#[track_caller]
fn until(what: &str, holds: impl Fn() -> bool) {
    let since = std::time::Instant::now();
    while !holds() {
        assert!(since.elapsed() < LIMIT, "waited for {what}");
        std::thread::sleep(milliseconds(5));
    }
}

fn keys() -> Vec<String> {
    (10..40).map(|number| format!("k{number}")).collect()
}

/// Dropping it is like the loss of its machine.
#[derive(Debug)]
struct Process {
    running: Running,
    _disk: TempDir,
}

impl Deref for Process {
    type Target = Running;

    fn deref(&self) -> &Running {
        &self.running
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

struct Shop {
    id: &'static str,
    storage: ClusterStorage,
    topic: Topic,
    out: Collection,
}

trait Settings: FnOnce(Builder<InCluster>) -> Builder<InCluster> {}

impl<F: FnOnce(Builder<InCluster>) -> Builder<InCluster>> Settings for F {}

impl Shop {
    fn new(id: &'static str) -> Self {
        Shop { id, storage: storage(2, MemoryFiles::new()), topic: Topic::default(), out: Collection::new() }
    }

    fn start(
        &self,
        task: u32,
        settings: impl Settings,
        describe: impl Fn(&Graph<'_>) + Send + Sync + 'static,
    ) -> Result<Process> {
        let disk = TempDir::new().unwrap();
        let builder = StreamingContext::builder(self.id).directory(disk.path()).batch_interval(milliseconds(50));
        let builder = builder.state_backend(StateBackend::Memory).threads(1).partitions(2);
        let builder = builder.cluster(ClusterStorage { only: Some(task..task + 1), ..self.storage.clone() });
        let context = settings(builder).open(move |graph| {
            describe(graph);
            Ok(())
        });
        let process = Process { running: context?.start()?, _disk: disk };
        process.await_tasks(1, LIMIT).map(|()| process)
    }

    /// Sums the topic. Each version has another unit in its shuffle.
    fn summing(&self, task: u32, unit: u32, settings: impl Settings) -> Result<Process> {
        let (topic, out, factor) = (self.topic.clone(), self.out.clone(), u64::from(unit));
        self.start(task, settings, move |graph| {
            let pairs: Pairs<'_> = graph.source("in", topic.reader().json());
            pairs.clone().sink("read", out.sink());
            let scaled = pairs.map_values(move |amount| amount * factor).revision(unit).shuffle("keys");
            scaled.map_values(move |amount| amount / factor).fold_state("sums", 0, add).sink("out", out.sink());
        })
    }

    /// Appends each pushed digit to the number of its key.
    fn appending(&self, task: u32, settings: impl Settings) -> Result<(Process, Pusher<Pair>)> {
        let ((pusher, source), out) = (channel::<Pair>(), self.out.clone());
        let source = source.order_by(|pair| pair.0.clone()).through(self.topic.clone());
        let process = self.start(task, settings, move |graph| {
            let digits = graph.source("in", source.clone()).shuffle("keys");
            digits.fold_state("numbers", 0_u64, |number, digit| number * 10 + digit).sink("out", out.sink());
        });
        Ok((process?, pusher))
    }

    /// Counts in windows of event time, without a shuffle.
    fn counting(&self, task: u32, marks: Watermarks, slide_ms: u64, settings: impl Settings) -> Process {
        let (topic, out) = (self.topic.clone(), self.out.clone());
        let process = self.start(task, settings, move |graph| {
            let pairs: Pairs<'_> = graph.source("in", CoPartitioned(topic.reader().json()));
            pairs.clone().sink("read", out.sink());
            let ones = pairs.event_time("time", |pair| pair.1, marks).map_values(|_| 1_u64);
            let counts = ones.sliding(milliseconds(2 * slide_ms), milliseconds(slide_ms)).reduce("counts", add);
            let named = counts.map(|((key, window), count)| (format!("{key} from {}", window.start_ms), count));
            named.into_stream().sink("out", out.sink());
        });
        process.unwrap()
    }

    /// Returns an application with one task on the same topic and, for that, the call that continues this one.
    fn merged(&self) -> (Shop, impl Settings) {
        let single = Shop { topic: self.topic.clone(), storage: storage(1, MemoryFiles::new()), ..Shop::new("single") };
        (single, |builder: Builder<InCluster>| builder.rescale_from(self.id, self.storage.clone()))
    }

    fn add(&self, key: &str, number: u64) {
        self.topic.add(key.as_bytes(), serde_json::to_vec(&(key, number)).unwrap());
    }

    fn write(&self, amount: u64) {
        keys().iter().for_each(|key| self.add(key, amount));
    }

    fn newest(&self) -> Vec<u64> {
        BTreeMap::from_iter(output(&self.out, "out")).into_values().collect()
    }

    fn await_all(&self, value: u64) {
        until(&format!("{value} for all keys"), || self.newest() == vec![value; keys().len()]);
    }

    /// Sums 1 for each key, and stops when task 1 has read its share of a 2 for each. Returns the size of that share.
    fn stop_with_records_in_the_shuffle(&self) -> usize {
        let [first, second] = [0, 1].map(|task| self.summing(task, 1, |builder| builder).unwrap());
        self.write(1);
        self.await_all(1);
        first.stop_gracefully().unwrap();
        let is_read = |key: &&String| millpond_connector::cluster::task_of_record_key(key.as_bytes(), 2) == 1;
        let share = keys().iter().filter(is_read).count();
        self.write(2);
        until("the share", || output(&self.out, "read").len() == keys().len() + share);
        second.stop_gracefully().unwrap();
        share
    }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T>, text: &str) {
    let error = outcome.unwrap_err();
    assert!(error.kind() == ErrorKind::Configuration && error.to_string().contains(text), "{error:?}");
}

#[test]
fn another_revision_starts_only_when_the_former_has_drained_its_shuffle() {
    let shop = Shop::new("shop");
    let share = shop.stop_with_records_in_the_shuffle();
    assert_refused(shop.summing(1, 100, |builder| builder), "records wait in it for task 0");

    let draining = [0, 1].map(|task| shop.summing(task, 1, Builder::draining).unwrap());
    until("the drain", || shop.newest().iter().filter(|sum| **sum == 3).count() == share);
    draining.iter().for_each(|process| process.stop_gracefully().unwrap());
    assert_eq!(output(&shop.out, "read").len(), keys().len() + share);

    // The second task finds records of the new revision in its shuffle.
    let _first = shop.summing(0, 100, |builder| builder).unwrap();
    until("the rest", || output(&shop.out, "read").len() == 2 * keys().len());
    let _second = shop.summing(1, 100, |builder| builder).unwrap();
    shop.write(4);
    shop.await_all(7);
}

#[test]
fn watermarks_that_a_shuffle_holds_for_a_window_do_not_hinder_another_revision() {
    let shop = Shop::new("shop");
    for revision in [1, 2] {
        let (topic, out) = (shop.topic.clone(), shop.out.clone());
        let describe = move |graph: &Graph<'_>| {
            let pairs: Pairs<'_> = graph.source("in", topic.reader().json());
            let timed = pairs.event_time("time", |pair| pair.1, Watermarks::ascending()).shuffle("keys");
            let slides = timed.into_stream().revision(revision).window("slides", milliseconds(50), milliseconds(50));
            slides.gather("all").reduce_by_key(add).sink("out", out.sink());
        };
        let both = [0, 1].map(|task| shop.start(task, |builder| builder, describe.clone()).unwrap());
        shop.write(revision.into());
        shop.await_all(revision.into());
        both.iter().for_each(|process| process.stop_gracefully().unwrap());
    }
}

#[test]
fn a_window_that_one_old_task_has_closed_does_not_open_again_under_the_watermark_of_another() {
    let (shop, keys, marks) = (Shop::new("shop"), whole_way::keys(), Watermarks::ascending().wait_for_idle());
    // Task 0 has the even partitions, and closes the window from 90 to 100.
    for (partition, pair) in keys.chunks(2).enumerate() {
        pair.iter().zip(if partition % 2 == 0 { [92, 100] } else { [80, 80] }).for_each(|(key, ms)| shop.add(key, ms));
    }
    let both = [0, 1].map(|task| shop.counting(task, marks, 5, |builder| builder));
    let of_key = |shop: &Shop| {
        let own = |(name, count): Pair| Some((name.strip_prefix(&keys[0])?.strip_prefix(" from ")?.to_owned(), count));
        Vec::from_iter(output(&shop.out, "out").into_iter().filter_map(own))
    };
    until("all records", || output(&shop.out, "read").len() == keys.len() && of_key(&shop).len() == 2);
    both.iter().for_each(|process| process.stop_gracefully().unwrap());

    let (single, continues) = shop.merged();
    shop.add(&keys[0], 97);
    keys.chunks(2).for_each(|pair| shop.add(&pair[1], 200));
    let _single = single.counting(0, marks, 5, continues);
    until("the last window", || of_key(&single).iter().any(|(start, _)| start == "95"));
    let windows = [of_key(&shop), of_key(&single)].concat();
    assert_eq!(windows, ["85", "90", "95"].map(|start| (start.to_owned(), 1)));
}

#[test]
fn silence_closes_the_windows_that_a_single_task_has_inherited() {
    let (shop, keys) = (Shop::new("shop"), whole_way::keys());
    let marks = Watermarks::ascending().idle_after(milliseconds(100)).keep_pace();
    keys.iter().for_each(|key| shop.add(key, 10_000));
    let both = [0, 1].map(|task| shop.counting(task, marks, 2000, |builder| builder));
    let has_watermark = |process: &Process| process.prometheus().contains("millpond_watermark_timestamp_seconds{");
    until("all records", || output(&shop.out, "read").len() == keys.len() && both.iter().all(has_watermark));
    both.iter().for_each(|process| process.stop_gracefully().unwrap());

    let (single, continues) = shop.merged();
    let _single = single.counting(0, marks, 2000, continues);
    let windows = || [output(&shop.out, "out"), output(&single.out, "out")].concat();
    until("both windows of each key", || BTreeMap::from_iter(windows()).len() == 2 * keys.len());
    assert!(windows().len() == 2 * keys.len() && windows().iter().all(|(_, count)| *count == 1));
}

#[test]
fn a_receiver_waits_for_its_topic() {
    let (topic, out, sender, disk) = (Topic::default(), Collection::new(), Sender::default(), TempDir::new().unwrap());
    let builder = StreamingContext::builder("shop").directory(disk.path()).batch_interval(milliseconds(50));
    let context = builder.state_backend(StateBackend::Memory).open(|graph| {
        graph.source("in", ReceiverSource::new(sender.clone()).through(topic.clone())).sink("out", out.sink());
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    running.await_ready(LIMIT).unwrap();
    topic.0.lock().unwrap().failures = 3;
    sender.0.lock().unwrap().push(("tea".into(), 1));
    until("the record", || running.await_termination_for(Duration::ZERO).unwrap() || !output(&out, "out").is_empty());
    running.stop_gracefully().unwrap();
    assert_eq!(output(&out, "out"), [("tea".into(), 1)]);
}

#[test]
fn a_program_that_only_adds_an_operator_continues_one_that_was_killed() {
    let shop = Shop::new("shop");
    for life in 1..=3 {
        let (topic, out) = (shop.topic.clone(), shop.out.clone());
        let describe = move |graph: &Graph<'_>| {
            let pairs = graph.source("in", topic.reader().json::<Pair>()).shuffle("keys");
            if life > 1 {
                pairs.clone().fold_state("added", 0, add).sink("more", out.sink());
            }
            pairs.fold_state("sums", 0, add).sink("out", out.sink());
        };
        let _both = [0, 1].map(|task| shop.start(task, |builder| builder, describe.clone()).unwrap());
        shop.write(1);
        shop.await_all(life);
    }
    assert_eq!(output(&shop.out, "out").len(), 3 * keys().len());
}

#[test]
fn a_savepoint_has_the_state_and_the_shuffled_records_and_going_back_repeats_the_output() {
    let shop = Shop::new("shop");
    let save = |name| save_cluster(&shop.storage, shop.id, name);
    shop.stop_with_records_in_the_shuffle();
    save("good").unwrap();
    assert_refused(save("good"), "exists");
    assert_refused(save("a/b"), "letters, digits");
    let later = [0, 1].map(|task| shop.summing(task, 1, |builder| builder).unwrap());
    shop.write(4);
    shop.await_all(7);
    assert_refused(save("running"), "still runs");
    drop(later);

    let back = Shop { topic: shop.topic.clone(), ..Shop::new("shop-again") };
    let start = |task, name: &str| {
        back.summing(task, 1, |builder| builder.rescale_from(shop.id, shop.storage.clone()).repeat_output_since(name))
    };
    assert_refused(back.summing(0, 1, |builder| builder.repeat_output_since("good")), "needs rescale_from");
    assert_refused(start(0, "running"), "no whole savepoint `running`");
    let _both = [0, 1].map(|task| start(task, "good").unwrap());
    back.await_all(7);
    assert!(output(&back.out, "read").iter().all(|(_, amount)| *amount > 1));
    assert_refused(shop.summing(0, 1, |builder| builder), "`shop-again` has continued");
}

#[test]
fn pushes_through_both_processes_keep_their_order_by_key_and_either_reads_them_once_they_are_processed() {
    let (shop, keys) = (Shop::new("shop"), keys());
    let both = [0, 1].map(|task| shop.appending(task, |builder| builder.peers(ANY_PORT, TOKEN)).unwrap());
    for ((process, _), (digits, number)) in both.iter().zip([(1..5, 1234), (5..9, 12_345_678)]) {
        for key in &keys {
            digits.clone().for_each(|digit| both[digit as usize % 2].1.push_blocking((key.clone(), digit)).unwrap());
        }
        block_on(process.processed(LIMIT)).unwrap();
        let numbers = process.state::<String, u64>("numbers").unwrap();
        assert_eq!(*numbers.get_many(&keys).unwrap(), vec![Some(number); keys.len()]);
        assert!(keys.iter().all(|key| block_on(Box::pin(numbers.get_async(key))).unwrap() == Some(number)));
        assert_eq!(numbers.get("unknown").unwrap(), None);
    }
    assert!(shop.topic.used() > 2);
}

#[test]
fn either_process_reads_a_collection_unless_it_is_too_large_to_send() {
    type Notes = millpond::collections::Map<u64, String>;
    let shop = Shop::new("shop");
    let both = [0, 1].map(|task| {
        let (pusher, source) = channel::<Pair>();
        let source = source.order_by(|pair| pair.0.clone()).through(shop.topic.clone());
        let note = |_, _: &String, bytes, notes: &mut Notes| notes.insert(bytes, "x".repeat(bytes as usize));
        let describe = move |graph: &Graph<'_>| {
            graph.source("in", source.clone()).gather("all").map_with_collection("notes", note).discard()
        };
        (shop.start(task, |builder| builder.peers(ANY_PORT, TOKEN), describe).unwrap(), pusher)
    });
    let large = (0..9).map(|number| ("bob", 4_000_000 + number));
    [("ada", 2), ("ada", 1)]
        .into_iter()
        .chain(large)
        .for_each(|(key, bytes)| both[0].1.push_blocking((key.into(), bytes)).unwrap());
    block_on(both[0].0.processed(LIMIT)).unwrap();
    let [owner, other] = both
        .each_ref()
        .map(|(process, _)| process.state::<String, millpond::collections::CollectionSize>("notes").unwrap());
    for state in [&owner, &other] {
        assert_eq!(state.read("ada", |notes: &mut Notes| notes.remove(&1)).unwrap(), Some("x".into()));
        let all = block_on(Box::pin(state.read_async("ada", |notes: &mut Notes| Vec::from_iter(notes.iter()))));
        assert_eq!(all.unwrap(), [(2, "xx".into()), (1, "x".into())]);
        assert!(state.read("ada", |notes: &mut Notes| 1 / (notes.len() - 2)).is_err());
    }
    assert_eq!(owner.read("bob", Notes::len).unwrap(), 9);
    assert_refused(other.read("bob", Notes::len), "more than 32 MiB");
}

#[test]
fn processed_waits_for_a_shuffle_that_holds_the_records_of_a_window() {
    let (shop, keys) = (Shop::new("shop"), keys());
    let both = [0, 1].map(|task| {
        let ((pusher, source), out) = (channel::<Pair>(), shop.out.clone());
        let source = source.through(shop.topic.clone());
        let process = shop.start(
            task,
            |builder| builder.peers(ANY_PORT, TOKEN),
            move |graph| {
                let pairs = graph.source("in", source.clone()).shuffle("keys");
                pairs.clone().fold_state("sums", 0, add).sink("out", out.sink());
                let slides = pairs.window("slides", milliseconds(50), milliseconds(50)).gather("all");
                slides.reduce_by_key(add).sink("slides-out", out.sink());
            },
        );
        (process.unwrap(), pusher)
    });
    for (sum, (process, pusher)) in (1..).zip(&both) {
        keys.iter().for_each(|key| pusher.push_blocking((key.clone(), 1)).unwrap());
        block_on(process.processed(LIMIT)).unwrap();
        let sums = process.state::<String, u64>("sums").unwrap();
        assert_eq!(*sums.get_many(&keys).unwrap(), vec![Some(sum); keys.len()]);
    }
}

#[test]
fn peers_need_the_same_token() {
    let shop = Shop::new("shop");
    let start = |task, token| shop.appending(task, |builder| builder.peers(ANY_PORT, token)).map(|both| both.0);
    assert_refused(start(0, "short"), "16 to 256 bytes");
    assert_refused(block_on(shop.appending(0, |builder| builder).unwrap().0.processed(LIMIT)), ".peers(");
    let (first, stranger) = (start(0, TOKEN).unwrap(), start(1, "a token for the tasks").unwrap());
    // The other error is that of a task whose owner is not known yet.
    until("the advice", || block_on(stranger.processed(seconds(1))).unwrap_err().to_string().contains("same token"));
    stranger.stop_gracefully().unwrap();
    let _second = start(1, TOKEN).unwrap();
    block_on(first.processed(LIMIT)).unwrap();
}

#[test]
fn an_id_has_one_answer_in_both_processes_and_after_the_loss_of_their_machines() {
    let shop = Shop::new("shop");
    let start = |task, has_peers: bool| {
        let (asker, source) = requests::<u64, u64>(minutes(60));
        let (source, own) = (source.through(shop.topic.clone()), asker.clone());
        let settings = |builder: Builder<InCluster>| if has_peers { builder.peers(ANY_PORT, TOKEN) } else { builder };
        let process = shop.start(task, settings, move |graph| {
            let by_amount = graph.source("in", source.clone()).map(|(id, amount)| (amount, id)).shuffle("amounts");
            let totals = by_amount.map_with_state("totals", |_, amount: &u64, id, total: &mut State<'_, u64>| {
                total.update(total.get().unwrap_or(&0) + amount);
                Some((id?, *total.get()?))
            });
            totals.answer("in", &own);
        });
        process.map(|process| (process, asker))
    };
    assert_refused(start(0, false).map(drop), ".peers(");
    for life in 1..=2 {
        let both = [0, 1].map(|task| start(task, true).unwrap());
        for ((_, asker), amount) in both.iter().cycle().zip([1, 1, 2, 3]) {
            assert_eq!(asker.ask(&format!("{life}-{amount}"), amount, LIMIT).wait().unwrap(), life * amount);
        }
        assert_eq!(block_on(both[1].1.ask("1-2", 2, LIMIT)).unwrap(), 2);
        assert_refused(both[1].1.ask("1-2", 99, LIMIT).wait().map(drop), "belongs to another request");
    }
}
