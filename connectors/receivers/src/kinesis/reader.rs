//! Finds the shards of a stream, and hands those that are due to a pool of threads.
//!
//! A shard can be split, or merged with another one. Its children are read once it was read to its end, so that the records
//! of a key stay in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use millpond_connector::Result;
use millpond_connector::clock::Clock;

use super::KinesisSource;
use super::answers::{Cause, ListedShard};
use super::api::{Api, Failure};
use super::position::{Origin, Position};
use super::shard::{Shard, Stream, THROTTLED};
use crate::policy::{self, Access, Handle};

/// Time between two looks for new shards.
const LIST_INTERVAL: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(20);
/// An origin is stored under this prefix and the name of its stream.
const ORIGIN: &str = "stream ";

/// Reads the stream until the source stops. `origin` applies if none is stored.
pub(super) fn run(
    api: Api,
    options: KinesisSource,
    mut origin: Origin,
    clock: &dyn Clock,
    handle: &Handle,
) -> Result<()> {
    let (stored, name) = (Stored::read(handle)?, format!("{ORIGIN}{}", api.name));
    if let Some(first) = stored.origins.get(&name) {
        origin = *first;
    } else {
        // Version 1 had no origin, and began with the oldest record.
        if stored.origins.is_empty() && !stored.shards.is_empty() {
            origin.from_ms = None;
        }
        handle.partition(&name).store_batch_with_position(&[], origin.encode().as_bytes())?;
    }
    let stream = &Stream { api, options, origin };
    Reader { stream, handle, access: Access::default(), idle: BTreeMap::new(), busy: BTreeMap::new() }.run(clock)
}

/// All positions of the source, by their names.
#[derive(Default)]
struct Stored {
    origins: BTreeMap<String, Origin>,
    shards: BTreeMap<String, Position>,
}

impl Stored {
    fn read(handle: &Handle) -> Result<Self> {
        let mut stored = Stored::default();
        for (name, bytes) in handle.last_positions()? {
            if name.starts_with(ORIGIN) {
                stored.origins.insert(name, Origin::decode(&bytes)?);
            } else {
                stored.shards.insert(name, Position::decode(&bytes)?);
            }
        }
        Ok(stored)
    }
}

struct Reader<'a> {
    stream: &'a Stream,
    handle: &'a Handle,
    access: Access,
    /// Shards that wait for their next read, by the names of their positions.
    idle: BTreeMap<String, Shard>,
    /// How far the shards that the pool has are behind, in ms.
    busy: BTreeMap<String, u64>,
}

impl Reader<'_> {
    fn run(mut self, clock: &dyn Clock) -> Result<()> {
        let (stream, handle) = (self.stream, self.handle);
        let ((submit, queue), (finish, finished)) = (mpsc::channel::<Shard>(), mpsc::channel());
        let queue = Mutex::new(queue);
        let next = || queue.lock().ok()?.recv().ok().filter(|_| !handle.is_stopped());
        let work = || {
            while let Some(mut shard) = next() {
                if finish.send(shard.read(stream, clock.wall_ms()).map(|()| shard)).is_err() {
                    return;
                }
            }
        };
        // The closure owns `submit` and `finished`, so the threads end when it returns.
        thread::scope(move |scope| {
            let (mut threads, mut list_due) = (0, Instant::now());
            while !handle.is_stopped() {
                let now = Instant::now();
                if list_due <= now {
                    let pause = self.list()?;
                    list_due = Instant::now() + pause;
                }
                let due: Vec<String> =
                    self.idle.values().filter(|shard| shard.due <= now).map(|shard| shard.partition.clone()).collect();
                for (name, shard) in due.iter().filter_map(|name| self.idle.remove_entry(name)) {
                    self.busy.insert(name, shard.behind_ms);
                    submit.send(shard).map_err(policy::retry)?;
                }
                while threads < self.busy.len().min(stream.options.concurrent_reads) {
                    let spawned = thread::Builder::new().name("kinesis-read".into()).spawn_scoped(scope, work);
                    spawned.map_err(|error| policy::retry("cannot start a thread").with_source(error))?;
                    threads += 1;
                }
                for shard in finished.recv_timeout(LOOK).into_iter().chain(finished.try_iter()) {
                    let shard = shard?;
                    self.busy.remove(&shard.partition);
                    if shard.position.is_at_end {
                        list_due = now; // its children can be read now
                    } else {
                        self.idle.insert(shard.partition.clone(), shard);
                    }
                }
                let behind_ms = self.idle.values().map(|shard| &shard.behind_ms).chain(self.busy.values()).max();
                handle.report_behind(Duration::from_millis(behind_ms.copied().unwrap_or(0)));
            }
            Ok(())
        })
    }

    /// Updates the shards. Returns the time until the next update.
    fn list(&mut self) -> Result<Duration> {
        let error = match self.stream.api.shards() {
            Ok(listed) => {
                self.access.granted();
                let stored = Stored::read(self.handle)?;
                self.forget_unlisted(&listed, &stored)?;
                self.add_ready(&listed, &stored);
                return Ok(LIST_INTERVAL);
            }
            Err(Failure::Call(Cause::Missing | Cause::Denied | Cause::Invalid, what)) => {
                self.access.refused(what, Instant::now())
            }
            Err(Failure::Call(_, what)) => policy::retry(what),
            Err(Failure::Own(error)) => error,
        };
        if policy::is_fatal(&error) || self.handle.is_stopped() {
            return Err(error);
        }
        self.handle.report_error(error);
        Ok(THROTTLED)
    }

    fn forget_unlisted(&mut self, listed: &[ListedShard], stored: &Stored) -> Result<()> {
        let Stream { api, options, origin } = self.stream;
        let listed: BTreeSet<String> = listed.iter().map(ListedShard::partition).collect();
        self.idle.retain(|name, _| listed.contains(name));
        // The program has turned to another stream, and no longer wants the records of the former one.
        let has_switched = stored.origins.values().any(|other| other.started_ms < origin.started_ms);
        for (name, position) in &stored.shards {
            if listed.contains(name) || self.busy.contains_key(name) {
                continue;
            }
            if !position.is_at_end && !has_switched {
                let what = format!(
                    "shard {} of stream {} was not read to its end and is gone: it has expired, or the stream was created \
                     again, or this is another region or account",
                    name.split(' ').next().unwrap_or(name),
                    api.name
                );
                policy::gap(self.handle, options.on_loss, what)?;
            }
            self.handle.partition(name).forget_position()?;
        }
        let mut others = stored.origins.keys().filter(|name| name[ORIGIN.len()..] != api.name);
        others.try_for_each(|name| self.handle.partition(name).forget_position())
    }

    /// Adds the shards whose parents were read to their end, or are gone.
    fn add_ready(&mut self, listed: &[ListedShard], stored: &Stored) {
        let is_read = |shard: &ListedShard| stored.shards.get(&shard.partition()).is_some_and(|at| at.is_at_end);
        let by_id: BTreeMap<&String, &ListedShard> = listed.iter().map(|shard| (&shard.shard_id, shard)).collect();
        let Origin { started_ms, from_ms } = self.stream.origin;
        for shard in listed {
            let (name, parents) = (shard.partition(), || shard.parents().filter_map(|id| by_id.get(id).copied()));
            if is_read(shard) || !parents().all(is_read) || self.busy.contains_key(&name) {
                continue;
            }
            // No record of a shard expires before its parent does.
            let complete_ms = if parents().next().is_some() { None } else { from_ms.max(Some(started_ms)) };
            let position = stored.shards.get(&name).cloned().unwrap_or(Position { complete_ms, ..Position::default() });
            self.idle.entry(name).or_insert_with(|| Shard::new(shard, position, self.handle)).is_closed =
                shard.is_closed();
        }
    }
}
