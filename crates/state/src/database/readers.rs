//! Divides look-ups among threads while they wait for the disk.
//!
//! RocksDB reads one block after the other, so a batch would wait for the sum of their latencies. A disk serves many reads at once.

use std::io::Read;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Maximum number of reads that one look-up has under way.
const THREADS: usize = 32;
/// From this average, keys take longer to wait for than to find. It is one block of 16 KiB for 64 keys.
const DISK_BYTES_PER_KEY: u64 = 256;
/// Number of keys that must be found without the disk before a database is no longer cold. It exceeds the keys that are read ahead
/// for a batch, because their tasks find them in the caches.
const COLD_KEYS: usize = 4096;
/// A first look-up of at least this size reads [`PROBED_KEYS`] alone, to see whether it needs threads.
const MANY_KEYS: usize = 512;
const PROBED_KEYS: usize = 16;

/// Runs the look-ups of one database.
pub(super) struct Readers {
    /// The last look-up waited for the disk. With files in the page cache, more threads would only cost time.
    waits: AtomicBool,
    /// What is left of [`COLD_KEYS`].
    cold_keys: AtomicUsize,
    /// Returns how many bytes the calling thread has read from disks.
    disk_bytes: fn() -> u64,
}

impl Default for Readers {
    fn default() -> Self {
        // The files of a database that was just opened may never have been read.
        Readers { waits: AtomicBool::new(true), cold_keys: AtomicUsize::new(0), disk_bytes }
    }
}

impl Readers {
    /// Returns whether a recent look-up has waited for the disk.
    pub(super) fn is_cold(&self) -> bool {
        self.cold_keys.load(Ordering::Relaxed) > 0
    }

    /// Makes the next look-up use many threads.
    pub(super) fn expect_waits(&self) {
        self.waits.store(true, Ordering::Relaxed);
    }

    /// Calls `get` for consecutive parts of `keys`, and returns all results in order.
    pub(super) fn read<K: Sync, R: Send>(&self, keys: &[K], get: impl Fn(&[K]) -> Vec<R> + Sync) -> Vec<R> {
        if keys.len() < 2 {
            return get(keys);
        }
        let waits = self.waits.load(Ordering::Relaxed);
        if waits && !self.is_cold() && keys.len() >= MANY_KEYS {
            // After a crash, the files are usually in the page cache, and starting the threads would delay the first commit.
            let (first, others) = keys.split_at(PROBED_KEYS);
            let mut values = self.read_with(1, first, &get);
            values.extend(self.read_with(if self.is_cold() { THREADS } else { 1 }, others, &get));
            return values;
        }
        self.read_with(if waits { THREADS } else { 1 }, keys, &get)
    }

    /// Divides the keys among threads, and notes whether they have used the disk.
    fn read_with<K: Sync, R: Send>(
        &self,
        threads: usize,
        keys: &[K],
        get: &(impl Fn(&[K]) -> Vec<R> + Sync),
    ) -> Vec<R> {
        let measured = |keys| {
            let before = (self.disk_bytes)();
            (get(keys), (self.disk_bytes)().saturating_sub(before))
        };
        let (own, others) = keys.split_at(keys.len().div_ceil(threads));
        let (values, bytes) = std::thread::scope(|scope| {
            let spawn = |keys| {
                let thread = std::thread::Builder::new().name("state reader".into());
                // Without a thread, this one reads the keys.
                thread.spawn_scoped(scope, move || measured(keys)).map_err(|_| keys)
            };
            let threads: Vec<_> = others.chunks(own.len()).map(spawn).collect();
            threads.into_iter().fold(measured(own), |(mut values, bytes), thread| {
                let (more, more_bytes) =
                    thread.map_or_else(measured, |thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
                values.extend(more);
                (values, bytes + more_bytes)
            })
        });
        let waits = bytes >= DISK_BYTES_PER_KEY * keys.len() as u64;
        let left = if waits { COLD_KEYS } else { self.cold_keys.load(Ordering::Relaxed).saturating_sub(keys.len()) };
        self.waits.store(waits, Ordering::Relaxed);
        self.cold_keys.store(left, Ordering::Relaxed);
        values
    }
}

/// Asks the kernel. The duration of a look-up would not tell a slow disk from busy processors. Returns 0 if it does not count.
fn disk_bytes() -> u64 {
    let mut text = [0; 256];
    let length = std::fs::File::open("/proc/thread-self/io").and_then(|mut file| file.read(&mut text)).unwrap_or(0);
    let mut lines = str::from_utf8(&text[..length]).unwrap_or_default().lines();
    lines.find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::{Condvar, Mutex};
    use std::time::Duration;

    use super::*;

    thread_local!(static READ_BYTES: Cell<u64> = const { Cell::new(0) });

    /// Looks up keys that take `bytes` each from the disk. Fails unless exactly `parts` calls are under way at the same time.
    fn read_in(parts: usize, readers: &Readers, keys: u64, bytes: u64) {
        let (keys, begun, changed): (Vec<u64>, _, _) = ((0..keys).collect(), Mutex::new(0), Condvar::new());
        let values = readers.read(&keys, |keys| {
            *begun.lock().unwrap() += 1;
            changed.notify_all();
            let waited = changed.wait_timeout_while(begun.lock().unwrap(), Duration::from_secs(30), |n| *n < parts);
            assert!(!waited.unwrap().1.timed_out(), "fewer than {parts} calls are under way");
            READ_BYTES.set(READ_BYTES.get() + bytes * keys.len() as u64);
            keys.to_vec()
        });
        assert_eq!((values, begun.into_inner().unwrap()), (keys, parts));
    }

    #[test]
    fn keys_are_read_at_the_same_time_only_while_the_disk_has_them() {
        let readers = Readers { disk_bytes: || READ_BYTES.get(), ..Readers::default() };
        read_in(THREADS, &readers, 500, DISK_BYTES_PER_KEY);
        read_in(5, &readers, 5, 16 << 10);
        // A single key says too little.
        read_in(1, &readers, 1, 0);
        read_in(THREADS, &readers, 1000, DISK_BYTES_PER_KEY - 1);
        read_in(1, &readers, 1000, 0);
        read_in(1, &readers, 1000, 16 << 10);
        read_in(2, &readers, 2, 0);
        assert!(readers.is_cold());
        read_in(1, &readers, COLD_KEYS as u64, 0);
        assert!(!readers.is_cold());
    }

    #[test]
    fn a_large_first_look_up_starts_threads_only_if_its_first_keys_were_on_the_disk() {
        for (bytes, parts) in [(0, 1), (16 << 10, THREADS)] {
            let readers = Readers { disk_bytes: || READ_BYTES.get(), ..Readers::default() };
            let (keys, calls): (Vec<u64>, _) = ((0..1000).collect(), AtomicUsize::new(0));
            let values = readers.read(&keys, |keys| {
                calls.fetch_add(1, Ordering::Relaxed);
                READ_BYTES.set(READ_BYTES.get() + bytes * keys.len() as u64);
                keys.to_vec()
            });
            assert_eq!((values, calls.into_inner()), (keys, 1 + parts));
        }
    }
}
