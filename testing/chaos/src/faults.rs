//! Process faults: SIGKILL, SIGSTOP, a second instance, memory exhaustion.
//!
//! [`of_processes`] returns them all. A test of one property selects some, for [`Chaos::faults`](crate::Chaos::faults):
//!
//! ```
//! use millpond_chaos::{Point, faults};
//!
//! let deaths = [
//!     faults::killed_at(Point::new("checkpoint-linked", 2)), // always at the same point
//!     faults::killed_at_a_point(),
//!     faults::killed_at_random(),
//!     faults::killed_in_a_row("killed-four-times", 4),
//!     faults::killed_in_recovery(),
//!     faults::killed_while_stopping(),
//!     faults::out_of_memory(),
//! ];
//! assert_eq!(deaths[0].name(), "killed-at-checkpoint-linked");
//! // These must not end the running process.
//! let disturbances = [faults::frozen(), faults::second_instance()];
//! ```

use std::time::{Duration, Instant};

#[cfg(feature = "disk")]
pub use super::faults_disk::of_disk;
pub use super::faults_kafka::of_kafka;
use super::kill::{Point, kill_at, kill_at_random};
use super::{Ended, Expected, Fault, Finding, Needs, Scene, Seen, wait_until};

/// A random kill happens approximately within this time after the start.
const RANDOM_WITHIN: Duration = Duration::from_millis(1000);

/// Returns all faults that only require a process.
pub fn of_processes() -> Vec<Fault> {
    vec![
        killed_at_a_point(),
        killed_at_random(),
        killed_in_a_row("killed-twice", 2),
        killed_in_a_row("killed-three-times", 3),
        killed_in_recovery(),
        killed_while_stopping(),
        frozen(),
        second_instance(),
        out_of_memory(),
    ]
}

/// SIGKILL at the given hit of a failpoint.
pub fn killed_at(point: Point) -> Fault {
    let what = format!("SIGKILL at hit {} of failpoint `{}`", point.hit, point.name);
    Fault::new(format!("killed-at-{}", point.name), what, Expected::Recovers, Needs::Process, move |scene| {
        kill_at(scene.lineage, scene.world, point, "")?;
        Ok(Seen::WentOn)
    })
}

/// SIGKILL at one of the scene's failpoints.
pub fn killed_at_a_point() -> Fault {
    let what = "SIGKILL at a named point of log, plan, task, commit, checkpoint or recovery";
    Fault::new("killed-at-a-point", what, Expected::Recovers, Needs::Process, |scene| {
        let all = [scene.points, scene.recovery_points].concat();
        let mut point = *scene.dice.one_of(&all);
        // Points that are hit only once per start, or once in many batches, are not delayed further.
        if point.hit > 1 {
            point.hit += scene.dice.below(4) as u32;
        }
        kill_at(scene.lineage, scene.world, point, "")?;
        Ok(Seen::WentOn)
    })
}

/// SIGKILL at a random time.
pub fn killed_at_random() -> Fault {
    let what = "SIGKILL at a random time in the first second";
    Fault::new("killed-at-random", what, Expected::Recovers, Needs::Process, |scene| {
        kill_at_random(scene.lineage, scene.world, scene.dice, RANDOM_WITHIN)?;
        Ok(Seen::WentOn)
    })
}

/// `times` SIGKILLs in total, the later ones so early that recovery has barely finished.
pub fn killed_in_a_row(name: &str, times: u32) -> Fault {
    let what = format!("{times} SIGKILLs in a row: during a commit, then before the next start has finished");
    Fault::new(name, what, Expected::Recovers, Needs::Process, move |scene| {
        let point = *scene.dice.one_of(&[Point::new("after-commit", 2), Point::new("before-commit", 2)]);
        kill_at(scene.lineage, scene.world, point, "")?;
        for _ in 1..times {
            kill_at_random(scene.lineage, scene.world, scene.dice, RANDOM_WITHIN / 3)?;
        }
        Ok(Seen::WentOn)
    })
}

/// SIGKILL during a commit, then twice at a point of the recovery from it.
pub fn killed_in_recovery() -> Fault {
    let what = "SIGKILL during a commit, then twice at one point of recovery";
    Fault::new("killed-in-recovery", what, Expected::Recovers, Needs::Process, |scene| {
        kill_at(scene.lineage, scene.world, Point::new("after-commit", 2), "")?;
        let point = *scene.dice.one_of(scene.recovery_points);
        for _ in 0..2 {
            kill_at(scene.lineage, scene.world, point, "")?;
        }
        Ok(Seen::WentOn)
    })
}

/// SIGTERM, then SIGKILL before the process has stopped.
pub fn killed_while_stopping() -> Fault {
    let what = "SIGTERM, then SIGKILL before the process has stopped";
    Fault::new("killed-while-stopping", what, Expected::Recovers, Needs::Process, |scene| {
        scene.world.feed()?;
        let mut process = scene.lineage.start("")?;
        process.wait_ready(scene.limit)?;
        scene.lineage.note_recovery(&process);
        scene.world.feed()?;
        process.terminate()?;
        // The timing is the fault. A faster process has stopped gracefully.
        let after = Duration::from_micros(scene.dice.below(50_000));
        match process.ends_within(after)? {
            None => {
                process.kill()?;
                scene.lineage.tally_mut().kill("stopping");
            }
            Some(Ended::Well) => {}
            Some(ended) => return Err(Finding::new(format!("the process {ended}: {}", process.said()))),
        }
        Ok(Seen::WentOn)
    })
}

/// SIGSTOP for a while, then SIGCONT.
pub fn frozen() -> Fault {
    let what = "SIGSTOP at a random time, SIGCONT half a second later";
    Fault::new("frozen", what, Expected::Recovers, Needs::Process, |scene| {
        scene.world.feed()?;
        let mut process = scene.lineage.start("")?;
        process.wait_ready(scene.limit)?;
        scene.lineage.note_recovery(&process);
        scene.world.feed()?;
        process.freeze()?;
        scene.world.look()?;
        // Wait for time to pass, so that batches are missed.
        std::thread::sleep(Duration::from_millis(500));
        process.thaw()?;
        end(scene, process)
    })
}

/// How long a process has to survive without more address space.
const WITHOUT_MEMORY: Duration = Duration::from_secs(5);

/// Denies any more address space from a random moment on, and allows it again later.
pub fn out_of_memory() -> Fault {
    let what = "no more address space from a random time on, so that an allocation may fail and kill the process; a process that \
                survives for five seconds gets more";
    Fault::new("out-of-memory", what, Expected::Recovers, Needs::Process, |scene| {
        scene.world.feed()?;
        let mut process = scene.lineage.start("")?;
        process.wait_ready(scene.limit)?;
        process.limit_address_space(scene.dice.below(4 << 20))?;
        for _ in 0..20 {
            scene.world.feed()?;
        }
        // The process may not need more memory, may die, or may keep retrying something that needs memory, such as
        // restarting a receiver. It must not stop for that, and must not continue with missing results.
        let lift_at = Instant::now() + WITHOUT_MEMORY;
        let mut lifted = false;
        wait_until(scene.limit, "all output, or the end of the process", || {
            if !lifted && Instant::now() >= lift_at {
                process.lift_address_space()?;
                lifted = true;
            }
            Ok((scene.world.is_complete()? || process.ends_within(Duration::ZERO)?.is_some()).then_some(()))
        })
        .map_err(|finding| finding.at(process.said()))?;
        process.kill()?;
        scene.lineage.tally_mut().kill("out-of-memory");
        Ok(Seen::WentOn)
    })
}

/// A second process with the same directory.
pub fn second_instance() -> Fault {
    let what = "a second process with the same directory while the first one is running";
    Fault::new("second-instance", what, Expected::Refuses("is in use"), Needs::Process, |scene| {
        scene.world.feed()?;
        let mut first = scene.lineage.start("")?;
        first.wait_ready(scene.limit)?;
        scene.lineage.note_recovery(&first);
        let log = scene.lineage.directory().with_extension("second");
        let mut second = super::Process::start(scene.lineage.launch(), "", &log)?;
        let said = scene.wait_stopped(&mut second)?;
        scene.world.feed()?;
        end(scene, first)?;
        Ok(Seen::Refused(said))
    })
}

/// Waits for the output of all input so far, then kills the process, because the next fault starts without one.
pub(super) fn end(scene: &mut Scene<'_>, mut process: super::Process) -> super::Result<Seen> {
    scene.wait_complete(&mut process)?;
    process.kill()?;
    scene.lineage.tally_mut().kill("after-all-output");
    Ok(Seen::WentOn)
}
