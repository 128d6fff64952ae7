//! Files locked with `flock`, whose locks are not inherited by forked processes.
//!
//! A `flock` lock belongs to the open file, and a forked process has a copy of it. The copy would keep the lock after
//! the parent was killed, and unlocking it would release the parent's lock. Therefore a forked process first replaces
//! its copies with meaningless files.

use std::fs::{File, Metadata};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::ops::Deref;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::sync::{Once, OnceLock};

use rustix::fs::{FlockOperation, flock};

/// An open file or directory that is locked until it is dropped or the process dies.
#[derive(Debug)]
pub(crate) struct LockedFile {
    file: File,
    slot: &'static Slot,
    /// The process that took the lock. A forked process has a copy of this struct.
    process: u32,
}

/// The descriptor of a locked file, in a list that only grows. It can be read without a lock, which could stay locked
/// forever after a fork.
#[derive(Debug)]
struct Slot {
    file: AtomicI32,
    /// The [`identity`] of that file.
    identity: AtomicU64,
    next: OnceLock<Box<Slot>>,
}

const FREE: i32 = -1;

impl Slot {
    const fn new() -> Self {
        Slot { file: AtomicI32::new(FREE), identity: AtomicU64::new(0), next: OnceLock::new() }
    }
}

static SLOTS: Slot = Slot::new();

impl LockedFile {
    /// Locks the file; `None` if it is already locked. Never blocks.
    pub(crate) fn lock(file: File) -> io::Result<Option<Self>> {
        match flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(io::Error::from) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
            Err(error) => return Err(error),
        }
        handle_forks();
        let (number, identity) = (file.as_raw_fd(), identity(&file.metadata()?));
        let mut slot = &SLOTS;
        while slot.file.compare_exchange(FREE, number, Ordering::AcqRel, Ordering::Relaxed).is_err() {
            slot = slot.next.get_or_init(|| Box::new(Slot::new()));
        }
        slot.identity.store(identity, Ordering::Release);
        Ok(Some(LockedFile { file, slot, process: std::process::id() }))
    }

    /// Returns whether this process holds the lock of a file. The pid in a note cannot tell, because each container has its own.
    pub(crate) fn is_locked_here(path: &Path) -> bool {
        let mut slots = std::iter::successors(Some(&SLOTS), |slot| slot.next.get().map(|next| &**next));
        path.metadata().is_ok_and(|file| slots.any(|slot| slot.identity.load(Ordering::Acquire) == identity(&file)))
    }

    /// Returns false in a forked process.
    pub(crate) fn is_ours(&self) -> bool {
        self.process == std::process::id()
    }
}

/// Stands for a file as this process has locked it. A forked process gets another number.
fn identity(file: &Metadata) -> u64 {
    let mut hasher = DefaultHasher::new();
    (file.dev(), file.ino(), std::process::id()).hash(&mut hasher);
    hasher.finish()
}

impl Deref for LockedFile {
    type Target = File;

    fn deref(&self) -> &File {
        &self.file
    }
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        // Before the file is closed and its descriptor is reused.
        self.slot.identity.store(0, Ordering::Release);
        self.slot.file.store(FREE, Ordering::Release);
        // Closing is not enough: a child process that is just starting may still have a copy of the descriptor, which
        // would keep the lock.
        if self.is_ours() {
            let _ = flock(&self.file, FlockOperation::Unlock);
        }
    }
}

/// Installs the handler that runs first in each forked process.
fn handle_forks() {
    static HANDLER: Once = Once::new();
    HANDLER.call_once(|| {
        // SAFETY: the handler only makes calls that are allowed after a fork of a multi-threaded process. The call
        // fails if there is no memory; forked processes then share the locks.
        unsafe { libc::pthread_atfork(None, None, Some(replace_copies)) };
    });
}

/// Runs in a forked process. Replaces the copies instead of closing them, because their owners will close the
/// descriptors.
extern "C" fn replace_copies() {
    let mut pipe = [FREE; 2];
    // SAFETY: `pipe` has room for two descriptors.
    if unsafe { libc::pipe(pipe.as_mut_ptr()) } != 0 {
        return;
    }
    let mut next = Some(&SLOTS);
    while let Some(slot) = next {
        let file = slot.file.load(Ordering::Acquire);
        if file != FREE {
            // SAFETY: both descriptors are open. The replaced one belongs to a `LockedFile`, which will close it.
            unsafe {
                libc::dup2(pipe[0], file);
                libc::fcntl(file, libc::F_SETFD, libc::FD_CLOEXEC);
            }
        }
        next = slot.next.get().map(|slot| &**slot);
    }
    // SAFETY: the pipe was opened above and is not used elsewhere.
    unsafe {
        libc::close(pipe[0]);
        libc::close(pipe[1]);
    }
}
