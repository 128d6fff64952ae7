//! Faults of one machine: its disk, clock and memory, and deaths at named points.
//!
//! A process is started anew with the fault. It is replaced when it has died or its time is up.

use std::path::Path;
use std::time::{Duration, Instant};

use millpond_chaos::disk::{Call, Disk, EIO, Effect, Rule, keep_by_lot};
use millpond_chaos::{Dice, Ended, Finding, Launch, Lineage, Process, Result};

use crate::points;
use crate::victim::Setup;

/// How long a fault lasts after the start of its process, at most.
const TIME: Duration = Duration::from_secs(14);
/// When the faults begin that need a running process.
const ONSET: Duration = Duration::from_secs(6);
const SYNCS: [Call; 2] = [Call::Sync, Call::SyncDirectory];

/// A fault of one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MachineFault {
    /// SIGKILL at a named point of log, plan, commit, checkpoint, recovery or takeover.
    KilledAtAPoint,
    /// SIGSTOP with an open transaction, for longer than the session.
    Zombie,
    /// The smallest memory limit.
    LittleMemory,
    /// No more address space.
    OutOfMemory,
    /// SIGKILL, and all or some of the unsynced data is lost.
    PowerLost,
    /// No file of log, state or checkpoints can grow.
    DiskFull,
    /// One sync of log, state or checkpoints fails.
    SyncFails,
    /// Each sync takes 30 ms longer.
    SlowDisk,
    /// The clock jumps back by an hour.
    ClockJumps,
}

impl MachineFault {
    pub(super) const ALL: [MachineFault; 9] = {
        use MachineFault::*;
        [KilledAtAPoint, Zombie, LittleMemory, OutOfMemory, PowerLost, DiskFull, SyncFails, SlowDisk, ClockJumps]
    };
}

/// A fault that a process has now.
pub(super) struct Ailment {
    pub(super) fault: MachineFault,
    disk: Option<Disk>,
    since: Instant,
    has_begun: bool,
}

/// What has become of a process with a fault.
pub(super) enum Course {
    Lasts,
    /// It has frozen itself, and has no other fault.
    Frozen,
    /// It has killed itself at its named point.
    AtThePoint,
    /// It has ended otherwise.
    Over,
}

impl Ailment {
    /// Starts a process with a fault. Its directory must be alone in the one above.
    pub(super) fn start(
        fault: MachineFault,
        mut setup: Setup,
        log: &Path,
        dice: &mut Dice,
    ) -> Result<(Ailment, Process)> {
        use MachineFault::*;
        setup.memory_bytes = (fault == LittleMemory).then_some(2);
        let failpoints = match fault {
            KilledAtAPoint => {
                let all =
                    [points::ENGINE, points::SINK, points::KAFKA_SINK, points::CLUSTER, points::RECOVERY].concat();
                let point = dice.one_of(&all);
                format!("{}=kill@{}", point.name, point.hit)
            }
            Zombie => "before-commit=stop@3".to_owned(),
            _ => String::new(),
        };
        let (mut lineage, mut disk) = (Lineage::new(Launch::from(&setup), "", &setup.directory), None);
        if matches!(fault, PowerLost | DiskFull | SyncFails | SlowDisk | ClockJumps) {
            let name = setup.directory.file_name().unwrap_or_default().to_string_lossy();
            let disk = disk.insert(Disk::under(setup.directory.parent().unwrap_or(&setup.directory), &[&name])?);
            if fault == PowerLost { disk.record(&mut lineage)? } else { disk.attach(&mut lineage) }
        }
        let process = Process::start(lineage.launch(), &failpoints, log)?;
        Ok((Ailment { fault, disk, since: Instant::now(), has_begun: false }, process))
    }

    /// Lets the fault take its course.
    ///
    /// # Errors
    /// If the process ends in a way that the fault does not explain.
    pub(super) fn look(&mut self, process: &mut Process, dice: &mut Dice) -> Result<Course> {
        use MachineFault::*;
        match (process.ends_within(Duration::ZERO)?, self.fault) {
            (None, Zombie) if process.wait_frozen(Duration::ZERO).is_ok() => return Ok(Course::Frozen),
            (None, _) if self.since.elapsed() < TIME => return self.begin(process, dice).map(|()| Course::Lasts),
            (None, _) => process.kill()?,
            (Some(Ended::Killed), KilledAtAPoint) => return Ok(Course::AtThePoint),
            (Some(_), OutOfMemory) => {}
            (Some(_), DiskFull) if process.said().contains("No space left on device") => {}
            // A process that is still starting refuses such a clock (CL12).
            (Some(_), ClockJumps) if process.said().contains("Set the clock") => {}
            (Some(_), SyncFails) if process.said().contains("Input/output error") => {}
            (Some(ended), fault) => {
                return Err(Finding::new(format!("{fault:?}: the process {ended}: {}", process.said())));
            }
        }
        if let (Some(disk), PowerLost) = (&mut self.disk, self.fault) {
            disk.lose_power(keep_by_lot(dice))?;
        }
        Ok(Course::Over)
    }

    fn begin(&mut self, process: &mut Process, dice: &mut Dice) -> Result<()> {
        if self.since.elapsed() < ONSET || std::mem::replace(&mut self.has_begun, true) {
            return Ok(());
        }
        let part = *dice.one_of(&["*/log/*", "*/live/*", "*/checkpoints/*"]);
        match (self.fault, &mut self.disk) {
            (MachineFault::OutOfMemory, _) => process.limit_address_space(dice.below(4 << 20)),
            (MachineFault::DiskFull, Some(disk)) => disk.set(&[Rule::full(part)]),
            (MachineFault::SyncFails, Some(disk)) => disk.set(&[Rule::new(&SYNCS, Effect::Fail(EIO), part).times(1)]),
            (MachineFault::SlowDisk, Some(disk)) => disk.set(&[Rule::new(&SYNCS, Effect::Slow(30), "*")]),
            (MachineFault::ClockJumps, Some(disk)) => disk.shift_clock(-3600),
            _ => Ok(()),
        }
    }
}
