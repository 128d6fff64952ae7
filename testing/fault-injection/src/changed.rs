//! Faults between two processes: a changed program, and weeks of downtime.

use millpond_chaos::disk::Disk;
use millpond_chaos::{Ended, Expected as Comes, Fault, Needs, Process, Scene, Seen};

use crate::faults::{OUTPUTS, setup_of};
use crate::program::{Expected, Found, Name, Operator, Program, expected};
use crate::victim::{Setup, VICTIM};
use crate::{Finding, Result};

/// A change to the word-counting victim.
#[derive(Clone, Copy, Debug)]
struct Change {
    source: Name,
    counts: Name,
    /// Whether the builder is told about the new names.
    says: bool,
    /// The new batch interval, in percent of the previous one.
    interval_percent: u64,
    more_partitions: usize,
}

const AS_BEFORE: Change =
    Change { source: "lines", counts: "counts", says: true, interval_percent: 100, more_partitions: 0 };

const CHANGES: [Change; 8] = [
    Change { source: "words", ..AS_BEFORE },
    Change { source: "words", says: false, ..AS_BEFORE },
    Change { counts: "totals", ..AS_BEFORE },
    Change { counts: "totals", says: false, ..AS_BEFORE },
    Change { source: "words", counts: "totals", interval_percent: 150, ..AS_BEFORE },
    Change { interval_percent: 35, ..AS_BEFORE },
    Change { interval_percent: 150, ..AS_BEFORE },
    Change { more_partitions: 1, ..AS_BEFORE },
];

impl Change {
    /// Returns the old and new names that the builder needs when `from` is changed to this program.
    fn renamed(&self, from: &Change) -> Vec<(Name, Name)> {
        let names = [(from.source, self.source), (from.counts, self.counts)];
        names.into_iter().filter(|(old, new)| self.says && old != new).collect()
    }

    /// Returns the program in the form that the rule uses.
    fn program(&self, from: &Change, setup: &Setup) -> Program {
        let counts =
            Operator { kind: "counts", version: 1, state: "u64", migrates: None, is_window: false, every_batch: false };
        Program {
            sources: vec![(self.source, "lines")],
            operators: [(self.counts, counts)].into(),
            sinks: [("out", Some(self.counts))].into(),
            interval_ms: self.interval_ms(setup),
            partitions: setup.partitions + self.more_partitions,
            renamed: self.renamed(from).into_iter().collect(),
            ..Program::default()
        }
    }

    fn interval_ms(&self, setup: &Setup) -> u64 {
        setup.batch_ms * self.interval_percent / 100
    }

    /// Returns the settings of the changed victim. `setup` has those of the unchanged one.
    fn setup(&self, from: &Change, setup: &Setup) -> Setup {
        let text = |(a, b): (Name, Name)| (a.to_owned(), b.to_owned());
        Setup {
            names: [("lines", self.source), ("counts", self.counts)].map(text).into(),
            renamed: self.renamed(from).into_iter().map(text).collect(),
            batch_ms: self.interval_ms(setup),
            partitions: setup.partitions + self.more_partitions,
            ..setup.clone()
        }
    }
}

/// Changes the program between two starts, and changes it back later.
pub(crate) fn program_changed() -> Fault {
    let what = "the program is changed between two starts (names, batch interval, partitions), after SIGKILL or a graceful stop: it \
                continues or is refused, according to the rules for changed programs";
    Fault::new("program-changed", what, Comes::Recovers, Needs::Process, |scene| {
        let setup = setup_of(scene)?;
        let goes_on = |change: &Change, found: &Found| {
            matches!(expected(found, &change.program(&AS_BEFORE, &setup)), Expected::GoesOn(_))
        };
        for wanted in [false, true] {
            let gracefully = scene.dice.below(2) == 0;
            run(scene, &setup, gracefully)?;
            let before = AS_BEFORE.program(&AS_BEFORE, &setup);
            let found = Found { before, has_committed: !gracefully, ..Found::default() };
            let changes: Vec<Change> = CHANGES.into_iter().filter(|change| goes_on(change, &found) == wanted).collect();
            let change = *scene.dice.one_of(&changes);
            let changed = change.setup(&AS_BEFORE, &setup);
            let outcome = match expected(&found, &change.program(&AS_BEFORE, &setup)) {
                // Stop gracefully each time, so that the log contains no old names.
                Expected::GoesOn(_) => {
                    run(scene, &changed, true).and_then(|()| run(scene, &AS_BEFORE.setup(&change, &setup), true))
                }
                refused => is_refused(scene, &changed, &refused),
            };
            scene.lineage.launch_mut().set_env(VICTIM, setup.to_json());
            outcome.map_err(|finding| finding.at(format!("{change:?}, gracefully: {gracefully}")))?;
        }
        Ok(Seen::WentOn)
    })
}

/// Runs a process until it has read all input, and then stops it gracefully or kills it.
fn run(scene: &mut Scene<'_>, setup: &Setup, gracefully: bool) -> Result<()> {
    scene.lineage.launch_mut().set_env(VICTIM, setup.to_json());
    let mut process = scene.lineage.start("")?;
    process.wait_ready(scene.limit)?;
    scene.lineage.note_recovery(&process);
    scene.world.feed()?;
    scene.wait_complete(&mut process)?;
    if !gracefully {
        return kill(scene, process);
    }
    process.terminate()?;
    match process.wait(scene.limit)? {
        Ended::Well => Ok(()),
        ended => Err(Finding::new(format!("asked to stop, the process {ended}: {}", process.said()))),
    }
}

fn kill(scene: &mut Scene<'_>, mut process: Process) -> Result<()> {
    process.kill()?;
    scene.lineage.tally_mut().kill("after-all-output");
    Ok(())
}

fn is_refused(scene: &mut Scene<'_>, setup: &Setup, expected: &Expected) -> Result<()> {
    scene.lineage.launch_mut().set_env(VICTIM, setup.to_json());
    let mut process = scene.lineage.start("")?;
    let said = scene.wait_stopped(&mut process)?;
    match expected.refuses_with(&said) {
        true => Ok(()),
        false => Err(Finding::new(format!("expected {expected:?}, but its output was {said}"))),
    }
}

/// One day in seconds.
const DAY: i64 = 24 * 3600;

/// Downtime of hours to weeks.
pub(crate) fn long_downtime() -> Fault {
    let what = "SIGKILL, then downtime of an hour to eight weeks; then the clock is set back, as if it had been wrong";
    Fault::new("long-downtime", what, Comes::Recovers, Needs::Process, |scene| {
        Disk::in_scene(scene, OUTPUTS, |disk, scene| {
            let away = [DAY / 24, DAY, 8 * DAY, 56 * DAY];
            for seconds in [0, *scene.dice.one_of(&away), 0] {
                disk.shift_clock(seconds)?;
                scene.world.feed()?;
                let mut process = scene.lineage.start("")?;
                process.wait_ready(scene.limit)?;
                scene.lineage.note_recovery(&process);
                scene.wait_complete(&mut process)?;
                kill(scene, process)?;
            }
            Ok(Seen::WentOn)
        })
    })
}
