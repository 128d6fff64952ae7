//! What an operator does to a cluster: adds and removes members, and deploys other programs.

use std::time::Duration;

use millpond::ClusterStatus;
use millpond_chaos::{Ended, Finding, Outgoing, Process, Result, wait_until};

use super::network::Network;
use super::{Event, Member, PATIENCE, Processes};
use crate::victim::{Poison, operator_of_version};

/// Members are added and removed within this range.
const MEMBERS: std::ops::RangeInclusive<usize> = 3..=6;

/// Returns whether an error refuses a program for lacking the operator of a newer version. That is also a step after the shuffle.
fn is_outdated(error: &str, mut newer: std::ops::RangeInclusive<u32>) -> bool {
    let has_other_steps = error.contains("the steps before or after shuffle");
    newer.any(|version| has_other_steps || error.contains(&format!("`{}`", operator_of_version(version))))
}

impl Processes {
    pub(super) fn has_room_for(&self, event: Event) -> bool {
        match event {
            Event::Added => self.members.len() < *MEMBERS.end(),
            Event::Removed => self.members.len() > *MEMBERS.start(),
            _ => true,
        }
    }

    /// Starts a process on a new machine.
    pub(super) fn add_member(&mut self) -> Result<()> {
        let disk = self.place.path().join(format!("disk-{}", self.machines));
        std::fs::create_dir(&disk)?;
        let directory = disk.join(format!("machine-{}", self.machines));
        let network = self.store.map(|store| Network::to(&self.setup.brokers, store)).transpose()?;
        let (process, returns, ailment) = (None, None, None);
        self.members.push(Member { directory, process, returns, starts: 0, graph_version: 0, network, ailment });
        self.machines += 1;
        self.launch(self.members.len() - 1)
    }

    /// Replaces the processes of the first members with this version, one after the other.
    pub(super) fn deploy(&mut self, version: u32, members: usize) -> Result<()> {
        self.setup.program_version = version;
        (0..members).try_for_each(|at| {
            self.happen(Event::Replaced, at)?;
            let time = Duration::from_millis(self.dice.below(4_000));
            self.calm(time)
        })
    }

    /// Deploys another version up to the member `last`, kills that one in half of the cases, and goes back.
    pub(super) fn roll_back(&mut self, last: usize) -> Result<()> {
        let version = self.setup.program_version;
        self.deploy(version + 1, last + 1)?;
        self.setup.program_version = version;
        if self.dice.below(2) == 0 {
            self.happen(Event::MachineLost, last)?;
        }
        self.deploy(version, last + 1)
    }

    /// Stops the process of a member gracefully.
    pub(super) fn stop(&mut self, at: usize) -> Result<()> {
        self.ask_to_stop(at).and_then(|()| self.await_stop(at)).or_else(|finding| self.expect_outdated(at, finding))
    }

    /// Stops all processes gracefully, at the same time.
    pub(super) fn stop_all(&mut self) -> Result<()> {
        for step in [Self::ask_to_stop, Self::await_stop] {
            for at in 0..self.members.len() {
                step(self, at).or_else(|finding| self.expect_outdated(at, finding))?;
            }
        }
        Ok(())
    }

    fn ask_to_stop(&mut self, at: usize) -> Result<()> {
        let Some(process) = &mut self.members[at].process else { return Ok(()) };
        process.wait_ready(PATIENCE)?;
        process.terminate()
    }

    fn await_stop(&mut self, at: usize) -> Result<()> {
        let Some(process) = &mut self.members[at].process else { return Ok(()) };
        match process.wait(PATIENCE)? {
            Ended::Well => Ok(()),
            ended => Err(Finding::new(format!("process {at} {ended}: {}", process.said()))),
        }
    }

    /// Starts another process in the directory of a member. It must be refused.
    pub(super) fn start_second(&mut self, at: usize) -> Result<()> {
        let Some(first) = &mut self.members[at].process else { return Ok(()) };
        if let Err(finding) = first.wait_ready(PATIENCE) {
            return self.expect_outdated(at, finding).and_then(|()| self.launch(at));
        }
        let (setup, log) = self.next_start(at);
        let mut second = Process::start(&setup, "", &log)?;
        let ended = second.wait(PATIENCE);
        if ended.is_ok() && second.said().contains("is in use") {
            return Ok(());
        }
        drop(second);
        // The first process may have ended meanwhile.
        self.expect_outdated(at, Finding::new(format!("a second process was not refused: {}", log.display())))?;
        self.launch(at)
    }

    /// Returns `finding`, unless the process of a member has refused a task because a newer program has added state to it.
    pub(super) fn expect_outdated(&mut self, at: usize, finding: Finding) -> Result<()> {
        let member = &self.members[at];
        let said = member.process.as_ref().map_or_else(String::new, Process::said);
        let error = said.split_once("Error: ").map_or("", |(_, error)| error);
        if !is_outdated(error, member.graph_version + 1..=self.setup.graph_version) {
            return Err(finding);
        }
        self.report.refusals += 1;
        Ok(())
    }

    /// Replaces an old process if a task is parked, because a newer program has added state to it and has left.
    pub(super) fn continue_deployment(&mut self) -> Result<()> {
        let newest = self.setup.graph_version;
        if self.members.iter().any(|member| member.graph_version == newest) {
            return Ok(());
        }
        let is_refused = |why: &String| is_outdated(why, 1..=newest);
        if self.status()?.tasks.iter().flat_map(|task| &task.parked).any(is_refused) {
            self.report.refusals += 1;
            self.happen(Event::Replaced, 0)?;
        }
        Ok(())
    }

    /// Writes a line that aborts every process, and starts them again until its task is parked. Then deploys a corrected program.
    /// Returns the status in between, and the number of aborted processes.
    ///
    /// # Errors
    /// If no task is parked while all others run.
    pub fn poison(&mut self) -> Result<(ClusterStatus, u32)> {
        self.settle()?;
        self.producer.produce(&self.setup.input, [Outgoing::value("poison")])?;
        self.has_poison = true;
        let mut aborted = 0;
        let parked = wait_until(PATIENCE, "a parked task", || {
            let status = self.status()?;
            for at in 0..self.members.len() {
                let Some(process) = &mut self.members[at].process else { continue };
                if process.ends_within(Duration::from_millis(500))?.is_some() {
                    aborted += 1;
                    self.launch(at)?;
                }
            }
            let mut waiting = status.tasks.iter().filter(|task| task.owner.is_none()).peekable();
            let is_parked = waiting.peek().is_some() && waiting.all(|task| task.parked.is_some());
            Ok(is_parked.then_some(status))
        });
        let status = parked.map_err(|finding| finding.at(self.said()))?;
        self.setup.poison = Poison::None;
        (0..self.members.len()).try_for_each(|at| self.happen(Event::Upgraded, at))?;
        Ok((status, aborted))
    }
}
