//! Process deaths with a power failure, which destroys unsynced data before the next start.

use std::time::Duration;

use super::{Disk, Keep, Loss};
use crate::{Dice, Ended, Finding, LIMIT, Lineage, Point, Result, World};

/// Starts a process that dies at a failpoint, then simulates a power failure.
///
/// ```no_run
/// use millpond_chaos::disk::{Disk, Keep, keep_by_lot, lose_power_after, lose_power_at};
/// use millpond_chaos::{Dice, Lineage, Point, Result, World};
///
/// fn unreliable_power(disk: &mut Disk, lineage: &mut Lineage, world: &mut dyn World) -> Result<()> {
///     disk.record(lineage)?;
///     lose_power_at(disk, lineage, world, Point::new("after-commit", 2), Keep::Synced)?;
///     let mut dice = Dice::new(7);
///     for _ in 0..20 {
///         let (changes, keep) = (1 + dice.below(600), keep_by_lot(&mut dice));
///         let loss = lose_power_after(disk, lineage, world, changes, keep)?;
///         println!("{} files have lost data", loss.files);
///     }
///     lineage.finish(world)
/// }
/// ```
///
/// # Errors
/// A violation.
pub fn lose_power_at(
    disk: &mut Disk,
    lineage: &mut Lineage,
    world: &mut dyn World,
    point: Point,
    keep: Keep,
) -> Result<Loss> {
    let died = die(lineage, world, &format!("{}=kill@{}", point.name, point.hit));
    let lost = died.and_then(|()| disk.check()).and_then(|()| disk.lose_power(keep));
    lost.map_err(|found| found.at(format!("power lost at {} hit {}, {keep:?}", point.name, point.hit)))
}

/// Starts a process that dies after the given number of disk changes, then simulates a power failure.
///
/// # Errors
/// A violation.
pub fn lose_power_after(
    disk: &mut Disk,
    lineage: &mut Lineage,
    world: &mut dyn World,
    changes: u64,
    keep: Keep,
) -> Result<Loss> {
    disk.cut_after(Some(changes))?;
    let died = die(lineage, world, "");
    let lost = died.and_then(|()| disk.check()).and_then(|()| disk.lose_power(keep));
    disk.cut_after(None)?;
    lost.map_err(|found| found.at(format!("power lost after {changes} changes of the disk, {keep:?}")))
}

/// Randomly selects what survives a power failure: none or some of the unsynced data.
pub fn keep_by_lot(dice: &mut Dice) -> Keep {
    match dice.below(4) {
        0 => Keep::Synced,
        1 => Keep::Torn(".log", dice.below(u64::MAX)),
        _ => Keep::Random(dice.below(u64::MAX)),
    }
}

/// Starts a process and waits until SIGKILL has ended it. Provides more input while it is running.
fn die(lineage: &mut Lineage, world: &mut dyn World, failpoints: &str) -> Result<()> {
    world.feed()?;
    let mut process = lineage.start(failpoints)?;
    for _ in 0..LIMIT.as_secs() {
        let Some(ended) = process.ends_within(Duration::from_secs(1))? else {
            world.feed()?;
            continue;
        };
        if ended != Ended::Killed {
            return Err(Finding::new(format!("the process {ended}: {}", process.said())));
        }
        lineage.tally_mut().kill("power-lost");
        lineage.note_recovery(&process);
        // If it died during recovery, output hidden by the last power failure may not be restored yet.
        return if process.ready_after().is_some() { world.look() } else { Ok(()) };
    }
    Err(Finding::new("the process never reached that point"))
}
