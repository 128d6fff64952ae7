//! Disks that are full or fail under a running process, limited to one part of what the process writes. The expected
//! outcome is defined before each test.

use std::path::Path;
use std::time::{Duration, Instant};

use super::control::beginning_with;
use super::{Call, Disk, EIO, ENOSPC, Effect, Rule};
use crate::{Ended, Expected, Finding, LIMIT, Lineage, Result, Seen, World};

/// The parts of the disk that a process writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The write-ahead log.
    Log,
    /// The open database.
    State,
    /// The checkpoints.
    Checkpoints,
    /// The output of a file sink, including its cursor.
    Output,
}

impl Part {
    /// Returns a pattern for the paths of this part. `directory` is the application's directory, `output` the name of
    /// an output next to it.
    pub(crate) fn paths(self, directory: &Path, output: &str) -> String {
        beginning_with(&match self {
            Part::Log => directory.join("log"),
            Part::State => directory.join("live"),
            Part::Checkpoints => directory.join("checkpoints"),
            Part::Output => directory.with_file_name(output),
        })
    }
}

/// A disk fault in one part.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trouble {
    /// The affected part.
    pub(crate) part: Part,
    /// The affected calls.
    pub(crate) calls: &'static [Call],
    /// The effect on these calls.
    pub(crate) effect: Effect,
    /// How often the fault occurs; 0 means until it is removed.
    pub(crate) times: u64,
    /// The expected outcome for a live process.
    pub(crate) live: Expected,
}

const GROWS: &[Call] = &[Call::Grow, Call::Create, Call::Mkdir, Call::Link];
pub(crate) const SYNCS: &[Call] = &[Call::Sync, Call::SyncDirectory];
const FULL: &str = "No space left on device";
const FAILS: &str = "Input/output error";

/// Full disks, one part at a time, until there is room again. The process waits. For other parts than the log, a
/// program that limits its recoveries may stop with the error.
pub(crate) const FULL_DISKS: [Trouble; 4] = [
    full(Part::Log, Expected::Recovers),
    full(Part::State, Expected::Stops(FULL)),
    full(Part::Checkpoints, Expected::Stops(FULL)),
    full(Part::Output, Expected::Stops(FULL)),
];

const fn full(part: Part, live: Expected) -> Trouble {
    Trouble { part, calls: GROWS, effect: Effect::Fail(ENOSPC), times: 0, live }
}

/// A single failed sync. In the log it ends the process, because the content on disk is then unknown. For other parts,
/// the process recovers internally.
pub(crate) const FAILING_SYNCS: [Trouble; 4] = [
    once(Part::Log, Expected::Stops(FAILS)),
    once(Part::State, Expected::Recovers),
    once(Part::Checkpoints, Expected::Recovers),
    once(Part::Output, Expected::Recovers),
];

const fn once(part: Part, live: Expected) -> Trouble {
    Trouble { part, calls: SYNCS, effect: Effect::Fail(EIO), times: 1, live }
}

/// The observed outcome of a disk fault.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// Whether the fault occurred after the process was live, instead of during its start.
    pub(crate) live: bool,
    /// Whether the fault occurred at all.
    pub(crate) met: bool,
    /// What the process did.
    pub(crate) seen: Seen,
}

impl Trouble {
    /// Returns the rule for this fault, which applies from the `from`th matching call on.
    pub(crate) fn rule(&self, directory: &Path, output: &str, from: u64) -> Rule {
        Rule::new(self.calls, self.effect, self.part.paths(directory, output)).from(from).times(self.times)
    }

    /// Starts a process in which the fault occurs at the `from`th matching call. If the process survives for a while,
    /// the fault is removed; all output must then arrive, and the process is killed.
    pub(crate) fn inflict(
        &self,
        disk: &mut Disk,
        lineage: &mut Lineage,
        world: &mut dyn World,
        output: &str,
        from: u64,
    ) -> Result<Outcome> {
        /// How long the fault lasts if the process survives it.
        const STAYS: Duration = Duration::from_millis(700);
        /// How long a live process may take to stop. Sinks write what is left to other systems.
        const STOPS: Duration = Duration::from_secs(25);
        world.feed()?;
        disk.set(&[self.rule(lineage.directory(), output, from)])?;
        let mut process = lineage.start("")?;
        let deadline = Instant::now() + LIMIT;
        let (mut met, mut live, mut began, mut fed) = (false, false, Instant::now(), 0);
        while Instant::now() < deadline {
            let ended = process.ends_within(Duration::from_millis(10))?;
            if !met && disk.met(0)? >= from {
                (met, began) = (true, Instant::now());
                live = process.said().lines().any(|line| line == "ready");
            }
            if let Some(ended) = ended {
                disk.heal()?;
                return match ended {
                    Ended::Failed => Ok(Outcome { live, met, seen: Seen::Stopped(process.said()) }),
                    ended => Err(Finding::new(format!("the process {ended}: {}", process.said()))),
                };
            }
            if met && began.elapsed() > STAYS {
                disk.heal()?;
            }
            // Some calls need more input.
            if !met && fed < 40 && world.is_complete()? {
                world.feed()?;
                fed += 1;
                continue;
            }
            // A process that has to stop may finish all output before it notices the fault.
            let has_borne = match self.live {
                Expected::Recovers if self.times > 0 => true,
                Expected::Stops(_) if met && live && self.times > 0 => began.elapsed() > STOPS,
                _ => !met || began.elapsed() > STAYS,
            };
            if has_borne && world.is_complete()? {
                process.kill()?;
                lineage.tally_mut().kill("after-all-output");
                disk.heal()?;
                return Ok(Outcome { live, met, seen: Seen::WentOn });
            }
        }
        Err(Finding::new(format!("the process neither continued nor stopped within {LIMIT:?}: {}", process.said())))
    }

    /// Checks the outcome. A fault during the start may always stop the start, with the same error.
    pub(crate) fn check(&self, outcome: &Outcome) -> Result<()> {
        let text = match self.effect {
            Effect::Fail(ENOSPC) => FULL,
            _ => FAILS,
        };
        let well = match (&outcome.seen, self.live) {
            (Seen::WentOn, Expected::Recovers) => true,
            // The fault may have been removed in time, or may never have occurred.
            (Seen::WentOn, _) if !outcome.met || self.times == 0 || !outcome.live => true,
            (Seen::Stopped(said), Expected::Stops(_)) => said.contains(text),
            (Seen::Stopped(said), _) => !outcome.live && said.contains(text),
            _ => false,
        };
        match well {
            true => Ok(()),
            false => Err(Finding::new(format!("{self:?}: {outcome:?}"))),
        }
    }
}
