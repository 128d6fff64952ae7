//! Sequences that seeds have found. They are written out, because the run of a seed changes with the engine.
//!
//! Each returns the guarantee that it has found violated as its error.

use std::time::Duration;

use millpond_connector::cluster::MemberLog;

use super::Shape;
use super::broker::{TASK_LOG, Transaction};
use super::client::Client;
use super::process::Process;
use super::store::Damage;
use super::threads::{Timeline, Trap, lock};
use super::world::{STEP_MS, World};

/// Returns one process with two tasks. Another version is due.
fn before_deployment() -> Result<World, String> {
    let time = Timeline::new(0);
    let mut world = World::new(&time, Shape { processes: 1, tasks: 2, ..Shape::random(&time) });
    world.settle()?;
    world.program.label += 1;
    Ok(world)
}

fn refuse_writes(world: &mut World, outage_ms: u64) {
    world.healed_ms = world.time.ms() + outage_ms;
    world.servers.store.read_only.extend(world.healed_ms);
    world.count_fault("the store refuses writes");
}

/// A process is stopped while a task rests after a failed handover. It must not report success.
pub fn stop_after_failed_handover() -> Result<(), String> {
    let mut world = before_deployment()?;
    world.fill();
    // The new version is handed a task only after its probe of the store.
    let new = world.living[1..].to_vec();
    world.run_to("store: delete", &new, &[])?;
    world.run_to("store: read", &new, &[])?;
    world.run(STEP_MS)?;
    // It could continue from the results, but is slow to claim the task.
    *lock(&new[0].link.host.trap) = Some(Trap::Stall("broker: fence", 10_000));
    refuse_writes(&mut world, 3_000);
    world.wait(|world| {
        world.servers.store.read_only.extend(world.time.ms() + STEP_MS + 1);
        world.owner(1).map_or(Ok(()), |_| Err("no handover is tried".into()))
    })?;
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
    let mut world = before_deployment()?;
    refuse_writes(&mut world, 12_000);
    world.run(3_000)?;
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
/// With `is_alone`, the new one has left before.
pub fn old_version_returns(is_alone: bool) -> Result<(), String> {
    let mut world = settled_pair(0)?;
    let (old, processes) = (world.program, world.living.clone());
    (world.program.is_renamed, world.shape.processes) = (Some(true), 1);
    world.fill();
    processes.iter().for_each(Process::stop);
    world.settle()?;
    if is_alone {
        let new = world.living.clone();
        new.iter().for_each(Process::stop);
        world.await_exits(&new)?;
    }
    world.start(old, None);
    world.run(10_000)?;
    world.settle()
}

/// Returns the owner of a single task, and its standby. Only a stop uploads another checkpoint.
fn owner_and_standby(is_changed: bool) -> Result<World, String> {
    let time = Timeline::new(0);
    let shape = Shape { processes: 1, tasks: 1, followers: 0, standbys: 1, ..Shape::random(&time) };
    let mut world = World::new(&time, Shape { checkpoint_ms: 600_000, ..shape });
    world.settle()?;
    world.program.has_extra = is_changed.then_some(true);
    world.start(world.program, None);
    world.run(4_000).map(|()| world)
}

/// Kills the owner, and waits until the standby has fenced it.
fn begin_takeover(world: &mut World) -> Result<(), String> {
    let processes = world.living.clone();
    world.kill(&processes[0]);
    world.run_to("broker: query an end", &processes[1..], &[])
}

/// A rival fences right after a new owner, and dies in its first transaction. The task must not wait for its timeout.
pub fn rival_leaves_transaction_open() -> Result<(), String> {
    let mut world = owner_and_standby(false)?;
    begin_takeover(&mut world)?;
    let claim = Transaction { records: [((TASK_LOG.into(), 0), Vec::new())].into(), ..Transaction::default() };
    world.broker().fence(0, 0);
    world.broker().produce(0, claim, world.time.ms());
    world.settle()
}

/// The owner has announced a batch when a takeover begins, and its withdrawal arrives later. That must not count as a death.
pub fn batch_withdrawn_during_takeover() -> Result<(), String> {
    const KEY: &str = "attempt/0";
    let mut world = owner_and_standby(false)?;
    let (log, version) = (Client(world.living[1].link.clone()), world.program);
    let attempt = format!(r#"{{"attempts":1,"version":"{version:?}","batch_ms":0,"input":{{"`input`":""}}}}"#);
    log.append(KEY, Some(attempt.as_bytes()), Duration::ZERO);
    begin_takeover(&mut world)?;
    log.append(KEY, None, Duration::ZERO);
    let before = world.broker().heartbeats.len();
    world.settle()?;
    let next = world.broker().heartbeats[before..].iter().find(|record| record.key == KEY.as_bytes()).cloned();
    let next = String::from_utf8_lossy(&next.ok_or("no batch is announced")?.value).into_owned();
    if next.contains(r#""attempts":1,"#) { Ok(()) } else { Err(format!("the first attempt is announced as {next}")) }
}

/// The last checkpoint of the old version is out of reach for a time, or lost until the store is repaired. The new version has the
/// one before, from which it cannot continue.
pub fn last_checkpoint_comes_late(is_lost: bool) -> Result<(), String> {
    let mut world = owner_and_standby(true)?;
    let processes = world.living.clone();
    processes[0].stop();
    world.wait(|world| {
        world.hold(&processes[1..]);
        processes[0].exit.get().map(drop).ok_or("the owner does not stop".into())
    })?;
    if is_lost {
        world.may_need_help = true;
        world.servers.store.damage(world.checkpoints(0).last().ok_or("there is no checkpoint")?, Damage::Lost);
    } else {
        world.servers.store.away.extend(world.time.ms() + 5_000);
        world.run(4_000)?;
        world.shown().remove(0).parked.map_or(Ok(()), Err)?;
    }
    world.settle()
}
