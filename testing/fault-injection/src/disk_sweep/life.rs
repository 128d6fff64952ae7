//! Runs one short process repeatedly, from the same disk and the same input, with a different failing call each time.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use millpond_chaos::disk::{Disk, Keep, Moment, Traced};
use millpond_chaos::{Invariants, LIMIT, check_cursors, check_settled};

use super::moment::{Failure, Kind, Phase};
use crate::files::Files;
use crate::points::Point;
use crate::victim::Pipeline;
use crate::{Ended, Finding, Lineage, Result, World, kill_at};

/// How long the disk stays full if the process survives it.
const NO_ROOM_FOR: Duration = Duration::from_millis(300);
/// Maximum size of a directory after a stop, in bytes.
const DISK_LIMIT_BYTES: u64 = 16 << 20;

/// The content of the disk at the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begins {
    /// Empty, so the process creates its directory.
    Empty,
    /// The directory of a process that was killed during a commit.
    Killed,
}

/// What to run, and from which initial state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Life {
    /// The pipeline of the process.
    pub pipeline: Pipeline,
    /// The initial state.
    pub begins: Begins,
}

impl Life {
    /// All combinations, with input files that can be read again and with received input that is logged in full.
    pub const ALL: [Life; 4] = [
        Life { pipeline: Pipeline::PersistedFiles, begins: Begins::Empty },
        Life { pipeline: Pipeline::PersistedFiles, begins: Begins::Killed },
        Life { pipeline: Pipeline::Spool, begins: Begins::Empty },
        Life { pipeline: Pipeline::Spool, begins: Begins::Killed },
    ];
}

/// A failure at one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailingCall {
    /// The kind of failure.
    pub failure: Failure,
    /// Number of the call among those that can fail this way, starting at 1.
    pub number: u64,
}

/// How the process reacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It continued and stopped gracefully.
    WentOn,
    /// It stopped with this error, and the next start recovered.
    Stopped(String),
}

/// The observed outcome.
#[derive(Clone, Debug)]
pub struct Seen {
    /// Paths of the failed calls. More than one if the disk was full.
    pub paths: Vec<PathBuf>,
    /// The kind of the first file.
    pub kind: Kind,
    /// When the first call failed.
    pub phase: Phase,
    /// How the process reacted.
    pub answer: Answer,
}

/// The world and the disk of a process, with a copy of their initial state.
pub struct Stage {
    life: Life,
    world: Files,
    lineage: Lineage,
    disk: Disk,
    then: Moment,
    /// What the sender of a receiver's lines has recorded. It is not on the simulated disk.
    acknowledged: (PathBuf, Option<Vec<u8>>),
}

impl Stage {
    /// Creates the initial state.
    pub fn new(life: Life, seed: u64) -> Result<Self> {
        let mut world = Files::new(life.pipeline, seed)?;
        let mut lineage = Lineage::new(world.setup()).patience(LIMIT);
        // Few batches, because each call needs a separate run.
        lineage.setup_mut().batch_limit_bytes = 1000;
        world.feed()?;
        if life.begins == Begins::Killed {
            kill_at(&mut lineage, &mut world, Point::new("checkpoint-deleted", 1), "")?;
            kill_at(&mut lineage, &mut world, Point::new("after-commit", 3), "")?;
        }
        let mut disk = Disk::under(world.place(), &["pond", "out"])?;
        disk.record(&mut lineage)?;
        let then = disk.moment()?;
        let note = world.place().join("spool.acknowledged");
        let acknowledged = (note.clone(), fs::read(note).ok());
        Ok(Stage { life, world, lineage, disk, then, acknowledged })
    }

    fn place(&self) -> &Path {
        self.world.place()
    }

    /// Returns a pattern for all paths that a victim writes.
    fn paths(&self) -> String {
        format!("{}/[po][ou]*", self.place().display())
    }

    /// Restores the initial state.
    fn again(&mut self) -> Result<()> {
        self.disk.heal()?;
        self.disk.lose_power_in(&self.then, Keep::Synced)?;
        self.world.forget();
        match &self.acknowledged {
            (note, Some(bytes)) => fs::write(note, bytes)?,
            (note, None) if note.exists() => fs::remove_file(note)?,
            _ => {}
        }
        self.disk.trace(&mut self.lineage)
    }

    /// Returns the calls that can fail, from a run without failures.
    pub fn calls(&mut self) -> Result<Vec<(FailingCall, Kind)>> {
        self.again()?;
        self.lineage.finish(&mut self.world)?;
        self.disk.check()?;
        let traced = self.ours()?;
        let mut calls = Vec::new();
        for failure in Failure::ALL {
            let befalls = traced.iter().filter(|call| failure.befalls(call));
            let numbered = befalls.enumerate().map(|(index, call)| {
                (FailingCall { failure, number: index as u64 + 1 }, Kind::of(self.place(), &call.path))
            });
            calls.extend(numbered);
        }
        Ok(calls)
    }

    fn ours(&self) -> Result<Vec<Traced>> {
        let mut traced = self.disk.traced()?;
        let ours = [self.place().join("pond"), self.place().join("out")];
        traced.retain(|call| call.is_said("ready") || ours.iter().any(|root| call.path.starts_with(root)));
        Ok(traced)
    }

    /// Runs the process with this failure. If it stops, runs another one to completion. Returns `None` if the call was
    /// not reached this time.
    pub fn inflict(&mut self, failing: FailingCall) -> Result<Option<Seen>> {
        self.inflict_among(failing, &self.paths())
    }

    /// Like [`inflict`](Self::inflict), but counts only the calls for persisted data sets.
    pub fn inflict_on_spills(&mut self, failing: FailingCall) -> Result<Option<Seen>> {
        self.inflict_among(failing, &format!("{}/pond/spill*", self.place().display()))
    }

    fn inflict_among(&mut self, failing: FailingCall, paths: &str) -> Result<Option<Seen>> {
        self.again()?;
        let outcome = self.go(failing, paths);
        outcome.map_err(|found| found.at(format!("{:?}, {failing:?}, seen {:?}", self.life, self.failed())))
    }

    fn go(&mut self, failing: FailingCall, paths: &str) -> Result<Option<Seen>> {
        self.disk.set(&[failing.failure.rule(failing.number, paths)])?;
        let (ended, said, asked_at) = self.live(failing)?;
        self.disk.heal()?;
        self.world.look()?;
        let failed = self.failed();
        match ended {
            Ended::Well => self.world.judge()?,
            Ended::Failed if failed.is_some() => self.lineage.finish(&mut self.world)?,
            ended => return Err(Finding::new(format!("the process {ended}: {said}"))),
        }
        if self.check().is_err() && ended == Ended::Well {
            // The next start removes what a failure at the very end has left behind.
            self.lineage.finish(&mut self.world)?;
        }
        self.check()?;
        let Some((index, paths, live)) = failed else { return Ok(None) };
        let phase = match live {
            false => Phase::Start,
            true if asked_at.is_some_and(|asked| index >= asked) => Phase::Stop,
            true => Phase::Live,
        };
        let answer = match ended {
            Ended::Well => Answer::WentOn,
            _ => Answer::Stopped(said),
        };
        Ok(Some(Seen { kind: Kind::of(self.place(), &paths[0]), paths, phase, answer }))
    }

    /// Checks the cursors, and that there are no leftovers.
    fn check(&self) -> Result<()> {
        let directory = self.lineage.directory();
        let invariants = Invariants { directory, kafka: None, disk_limit_bytes: DISK_LIMIT_BYTES };
        check_cursors(&invariants)?;
        check_settled(&invariants)
    }

    /// Runs a process to its end. Returns how it ended, its output, and the number of calls before it was asked to
    /// stop.
    fn live(&mut self, failing: FailingCall) -> Result<(Ended, String, Option<usize>)> {
        let mut process = self.lineage.start("")?;
        let deadline = Instant::now() + LIMIT;
        let (mut asked_at, mut no_room_since) = (None, None);
        let mut room = failing.failure != Failure::NoMoreRoom;
        while Instant::now() < deadline {
            if let Some(ended) = process.ends_within(Duration::from_millis(5))? {
                return Ok((ended, process.said(), asked_at));
            }
            if !room && self.disk.met(0)? >= failing.number {
                let since = *no_room_since.get_or_insert_with(Instant::now);
                if since.elapsed() > NO_ROOM_FOR {
                    self.disk.heal()?;
                    room = true;
                }
            }
            if asked_at.is_none() && process.ready_after().is_some() && self.world.is_complete()? {
                asked_at = Some(self.disk.traced()?.len());
                process.terminate()?;
            }
        }
        Err(Finding::new(format!("it neither continued nor stopped within {LIMIT:?}: {}", process.said())))
    }

    /// Returns the index of the first failed call, the paths of all failed calls, and whether the process was live.
    fn failed(&self) -> Option<(usize, Vec<PathBuf>, bool)> {
        let traced = self.disk.traced().ok()?;
        let index = traced.iter().position(|call| call.error != 0)?;
        let live = traced[..index].iter().any(|call| call.is_said("ready"));
        let mut paths: Vec<PathBuf> =
            traced[index..].iter().filter(|call| call.error != 0).map(|call| call.path.clone()).collect();
        paths.dedup();
        Some((index, paths, live))
    }
}
