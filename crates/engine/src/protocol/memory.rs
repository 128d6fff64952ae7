//! Divides the memory of a context among its parts, and that of the machine among contexts that set no limit.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};

/// Number of contexts of this process that set no limit.
static WITHOUT_LIMIT: LazyLock<Arc<AtomicU64>> = LazyLock::new(Arc::default);

/// Assumed memory of a machine that does not say how much it has.
const UNKNOWN_MACHINE_BYTES: u64 = 2 << 30;

/// The memory of a context.
#[derive(Debug)]
pub(crate) struct Memory {
    /// The limit, or the memory that several contexts share.
    bytes: u64,
    /// Number of contexts that share it.
    sharers: Option<Arc<AtomicU64>>,
}

impl Memory {
    /// Returns the limit that a program has set, or a share of half of what the machine or the container allows. The tasks of a
    /// process share the limit; `tasks` is their number.
    pub(crate) fn new(limit_bytes: Option<u64>, tasks: Option<&Arc<AtomicU64>>) -> Self {
        let memory = match limit_bytes {
            Some(bytes) => Memory { bytes, sharers: tasks.cloned() },
            None => Memory { bytes: available_bytes(Path::new("/")) / 2, sharers: Some(WITHOUT_LIMIT.clone()) },
        };
        if let Some(sharers) = &memory.sharers {
            sharers.fetch_add(1, Ordering::Relaxed);
        }
        memory
    }

    /// Returns the current parts. They change when another context without a limit is opened or closed.
    pub(crate) fn parts(&self) -> Parts {
        let contexts = self.sharers.as_ref().map_or(1, |sharers| sharers.load(Ordering::Relaxed).max(1));
        Parts::of(self.bytes / contexts)
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        if let Some(sharers) = &self.sharers {
            sharers.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// What the parts of a context may use, in bytes.
///
/// A fifth is for everything that is not counted: the records of the batch that is being computed, threads, clients,
/// and what the allocator cannot return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Parts {
    /// State in memory, changes that are not written yet, and the database's indexes.
    pub(crate) state: u64,
    /// Received records that are not in a computed batch.
    pub(crate) input: u64,
    /// Output that waits for the sinks, and as much again that waits in them.
    pub(crate) output: u64,
    /// Blocks of the database.
    pub(crate) block_cache: u64,
    /// One of the database's write buffers.
    pub(crate) write_buffer: u64,
}

impl Parts {
    pub(crate) fn of(bytes: u64) -> Self {
        let percent = |percent: u64| bytes / 100 * percent;
        Parts {
            state: percent(43),
            // A batch takes at most half of it, which limits the speed. More than the maximum only becomes older.
            input: percent(20).clamp(1 << 20, 1 << 30),
            output: percent(4).clamp(1 << 20, 128 << 20),
            block_cache: percent(4).clamp(1 << 20, 1 << 30),
            write_buffer: percent(1).clamp(64 << 10, 16 << 20),
        }
    }

    /// Returns what a batch may hold of answers, of output, or of records between its operators.
    pub(crate) fn batch(&self) -> u64 {
        self.input / 2
    }
}

/// Returns the memory of the machine, or the limit of the container if that is lower.
fn available_bytes(root: &Path) -> u64 {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).ok();
    let machine = read("proc/meminfo").and_then(|text| {
        let kib = text.lines().find_map(|line| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse().ok());
        kib.map(|kib: u64| kib * 1024)
    });
    // Inside a container, its own limit is at the root of the hierarchy. A service of systemd has it in its own group.
    let group = read("proc/self/cgroup").and_then(|text| Some(text.lines().next()?.rsplit_once("::")?.1.to_owned()));
    let limits = ["", group.as_deref().unwrap_or_default()].map(|group| {
        let group = group.trim_start_matches('/');
        read(&format!("sys/fs/cgroup/{group}/memory.max"))
    });
    let old = read("sys/fs/cgroup/memory/memory.limit_in_bytes");
    let limits = limits.into_iter().chain([old]).flatten().filter_map(|text| text.trim().parse().ok());
    limits.chain(machine).min().unwrap_or(UNKNOWN_MACHINE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_leave_a_fifth_to_what_is_not_counted() {
        for bytes in [256 << 20, 1 << 30, 16 << 30] {
            let Parts { state, input, output, block_cache, write_buffer } = Parts::of(bytes);
            let sum = state + input + 2 * output + block_cache + 2 * write_buffer;
            assert!(sum <= bytes / 100 * 80, "{sum} of {bytes}");
        }
    }

    #[test]
    fn a_container_has_less_than_its_machine() {
        let root = tempfile::tempdir().expect("a directory");
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().expect("inside")).expect("a directory");
            std::fs::write(path, text).expect("written");
        };
        assert_eq!(available_bytes(root.path()), UNKNOWN_MACHINE_BYTES);
        write("proc/meminfo", "MemTotal:       16000000 kB\nMemFree:         1000 kB\n");
        assert_eq!(available_bytes(root.path()), 16_000_000 * 1024);
        write("sys/fs/cgroup/memory.max", "max\n");
        assert_eq!(available_bytes(root.path()), 16_000_000 * 1024);
        write("proc/self/cgroup", "0::/system.slice/billing.service\n");
        write("sys/fs/cgroup/system.slice/billing.service/memory.max", "2000000000\n");
        assert_eq!(available_bytes(root.path()), 2_000_000_000);
        write("sys/fs/cgroup/memory.max", "1000000000\n");
        assert_eq!(available_bytes(root.path()), 1_000_000_000);
    }

    #[test]
    fn a_limit_is_shared_by_the_tasks_of_a_process_only() {
        assert_eq!(Memory::new(Some(1 << 30), None).parts(), Parts::of(1 << 30));
        let tasks = Arc::default();
        let [first, second] = [(); 2].map(|()| Memory::new(Some(1 << 30), Some(&tasks)));
        assert_eq!(first.parts(), Parts::of(1 << 29));
        drop(second);
        assert_eq!(first.parts(), Parts::of(1 << 30));
    }
}
