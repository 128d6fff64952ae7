//! One flipped bit, a truncation or a deletion, for every kind of file in a directory. Each must have its expected
//! outcome, and never cause a panic, a hang, a wrong result or a start with empty state.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millpond::prelude::*;
use millpond_chaos::disk::{Disk, Keep, Moment};
use millpond_chaos::wait_until;
use millpond_engine::testing::TestHooks;
use millpond_fault_injection::damage::{Damage, KINDS, NOT_READ_BACK, Outcome, files_below, flip};
use millpond_fault_injection::files::Files;
use millpond_fault_injection::points::Point;
use millpond_fault_injection::victim::Pipeline;
use millpond_fault_injection::{Dice, Ended, Finding, Lineage, World, kill_at};
use millpond_testkit::ManualClock;

const LIMIT: Duration = Duration::from_secs(60);

/// A copy of the disk after a process was killed during a commit, with two checkpoints, batches to replay and more
/// pending input.
struct Killed {
    world: Files,
    lineage: Lineage,
    disk: Disk,
    then: Moment,
}

impl Killed {
    /// An early checkpoint has no table file. A compaction replaces all of them, and short lives then keep the checkpoint before it.
    fn new(seed: u64) -> Self {
        (0..5).find_map(|_| Self::with_shared_table(seed)).expect("checkpoints that share their oldest table file")
    }

    fn with_shared_table(seed: u64) -> Option<Self> {
        let mut world = Files::new(Pipeline::Files, seed).unwrap();
        let mut lineage = Lineage::new(world.setup());
        let mut disk = Disk::under(world.place(), &["pond", "out"]).unwrap();
        kill_at(&mut lineage, &mut world, Point { name: "checkpoint-deleted", hit: 1 }, "").unwrap();
        (0..5).find(|_| {
            for (name, hit) in [("after-commit", 9), ("recovery-state-opened", 1)] {
                kill_at(&mut lineage, &mut world, Point { name, hit }, "").unwrap();
            }
            all_checkpoints_have_the_oldest_table(world.place())
        })?;
        disk.record(&mut lineage).unwrap();
        Disk::detach(&mut lineage);
        world.feed().unwrap();
        let then = disk.moment().unwrap();
        Some(Killed { world, lineage, disk, then })
    }

    /// Restores the disk.
    fn again(&mut self) {
        self.disk.lose_power_in(&self.then, Keep::Synced).unwrap();
        self.world.forget();
    }

    /// Runs a process until all output is there, or until it stops with an error.
    fn run(&mut self) -> Result<(), Stopped> {
        let other = |what: Finding| Stopped::Otherwise(what.to_string());
        let mut process = self.lineage.start("").map_err(other)?;
        let complete = process.wait_while_alive(LIMIT, "all output", || self.world.is_complete());
        if complete.is_ok() {
            drop(process);
            return self.lineage.finish(&mut self.world).map_err(|found| match found.to_string() {
                // The first process did not need the damaged part. Its background verification has found the damage,
                // and the next start refuses the file. If both processes end before that, the judge's verification
                // marks it.
                said if said.contains("marked bad") => Stopped::WithError(said),
                // The first process has ended before its verification, and a checkpoint of the second reads the damaged block.
                said if said.contains("exited with an error") && said.contains("block checksum mismatch") => {
                    Stopped::WithError(said)
                }
                said => Stopped::Otherwise(said),
            });
        }
        match process.ends_within(Duration::from_secs(1)).map_err(other)? {
            Some(Ended::Failed) => Err(Stopped::WithError(process.said())),
            _ => Err(Stopped::Otherwise(complete.unwrap_err().to_string())),
        }
    }
}

#[derive(Debug)]
enum Stopped {
    WithError(String),
    Otherwise(String),
}

#[test]
fn one_flipped_bit_a_cut_or_a_missing_file_of_each_kind_has_the_outcome_that_was_written_down() {
    let mut killed = Killed::new(301);
    let place = killed.world.place().to_owned();
    let mut wrong = Vec::new();
    for kind in KINDS {
        for (damage, expected) in Damage::ALL.into_iter().zip(kind.outcomes) {
            killed.again();
            let file = kind.find(&place).unwrap_or_else(|| panic!("found no {kind:?}"));
            kind.damage(&file, damage).unwrap();
            let in_older = oldest_manifest_names(&place, &file);
            let outcome = killed.run();
            let outcome_is = |text: &str| matches!(&outcome, Err(Stopped::WithError(said)) if said.contains(text));
            let well = match expected {
                Outcome::GoesOn => outcome.is_ok(),
                Outcome::OlderTakesOver(text) if !in_older => {
                    outcome.is_ok() || outcome_is(text) && killed.run().is_ok()
                }
                Outcome::Refused(text) | Outcome::OlderTakesOver(text) => {
                    outcome_is(text) && is_refused(killed.run(), text)
                }
            };
            if !well {
                let name = file.strip_prefix(&place).unwrap().display().to_string();
                wrong.push(format!("{name} {:?} {damage:?}: expected {expected:?}, seen {outcome:?}", kind.at));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_oldest_checkpoint_stays_until_the_verification_after_a_start_has_ended() {
    let (place, clock) = (tempfile::tempdir().unwrap(), Arc::new(ManualClock::at_ms(0)));
    let start = |checkpoint_interval| {
        let (pusher, source) = millpond::source::channel::<String>();
        let builder = StreamingContext::builder("kept").directory(place.path().join("pond")).clock(clock.clone());
        let builder = builder.batch_interval(milliseconds(100)).checkpoint_interval(checkpoint_interval);
        let hooks = TestHooks { unsaved_limit: Some(Duration::MAX), replays: true, ..TestHooks::default() };
        let context = builder.retained_checkpoints(1).test_hooks(hooks).open(|graph| {
            graph.source("in", source).sink("out", FileSink::text(place.path().join("out")));
            Ok(())
        });
        (context.unwrap().start().unwrap(), pusher)
    };
    let (running, pusher) = start(minutes(1));
    pusher.push_blocking("replayed".into()).unwrap();
    clock.advance(milliseconds(100));
    running.await_committed(BatchTime::from_ms(100), LIMIT).unwrap();
    running.stop().unwrap();

    // After a replay, the verification waits for 800 ms of this clock.
    let ((running, pusher), mut batch) = (start(milliseconds(100)), BatchTime::from_ms(100));
    let mut checkpoint = || {
        pusher.push_blocking("new".into()).unwrap();
        clock.advance(milliseconds(100));
        batch = batch + milliseconds(100);
        running.await_checkpoint(batch, LIMIT).unwrap();
        files_below(place.path(), &["pond/checkpoints/manifests"]).unwrap()
    };
    for _ in 0..3 {
        let kept = checkpoint();
        assert!(kept.len() == 2 && kept[0].ends_with("00000000000000000000.manifest"), "{kept:?}");
    }
    wait_until(LIMIT, "a single checkpoint", || Ok((checkpoint().len() == 1).then_some(()))).unwrap();
    running.stop().unwrap();
}

#[test]
fn a_log_that_has_lost_its_beginning_is_refused_and_no_batch_is_left_out_of_a_replay() {
    let mut world = Files::new(Pipeline::Files, 303).unwrap();
    let mut lineage = Lineage::new(world.setup());
    kill_at(&mut lineage, &mut world, Point { name: "checkpoint-deleted", hit: 1 }, "").unwrap();
    // Three more segments with plans, all of which must be replayed.
    lineage.setup_mut().checkpoint_every = 1_000_000;
    lineage.setup_mut().saves_changes = false;
    lineage.setup_mut().replays = true;
    for _ in 0..3 {
        kill_at(&mut lineage, &mut world, Point { name: "plan-synced", hit: 6 }, "").unwrap();
    }
    let mut segments = files_below(world.place(), &["pond/log"]).unwrap();
    segments.retain(|path| path.extension().is_some_and(|ending| ending == "log"));
    let (newest, older) = segments.split_last().unwrap();
    assert!(older.len() >= 3, "{segments:?}");
    for (number, segment) in older.iter().enumerate() {
        // Remove the oldest ones, one more each time. The log itself sees no gap.
        let aside = world.place().join(format!("aside-{number}"));
        std::fs::rename(segment, &aside).unwrap();
        if number == 0 {
            // The segment of the first process, which was killed just after writing its checkpoint, often contains no
            // plans to replay.
            continue;
        }
        let mut process = lineage.start("").unwrap();
        assert_eq!(process.wait(LIMIT).unwrap(), Ended::Failed, "{}", process.said());
        assert!(process.said().contains("does not go on from the checkpoint"), "{}", process.said());
        world.look().unwrap();
    }
    for (number, segment) in older.iter().enumerate() {
        std::fs::rename(world.place().join(format!("aside-{number}")), segment).unwrap();
    }
    assert!(newest.exists());
    lineage.finish(&mut world).unwrap();
}

fn is_refused(outcome: Result<(), Stopped>, text: &str) -> bool {
    matches!(outcome, Err(Stopped::WithError(said)) if said.contains(text))
}

/// Returns whether the oldest checkpoint needs this file too.
fn oldest_manifest_names(place: &Path, file: &Path) -> bool {
    let manifests = files_below(place, &["pond/checkpoints/manifests"]).unwrap();
    manifests.first().is_some_and(|oldest| names(oldest, file))
}

fn all_checkpoints_have_the_oldest_table(place: &Path) -> bool {
    let [manifests, files] =
        ["pond/checkpoints/manifests", "pond/checkpoints/files"].map(|folder| files_below(place, &[folder]).unwrap());
    let oldest = files.iter().filter(|file| file.extension().is_some_and(|ending| ending == "sst")).min();
    oldest.is_some_and(|oldest| manifests.iter().all(|manifest| names(manifest, oldest)))
}

fn names(manifest: &Path, file: &Path) -> bool {
    let (bytes, name) = (std::fs::read(manifest).unwrap(), file.file_name().unwrap().as_encoded_bytes());
    bytes.windows(name.len()).any(|window| window == name)
}

#[test]
fn every_kind_of_file_that_there_is_in_a_directory_stands_in_the_table() {
    let killed = Killed::new(302);
    let place = killed.world.place();
    let fits = |file: &Path, pattern: &&str| {
        let (before, after) = pattern.split_once('*').unwrap_or((pattern, ""));
        let name = file.strip_prefix(place).unwrap().to_string_lossy().into_owned();
        let rest = name.strip_prefix(before);
        // A pattern has at most two `*`, the second one at its end.
        rest.is_some_and(|rest| after.trim_end_matches('*').split('*').all(|part| rest.contains(part)))
    };
    let is_known = |file: &PathBuf| {
        KINDS.iter().any(|kind| kind.fits(place, file)) || NOT_READ_BACK.iter().any(|pattern| fits(file, pattern))
    };
    let mut unknown = files_below(place, &["pond", "out"]).unwrap();
    unknown.retain(|file| !is_known(file));
    assert!(unknown.is_empty(), "no expected outcome is defined for damage to {unknown:#?}");
}

#[test]
fn one_random_bit_flipped_in_a_random_file_is_a_right_output_or_an_error_that_names_the_file() {
    let seed = crate::seed();
    let mut dice = Dice::new(seed);
    let mut killed = Killed::new(seed);
    let place = killed.world.place().to_owned();
    let (mut went_on, mut stopped) = (0, 0);
    for _ in 0..crate::repetitions(15) {
        killed.again();
        let mut files = files_below(&place, &["pond/log", "pond/checkpoints", "out/_millpond"]).unwrap();
        // Partial output is never read back.
        files.retain(|file| !file.to_string_lossy().contains("/part-") && file.metadata().unwrap().len() > 0);
        let file = files[dice.below(files.len() as u64) as usize].clone();
        let bit = dice.below(8 * file.metadata().unwrap().len());
        flip(&file, bit).unwrap();
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        let at = format!("bit {bit} of {}", file.strip_prefix(&place).unwrap().display());
        match killed.run() {
            Ok(()) => went_on += 1,
            // The second start may be able to recover.
            Err(Stopped::WithError(said)) => {
                let stem = name.split(['-', '.']).next().unwrap_or(&name);
                assert!(said.contains(stem) || said.contains("checkpoint"), "{at}: {said}");
                stopped += 1;
                match killed.run() {
                    Ok(()) | Err(Stopped::WithError(_)) => {}
                    Err(Stopped::Otherwise(found)) => panic!("{at}, second start: {found}"),
                }
            }
            Err(Stopped::Otherwise(found)) => panic!("{at}: {found}"),
        }
    }
    println!("{went_on} continued, {stopped} stopped with an error");
}
