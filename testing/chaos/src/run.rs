//! Runs a chaos test: one application, one fault after another, and a final check.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::topics::{Make, Oracle, Topics};
use super::{
    Dice, Fault, Finding, Invariants, LIMIT, Launch, Lineage, Point, Report, Result, Scene, World, check_cursors,
    check_settled,
};
use crate::broker::KafkaBroker;
use crate::oracle::Violations;
use crate::{Outgoing, Record};

type Progress<'a> = Box<dyn FnMut(&str, &Report) + 'a>;

/// A chaos test of a pipeline.
///
/// ```no_run
/// use std::process::Command;
/// use millpond_chaos::broker::KafkaBroker;
/// use millpond_chaos::{Chaos, faults};
/// use millpond_chaos::{Outgoing, Record, oracle};
///
/// let broker = KafkaBroker::builder().with_proxy().start()?;
/// broker.create_topic("visits", 2, &[])?;
/// broker.create_topic("counts", 2, &[])?;
/// let mut service = Command::new("target/debug/visits");
/// service.args(["--brokers", &broker.proxied_servers(), "--directory", "/tmp/chaos/visits"]);
/// Chaos::new(service)
///     .application("visits", "/tmp/chaos/visits")
///     .kafka(&broker)
///     .topics("visits", "counts")
///     .input(|n| Outgoing::value(format!("page{}", n % 20)))
///     .faults(faults::of_processes())
///     .faults(faults::of_kafka())
///     .oracle(|input, output| oracle::running_counts(input.iter().map(Record::value_text), output))
///     .run()
///     .assert_clean();
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
///
/// A longer run at night, with random faults:
///
/// ```no_run
/// use std::process::Command;
/// use std::time::Duration;
///
/// use millpond_chaos::broker::KafkaBroker;
/// use millpond_chaos::{Chaos, Dice, Point, Report, World, faults};
///
/// fn at_night(service: Command, broker: &KafkaBroker, world: &mut dyn World) -> Report {
///     // To repeat a run, set the seed that its report contains.
///     let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok());
///     Chaos::new(service)
///         .application("visits", "/tmp/chaos/visits")
///         .transactional_id("visits-of-shop")
///         .kafka(broker)
///         .world(world)
///         .faults(faults::of_processes())
///         .points([Point::new("state-written", 1), Point::new("after-commit", 3)], [Point::new("sink-fenced", 1)])
///         .at_random(10_000)
///         .stop_after(Duration::from_secs(3600))
///         .seed(seed.unwrap_or_else(Dice::seed_of_now))
///         .patience(Duration::from_secs(300))
///         .disk_limit_bytes(200 << 20)
///         .progress(|fault, report| println!("{} kills, next fault: {fault}", report.kill_count()))
///         .run()
/// }
/// ```
#[must_use]
pub struct Chaos<'a> {
    launch: Launch,
    name: String,
    directory: PathBuf,
    transactional_id: Option<String>,
    broker: Option<&'a KafkaBroker>,
    topics: Option<(String, String)>,
    make: Option<Make<'a>>,
    oracle: Option<Oracle<'a>>,
    world: Option<&'a mut dyn World>,
    faults: Vec<Fault>,
    at_random: Option<u64>,
    stop_after: Duration,
    points: Vec<Point>,
    recovery_points: Vec<Point>,
    seed: u64,
    patience: Duration,
    disk_limit_bytes: u64,
    is_in_cluster: bool,
    progress: Progress<'a>,
}

impl<'a> Chaos<'a> {
    /// Creates a test of a program that is started repeatedly with this command. See the [crate docs](super) for its
    /// requirements.
    pub fn new(command: impl Into<Launch>) -> Self {
        Chaos {
            launch: command.into(),
            name: "application".into(),
            directory: PathBuf::from("application"),
            transactional_id: None,
            broker: None,
            topics: None,
            make: None,
            oracle: None,
            world: None,
            faults: Vec::new(),
            at_random: None,
            stop_after: Duration::MAX,
            points: DEFAULT_POINTS.to_vec(),
            recovery_points: DEFAULT_RECOVERY_POINTS.to_vec(),
            seed: Dice::seed_of_now(),
            patience: LIMIT,
            disk_limit_bytes: 1 << 30,
            is_in_cluster: false,
            progress: Box::new(|_, _| ()),
        }
    }

    /// Sets the application's name and directory, as used by the command. Default: `application`, in the working
    /// directory.
    ///
    /// The cursors are checked in this directory. A second instance gets a different one.
    pub fn application(mut self, name: impl Into<String>, directory: impl AsRef<Path>) -> Self {
        (self.name, self.directory) = (name.into(), directory.as_ref().to_owned());
        self
    }

    /// For a program that calls `cluster` on its builder. Its directory can be lost, and may be older than the output after a
    /// kill, so the cursors in it are only checked at the end.
    pub fn in_cluster(mut self) -> Self {
        self.is_in_cluster = true;
        self
    }

    /// Sets the transactional id. Default: the application's name.
    pub fn transactional_id(mut self, id: impl Into<String>) -> Self {
        self.transactional_id = Some(id.into());
        self
    }

    /// Sets the broker that the program uses. Faults may kill it, unless it is the shared one.
    ///
    /// Network faults require a broker with [a proxy](crate::broker::KafkaBrokerBuilder::with_proxy), and the program
    /// must connect to [`proxied_servers`](KafkaBroker::proxied_servers).
    pub fn kafka(mut self, broker: &'a KafkaBroker) -> Self {
        self.broker = Some(broker);
        self
    }

    /// Sets the topic that the program reads, and the one that it writes.
    pub fn topics(mut self, input: impl Into<String>, output: impl Into<String>) -> Self {
        self.topics = Some((input.into(), output.into()));
        self
    }

    /// Sets the function that creates the input record of each number, starting at 0.
    pub fn input(mut self, make: impl FnMut(u64) -> Outgoing + 'a) -> Self {
        self.make = Some(Box::new(make));
        self
    }

    /// Sets the function that compares the output with what the input requires.
    ///
    /// It receives the records of both topics as seen by a `read_committed` reader. It is also called while the program
    /// is running, to find out whether the output is complete; output in progress is then missing. The module
    /// [`oracle`](crate::oracle) contains some oracles.
    pub fn oracle(mut self, oracle: impl Fn(&[Record], &[Record]) -> Violations + 'a) -> Self {
        self.oracle = Some(Box::new(oracle));
        self
    }

    /// Sets a custom world instead of [`topics`](Chaos::topics), [`input`](Chaos::input) and [`oracle`](Chaos::oracle).
    pub fn world(mut self, world: &'a mut dyn World) -> Self {
        self.world = Some(world);
        self
    }

    /// Adds faults: [`faults::of_processes`](super::faults::of_processes),
    /// [`faults::of_kafka`](super::faults::of_kafka), or [custom ones](Fault::new).
    pub fn faults(mut self, faults: impl IntoIterator<Item = Fault>) -> Self {
        self.faults.extend(faults);
        self
    }

    /// Applies `count` random faults instead of each fault once, in the given order.
    pub fn at_random(mut self, count: u64) -> Self {
        self.at_random = Some(count);
        self
    }

    /// Applies no more faults after this time. The results so far are still checked. Default: no limit.
    pub fn stop_after(mut self, time: Duration) -> Self {
        self.stop_after = time;
        self
    }

    /// Sets the failpoints that the program passes every few batches, and those of its recovery, with the hits at which
    /// it is killed. Default: those that every pipeline passes.
    pub fn points(mut self, points: impl Into<Vec<Point>>, recovery: impl Into<Vec<Point>>) -> Self {
        (self.points, self.recovery_points) = (points.into(), recovery.into());
        self
    }

    /// Sets the seed of all random choices. The timing of the machine is not covered. Default: a new seed each time,
    /// which the report contains.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Maximum time for a start, an output or a stop. Default: 2 minutes.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Maximum size of the directory after a graceful stop, in bytes. Default: 1 GiB.
    pub fn disk_limit_bytes(mut self, bytes: u64) -> Self {
        self.disk_limit_bytes = bytes;
        self
    }

    /// Sets a function that is called before each fault, with its name and the report so far.
    pub fn progress(mut self, progress: impl FnMut(&str, &Report) + 'a) -> Self {
        self.progress = Box::new(progress);
        self
    }

    /// Applies the faults one by one and checks the cursors after each. Then lets a last process finish, and checks all
    /// output. The first finding ends the run and is added to the report.
    pub fn run(mut self) -> Report {
        let began = Instant::now();
        let mut report = Report::new(self.seed);
        let name = self.name.clone();
        let outcome = self.go(&mut report, began);
        report.took(began.elapsed());
        if let Err(finding) = outcome {
            report.add_finding(&name, self.seed, &finding);
        }
        report
    }

    fn go(&mut self, report: &mut Report, began: Instant) -> Result<()> {
        let mut own;
        let world: &mut dyn World = match (self.world.take(), self.broker, &self.topics) {
            (Some(world), ..) => world,
            (None, Some(broker), Some((input, output))) => {
                let missing = |what: &str| Finding::new(format!("the run needs {what}"));
                let make = self.make.take().ok_or_else(|| missing("Chaos::input"))?;
                let oracle = self.oracle.take().ok_or_else(|| missing("Chaos::oracle"))?;
                own = Topics::new(broker, input, output, make, oracle)?;
                &mut own
            }
            _ => return Err(Finding::new("the run needs Chaos::world, or Chaos::kafka and Chaos::topics")),
        };
        let mut lineage = Lineage::new(&self.launch, &self.name, &self.directory).patience(self.patience);
        let outcome = self.inflict_all(&mut lineage, world, report, began);
        let outcome = outcome.and_then(|()| {
            lineage.finish(world)?;
            self.invariants(check_cursors)?;
            self.invariants(check_settled)
        });
        report.add_lineage(&self.name, &lineage, world.judged());
        outcome
    }

    fn invariants(&self, check: fn(&Invariants<'_>) -> Result<()>) -> Result<()> {
        let cursor_topic = format!("{}.millpond-cursor", self.name);
        let transactional_id = self.transactional_id.as_ref().unwrap_or(&self.name);
        check(&Invariants {
            directory: &self.directory,
            kafka: self.broker.map(|broker| (broker, &*cursor_topic, &**transactional_id)),
            disk_limit_bytes: self.disk_limit_bytes,
        })
    }

    fn inflict_all(
        &mut self,
        lineage: &mut Lineage,
        world: &mut dyn World,
        report: &mut Report,
        began: Instant,
    ) -> Result<()> {
        let mut dice = Dice::new(self.seed);
        let count = self.at_random.unwrap_or(self.faults.len() as u64);
        if self.faults.is_empty() && count > 0 {
            return Err(Finding::new("the run needs faults"));
        }
        let transactional_id = self.transactional_id.clone().unwrap_or_else(|| self.name.clone());
        for n in 0..count {
            if began.elapsed() >= self.stop_after {
                break;
            }
            let fault = match self.at_random {
                Some(_) => dice.one_of(&self.faults).clone(),
                None => self.faults[n as usize].clone(),
            };
            (self.progress)(fault.name(), report);
            let mut scene = Scene {
                lineage,
                world,
                broker: self.broker,
                transactional_id: &transactional_id,
                dice: &mut dice,
                points: &self.points,
                recovery_points: &self.recovery_points,
                limit: self.patience,
            };
            fault.inflict(&mut scene)?;
            *report.faults.entry(fault.name().to_owned()).or_default() += 1;
            if !self.is_in_cluster {
                let at = |finding: Finding| finding.at(format!("after fault {}", fault.name()));
                self.invariants(check_cursors).map_err(at)?;
            }
        }
        Ok(())
    }
}

/// Failpoints that every pipeline passes.
const DEFAULT_POINTS: &[Point] = &[
    Point::new("plan-appended", 2),
    Point::new("plan-synced", 2),
    Point::new("log-appended", 4),
    Point::new("log-synced", 4),
    Point::new("task-done", 3),
    Point::new("output-written", 2),
    Point::new("before-commit", 2),
    Point::new("after-commit", 2),
    Point::new("state-applied", 2),
];

const DEFAULT_RECOVERY_POINTS: &[Point] = &[
    Point::new("recovery-checkpoint-found", 1),
    Point::new("recovery-log-read", 1),
    Point::new("recovery-run-logged", 1),
    Point::new("sink-fenced", 1),
    Point::new("recovery-sinks-fenced", 1),
    Point::new("recovery-state-opened", 1),
];
