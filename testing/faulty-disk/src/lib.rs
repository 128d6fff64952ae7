//! An in-memory file system for tests that fails on command and forgets unsynced data.
//!
//! It keeps two versions of every file: what a reader sees, and what a power failure would leave. Syncing copies one to
//! the other, sector by sector. [`FaultFileSystem::crash`] drops the first. Unsynced sectors, lengths and names may
//! survive in any combination, as on a disk that reorders writes. A failed sync marks sectors as clean without making
//! them durable, like Linux: the next sync succeeds and proves nothing.

mod calls;
mod world;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use world::{Fault, World};

/// `errno` of a failing disk.
pub const EIO: i32 = 5;
/// `errno` of a full disk.
pub const ENOSPC: i32 = 28;

/// Calls that can be made to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(missing_docs, reason = "they bear the names of the methods of the traits")]
pub enum Call {
    CreateDirectory,
    List,
    Create,
    Open,
    Rename,
    Remove,
    SyncDirectory,
    Length,
    Read,
    Write,
    Allocate,
    SyncData,
}

/// How a call fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Fails with this `errno` and has no effect.
    Fail(i32),
    /// Fails with this `errno`. A write first writes this many bytes.
    Torn(usize, i32),
    /// Succeeds, but a write only writes this many bytes (at least 1) and returns that number.
    Short(usize),
}

/// Which unsynced data survives a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// None: the disk had not written anything early.
    Synced,
    /// Random sectors, lengths and names, selected with this seed.
    Random(u64),
    /// Everything: the process died, but not the machine.
    Everything,
}

/// The file system. Clones share it.
///
/// ```
/// use std::path::Path;
/// use std::sync::Arc;
/// use millpond_faulty_disk::{FaultFileSystem, Keep};
/// use millpond_wal::{Log, LogOptions};
///
/// let open = |disk: &FaultFileSystem| {
///     Log::open(Arc::new(disk.clone()), Path::new("/log"), LogOptions::default(), &mut |_| Ok(()))
/// };
/// let disk = FaultFileSystem::new();
/// let log = open(&disk)?;
/// log.append(1, b"acknowledged")?;
/// // The power fails after the next write, before its sync.
/// disk.stop_after(1);
/// assert!(log.append(1, b"lost or not").is_err());
/// assert!(disk.stopped());
/// for seed in 0..4 {
///     // Each seed keeps other parts of what was not synced.
///     let disk = disk.image();
///     disk.crash(Keep::Random(seed));
///     assert!(open(&disk)?.recovery().frames >= 1);
/// }
/// # Ok::<(), millpond_wal::Error>(())
/// ```
#[derive(Clone, Default)]
pub struct FaultFileSystem {
    world: Arc<Mutex<World>>,
}
impl FaultFileSystem {
    /// Creates an empty file system without limits and faults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes the `nth` next call of this kind fail once. 1 is the next call.
    ///
    /// ```
    /// use millpond_wal::ErrorKind;
    /// use millpond_faulty_disk::{Call, EIO, Effect, FaultFileSystem};
    /// # use std::{path::Path, sync::Arc};
    /// # use millpond_wal::{Log, LogOptions};
    ///
    /// let disk = FaultFileSystem::new();
    /// # let log = Log::open(Arc::new(disk.clone()), Path::new("/log"), LogOptions::default(), &mut |_| Ok(()))?;
    /// disk.set_capacity(Some(disk.used_bytes()));
    /// assert_eq!(log.append(1, b"no room").unwrap_err().kind(), ErrorKind::StorageFull);
    /// disk.set_capacity(None);
    ///
    /// // The log writes the rest of what the disk did not take at once.
    /// disk.fail(Call::Write, 1, Effect::Short(3));
    /// log.append(1, b"whole")?;
    ///
    /// let syncs = disk.calls(Call::SyncData);
    /// disk.fail_from(Call::SyncData, 1, Effect::Fail(EIO));
    /// assert_eq!(log.append(1, b"in doubt").unwrap_err().kind(), ErrorKind::Poisoned);
    /// assert_eq!(disk.calls(Call::SyncData), syncs + 1, "a second sync would prove nothing");
    /// disk.heal();
    /// # Ok::<(), millpond_wal::Error>(())
    /// ```
    pub fn fail(&self, call: Call, nth: u64, effect: Effect) {
        self.add(call, nth, effect, false);
    }

    /// Makes the `nth` next call of this kind and all later ones fail.
    pub fn fail_from(&self, call: Call, nth: u64, effect: Effect) {
        self.add(call, nth, effect, true);
    }

    fn add(&self, call: Call, nth: u64, effect: Effect, forever: bool) {
        let after = nth.checked_sub(1).expect("calls are counted from 1");
        self.lock().faults.push(Fault { call, after, effect, forever });
    }

    /// Removes all planned faults.
    pub fn heal(&self) {
        let mut world = self.lock();
        world.faults.clear();
        world.changes_left = None;
    }

    /// Stops the machine after `changes` more successful changes. The next change is interrupted: a write is torn.
    /// Afterwards every call fails until [`crash`](Self::crash).
    pub fn stop_after(&self, changes: u64) {
        self.lock().changes_left = Some(changes + 1);
    }

    /// Returns whether the stop requested with [`stop_after`](Self::stop_after) has happened.
    pub fn stopped(&self) -> bool {
        self.lock().changes_left == Some(0)
    }

    /// Sets the maximum total size of all files in bytes; `None` for no limit.
    pub fn set_capacity(&self, capacity_bytes: Option<u64>) {
        self.lock().capacity_bytes = capacity_bytes;
    }

    /// Returns how often a call was made.
    pub fn calls(&self, call: Call) -> u64 {
        self.lock().calls.get(&call).copied().unwrap_or(0)
    }

    /// Returns the total size of all files in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.lock().used_bytes()
    }

    /// Simulates a crash and restart of the machine or the process. Open handles become invalid, planned faults are
    /// removed, and `keep` decides which unsynced data survives.
    pub fn crash(&self, keep: Keep) {
        let mut world = self.lock();
        world.life += 1;
        world.faults.clear();
        world.changes_left = None;
        let mut random = match keep {
            Keep::Everything => return,
            Keep::Synced => None,
            Keep::Random(seed) => Some(SplitMix(seed)),
        };
        let mut coin = move || random.as_mut().is_some_and(|random| random.next() & 1 == 1);
        for change in std::mem::take(&mut world.unsynced) {
            if coin() {
                world.survive(change);
            }
        }
        world.names = world.durable_names.clone();
        let linked: BTreeSet<u64> = world.names.values().copied().collect();
        world.files.retain(|inode, _| linked.contains(inode));
        for file in world.files.values_mut() {
            file.crash(&mut coin);
        }
    }

    /// Returns an independent copy of the current state, like the image of a running machine. Planned faults are not
    /// copied.
    pub fn image(&self) -> Self {
        let world = self.lock();
        let image = World {
            files: world.files.clone(),
            names: world.names.clone(),
            durable_names: world.durable_names.clone(),
            unsynced: world.unsynced.clone(),
            directories: world.directories.clone(),
            next_inode: world.next_inode,
            capacity_bytes: world.capacity_bytes,
            ..World::default()
        };
        FaultFileSystem { world: Arc::new(Mutex::new(image)) }
    }

    /// Returns the content of a file as a reader sees it.
    ///
    /// # Panics
    /// If the file does not exist.
    pub fn contents(&self, path: &Path) -> Vec<u8> {
        let world = self.lock();
        world.files[&world.names[path]].bytes.clone()
    }

    /// Durably replaces the content of a file, for example to corrupt it.
    pub fn set_contents(&self, path: &Path, bytes: &[u8]) {
        let mut world = self.lock();
        let inode = world.names.get(path).copied().unwrap_or(world.next_inode);
        world.next_inode = world.next_inode.max(inode + 1);
        world.names.insert(path.to_owned(), inode);
        world.durable_names.insert(path.to_owned(), inode);
        let file = world.files.entry(inode).or_default();
        file.bytes = bytes.to_vec();
        file.durable = bytes.to_vec();
        file.dirty.clear();
    }

    fn lock(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A small random number generator (splitmix64). The same seed causes the same crash on every machine.
struct SplitMix(u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
