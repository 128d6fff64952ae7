//! Several processes that share an application in a cluster. They are killed, paused, replaced and moved at random, and readers must see
//! every result exactly once.

mod broker;
mod deployment;
mod events;
mod machine;
mod network;
mod store;
mod trouble;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use millpond::{Cluster, ClusterStatus};
use millpond_chaos::broker::{KafkaBroker, KafkaCluster, unique_name};
use millpond_chaos::{Dice, Ended, Finding, Outgoing, Process, Producer, Result, S3Server, read_committed, wait_until};

pub use self::broker::{BrokerFault, BrokerRole};
use self::events::OUTAGE;
pub use self::events::{Event, Report};
pub use self::machine::MachineFault;
use self::machine::{Ailment, Course};
use self::network::Network;
pub use self::store::StoreFault;
use crate::victim::{Pipeline, Poison, Setup};

/// How long the counts may take to be complete after the last fault. A lost process is noticed after 6 s.
const PATIENCE: Duration = Duration::from_secs(120);
/// Longer than the session of a member.
const PAUSE: Duration = Duration::from_secs(8);
/// Number of words that lines share.
const COMMON: u64 = 50;

struct Member {
    directory: PathBuf,
    process: Option<Process>,
    /// When it starts again.
    returns: Option<Instant>,
    starts: u32,
    /// The graph of its newest process.
    graph_version: u32,
    network: Option<Network>,
    ailment: Option<Ailment>,
}

impl Member {
    /// Returns the events that have not ended yet.
    fn lasting(&self) -> impl Iterator<Item = Event> {
        let absent = self.returns.map(|_| if self.process.is_some() { Event::Paused } else { Event::Away });
        let ailing = self.ailment.as_ref().map(|ailment| Event::Machine(ailment.fault));
        absent.into_iter().chain(ailing).chain(self.network.iter().flat_map(Network::cuts))
    }
}

/// The processes of an application, with its input and output.
pub struct Processes {
    broker: &'static KafkaBroker,
    /// If `broker` is the first of three.
    brokers: Option<&'static KafkaCluster>,
    store: Option<&'static S3Server>,
    place: tempfile::TempDir,
    setup: Setup,
    members: Vec<Member>,
    /// Number of members that there have been.
    machines: usize,
    producer: Producer,
    dice: Dice,
    report: Report,
    has_poison: bool,
    loses_directories: bool,
    has_long_events: bool,
    /// The events that are left of the current round.
    due: Vec<Event>,
}

impl Processes {
    /// Starts processes that share `tasks` tasks. `copies` are the numbers of followers and of standbys. If the broker has
    /// a proxy, the events include all faults of machines and of the broker.
    ///
    /// # Errors
    /// If a process cannot be started.
    pub fn start(
        broker: &'static KafkaBroker,
        processes: usize,
        tasks: u32,
        copies: (usize, usize),
        seed: u64,
    ) -> Result<Processes> {
        Processes::start_with(broker, None, processes, tasks, copies, seed)
    }

    /// Like [`start`](Self::start). With a `store`, checkpoints go there, and each process has its own links to it and to Kafka, which
    /// further events interrupt.
    ///
    /// # Errors
    /// If a process cannot be started.
    pub fn start_with(
        broker: &'static KafkaBroker,
        store: Option<&'static S3Server>,
        processes: usize,
        tasks: u32,
        copies: (usize, usize),
        seed: u64,
    ) -> Result<Processes> {
        Processes::start_on((broker, None), store, processes, tasks, copies, seed)
    }

    fn start_on(
        (broker, brokers): (&'static KafkaBroker, Option<&'static KafkaCluster>),
        store: Option<&'static S3Server>,
        processes: usize,
        tasks: u32,
        copies: (usize, usize),
        seed: u64,
    ) -> Result<Processes> {
        // A seed does not fix the timing, so a failure may never come again.
        let place = tempfile::Builder::new().prefix("millpond-processes-").disable_cleanup(true).tempdir()?;
        println!("logs and directories stay in {} if the run fails", place.path().display());
        let mut setup = Setup::new(Pipeline::KafkaTasks, unique_name("shared"), place.path());
        let servers = brokers.map_or_else(|| broker.bootstrap_servers().to_owned(), KafkaCluster::bootstrap_servers);
        setup.brokers = broker.proxy().map_or_else(|| servers.clone(), |_| broker.proxied_servers());
        (setup.input, setup.output) = (unique_name("in"), unique_name("out"));
        setup.second_output = place.path().join("checkpoints").display().to_string();
        (setup.tasks, setup.batch_ms, setup.checkpoint_every) = (tasks, 200, 10);
        (setup.copies, setup.poison) = (copies, Poison::Abort);
        for (topic, partitions) in [(&setup.input, 6), (&setup.output, 3)] {
            match brokers {
                Some(brokers) => brokers.create_topic(topic, partitions, 3, &[])?,
                None => broker.create_topic(topic, partitions, &[])?,
            }
        }
        if let Some(store) = store {
            setup.second_output = format!("s3://{}/checkpoints", store.create_bucket()?);
            setup.client = store.settings().map(|(key, value)| (key.to_owned(), value)).into();
        }
        let producer = Producer::new(&servers)?;
        let (dice, report) = (Dice::new(seed), Report::default());
        let mut all = Processes {
            broker,
            brokers,
            store,
            place,
            setup,
            members: Vec::new(),
            machines: 0,
            producer,
            dice,
            report,
            has_poison: false,
            loses_directories: false,
            has_long_events: false,
            due: Vec::new(),
        };
        (0..processes).try_for_each(|_| all.add_member())?;
        Ok(all)
    }

    /// Deletes the directory at every kill from now on, except after a loss of power, which is about what the directory keeps.
    pub fn lose_directories(&mut self) {
        self.loses_directories = true;
    }

    /// Adds the events that take long: whole deployments, rollbacks, and damage to the store.
    pub fn allow_long_events(&mut self) {
        self.has_long_events = true;
    }

    /// Returns the directory that a failed run leaves.
    pub fn directory(&self) -> PathBuf {
        self.place.path().to_owned()
    }

    /// Returns the settings and the log file for another process of a member.
    fn next_start(&mut self, at: usize) -> (Setup, PathBuf) {
        let member = &mut self.members[at];
        member.starts += 1;
        let mut setup = Setup { directory: member.directory.clone(), ..self.setup.clone() };
        member.network.iter().for_each(|network| network.apply(&mut setup));
        let name = member.directory.file_name().unwrap_or_default().display();
        (setup, self.place.path().join(format!("{name}.{}.log", member.starts)))
    }

    /// Kills the process of a member, if it is still alive.
    fn kill(&mut self, at: usize, loses_directory: bool) -> Result<()> {
        let member = &mut self.members[at];
        if let Some(mut process) = member.process.take() {
            let ended = process.ends_within(Duration::ZERO)?;
            self.report.kills += u64::from(matches!(ended, None | Some(Ended::Killed)));
            process.kill()?;
        }
        // It may have been killed before it made the directory.
        if loses_directory && member.directory.exists() {
            std::fs::remove_dir_all(&member.directory)?;
        }
        Ok(())
    }

    fn launch(&mut self, at: usize) -> Result<()> {
        let ((setup, log), member) = (self.next_start(at), &mut self.members[at]);
        member.process = Some(Process::start(&setup, "", &log)?);
        (member.returns, member.ailment, member.graph_version) = (None, None, setup.graph_version);
        Ok(())
    }

    /// Writes lines with one new word and a common one.
    fn write(&mut self, lines: u64) -> Result<()> {
        let numbers = self.report.lines..self.report.lines + lines;
        let line = |number| Outgoing::value(format!("common{} word{number}", number % COMMON));
        self.producer.produce(&self.setup.input, numbers.map(line))?;
        self.report.lines += lines;
        Ok(())
    }

    /// Writes lines for a time.
    ///
    /// # Errors
    /// If a process ends by itself.
    pub fn calm(&mut self, time: Duration) -> Result<()> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.write(20)?;
            self.look()?;
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Returns the number of processes that were killed so far.
    pub fn kills(&self) -> u64 {
        self.report.kills
    }

    /// Returns what `millpond inspect` shows.
    ///
    /// # Errors
    /// If the broker does not answer.
    pub fn status(&self) -> Result<ClusterStatus> {
        Cluster::on(&self.setup.brokers)
            .inspect(&self.setup.application)
            .map_err(|error| Finding::new(error.to_string()))
    }

    /// Waits until all processes are members, and each task has its owner and its copies.
    ///
    /// # Errors
    /// If that takes too long.
    pub fn settle(&mut self) -> Result<ClusterStatus> {
        self.members
            .iter_mut()
            .flat_map(|member| &mut member.process)
            .try_for_each(|process| process.wait_ready(PATIENCE).map(drop))?;
        wait_until(PATIENCE, "owners and copies of all tasks", || {
            self.calm(Duration::from_millis(500))?;
            let status = self.status()?;
            let is_even = status.members.iter().filter(|member| !member.tasks.is_empty()).count() == self.members.len();
            let is_placed = status.tasks.iter().all(|task| {
                task.owner.is_some()
                    && task.moving_to.is_none()
                    && (task.followers.len(), task.standbys.len()) == self.setup.copies
            });
            Ok((is_even && is_placed).then_some(status))
        })
    }

    /// Kills the first process or stops it gracefully, and deletes its directory. Returns the longest time between two commits of any
    /// task, by the timestamps of its cursors.
    ///
    /// # Errors
    /// If the tasks do not continue.
    pub fn measure_pause(&mut self, is_killed: bool) -> Result<Duration> {
        self.settle()?;
        self.calm(Duration::from_secs(2))?;
        let Some(mut process) = self.members[0].process.take() else { return Err(Finding::new("no process runs")) };
        let cursors = format!("{}.millpond-cursor", self.setup.application);
        let since_ms = wall_ms().cast_signed();
        if is_killed {
            process.kill().map(drop)?
        } else {
            process.terminate()?
        }
        self.calm(PAUSE + Duration::from_secs(4))?;
        let (mut newest, mut longest_ms) = (BTreeMap::new(), 0);
        // A takeover commits a cursor too, but not that of the output.
        for cursor in read_committed(&self.setup.brokers, &cursors)?.iter().filter(|cursor| cursor.key_text() == "out")
        {
            let time_ms = cursor.timestamp_ms.unwrap_or_default().max(since_ms);
            longest_ms = longest_ms.max(time_ms - newest.insert(cursor.partition, time_ms).unwrap_or(since_ms));
        }
        if newest.values().any(|time_ms| *time_ms < since_ms + PAUSE.as_millis() as i64) {
            return Err(Finding::new("a task has not continued").at(self.said()));
        }
        process.wait(PATIENCE)?;
        std::fs::remove_dir_all(&self.members[0].directory)?;
        self.launch(0)?;
        Ok(Duration::from_millis(longest_ms.unsigned_abs()))
    }

    /// Lets one thing happen to a process.
    ///
    /// # Errors
    /// If it does not react as it should.
    pub fn happen(&mut self, event: Event, at: usize) -> Result<()> {
        let member = &mut self.members[at];
        let Some(process) = &mut member.process else { return Ok(()) };
        match event {
            Event::Killed | Event::MachineLost | Event::Away | Event::KilledWhileStopping => {
                if event == Event::KilledWhileStopping {
                    process.terminate()?;
                    process.ends_within(Duration::from_millis(self.dice.below(500)))?;
                }
                self.kill(at, event == Event::MachineLost || self.loses_directories)?;
                if event == Event::Away {
                    self.members[at].returns = Some(Instant::now() + Duration::from_millis(self.dice.below(12_000)));
                    return Ok(());
                }
            }
            Event::Replaced | Event::Upgraded | Event::Changed => {
                self.setup.program_version += u32::from(event != Event::Replaced);
                self.setup.graph_version += u32::from(event == Event::Changed);
                self.stop(at)?;
            }
            Event::Deployed => return self.deploy(self.setup.program_version + 1, self.members.len()),
            Event::RolledBack => return self.roll_back(at),
            Event::Store(fault) => return self.damage_store(fault, at),
            Event::Added => return self.add_member(),
            Event::Removed => return self.stop(at).map(|()| drop(self.members.remove(at))),
            Event::Paused => {
                process.freeze()?;
                member.returns = Some(Instant::now() + PAUSE);
                return Ok(());
            }
            Event::CutFromKafka | Event::CutFromStore => {
                let time = Duration::from_millis(self.dice.below(12_000));
                member.network.iter().for_each(|network| network.cut(event, time));
                return Ok(());
            }
            Event::StoreAway => {
                let networks = self.members.iter().flat_map(|member| &member.network);
                networks.for_each(|network| network.cut(event, OUTAGE));
                return Ok(());
            }
            Event::SecondInstance => return self.start_second(at),
            Event::Machine(fault) => {
                self.kill(at, self.loses_directories)?;
                let (setup, log) = self.next_start(at);
                self.members[at].graph_version = setup.graph_version;
                let (ailment, process) = Ailment::start(fault, setup, &log, &mut self.dice)?;
                (self.members[at].ailment, self.members[at].process) = (Some(ailment), Some(process));
                return Ok(());
            }
            Event::Broker(fault) => return self.disturb_broker(fault),
            Event::BrokerKilled(role) => return self.take_away(role, KafkaBroker::kill, KafkaBroker::restart),
            Event::BrokerFrozen(role) => return self.take_away(role, KafkaBroker::pause, KafkaBroker::resume),
        }
        self.launch(at)
    }

    /// Starts and resumes processes when it is time, and looks whether all others are alive.
    fn look(&mut self) -> Result<()> {
        for at in 0..self.members.len() {
            let member = &mut self.members[at];
            if let (Some(ailment), Some(process)) = (&mut member.ailment, &mut member.process) {
                let (fault, course) = (ailment.fault, ailment.look(process, &mut self.dice));
                let course = course.or_else(|finding| self.expect_outdated(at, finding).map(|()| Course::Over))?;
                let member = &mut self.members[at];
                match course {
                    Course::Lasts => {}
                    Course::Frozen => (member.ailment, member.returns) = (None, Some(Instant::now() + PAUSE)),
                    Course::Over | Course::AtThePoint => {
                        self.report.points += u64::from(matches!(course, Course::AtThePoint));
                        self.kill(at, self.loses_directories && fault != MachineFault::PowerLost)?;
                        self.launch(at)?;
                    }
                }
                continue;
            }
            let is_due = member.returns.is_some_and(|returns| returns <= Instant::now());
            match &mut member.process {
                None if is_due => self.launch(at)?,
                Some(process) if is_due => {
                    member.returns = None;
                    process.thaw()?;
                }
                Some(process) if member.returns.is_none() => {
                    if let Some(ended) = process.ends_within(Duration::ZERO)? {
                        let finding = Finding::new(format!("process {at} {ended}: {}", process.said()));
                        self.expect_outdated(at, finding)?;
                        self.launch(at)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn await_end_of_faults(&mut self) -> Result<()> {
        while self.members.iter().any(|member| member.lasting().next().is_some()) {
            self.look()?;
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Waits until every line is counted, and stops the processes.
    ///
    /// # Errors
    /// If a result is missing or came twice, or if a process does not stop gracefully.
    pub fn finish(mut self) -> Result<Report> {
        self.await_end_of_faults()?;
        self.write(COMMON)?;
        let wanted = self.wanted();
        let newest = wait_until(PATIENCE, "complete counts", || {
            self.continue_deployment()?;
            self.look()?;
            let counts = self.counts()?;
            Ok((counts == wanted).then_some(()))
        });
        if newest.is_err() {
            let counts = self.counts()?;
            let differs = wanted.iter().find(|(word, count)| counts.get(*word) != Some(count));
            // The tasks tell a slow machine from a task without an owner.
            let what = format!(
                "{} of {} words; {differs:?} is {:?}; {:?}",
                counts.len(),
                wanted.len(),
                differs.map(|(word, _)| counts.get(word)),
                self.status().map(|status| status.tasks)
            );
            return Err(Finding::new(what).at(self.said()));
        }
        self.stop_all()?;
        let shuffle = format!("{}.by-word", self.setup.application);
        self.report.left = read_committed(self.broker.bootstrap_servers(), &shuffle)?.len();
        self.place.disable_cleanup(false);
        Ok(self.report)
    }

    fn said(&self) -> String {
        let said = |member: &Member| member.process.as_ref().map_or_else(String::new, Process::said);
        self.members.iter().map(said).collect::<Vec<_>>().join("\n---\n")
    }

    fn wanted(&self) -> BTreeMap<String, u64> {
        let lines = self.report.lines;
        let common = (0..COMMON).map(|word| (format!("common{word}"), (lines + COMMON - 1 - word) / COMMON));
        common
            .chain(self.has_poison.then(|| ("poison".to_owned(), 1)))
            .chain((0..lines).map(|number| (format!("word{number}"), 1)))
            .collect()
    }

    /// Returns the newest count of each word. The counts of a word must grow, or a result came twice or in the wrong order.
    fn counts(&mut self) -> Result<BTreeMap<String, u64>> {
        let records = read_committed(self.broker.bootstrap_servers(), &self.setup.output)?;
        self.report.results = records.len();
        let mut counts = BTreeMap::new();
        for record in &records {
            let count: u64 = record.value_text().parse().map_err(|_| Finding::new("a result is no count"))?;
            let word = record.key_text().to_owned();
            let before = counts.insert(word.clone(), count).unwrap_or_default();
            if count <= before {
                return Err(Finding::new(format!("{word} was {before}, and then {count}")).at(self.said()));
            }
        }
        Ok(counts)
    }
}

fn wall_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}
