//! Faults: a name, the expected outcome, and a function that causes the fault.

use std::fmt;
use std::sync::Arc;

use super::{Dice, Ended, Finding, Lineage, Point, Process, Proxy, Result, World};
use crate::broker::KafkaBroker;

/// The expected outcome of a fault, defined before it is tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The program or its next start recovers without intervention.
    Recovers,
    /// The program stops with an error that contains this text. The next start recovers once the cause is gone.
    Stops(&'static str),
    /// A start is rejected with an error that contains this text. A running process is not affected.
    Refuses(&'static str),
}

/// What a fault requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Needs {
    /// A process.
    Process,
    /// A program that reads from and writes to Kafka.
    Kafka,
    /// A dedicated broker, which may be killed.
    Broker,
    /// A dedicated broker [with a proxy](crate::broker::KafkaBrokerBuilder::with_proxy) that the program connects to.
    Proxy,
}

/// The observed outcome of a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Seen {
    /// The process continued, or was killed from outside.
    WentOn,
    /// The process stopped by itself, with this error.
    Stopped(String),
    /// A start was rejected, with this error.
    Refused(String),
}

type Inflict = dyn Fn(&mut Scene<'_>) -> Result<Seen> + Send + Sync;

/// A fault that can be applied to a pipeline.
///
/// Every fault says what it does and needs:
///
/// ```
/// use millpond_chaos::{Needs, faults};
///
/// let mut all = [faults::of_processes(), faults::of_kafka()].concat();
/// // Other tests use the same broker, so it must not be killed.
/// all.retain(|fault| fault.needs() <= Needs::Kafka);
/// for fault in &all {
///     println!("{}: {} ({:?})", fault.name(), fault.what(), fault.expected());
/// }
/// assert!(all.iter().any(|fault| fault.name() == "zombie"));
/// assert!(all.iter().all(|fault| fault.name() != "broker-killed"));
/// ```
#[derive(Clone)]
pub struct Fault {
    name: String,
    what: String,
    expected: Expected,
    needs: Needs,
    inflict: Arc<Inflict>,
}

impl Fault {
    /// Creates a custom fault.
    ///
    /// `inflict` starts processes in the [`Scene`], applies the fault, and returns the outcome as [`Seen`]. It must not
    /// leave any process running. The next fault and the end of the run start new ones.
    ///
    /// ```
    /// use millpond_chaos::{Expected, Fault, Needs, Seen};
    /// let what = "SIGKILL as soon as it is live";
    /// let fault = Fault::new("killed-when-ready", what, Expected::Recovers, Needs::Process, |scene| {
    ///     scene.world.feed()?;
    ///     let mut process = scene.lineage.start("")?;
    ///     process.wait_ready(scene.limit)?;
    ///     process.kill()?;
    ///     Ok(Seen::WentOn)
    /// });
    /// assert_eq!(fault.name(), "killed-when-ready");
    /// ```
    pub fn new(
        name: impl Into<String>,
        what: impl Into<String>,
        expected: Expected,
        needs: Needs,
        inflict: impl Fn(&mut Scene<'_>) -> Result<Seen> + Send + Sync + 'static,
    ) -> Self {
        Fault { name: name.into(), what: what.into(), expected, needs, inflict: Arc::new(inflict) }
    }

    /// Returns the name, in lower case with hyphens.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns a short description.
    pub fn what(&self) -> &str {
        &self.what
    }

    /// Returns the expected outcome.
    pub fn expected(&self) -> Expected {
        self.expected
    }

    /// Returns what the fault requires.
    pub fn needs(&self) -> Needs {
        self.needs
    }

    /// Applies the fault, compares the outcome with the expected one, and checks what readers see.
    ///
    /// [`Chaos`](crate::Chaos) does this for each of its faults. A test can also apply single ones:
    ///
    /// ```no_run
    /// use millpond_chaos::{Dice, LIMIT, Lineage, Point, Result, Scene, World, faults};
    ///
    /// fn two_faults(lineage: &mut Lineage, world: &mut dyn World) -> Result<()> {
    ///     let mut scene = Scene {
    ///         lineage: &mut *lineage,
    ///         world: &mut *world,
    ///         broker: None,
    ///         transactional_id: "",
    ///         dice: &mut Dice::new(7),
    ///         points: &[Point::new("after-commit", 2)],
    ///         recovery_points: &[Point::new("recovery-log-read", 1)],
    ///         limit: LIMIT,
    ///     };
    ///     faults::killed_in_recovery().inflict(&mut scene)?;
    ///     faults::frozen().inflict(&mut scene)?;
    ///     lineage.finish(world)
    /// }
    /// ```
    ///
    /// # Errors
    /// A violation, or an unexpected outcome.
    pub fn inflict(&self, scene: &mut Scene<'_>) -> Result<()> {
        let at = |finding: Finding| finding.at(format!("fault {}", self.name));
        let seen = (self.inflict)(scene).map_err(at)?;
        if let Some(proxy) = scene.broker.and_then(KafkaBroker::proxy) {
            proxy.calm();
        }
        let as_expected = match (self.expected, &seen) {
            (Expected::Recovers, Seen::WentOn) => true,
            (Expected::Stops(text), Seen::Stopped(said)) | (Expected::Refuses(text), Seen::Refused(said)) => {
                said.contains(text)
            }
            _ => false,
        };
        if !as_expected {
            return Err(at(Finding::new(format!("expected {:?}, seen {seen:?}", self.expected))));
        }
        scene.world.look().map_err(at)
    }
}

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fault({}, {:?})", self.name, self.expected)
    }
}

/// The environment in which a fault is applied.
///
/// A fault of a program that listens on a port:
///
/// ```
/// use millpond_chaos::{Expected, Fault, Needs, Process, Seen};
///
/// let what = "a second process with its own directory, but the same port";
/// let expected = Expected::Refuses("Address already in use");
/// let fault = Fault::new("port-taken", what, expected, Needs::Process, |scene| {
///     let mut first = scene.lineage.start("")?;
///     first.wait_ready(scene.limit)?;
///     let directory = scene.lineage.directory();
///     let launch = scene.lineage.launch().replaced(directory, &directory.with_extension("other"));
///     let mut second = Process::start(launch, "", &directory.with_extension("second"))?;
///     let said = scene.wait_stopped(&mut second)?;
///     // The first process must not be affected.
///     scene.world.feed()?;
///     scene.wait_complete(&mut first)?;
///     first.kill()?;
///     Ok(Seen::Refused(said))
/// });
/// assert_eq!(fault.expected(), expected);
/// ```
pub struct Scene<'a> {
    /// The application, without a running process.
    pub lineage: &'a mut Lineage,
    /// Provides input and reads output.
    pub world: &'a mut dyn World,
    /// The Kafka broker, if there is one.
    pub broker: Option<&'a KafkaBroker>,
    /// The application's transactional id; empty without Kafka.
    pub transactional_id: &'a str,
    /// Source of all random choices.
    pub dice: &'a mut Dice,
    /// Failpoints that this program passes every few batches.
    pub points: &'a [Point],
    /// Failpoints that a recovery passes.
    pub recovery_points: &'a [Point],
    /// Maximum time to wait for any event.
    pub limit: std::time::Duration,
}

impl<'a> Scene<'a> {
    /// Returns the broker.
    ///
    /// # Errors
    /// If there is none.
    pub fn broker(&self) -> Result<&'a KafkaBroker> {
        self.broker.ok_or_else(|| Finding::new("this fault needs a Kafka broker"))
    }

    /// Returns the proxy in front of the broker.
    ///
    /// # Errors
    /// If there is none.
    pub fn proxy(&self) -> Result<&'a Proxy> {
        self.broker()?.proxy().ok_or_else(|| Finding::new("this fault needs a broker with a proxy before it"))
    }

    /// Waits until the process has produced the output for all input so far.
    ///
    /// # Errors
    /// If the process ends, or the time limit is reached.
    pub fn wait_complete(&mut self, process: &mut Process) -> Result<()> {
        process.wait_while_alive(self.limit, "all output", || self.world.is_complete())
    }

    /// Waits until the process has stopped by itself with an error, and returns its output.
    ///
    /// # Errors
    /// If it does not stop within the time limit, or ends in another way.
    pub fn wait_stopped(&mut self, process: &mut Process) -> Result<String> {
        match process.wait(self.limit)? {
            Ended::Failed => Ok(process.said()),
            ended => Err(Finding::new(format!("the process {ended}: {}", process.said()))),
        }
    }

    /// Waits until the application has no open transaction at the broker.
    ///
    /// ```
    /// use std::thread::sleep;
    /// use std::time::Duration;
    ///
    /// use millpond_chaos::{Expected, Fault, Needs, Point, Seen, kill_at};
    ///
    /// let what = "a start without a network, after the last transaction has expired";
    /// let fault = Fault::new("expired-and-offline", what, Expected::Recovers, Needs::Proxy, |scene| {
    ///     kill_at(scene.lineage, scene.world, Point::new("before-commit", 3), "")?;
    ///     scene.wait_no_transaction()?;
    ///     scene.proxy()?.refuse(true);
    ///     let mut process = scene.lineage.start("")?;
    ///     sleep(Duration::from_secs(2));
    ///     scene.proxy()?.refuse(false);
    ///     scene.wait_complete(&mut process)?;
    ///     process.kill()?;
    ///     Ok(Seen::WentOn)
    /// });
    /// assert_eq!(fault.needs(), Needs::Proxy);
    /// ```
    ///
    /// # Errors
    /// If there still is one at the time limit.
    pub fn wait_no_transaction(&self) -> Result<()> {
        let broker = self.broker()?;
        super::wait_until(self.limit, "the end of the open transaction", || {
            let open = broker.open_transactions()?;
            Ok(open.iter().all(|open| open.transactional_id != self.transactional_id).then_some(()))
        })
    }
}
