//! A disk and a clock that fail on command, for real processes.
//!
//! A small C library (`preload/`) is preloaded into the process under test and intercepts its libc calls. It makes
//! calls fail, succeed partially or take longer, according to [`Rule`]s that can be changed while the process is
//! running. It can also shift the process's clock. It keeps a journal of all changes and syncs of the disk, from which
//! [`Disk::lose_power`] restores what a power failure would have left.
//!
//! [`faults::of_disk`](super::faults::of_disk) contains the usual faults. A custom fault:
//!
//! ```
//! use millpond_chaos::disk::{Disk, Rule};
//! use millpond_chaos::{Expected, Fault, Needs, Seen};
//!
//! let what = "the log's disk is full for a while";
//! let fault = Fault::new("no-room", what, Expected::Recovers, Needs::Process, |scene| {
//!     Disk::in_scene(scene, &[], |disk, scene| {
//!         disk.set(&[Rule::full("*/log/*").from(3)])?;
//!         scene.world.feed()?;
//!         let mut process = scene.lineage.start("")?;
//!         process.wait_while_alive(scene.limit, "a full disk", || Ok(disk.met(0)? > 3))?;
//!         disk.heal()?;
//!         scene.wait_complete(&mut process)?;
//!         process.kill()?;
//!         Ok(Seen::WentOn)
//!     })
//! });
//! assert_eq!(fault.name(), "no-room");
//! ```
//!
//! Works on Linux with glibc, for programs that access the system through libc. The crate `rustix`, which Millpond's
//! log uses, bypasses libc by default. The feature `disk` of this crate makes it use libc, for everything built by the
//! same `cargo test`. [`Disk::check`] detects programs that were built differently, and so does [`Disk::met`], which
//! then stays at zero.

mod control;
mod crash;
mod journal;
mod model;
mod power;
mod trace;
pub(super) mod trouble;

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use self::control::Control;
pub use self::control::{Call, EIO, ENOSPC, Effect, Rule};
pub use self::crash::{Keep, Loss};
use self::journal::divide;
use self::model::Model;
pub use self::power::{keep_by_lot, lose_power_after, lose_power_at};
pub use self::trace::Traced;
use crate::{Finding, Lineage, Result, Scene};

/// Path of the library, if it was built.
const LIBRARY: &str = env!("MILLPOND_DISK_LIBRARY");

/// The part of the disk below one directory, as seen by the processes of a lineage.
///
/// ```no_run
/// use std::path::Path;
///
/// use millpond_chaos::disk::{Call, Disk, EIO, Effect, Rule};
/// use millpond_chaos::{LIMIT, Lineage, Result, World};
///
/// /// The directory of the application is `/tmp/chaos/visits`.
/// fn failed_sync_and_late_clock(lineage: &mut Lineage, world: &mut dyn World) -> Result<()> {
///     let mut disk = Disk::under(Path::new("/tmp/chaos"), &["visits"])?;
///     disk.attach(lineage);
///     disk.set(&[Rule::new(&[Call::Sync], Effect::Fail(EIO), "*/checkpoints/*").from(3).times(1)])?;
///     world.feed()?;
///     let mut process = lineage.start("")?;
///     process.wait_while_alive(LIMIT, "the failed sync", || Ok(disk.met(0)? >= 3))?;
///     process.kill()?;
///
///     disk.heal()?;
///     disk.shift_clock(-3600)?;
///     lineage.finish(world)?;
///     Disk::detach(lineage);
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct Disk {
    place: PathBuf,
    roots: Vec<String>,
    control: Control,
    rules: Vec<Rule>,
    journal: PathBuf,
    trace: PathBuf,
    /// The state of the disk at the start of the journal, if there is one.
    before: Option<Model>,
    _own: TempDir,
}

impl Disk {
    /// Creates a disk below `place`, an absolute path. `roots` are the entries that the processes create and write, and
    /// that a power failure affects. All other entries belong to the environment.
    ///
    /// # Errors
    /// If this system does not support preloading, or if `place` does not exist or is not canonical (a relative path or
    /// a symbolic link), because the paths of the processes' calls would not match.
    pub fn under(place: &Path, roots: &[&str]) -> Result<Self> {
        if !Path::new(LIBRARY).exists() {
            return Err(Finding::new(format!("there is no preloaded disk on this system: {LIBRARY}")));
        }
        let known = place.canonicalize().map_err(|error| Finding::from(error).at(place.display()))?;
        if known != place {
            let (place, known) = (place.display(), known.display());
            return Err(Finding::new(format!("{place} is {known}: give that path, to the processes too")));
        }
        let own = tempfile::tempdir()?;
        let journal = own.path().join("journal");
        let trace = own.path().join("trace");
        fs::write(&journal, "")?;
        Ok(Disk {
            place: known,
            roots: roots.iter().map(|root| (*root).to_owned()).collect(),
            control: Control::create(own.path().join("control"))?,
            rules: Vec::new(),
            journal,
            trace,
            before: None,
            _own: own,
        })
    }

    /// Runs a fault with a disk under the application of a [`Scene`]. `beside` lists other entries next to the
    /// application's directory that it writes to, such as outputs of file sinks.
    ///
    /// # Errors
    /// The errors of [`under`](Disk::under) and of the fault.
    pub fn in_scene<T>(
        scene: &mut Scene<'_>,
        beside: &[&str],
        fault: impl FnOnce(&mut Disk, &mut Scene<'_>) -> Result<T>,
    ) -> Result<T> {
        let directory = scene.lineage.directory().to_owned();
        let (place, name) = divide(&directory)?;
        let mut disk = Disk::under(&place, &[&[&*name], beside].concat())?;
        disk.attach(scene.lineage);
        let outcome = fault(&mut disk, scene);
        Disk::detach(scene.lineage);
        outcome
    }

    /// Makes the next processes of the lineage use this disk.
    pub fn attach(&self, lineage: &mut Lineage) {
        let launch = lineage.launch_mut();
        launch.set_env("LD_PRELOAD", LIBRARY);
        launch.set_env("MILLPOND_DISK", self.control.path());
        launch.set_env("MILLPOND_DISK_UNDER", &self.place);
        if self.trace.exists() {
            launch.set_env("MILLPOND_DISK_TRACE", &self.trace);
        }
        if self.before.is_some() {
            launch.set_env("MILLPOND_DISK_JOURNAL", &self.journal);
        }
    }

    /// Makes the next processes of the lineage use the real disk and clock again.
    pub fn detach(lineage: &mut Lineage) {
        for name in
            ["LD_PRELOAD", "MILLPOND_DISK", "MILLPOND_DISK_UNDER", "MILLPOND_DISK_JOURNAL", "MILLPOND_DISK_TRACE"]
        {
            lineage.launch_mut().remove_env(name);
        }
    }

    /// Replaces all rules, with immediate effect on a running process.
    ///
    /// # Errors
    /// If there are more than 32 rules, or a pattern contains a space.
    pub fn set(&mut self, rules: &[Rule]) -> Result<()> {
        self.rules = rules.to_vec();
        self.control.set(rules, None)
    }

    /// Removes all rules.
    ///
    /// # Errors
    /// If the control file cannot be written.
    pub fn heal(&mut self) -> Result<()> {
        self.set(&[])
    }

    /// Kills the next process with SIGKILL after it has made `changes` changes to the disk; `None` disables this. The
    /// rules stay in effect.
    ///
    /// # Errors
    /// If the control file cannot be written.
    pub fn cut_after(&self, changes: Option<u64>) -> Result<()> {
        self.control.set(&self.rules, changes)
    }

    /// Returns how many calls have matched a rule since it was set. `rule` is its index.
    ///
    /// # Errors
    /// If the control file cannot be read.
    pub fn met(&self, rule: usize) -> Result<u64> {
        self.control.met(rule)
    }

    /// Returns how many changes the latest process has made to the disk.
    ///
    /// # Errors
    /// If the control file cannot be read.
    pub fn changes(&self) -> Result<u64> {
        self.control.operations()
    }

    /// Shifts the wall clock of the processes by `seconds`. The monotonic clock is not affected.
    ///
    /// # Errors
    /// If the control file cannot be written.
    pub fn shift_clock(&self, seconds: i64) -> Result<()> {
        self.control.set_clock_offset_ns(seconds.saturating_mul(1_000_000_000))
    }

    /// Starts a journal of changes. The current content of the disk counts as durable. No process may be running.
    ///
    /// Afterwards, only kill processes of the lineage from within (failpoints, [`cut_after`](Disk::cut_after)), unless
    /// a power failure follows.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub fn record(&mut self, lineage: &mut Lineage) -> Result<()> {
        OpenOptions::new().write(true).truncate(true).open(&self.journal)?;
        self.before = Some(Model::of(&self.place, &self.roots)?);
        self.attach(lineage);
        Ok(())
    }

    /// Starts a new trace of the calls of the lineage's processes. Each traced call costs one system call.
    ///
    /// # Errors
    /// If the trace file cannot be written.
    pub fn trace(&mut self, lineage: &mut Lineage) -> Result<()> {
        fs::write(&self.trace, "")?;
        self.attach(lineage);
        Ok(())
    }

    /// Returns the calls since [`trace`](Disk::trace), in the order in which they were checked against the rules.
    ///
    /// # Errors
    /// If there is no trace.
    pub fn traced(&self) -> Result<Vec<Traced>> {
        trace::read(&self.trace)
    }

    fn now(&self) -> Result<Model> {
        let before = self.before.as_ref().ok_or_else(|| Finding::new("there is no journal: call `record`"))?;
        let (mut model, bytes) = (before.clone(), fs::read(&self.journal)?);
        journal::read(&bytes)?.iter().try_for_each(|record| model.follow(record))?;
        Ok(model)
    }

    /// Returns the directories created since the start of the journal, each with the number of changes up to then.
    ///
    /// # Errors
    /// If the journal cannot be read.
    pub fn directories_made(&self) -> Result<Vec<(u64, PathBuf)>> {
        let bytes = fs::read(&self.journal)?;
        let (mut changes, mut made) = (0, Vec::new());
        for record in journal::read(&bytes)?.iter().filter(|record| record.is_change()) {
            changes += 1;
            if let journal::Record::Directory { path, .. } = record {
                made.push((changes, path.to_path_buf()));
            }
        }
        Ok(made)
    }

    /// Checks that the journal matches the disk, so that no change has bypassed it. No process may be running.
    ///
    /// # Errors
    /// If they differ, or there is no journal.
    pub fn check(&self) -> Result<()> {
        self.now()?.check()
    }

    /// Simulates a power failure: reduces the disk to what would be left, and starts a new journal. No process may be
    /// running.
    ///
    /// ```no_run
    /// use millpond_chaos::disk::{Disk, Keep};
    /// use millpond_chaos::{LIMIT, Lineage, Result, World};
    ///
    /// fn power_lost_at_a_checkpoint(disk: &mut Disk, lineage: &mut Lineage, world: &mut dyn World) -> Result<()> {
    ///     disk.record(lineage)?;
    ///     world.feed()?;
    ///     // Killed from within, so that the journal is complete.
    ///     lineage.start("manifest-renamed=kill@2")?.wait(LIMIT)?;
    ///     disk.check()?;
    ///     println!("{} changes, {:?}", disk.changes()?, disk.lose_power(Keep::Random(7))?);
    ///     lineage.finish(world)
    /// }
    /// ```
    ///
    /// # Errors
    /// If the disk cannot be changed, or there is no journal.
    pub fn lose_power(&mut self, keep: Keep) -> Result<Loss> {
        let moment = self.moment()?;
        self.lose_power_in(&moment, keep)
    }

    /// Returns the current moment as the time of a power failure. The disk can be restored to it repeatedly.
    ///
    /// # Errors
    /// If there is no journal, or it is inconsistent.
    pub fn moment(&self) -> Result<Moment> {
        self.now().map(Moment)
    }

    /// Like [`lose_power`](Disk::lose_power), at an earlier moment.
    ///
    /// # Errors
    /// If the disk cannot be changed.
    pub fn lose_power_in(&mut self, moment: &Moment, keep: Keep) -> Result<Loss> {
        let loss = moment.0.crash(keep).map_err(|found| found.at(format!("a power failure, {keep:?}")))?;
        OpenOptions::new().write(true).truncate(true).open(&self.journal)?;
        self.before = Some(Model::of(&self.place, &self.roots)?);
        Ok(loss)
    }
}

/// The time of a power failure, see [`Disk::moment`].
///
/// ```no_run
/// use millpond_chaos::disk::{Disk, Keep};
/// use millpond_chaos::{LIMIT, Lineage, Result, World};
///
/// /// Loses the power whenever a directory is new. The output must be on the same disk.
/// fn power_lost_at_new_directories(disk: &mut Disk, lineage: &mut Lineage, world: &mut dyn World) -> Result<()> {
///     world.feed()?;
///     disk.record(lineage)?;
///     let start = disk.moment()?;
///     lineage.start("after-commit=kill@3")?.wait(LIMIT)?;
///     for (changes, path) in disk.directories_made()? {
///         println!("{}", path.display());
///         disk.lose_power_in(&start, Keep::Synced)?; // the disk is as it was at the start
///         disk.cut_after(Some(changes))?;
///         lineage.start("")?.wait(LIMIT)?;
///         disk.lose_power(Keep::Synced)?;
///         disk.cut_after(None)?;
///         // The next round removes all output, so it is only checked at the end.
///         lineage.start("")?.wait_ready(LIMIT)?;
///     }
///     lineage.finish(world)
/// }
/// ```
#[derive(Debug)]
pub struct Moment(Model);
