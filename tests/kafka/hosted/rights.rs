//! The table of rights in the documentation: it is enough, each right is needed, and the check agrees with it.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::LazyLock;

use millpond::prelude::*;
use millpond::source::SocketSource;
use millpond::{Builder, Cluster, InCluster, Needs, Result, Running};
use millpond_chaos::broker::unique_name;
use millpond_chaos::{LIMIT, Outgoing, Producer, read_committed, wait_until};
use tempfile::TempDir;

use super::{SECURE, admin, assert_refused, cheap};
use crate::input::expect_error;

/// The warnings of this process.
static LOG: LazyLock<File> = LazyLock::new(|| {
    let file = tempfile::tempfile().unwrap();
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_thread_names(true);
    log.with_writer(file.try_clone().unwrap()).init();
    file
});

#[derive(Clone, Copy, Debug, PartialEq)]
struct Right {
    resource: &'static str,
    name: &'static str,
    operation: &'static str,
    is_optional: bool,
    /// `always`, `one task`, `several tasks` or `cluster`.
    when: &'static str,
}

/// Returns the rights for a cluster of several tasks, or else for a single process.
fn documented(is_cluster: bool) -> Vec<Right> {
    let page = include_str!("../../../docs/connect/kafka.md").lines();
    let rows =
        page.skip_while(|line| !line.starts_with("| when | resource")).skip(2).take_while(|line| !line.is_empty());
    let rights = rows.flat_map(|row| {
        let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim_matches([' ', '`'])));
        let [_, when, resource, name, operations, without, _] = cells[..] else { panic!("{row}") };
        let is_optional = without.starts_with("a warning");
        operations.split(", ").map(move |operation| Right { resource, name, operation, is_optional, when })
    });
    rights.filter(|right| right.when == "always" || (right.when == "one task") != is_cluster).collect()
}

struct App {
    name: String,
    kafka: KafkaConnection,
    place: TempDir,
}

impl App {
    /// Creates an input with one record and an output, and grants rights.
    fn with(rights: impl IntoIterator<Item = Right>) -> App {
        LazyLock::force(&LOG);
        let app = App { name: unique_name("rights"), kafka: cheap(), place: TempDir::new().unwrap() };
        for topic in ["INPUT", "OUTPUT"] {
            SECURE.broker().create_topic(&app.named(topic), 1, &[]).unwrap();
        }
        Producer::new(admin()).unwrap().produce(&app.named("INPUT"), [Outgoing::value("a")]).unwrap();
        for right in rights {
            SECURE.allow(right.resource, &app.named(right.name), &[right.operation]).unwrap();
        }
        app
    }

    fn named(&self, name: &str) -> String {
        name.strip_prefix("APP").map_or(format!("{}.{name}", self.name), |rest| format!("{}{rest}", self.name))
    }

    fn need(&self, right: &Right) -> String {
        format!("{} on {} {}", right.operation, right.resource, self.named(right.name))
    }

    fn pipeline(&self) -> impl Fn(&Graph<'_>) -> Result<()> + use<> {
        let (kafka, input, output) = (self.kafka.clone(), self.named("INPUT"), self.named("OUTPUT"));
        move |graph| {
            let words = graph.source("in", kafka.subscribe([&input]).utf8());
            words.map(|word| (word, 1_u64)).shuffle("SHUFFLE").sink("out", kafka.sink(&output));
            Ok(())
        }
    }

    fn builder(&self) -> Builder {
        let builder = StreamingContext::builder(&self.name).directory(self.place.path().join("own")).threads(1);
        builder
            .state_backend(millpond::StateBackend::Memory)
            .batch_interval(milliseconds(250))
            .checkpoint_interval(milliseconds(250))
    }

    fn cluster(&self) -> Builder<InCluster> {
        let store = self.place.path().join("store").display().to_string();
        self.builder().cluster(Cluster::over(&self.kafka).tasks(2).checkpoints(store))
    }

    fn start(&self) -> Result<Running> {
        self.cluster().open(self.pipeline())?.start()
    }

    fn await_output(&self) {
        wait_until(LIMIT, "the output", || Ok(read_committed(admin(), &self.named("OUTPUT"))?.pop())).unwrap();
    }

    fn warnings(&self, parts: &[&str]) -> Vec<String> {
        let log = std::fs::read_to_string(format!("/proc/self/fd/{}", LOG.as_raw_fd())).unwrap();
        let is_ours = |line: &&str| line.contains(&self.name) && parts.iter().all(|part| line.contains(part));
        log.lines().filter(is_ours).map(String::from).collect()
    }

    fn assert_complete(&self, needs: Needs, rights: &[Right]) {
        let listed =
            needs.all().iter().filter(|need| need.command.starts_with("kafka-acls.sh")).map(|need| need.what.clone());
        let granted = rights.iter().filter(|right| right.operation != "Create").map(|right| self.need(right));
        assert_eq!(BTreeSet::from_iter(listed), BTreeSet::from_iter(granted));
        assert!(needs.missing().is_empty(), "{needs}");
        assert_eq!(self.warnings(&["uthoriz"]), [""; 0]);
    }
}

#[test]
fn the_documented_rights_are_enough_for_a_process() {
    let app = App::with(documented(false));
    let check = || app.builder().check(app.pipeline()).unwrap();
    for _ in 0..2 {
        assert!(check().to_string().contains("millpond-cursor, which the first start creates"));
    }
    assert!(!app.place.path().join("own").exists());
    let running = app.builder().open(app.pipeline()).unwrap().start().unwrap();
    app.await_output();
    app.assert_complete(check(), &documented(false));
    running.stop_gracefully().unwrap();
}

#[test]
fn the_documented_rights_are_enough_for_a_cluster() {
    let app = App::with(documented(true));
    let running = app.start().unwrap();
    app.await_output();
    running.stop_gracefully().unwrap();
    app.assert_complete(app.cluster().check(app.pipeline()).unwrap(), &documented(true));
}

#[test]
fn each_needed_right_that_is_taken_away_is_named_by_an_error() {
    let rights =
        documented(true).into_iter().chain(documented(false).into_iter().filter(|right| right.when != "always"));
    let needed = Vec::from_iter(rights.filter(|right| !right.is_optional));
    assert_eq!(needed.len(), 20);
    let without = |taken: &Right| {
        let is_cluster = !documented(false).contains(taken);
        let app = App::with(documented(is_cluster).into_iter().filter(|right| right != taken));
        let ended = match is_cluster {
            true => app.start().and_then(|running| {
                let (end, ended) = std::sync::mpsc::channel();
                std::thread::spawn(move || end.send(running.await_termination().map(|()| true)));
                ended.recv_timeout(LIMIT).unwrap_or(Ok(false))
            }),
            false => {
                app.builder().open(app.pipeline()).and_then(|context| context.start()?.await_termination_for(LIMIT))
            }
        };
        let error = ended.expect_err(&app.need(taken));
        assert_refused(
            &error,
            &[app.named(taken.name).trim_end_matches('*'), &format!("grant {} on", taken.operation)],
        );
    };
    std::thread::scope(|scope| needed.chunks(7).for_each(|some| drop(scope.spawn(|| some.iter().for_each(without)))));
}

#[test]
fn each_optional_right_that_is_taken_away_is_named_by_a_warning_and_by_the_check() {
    // A shuffle is trimmed only after the task topic.
    for of_shuffle in [false, true] {
        runs_without(|right| right.is_optional && (right.name == "APP.SHUFFLE") == of_shuffle);
    }
}

fn runs_without(is_taken: impl Fn(&Right) -> bool) {
    let (optional, granted): (Vec<_>, Vec<_>) = documented(true).into_iter().partition(is_taken);
    let app = App::with(granted);
    let running = app.start().unwrap();
    for right in &optional {
        let warning = || Ok(app.warnings(&[&app.named(right.name), &format!("{} on", right.operation)]).pop());
        wait_until(LIMIT, &app.need(right), warning)
            .unwrap_or_else(|error| panic!("{error}: {:#?}", app.warnings(&[])));
    }
    app.await_output();
    running.stop().unwrap();
    let needs = app.cluster().check(app.pipeline()).unwrap();
    let missing = BTreeSet::from_iter(needs.missing().iter().map(|need| need.what.clone()));
    assert_eq!(missing, optional.iter().map(|right| app.need(right)).collect());
}

#[test]
fn without_create_one_error_has_the_commands_for_all_topics() {
    let app = App::with(documented(true).into_iter().filter(|right| right.operation != "Create"));
    let error = expect_error(app.start()).to_string();
    for command in error.lines().filter(|line| line.starts_with("kafka-topics.sh")) {
        let values = |flag| command.split(flag).skip(1).filter_map(|rest| rest.split(' ').next());
        let settings = Vec::from_iter(values(" --config ").filter_map(|setting| setting.split_once('=')));
        let partitions = String::from_iter(values("--partitions ")).parse().unwrap();
        SECURE.broker().create_topic(&String::from_iter(values("--topic ")), partitions, &settings).unwrap();
    }
    let running = app.start().expect(&error);
    app.await_output();
    running.stop().unwrap();
}

#[test]
fn the_check_lists_what_a_receiver_needs() {
    let needs = StreamingContext::builder("app").check(|graph| {
        graph
            .source("in", SocketSource::connect(admin()).through(cheap().topic("lines")))
            .sink("out", cheap().sink("out"));
        Ok(())
    });
    let needs = needs.unwrap().to_string();
    for line in
        ["MISSING: Write on topic lines\n", "--topic lines.receiver.millpond-cursor", "--transactional-id app.lines\n"]
    {
        assert!(needs.contains(line), "{needs}");
    }
}
