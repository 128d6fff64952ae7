//! Sequences that seeds have found. They are written out, because the run of a seed changes with the engine.
//!
//! Each returns the guarantee that it has found violated as its error.

use super::Shape;
use super::process::Process;
use super::threads::Timeline;
use super::world::World;

/// Returns one process, three seconds after its store has begun to refuse writes. Another version is due.
fn without_uploads(outage_ms: u64) -> Result<World, String> {
    let time = Timeline::new(0);
    let mut world = World::new(&time, Shape { processes: 1, tasks: 2, ..Shape::random(&time) });
    world.settle()?;
    world.healed_ms = time.ms() + outage_ms;
    world.servers.store.read_only.extend(world.healed_ms);
    world.count_fault("the store refuses writes");
    world.program.label += 1;
    world.run(3_000).map(|()| world)
}

/// A process is stopped while a task rests after a failed handover. It must not report success.
pub fn stop_after_failed_handover() -> Result<(), String> {
    let mut world = without_uploads(5_000)?;
    world.fill();
    world.wait(|world| world.owner(1).map_or(Ok(()), |_| Err("no handover is tried".into())))?;
    world.processes[0].stop();
    world.settle()?;
    match world.processes[0].exit.get() {
        Some(Err(error)) if error.to_string().contains("tasks {1} have failed") => Ok(()),
        exit => Err(format!("the stop has ended with {exit:?}")),
    }
}

/// Another version starts from a checkpoint that is only on a disk, which is then lost. One version must be able to compute all
/// batches after the uploaded checkpoint.
pub fn new_version_on_lost_disk() -> Result<(), String> {
    let mut world = without_uploads(12_000)?;
    let old = world.living.clone();
    old[0].stop();
    world.await_exits(&old)?;
    world.start(world.program, Some(old[0].directory.clone()));
    world.run(3_000)?;
    world.lose_machines();
    world.settle()
}

/// Returns two processes with a task each, which upload a checkpoint with each batch.
fn settled_pair(seed: u64) -> Result<World, String> {
    let time = Timeline::new(seed);
    let shape = Shape { processes: 2, tasks: 2, checkpoint_ms: 1_000, records_per_second: 6, ..Shape::random(&time) };
    let mut world = World::new(&time, shape);
    world.settle()?;
    world.run(4_500).map(|()| world)
}

/// An owner wakes up after its successor has deleted the shuffled records of its next batch. Its process must live on.
pub fn input_deleted_by_successor(seed: u64) -> Result<(), String> {
    let mut world = settled_pair(seed)?;
    world.count_fault("a process is paused");
    world.healed_ms = world.time.ms() + 12_000;
    world.living[0].link.host.paused.extend(world.healed_ms);
    world.living[0].link.unreliable.extend(world.healed_ms + 1_000);
    world.settle()
}

/// A supervisor starts the old version again, which no heartbeat names any more. It must leave the tasks to the new one, and live on.
pub fn old_version_returns() -> Result<(), String> {
    let mut world = settled_pair(0)?;
    let (old, processes) = (world.program, world.living.clone());
    (world.program.is_renamed, world.shape.processes) = (Some(true), 1);
    world.fill();
    processes.iter().for_each(Process::stop);
    world.settle()?;
    world.start(old, None);
    world.run(10_000)?;
    world.settle()
}
