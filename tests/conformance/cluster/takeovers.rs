//! How tasks change their owners: followers, standbys and other versions, and what a process says about the others.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Instant, UNIX_EPOCH};

use millpond::prelude::*;
use millpond::sink::{Cursor, Encoded, Guarantee, Json, Records, Sink, SinkStart, SourcePositions};
use millpond::source::PartitionedSource;
use millpond::{Builder, ErrorKind, InCluster, Running, StreamingContext};
use millpond_connector::cluster::{ClusterStorage, MemberSettings};
use millpond_engine::testing::TestHooks;
use millpond_testkit::{Collection, ManualClock};

use super::lost_machines::is_result;
use super::tasks::{TASKS, WordCount, await_shares};
use crate::support::{Bench, LIMIT, until};
use millpond::extend::OneTask;

/// A process that is only slow must not count as dead here.
fn member(address: &str) -> MemberSettings {
    MemberSettings { address: Some(address.into()), heartbeat_timeout: Some(LIMIT), ..MemberSettings::default() }
}

fn wall_ms() -> u64 {
    UNIX_EPOCH.elapsed().expect("a time").as_millis() as u64
}

fn start(words: &WordCount, member: MemberSettings) -> Running {
    let machine = member.address.clone().expect("an address");
    words
        .open(&machine, ClusterStorage { member, ..words.storage.clone() })
        .and_then(StreamingContext::start)
        .expect("it starts")
}

/// Returns a builder for an application with one task, which saves the changes of each batch, and uploads every ninth save.
fn single(words: &WordCount, member: MemberSettings) -> Builder<InCluster> {
    let builder =
        StreamingContext::builder("words").directory(words.directory(member.address.as_ref().expect("an address")));
    builder
        .batch_interval(milliseconds(20))
        .checkpoint_interval(minutes(60))
        .test_hooks(TestHooks { unsaved_limit: Some(Duration::ZERO), ..TestHooks::default() })
        .cluster(ClusterStorage { member, count: 1, ..words.storage.clone() })
}

/// The suffix of a program that uploads no checkpoints.
const UNSAVED: &str = " unsaved";

/// Starts a process that copies the lines with a suffix. Returns how many it has computed.
fn copying(
    words: &WordCount,
    out: &Collection,
    member: MemberSettings,
    suffix: &'static str,
) -> (Running, Arc<AtomicU64>) {
    let (lines, out, calls) = (words.lines.clone(), out.clone(), Arc::new(AtomicU64::new(0)));
    let counted = calls.clone();
    let mut builder = single(words, member);
    if suffix == UNSAVED {
        // Every ninth save would be uploaded, and leave nothing to replay.
        builder = builder.test_hooks(TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() });
    }
    let context = builder.open(move |graph| {
        let (lines, calls) = (lines.clone(), calls.clone());
        let source = graph.source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8());
        let copy = move |line: String| {
            calls.fetch_add(1, Ordering::Relaxed);
            line + suffix
        };
        source.filter(|line| !line.is_empty()).map(copy).sink("out", out.sink());
        Ok(())
    });
    (context.and_then(StreamingContext::start).expect("it starts"), counted)
}

fn await_copied(out: &Collection, lines: usize) {
    until("the output", || out.committed("out").iter().map(|batch| batch.records.len()).sum::<usize>() == lines);
}

#[test]
fn a_follower_calls_no_function_and_takes_over_without_a_replay() {
    let (mut words, out) = (WordCount::new(), Collection::new());
    // Without uploads, the follower begins before the first line however late it starts.
    let (one, _) = copying(&words, &out, member("one"), UNSAVED);
    await_shares(&[&one], &[1]);
    let (two, calls) = copying(&words, &out, MemberSettings { followers: 1, ..member("two") }, UNSAVED);
    words.write(100);
    until("the follower", || one.status().tasks[0].followers.len() == 1);
    await_copied(&out, 100);
    assert!(two.tasks().is_empty());
    one.stop().expect("it stops");
    words.write(10);
    await_copied(&out, 110);
    assert_eq!(calls.load(Ordering::Relaxed), 10);
    two.stop_gracefully().expect("it stops");
}

#[test]
fn a_follower_that_fails_just_when_it_should_take_over_starts_again_and_its_process_lives_on() {
    let (mut words, out) = (WordCount::new(), Collection::new());
    let (one, _) = copying(&words, &out, member("one"), "");
    await_shares(&[&one], &[1]);
    let (lines, sink, calls, (tell, told)) = (words.lines.clone(), out.clone(), AtomicU64::new(0), mpsc::channel());
    let context = single(&words, MemberSettings { followers: 1, ..member("two") }).open(move |graph| {
        // Other threads call this too, to check the pipeline and to probe its sinks.
        if std::thread::current().name() == Some("words-task-0") && calls.fetch_add(1, Ordering::Relaxed) == 0 {
            let (fail, failure) = mpsc::channel();
            tell.send(fail).expect("the test waits");
            return Err(failure.recv_timeout(LIMIT).expect("an error"));
        }
        let lines = lines.clone();
        let source = graph.source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8());
        source.filter(|line| !line.is_empty()).sink("out", sink.sink());
        Ok(())
    });
    let two = context.and_then(StreamingContext::start).expect("it starts");
    let fail = told.recv_timeout(LIMIT).expect("the follower starts");
    one.stop().expect("it stops");
    until("the takeover", || {
        let task = two.status().tasks.remove(0);
        (task.owner, task.moving_to) == (None, Some("two".into()))
    });
    fail.send(millpond::Error::new(ErrorKind::Program, "other output")).expect("the follower waits");
    await_shares(&[&two], &[1]);
    words.write(10);
    await_copied(&out, 10);
    two.stop().expect("it stops");
}

#[test]
fn a_planned_move_waits_for_a_commit_of_the_owner_and_takes_place_without_one() {
    let (words, out) = (WordCount::new(), Collection::new());
    let start = |member| {
        let (lines, out) = (words.lines.clone(), out.clone());
        // No batch becomes due, so the owner commits nothing.
        let clock = Arc::new(ManualClock::at_ms(wall_ms()));
        let context = single(&words, member).batch_interval(seconds(1)).clock(clock).open(move |graph| {
            let lines = lines.clone();
            let source = graph.source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8());
            source.sink("out", out.sink());
            Ok(())
        });
        context.and_then(StreamingContext::start).expect("it starts")
    };
    let one = start(member("one"));
    await_shares(&[&one], &[1]);
    let two = start(MemberSettings { followers: 1, ..member("two") });
    until("the follower", || one.status().tasks[0].followers == ["two"]);
    let since = Instant::now();
    let took = std::thread::scope(|scope| {
        scope.spawn(|| one.stop_gracefully().expect("it stops"));
        two.await_tasks(1, LIMIT).expect("it takes over");
        since.elapsed()
    });
    assert!(took >= seconds(2), "{took:?}");
    two.stop().expect("it stops");
}

/// Two processes that start a new task at the same time both fence its sinks, in any order.
#[test]
fn an_owner_continues_after_the_late_fence_of_a_process_that_has_lost_the_task() {
    let (mut words, out) = (WordCount::new(), Collection::new());
    let (one, _) = copying(&words, &out, member("one"), "");
    words.write(10);
    await_copied(&out, 10);
    let loser = SinkStart {
        name: "out".into(),
        application: "words".into(),
        deployment: [1; 16],
        run: [2; 16],
        epoch: 1,
        remembered: Vec::new(),
        directory: words.directory("two"),
        shared: Arc::default(),
        buffer_bytes: 0,
    };
    out.sink().fence(&loser).expect("it fences");
    words.write(10);
    await_copied(&out, 20);
    one.stop().expect("it stops");
}

#[test]
fn cl14_another_version_is_a_standby_and_no_copy_calls_a_function() {
    for (program_version, follows) in [(Some("new".to_owned()), false), (None, true)] {
        let (mut words, out) = (WordCount::new(), Collection::new());
        let (one, _) = copying(&words, &out, member("one"), UNSAVED);
        words.write(100);
        await_copied(&out, 100);
        let (two, calls) =
            copying(&words, &out, MemberSettings { followers: 1, program_version, ..member("two") }, "!");
        until("a copy", || {
            let task = &one.status().tasks[0];
            (task.followers.len(), task.standbys.len()) == if follows { (1, 0) } else { (0, 1) }
        });
        one.stop_gracefully().expect("it stops");
        words.write(10);
        await_copied(&out, 110);
        assert_eq!(calls.load(Ordering::Relaxed), 10);
        two.stop_gracefully().expect("it stops");
    }
}

#[test]
fn followers_and_standbys_continue_the_counts_of_processes_that_stop_at_once() {
    let mut words = WordCount::new();
    let all =
        ["one", "two", "three"].map(|name| start(&words, MemberSettings { followers: 1, standbys: 1, ..member(name) }));
    await_shares(&all.each_ref(), &[2, 1, 1]);
    until("all copies", || {
        all[0].status().tasks.iter().all(|task| (task.followers.len(), task.standbys.len()) == (1, 1))
    });
    for process in &all {
        words.write(100);
        words.check();
        words.write(100);
        process.stop().expect("it stops");
    }
}

#[test]
fn the_directory_of_a_task_that_has_moved_away_is_deleted_and_the_task_can_return() {
    let mut words = WordCount::new();
    // What a crash during a deletion leaves.
    std::fs::create_dir_all(words.directory("one/task-1.deleted/log")).expect("a directory");
    let one = start(&words, MemberSettings { directory_retention: Duration::ZERO, ..member("one") });
    words.write(100);
    words.check();
    let two = start(&words, member("two"));
    await_shares(&[&one, &two], &[2, 2]);
    until("the deletion", || {
        let entries = std::fs::read_dir(words.directory("one")).expect("the directory");
        let mut names: Vec<_> = entries.map(|entry| entry.expect("an entry").file_name()).collect();
        names.sort();
        names == ["LOCK", "task-0", "task-2"]
    });
    two.stop_gracefully().expect("it stops");
    words.write(100);
    words.check();
    one.stop_gracefully().expect("it stops");
}

#[test]
fn a_key_is_answered_by_its_owner_and_every_other_process_names_that_one() {
    let mut words = WordCount::new();
    let all = ["one:80", "two:80"].map(|name| start(&words, member(name)));
    await_shares(&all.each_ref(), &[2, 2]);
    words.write(20);
    words.check();
    until("the heartbeats", || all.iter().all(|one| one.status().members.iter().all(|member| member.tasks.len() == 2)));
    let counts = all.each_ref().map(|process| process.state::<String, u64>("counts").expect("the operator"));
    for number in 0..30 {
        let word = format!("word{number}");
        let owner = usize::from(counts[0].owner_of(&word).expect("an owner").is_some());
        assert_eq!(counts[owner].get(&word).expect("an answer"), (number < 20).then_some(1));
        let error = counts[1 - owner].get(&word).expect_err("it is elsewhere");
        assert!(error.kind() == ErrorKind::Retry && error.to_string().contains(["one:80", "two:80"][owner]), "{error}");
    }
    assert!(all[0].state::<String, u8>("counts").is_err());
    all.iter().for_each(|process| process.stop().expect("it stops"));
}

#[test]
fn one_console_shows_the_cluster_and_each_task_of_the_process() {
    let words = WordCount::new();
    let one = start(&words, member("one"));
    await_shares(&[&one], &[TASKS as usize]);
    let two = start(&words, member("two"));
    await_shares(&[&one, &two], &[2, 2]);
    let get = |path: &str| {
        let response = one.console().respond(&millpond::console::Request::get(path).with_header("Host", "localhost"));
        (response.status, String::from_utf8(response.body).expect("text"))
    };
    until("the heartbeats", || get("/cluster").1.contains("2 processes run 4 of 4 tasks"));
    until("the moves", || {
        one.status().moves.iter().filter(|moved| (&*moved.from, &*moved.to) == ("one", "two")).count() >= 2
    });
    one.await_ready(LIMIT).expect("it is ready");
    assert_eq!(["/", "/livez", "/readyz", "/tasks/2/", "/tasks/1/"].map(|path| get(path).0), [200, 200, 200, 200, 404]);
    assert!(get("/tasks/2/status").1.contains("words-2"));
    let metrics = get("/metrics").1;
    assert!(
        metrics.contains("millpond_cluster_members{application=\"words\"} 2")
            && metrics.contains("\"words-0\"")
            && metrics.contains("\"words-2\""),
        "{metrics}"
    );
    assert!(metrics.lines().filter(|line| line.starts_with("# TYPE")).all(|line| metrics.matches(line).count() == 1));
    one.stop().and(two.stop()).expect("they stop");
}

#[test]
fn cl10_effects_get_an_epoch_that_rises_and_no_follower_repeats_them() {
    let words = WordCount::new();
    let open = |member| {
        let (lines, (send, epochs)) = (words.lines.clone(), mpsc::channel());
        let context = single(&words, member).open(move |graph| {
            let (lines, send, epoch) = (lines.clone(), send.clone(), graph.epoch());
            graph.source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8()).for_each_rdd(
                move |_, _| {
                    let _ = send.send(epoch.get());
                    Ok(())
                },
            );
            Ok(())
        });
        context.map(|context| (context, epochs))
    };
    let epochs = ["one", "two", "two"].map(|machine| {
        let (context, epochs) = open(member(machine)).expect("it opens");
        let running = context.start().expect("it starts");
        let epoch = epochs.recv_timeout(LIMIT).expect("a batch");
        running.stop().expect("it stops");
        epoch
    });
    assert!(0 < epochs[0] && epochs[0] < epochs[1] && epochs[1] < epochs[2], "{epochs:?}");
    let [(owner, owned), (follower, followed)] = [("two", 0), ("three", 1)].map(|(machine, followers)| {
        let (context, epochs) = open(MemberSettings { followers: 1, ..member(machine) }).expect("it opens");
        let running = context.start().expect("it starts");
        until("its role", || {
            running.status().tasks.iter().any(|task| task.owner.is_some() && task.followers.len() == followers)
        });
        (running, epochs)
    });
    owned.try_iter().for_each(drop);
    (0..5).for_each(|_| _ = owned.recv_timeout(LIMIT).expect("a batch"));
    assert!(followed.try_recv().is_err());
    follower.stop().and(owner.stop()).expect("they stop");
}

#[test]
fn cl12_a_machine_with_a_wrong_clock_takes_no_task() {
    let words = WordCount::new();
    let now_ms = wall_ms();
    for (time_ms, how) in [(now_ms + 3_600_000, "s ahead of"), (now_ms - 3_600_000, "s behind")] {
        let lines = words.lines.clone();
        let builder = StreamingContext::builder("words")
            .directory(words.directory("one"))
            .clock(Arc::new(ManualClock::at_ms(time_ms)));
        let context = builder.cluster(words.storage.clone()).open(move |graph| {
            let lines = lines.clone();
            graph
                .source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8())
                .sink("out", Collection::new().sink());
            Ok(())
        });
        let error = context.expect("it opens").start().expect_err("it is refused");
        assert!(error.to_string().contains(how), "{error}");
    }
}

/// A sink whose server takes three seconds for its first answer. It reports that request, and its end.
struct SlowToAnswer(mpsc::Sender<&'static str>);

impl Sink for SlowToAnswer {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        "a slow server".into()
    }

    fn read_cursor(&mut self, _: &SinkStart) -> millpond::Result<Option<Cursor>> {
        let _ = self.0.send("asked");
        std::thread::sleep(seconds(3));
        Ok(None)
    }

    fn fence(&mut self, _: &SinkStart) -> millpond::Result<Option<Cursor>> {
        Ok(None)
    }

    fn begin(&mut self, _: millpond::BatchTime, _: &[SourcePositions]) -> millpond::Result<()> {
        Ok(())
    }

    fn write(&mut self, _: millpond::BatchTime, _: Records) -> millpond::Result<()> {
        Ok(())
    }

    fn prepare(&mut self, _: &Cursor) -> millpond::Result<()> {
        Ok(())
    }

    fn commit(&mut self) -> millpond::Result<()> {
        Ok(())
    }

    fn abort(&mut self) -> millpond::Result<()> {
        Ok(())
    }

    fn close(&mut self) {
        let _ = self.0.send("closed");
    }
}

/// A process aborts if it exits while a task opens or closes RocksDB.
#[test]
fn a_stop_waits_for_a_task_that_is_slow_to_start() {
    let (words, (tell, told)) = (WordCount::new(), mpsc::channel());
    let lines = words.lines.clone();
    let context = single(&words, member("one")).open(move |graph| {
        let lines = lines.clone();
        let source = graph.source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8());
        source.sink("out", Encoded(SlowToAnswer(tell.clone()), Json));
        Ok(())
    });
    let running = context.and_then(StreamingContext::start).expect("it starts");
    assert_eq!(told.recv_timeout(LIMIT), Ok("asked"));
    running.stop_gracefully().expect("it stops");
    assert_eq!(told.try_recv(), Ok("closed"));
}

#[test]
fn cl8_a_copy_is_fetched_again_if_the_owner_has_deleted_the_results_after_it() {
    let (bench, mut words) = (Bench::new(), WordCount::new());
    words.write(2_000);
    let storage = ClusterStorage { count: 2, ..words.storage.clone() }.of_task("conformance", 0);
    assert!((0..5).any(|number| storage.task.has_name(&format!("lines-{number}"))), "the task has input");
    let open = |machine: &str| {
        let (builder, lines) = (bench.builder().directory(words.directory(machine)), words.lines.clone());
        builder.checkpoint_interval(seconds(2)).one_task(storage.clone()).open(|graph| {
            graph
                .source(
                    "lines",
                    PartitionedSource::new("lines", move || Ok(lines.clone())).utf8().max_records_per_partition(40),
                )
                .map(|line| (line, 1_u64))
                .shuffle("by-line")
                .fold_state("counts", 0, |total, one| total + one)
                .sink("out", bench.collection.sink());
            Ok(())
        })
    };
    let one = open("one").and_then(StreamingContext::start).expect("it starts");
    // The next batch names the checkpoint.
    let upload = |second: u64| {
        (0..2).for_each(|_| bench.tick(&one));
        let is_uploaded =
            |line: &str| line.starts_with("millpond_uploaded_check") && line.ends_with(&format!(" {second}"));
        until("an upload", || one.prometheus().lines().any(is_uploaded));
    };
    [2, 4].into_iter().for_each(upload);
    // It has the checkpoint of batch 2, and the plans up to 4.
    let two = open("two").expect("it opens");
    [6, 8].into_iter().for_each(upload);
    until("the deletion of the plans up to batch 4", || {
        let mut records = 0;
        let counted = storage.log.read(&mut |_, record| {
            records += u64::from(!is_result(record));
            Ok(())
        });
        counted.is_ok() && records == 4
    });
    one.stop().expect("it stops");

    let continues = |two: StreamingContext| two.start()?.stop_gracefully();
    let error = continues(two).expect_err("it lacks the results of the batches 3 and 4");
    assert_eq!(error.kind(), ErrorKind::Retry, "{error}");
    open("two").and_then(continues).expect("it has fetched a newer checkpoint");
}
