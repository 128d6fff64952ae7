//! Negative controls: programs broken on purpose, because a test suite that cannot fail proves nothing. Each rule of
//! the protocol in this list is broken at run time (feature `negative-controls`). The kills and faults that find
//! nothing in the unchanged program must detect it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use millpond::failpoints::CONTROLS_VARIABLE;
use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::disk::{Disk, Keep, lose_power_at};
use millpond_chaos::{self as chaos, Fault, Process, Proxy, Request, Scene, faults};
use millpond_state::{LocalSnapshotStore, Manifest, SnapshotStore};

use crate::files::Files;
use crate::kafka::Kafka;
use crate::points::{self, Point};
use crate::victim::Pipeline;
use crate::{Dice, Ended, Finding, Lineage, Result, World, kill_at};

/// Maximum number of runs until a broken program must be detected.
pub const RUNS: u64 = 5;
/// How long to wait for missing output.
const PATIENCE: Duration = Duration::from_secs(20);
/// Transaction timeout, after which the broker aborts abandoned transactions.
const TRANSACTION_TIMEOUT_MS: u64 = 4000;
/// The first transactions of a process have no output. They contain cursors and positions, and batches from before the
/// first fetch response.
const BUSY_SINCE: u64 = 8;
/// Input for one transaction of a busy process. If commits are slow, up to 17 batches share one, and each takes a record of
/// both partitions.
const TRANSACTION_RECORDS: usize = 2 * 17;

/// A rule, with the scenario that detects a program that breaks it.
#[derive(Clone, Copy)]
pub struct Rule {
    /// Name in [`millpond::failpoints::NAMES`].
    pub name: &'static str,
    /// What happens to the program.
    pub scenario: Scenario,
}

/// A series of faults for a program, broken or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scenario {
    /// SIGKILL while output is being committed.
    AfterCommits,
    /// SIGKILL during checkpoints, with slow commits. Every manifest on disk must be complete.
    Checkpoints,
    /// SIGKILL after the log was truncated, with a corrupt newest manifest.
    Cleaning,
    /// SIGKILL of a receiver whose sender discards acknowledged records.
    Receiver,
    /// Power failure, which destroys all unsynced data.
    PowerLost,
    /// SIGKILL with an open Kafka transaction.
    OpenTransactions,
    /// A commit request that arrives when a later transaction is open. Needs a proxy.
    LateCommit,
    /// A lost response to a commit, with the broker unavailable for longer than the transaction timeout. Needs a proxy.
    LostAnswer,
    /// SIGSTOP for longer than the transaction timeout.
    Frozen,
}

/// All rules, each with the scenario that detects a violation.
pub const RULES: &[Rule] = &[
    Rule { name: "break-plan-not-logged", scenario: Scenario::AfterCommits },
    Rule { name: "break-state-before-plan", scenario: Scenario::AfterCommits },
    Rule { name: "break-checkpoint-before-commit", scenario: Scenario::Checkpoints },
    Rule { name: "break-manifest-before-files", scenario: Scenario::Checkpoints },
    Rule { name: "break-hash-seeded", scenario: Scenario::Checkpoints },
    Rule { name: "break-log-cleaned-early", scenario: Scenario::Cleaning },
    Rule { name: "break-acknowledged-before-sync", scenario: Scenario::Receiver },
    Rule { name: "break-log-skip-sync", scenario: Scenario::PowerLost },
    Rule { name: "break-directory-not-synced", scenario: Scenario::PowerLost },
    Rule { name: "break-cursor-outside-transaction", scenario: Scenario::OpenTransactions },
    Rule { name: "break-fence-skipped", scenario: Scenario::OpenTransactions },
    Rule { name: "break-producer-not-renewed", scenario: Scenario::LateCommit },
    Rule { name: "break-commit-code-trusted", scenario: Scenario::LostAnswer },
    Rule { name: "break-expired-ignored", scenario: Scenario::Frozen },
];

impl Scenario {
    /// Returns whether the scenario needs a Kafka broker [with a
    /// proxy](millpond_chaos::broker::KafkaBrokerBuilder::with_proxy).
    pub fn needs_broker(self) -> bool {
        matches!(self, Scenario::OpenTransactions | Scenario::LateCommit | Scenario::LostAnswer | Scenario::Frozen)
    }

    /// Runs the scenario once on a new application that breaks `rule`, or none if it is `""`.
    ///
    /// # Errors
    /// The violation found.
    pub fn run(self, rule: &str, broker: Option<&KafkaBroker>, seed: u64) -> Result<()> {
        match self {
            Scenario::AfterCommits => after_commits(rule, seed),
            Scenario::Checkpoints => checkpoints(rule, seed),
            Scenario::Cleaning => cleaning(rule, seed),
            Scenario::Receiver => receiver(rule, seed),
            Scenario::PowerLost => power_lost(rule, seed),
            Scenario::OpenTransactions | Scenario::LateCommit | Scenario::LostAnswer | Scenario::Frozen => {
                let broker = broker.ok_or_else(|| Finding::new(format!("{self:?} needs a Kafka broker")))?;
                self.on_kafka(rule, broker, seed)
            }
        }
    }

    fn on_kafka(self, rule: &str, broker: &KafkaBroker, seed: u64) -> Result<()> {
        let proxy = broker.proxy().ok_or_else(|| Finding::new("the broker has no proxy"))?;
        proxy.calm();
        let mut world = Kafka::new(broker, Pipeline::KafkaCount, seed)?;
        let mut setup = world.setup();
        setup.brokers = proxy.address().to_string();
        match self {
            // A start that waits for another process's transaction must give up before that times out.
            Scenario::OpenTransactions => setup.wait_for_broker_ms = 15_000,
            Scenario::LateCommit => {}
            _ => setup.transaction_timeout_ms = Some(TRANSACTION_TIMEOUT_MS),
        }
        let mut lineage = broken(Lineage::new(setup), rule);
        match self {
            Scenario::OpenTransactions => open_transactions(&mut lineage, &mut world, proxy)?,
            Scenario::LateCommit => late_commit(&mut lineage, &mut world, proxy)?,
            Scenario::Frozen => {
                inflict("frozen-past-the-transaction-timeout", &mut lineage, &mut world, broker, seed)?;
            }
            _ => lost_answer(&mut lineage, &mut world, proxy)?,
        }
        lineage.finish(&mut world)
    }
}

/// Runs a program that breaks a rule repeatedly, until the violation is detected.
pub fn catch(rule: Rule, broker: Option<&KafkaBroker>, seed: u64) -> chaos::Control {
    let name = rule.name.to_owned();
    for run in 1..=RUNS {
        if let Err(found) = rule.scenario.run(rule.name, broker, seed.wrapping_add(run)) {
            return chaos::Control { name, caught: true, runs: run, found: found.to_string() };
        }
    }
    chaos::Control { name, caught: false, runs: RUNS, found: String::new() }
}

/// Makes the processes of a lineage break a rule, and shortens the time to wait for them.
fn broken(mut lineage: Lineage, rule: &str) -> Lineage {
    lineage.launch_mut().set_env(CONTROLS_VARIABLE, rule);
    lineage.patience(PATIENCE)
}

fn files(pipeline: Pipeline, rule: &str, seed: u64) -> Result<(Files, Lineage)> {
    let world = Files::new(pipeline, seed)?;
    let lineage = broken(Lineage::new(world.setup()), rule);
    Ok((world, lineage))
}

fn after_commits(rule: &str, seed: u64) -> Result<()> {
    let (mut world, mut lineage) = files(Pipeline::Files, rule, seed)?;
    for _ in 0..2 {
        kill_at(&mut lineage, &mut world, Point::new("after-commit", 3), "")?;
    }
    lineage.finish(&mut world)
}

fn checkpoints(rule: &str, seed: u64) -> Result<()> {
    let (mut world, mut lineage) = files(Pipeline::Files, rule, seed)?;
    for _ in 0..4 {
        // Commits are slow, so that a checkpoint can be written before one.
        kill_at(&mut lineage, &mut world, Point::new("manifest-renamed", 2), "before-commit=sleep(60)")?;
        manifests_are_whole(lineage.directory())?;
    }
    lineage.finish(&mut world)
}

/// Checks that every file named in a manifest exists with the right size.
fn manifests_are_whole(directory: &Path) -> Result<()> {
    let checkpoints = directory.join("checkpoints");
    let store = LocalSnapshotStore::open_read_only(&checkpoints)?;
    for batch in store.batches()? {
        for file in Manifest::decode(&store.manifest(batch)?)?.files {
            let bytes = fs::metadata(checkpoints.join("files").join(&file.name)).map(|found| found.len()).ok();
            if bytes != Some(file.bytes) {
                let what = format!(
                    "the manifest of batch {batch} names {} of {} bytes; there are {bytes:?}",
                    file.name, file.bytes
                );
                return Err(Finding::new(what));
            }
        }
    }
    Ok(())
}

fn cleaning(rule: &str, seed: u64) -> Result<()> {
    let (mut world, mut lineage) = files(Pipeline::Files, rule, seed)?;
    // Otherwise the second start would publish a checkpoint that needs nothing of the first one's segment.
    lineage.setup_mut().replays = true;
    // A few batches after the newest checkpoint of this process are committed.
    kill_at(&mut lineage, &mut world, Point::new("after-commit", 8), "")?;
    kill_at(&mut lineage, &mut world, Point::new("log-segment-deleted", 1), "")?;
    // The log must still contain everything after the older checkpoint.
    let manifests = lineage.directory().join("checkpoints/manifests");
    let mut names: Vec<_> = fs::read_dir(&manifests)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    names.retain(|path| path.extension().is_some_and(|ending| ending == "manifest"));
    names.sort();
    if let Some(newest) = names.last() {
        fs::write(newest, "")?;
    }
    lineage.finish(&mut world)
}

fn receiver(rule: &str, seed: u64) -> Result<()> {
    let (mut world, mut lineage) = files(Pipeline::Spool, rule, seed)?;
    for hit in [5, 7, 6] {
        kill_at(&mut lineage, &mut world, Point::new("plan-synced", hit), "")?;
    }
    lineage.finish(&mut world)
}

fn power_lost(rule: &str, seed: u64) -> Result<()> {
    let (mut world, mut lineage) = files(Pipeline::Files, rule, seed)?;
    let mut disk = Disk::under(world.place(), &["pond", "out", "second"])?;
    disk.record(&mut lineage)?;
    for (name, hit) in [("manifest-renamed", 4), ("after-commit", 3), ("files-renamed", 4), ("state-applied", 5)] {
        lose_power_at(&mut disk, &mut lineage, &mut world, Point::new(name, hit), Keep::Synced)?;
    }
    lineage.finish(&mut world)
}

/// Applies one of the standard faults.
fn inflict(name: &str, lineage: &mut Lineage, world: &mut dyn World, broker: &KafkaBroker, seed: u64) -> Result<()> {
    let fault: Option<Fault> = faults::of_kafka().into_iter().find(|fault| fault.name() == name);
    let fault = fault.ok_or_else(|| Finding::new(format!("there is no fault {name}")))?;
    let transactional_id = lineage.application().to_owned();
    let points = [points::ENGINE, points::SINK, points::KAFKA_SINK].concat();
    fault.inflict(&mut Scene {
        lineage,
        world,
        broker: Some(broker),
        transactional_id: &transactional_id,
        dice: &mut Dice::new(seed),
        points: &points,
        recovery_points: points::RECOVERY,
        limit: 2 * PATIENCE,
    })
}

/// Kills processes before a commit. The first one has output in its transaction, however long its input takes to arrive.
fn open_transactions(lineage: &mut Lineage, world: &mut Kafka, proxy: &Proxy) -> Result<()> {
    world.feed()?;
    proxy.trap_from(&world.newest_line());
    proxy.keep_back_and_refuse(Request::EndTransaction);
    let mut process = lineage.start("")?;
    process.wait_while_alive(chaos::LIMIT, "a commit with output", || Ok(proxy.has_caught()))?;
    process.kill()?;
    proxy.calm();
    [2, 3].into_iter().try_for_each(|hit| kill_at(lineage, world, Point::new("before-commit", hit), ""))
}

/// Delays a commit request, which the client then repeats. It arrives when a later transaction is open, with its output
/// at the broker but not its cursor. Then the process is killed.
fn late_commit(lineage: &mut Lineage, world: &mut Kafka, proxy: &Proxy) -> Result<()> {
    // These commits contain the initial cursors of a sink.
    proxy.keep_back(Request::EndTransaction);
    let mut process = busy(lineage, world, 2 * BUSY_SINCE, &format!("output-written=stop@{BUSY_SINCE}"))?;
    process.wait_frozen(chaos::LIMIT)?;
    proxy.deliver()?;
    process.kill()?;
    lineage.setup_mut().partition_limit_records = None;
    Ok(())
}

/// Returns a live process with input for its next `transactions`. A duplicate commit of an empty batch would not be
/// visible.
fn busy(lineage: &mut Lineage, world: &mut Kafka, transactions: u64, failpoints: &str) -> Result<Process> {
    lineage.setup_mut().partition_limit_records = Some(1);
    world.feed_records(transactions as usize * TRANSACTION_RECORDS)?;
    let mut process = lineage.start(failpoints)?;
    process.wait_ready(chaos::LIMIT)?;
    Ok(process)
}

/// The broker commits, but its response is lost, and it is unreachable until the process has given up on the commit.
fn lost_answer(lineage: &mut Lineage, world: &mut Kafka, proxy: &Proxy) -> Result<()> {
    let mut process = busy(lineage, world, 4, "")?;
    world.await_output()?;
    proxy.lose_answer_and_refuse(Request::EndTransaction);
    process.wait_while_alive(chaos::LIMIT, "a commit", || Ok(proxy.has_caught()))?;
    // The duration is the fault.
    let ended = process.ends_within(Duration::from_millis(TRANSACTION_TIMEOUT_MS + 2000))?;
    proxy.refuse(false);
    proxy.calm();
    if let Some(ended) = ended {
        return Err(Finding::new(format!("the process {ended}: {}", process.said())));
    }
    world.feed()?;
    let complete = process.wait_while_alive(2 * PATIENCE, "all output", || world.is_complete());
    process.terminate()?;
    match process.wait(chaos::LIMIT)? {
        Ended::Well => complete,
        ended => Err(Finding::new(format!("asked to stop, the process {ended}: {}", process.said()))),
    }
}
