//! Kills pipelines that write to files.

use std::time::Duration;

use millpond_fault_injection::files::Files;
use millpond_fault_injection::ledger::Ledger;
use millpond_fault_injection::victim::Pipeline;
use millpond_fault_injection::{Dice, Lineage, kill_at_random, points, sweep};

#[test]
fn killed_at_every_point_files_to_files_is_exactly_once() {
    let mut world = Files::new(Pipeline::Files, 1).unwrap();
    let mut lineage = Lineage::new(world.setup());
    let points = [points::ENGINE, points::SINK, points::FILE_SINK].concat();
    sweep(&mut lineage, &mut world, &points, points::RECOVERY).unwrap();
}

#[test]
fn killed_at_every_point_and_at_random_with_state_in_memory_is_exactly_once() {
    let seed = crate::seed();
    let mut dice = Dice::new(seed);
    let mut world = Files::new(Pipeline::FilesInMemory, seed).unwrap();
    let mut lineage = Lineage::new(world.setup());
    for _ in 0..crate::repetitions(5) {
        kill_at_random(&mut lineage, &mut world, &mut dice, Duration::from_millis(300)).unwrap();
    }
    let points = [points::ENGINE, points::SINK, points::FILE_SINK].concat();
    sweep(&mut lineage, &mut world, &points, points::RECOVERY).unwrap();
}

#[test]
fn killed_at_every_point_receiver_to_files_is_exactly_once() {
    let mut world = Files::new(Pipeline::Spool, 2).unwrap();
    let mut lineage = Lineage::new(world.setup());
    let points = [points::ENGINE, points::RECEIVER, points::SINK, points::FILE_SINK].concat();
    sweep(&mut lineage, &mut world, &points, points::RECOVERY).unwrap();
}

#[test]
fn killed_at_random_and_around_commits_a_ledger_keeps_every_value() {
    let seed = crate::seed();
    let mut dice = Dice::new(seed);
    let mut world = Ledger::new(seed).unwrap();
    let mut lineage = Lineage::new(world.setup());
    for _ in 0..crate::repetitions(5) {
        kill_at_random(&mut lineage, &mut world, &mut dice, Duration::from_millis(300)).unwrap();
    }
    sweep(&mut lineage, &mut world, &[points::RECEIVER, points::SINK].concat(), &[]).unwrap();
}

#[test]
fn killed_at_random_files_to_files_is_exactly_once() {
    let seed = crate::seed();
    let mut dice = Dice::new(seed);
    let mut world = Files::new(Pipeline::Files, seed).unwrap();
    let mut lineage = Lineage::new(world.setup());
    for _ in 0..crate::repetitions(6) {
        kill_at_random(&mut lineage, &mut world, &mut dice, Duration::from_millis(300)).unwrap();
    }
    lineage.finish(&mut world).unwrap();
}
