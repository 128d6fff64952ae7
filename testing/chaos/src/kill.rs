//! SIGKILL at a failpoint, at a random time, and at a series of points.

use std::time::{Duration, Instant};

use super::process::LIMIT;
use super::{Dice, Ended, Finding, Lineage, Result, World};

/// A failpoint, and the hit at which a process is killed.
///
/// ```no_run
/// use std::time::Duration;
///
/// use millpond_chaos::{Dice, Lineage, Point, Result, World, kill_at, kill_at_random, sweep};
///
/// fn many_kills(lineage: &mut Lineage, world: &mut dyn World) -> Result<()> {
///     kill_at(lineage, world, Point::new("manifest-renamed", 2), "")?;
///     // Also between the failpoints, and during the start.
///     let mut dice = Dice::new(7);
///     for _ in 0..10 {
///         kill_at_random(lineage, world, &mut dice, Duration::from_secs(1))?;
///     }
///     let commits = [Point::new("before-commit", 2), Point::new("after-commit", 2)];
///     sweep(lineage, world, &commits, &[Point::new("recovery-log-read", 1)])
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The name, one of [`millpond::failpoints::NAMES`].
    pub name: &'static str,
    /// Number of the hit, starting at 1. Usually not the first, so that there are batches before and after it.
    pub hit: u32,
}

impl Point {
    /// Creates a point.
    pub const fn new(name: &'static str, hit: u32) -> Self {
        Point { name, hit }
    }
}

/// Starts a process that is killed at a point, provides input, and waits until it is dead. `others` can arm further
/// failpoints (`""` for none).
///
/// Afterwards checks what readers see. It is a finding if the process ends in another way.
///
/// # Errors
/// A violation.
pub fn kill_at(lineage: &mut Lineage, world: &mut dyn World, point: Point, others: &str) -> Result<()> {
    world.feed()?;
    let mut process = lineage.start(&format!("{}=kill@{};{others}", point.name, point.hit))?;
    let at = |lineage: &Lineage| format!("application {}, {} hit {}", lineage.application(), point.name, point.hit);
    // Some points need more input, so provide more while the process lives.
    let deadline = Instant::now() + LIMIT;
    while Instant::now() < deadline {
        match process.ends_within(Duration::from_secs(1))? {
            Some(Ended::Killed) => {
                lineage.tally_mut().kill(point.name);
                lineage.note_recovery(&process);
                return world.look().map_err(|finding| finding.at(at(lineage)));
            }
            Some(ended) => {
                return Err(Finding::new(format!("the process {ended}: {}", process.said())).at(at(lineage)));
            }
            None => world.feed()?,
        }
    }
    Err(Finding::new("the point was never hit").at(at(lineage)).at(process.said()))
}

/// Provides input, starts a process, and kills it at a random time within `within`. Afterwards checks what readers see.
/// It is a finding if the process ends by itself.
///
/// # Errors
/// A violation.
pub fn kill_at_random(lineage: &mut Lineage, world: &mut dyn World, dice: &mut Dice, within: Duration) -> Result<()> {
    world.feed()?;
    let mut process = lineage.start("")?;
    let after = Duration::from_micros(dice.below(within.as_micros() as u64));
    // The timing is the fault, so this does not wait for an event.
    let early = process.ends_within(after)?;
    process.kill()?;
    let at = format!("kill {} of application {}, after {after:?}", lineage.starts(), lineage.application());
    match early {
        None => {
            lineage.tally_mut().kill("random");
            lineage.note_recovery(&process);
            world.look().map_err(|finding| finding.at(at))
        }
        Some(ended) => Err(Finding::new(format!("the process {ended}\n{}", lineage.log())).at(at)),
    }
}

/// Kills a process at each of these points. Before each recovery point, kills another one during a commit. Finally lets
/// a last process finish.
///
/// # Errors
/// A violation.
pub fn sweep(lineage: &mut Lineage, world: &mut dyn World, points: &[Point], recovery: &[Point]) -> Result<()> {
    for point in points {
        kill_at(lineage, world, *point, "")?;
    }
    let in_doubt = Point::new("after-commit", 2);
    for point in recovery {
        kill_at(lineage, world, in_doubt, "")?;
        kill_at(lineage, world, *point, "")?;
        // The next start has to recover from an interrupted recovery.
        kill_at(lineage, world, *point, "")?;
    }
    lineage.finish(world)
}
