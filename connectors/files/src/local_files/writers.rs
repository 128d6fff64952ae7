//! What Linux tells about the programs that write files. Other systems, and other machines of a network, tell nothing.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::LocalFiles;

/// Maximum number of open files of all processes that are looked at.
const DESCRIPTORS_LIMIT: usize = 200_000;

/// The files that processes had open for writing at one moment, as far as this process may know.
#[derive(Default)]
pub(crate) struct Writers(Option<HashSet<PathBuf>>);

impl Writers {
    /// Returns whether a process may write more to a file. The first call asks the system.
    pub(crate) fn have_open(&mut self, path: &Path) -> bool {
        fs::canonicalize(path).is_ok_and(|path| self.0.get_or_insert_with(open_for_writing).contains(&path))
    }
}

fn open_for_writing() -> HashSet<PathBuf> {
    let entries = |path: PathBuf| fs::read_dir(path).into_iter().flatten().map_while(Result::ok);
    let descriptors = entries("/proc".into()).flat_map(|process| entries(process.path().join("fd")));
    // The permissions of the link are those with which the file was opened.
    let writes = |link: &fs::DirEntry| link.metadata().is_ok_and(|link| link.mode() & 0o200 != 0);
    descriptors.take(DESCRIPTORS_LIMIT).filter(writes).filter_map(|link| fs::read_link(link.path()).ok()).collect()
}

/// Tells files that were moved into place from those that were written there. Their times can be the same.
#[derive(Default)]
pub(crate) struct Arrivals {
    #[cfg(target_os = "linux")]
    events: Option<std::os::fd::OwnedFd>,
    #[cfg(target_os = "linux")]
    watched: HashMap<i32, PathBuf>,
    /// What the last two updates have learned, the newer first. A listing may be older than the last update.
    were_moved: [HashMap<PathBuf, bool>; 2],
    deleted: HashSet<PathBuf>,
}

impl Arrivals {
    /// Returns whether a file that has just appeared was moved or linked to its path, if that is known.
    pub(crate) fn was_moved(&self, path: &Path) -> Option<bool> {
        self.were_moved.iter().find_map(|files| files.get(path).copied())
    }

    /// Returns whether a file at this path was deleted between the last two updates.
    pub(crate) fn was_deleted(&self, path: &Path) -> bool {
        self.deleted.contains(path)
    }

    #[cfg(not(target_os = "linux"))]
    pub(crate) fn update(&mut self, _: &LocalFiles, _: &[PathBuf]) {}

    /// Learns what has happened since the last update, and watches these directories until the next.
    #[cfg(target_os = "linux")]
    pub(crate) fn update(&mut self, files: &LocalFiles, directories: &[PathBuf]) {
        use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
        use std::os::unix::ffi::OsStrExt;

        const DIRECTORIES_LIMIT: usize = 256;
        const EVENTS_LIMIT: usize = 100_000;

        self.events = self.events.take().or_else(|| inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok());
        let Some(events) = &self.events else { return };
        self.were_moved[1] = std::mem::take(&mut self.were_moved[0]);
        self.deleted.clear();
        let mut buffer = [std::mem::MaybeUninit::uninit(); 8192];
        let mut reader = inotify::Reader::new(events, &mut buffer);
        for count in 1..=EVENTS_LIMIT {
            let Ok(event) = reader.next() else { break };
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) || count == EVENTS_LIMIT {
                self.were_moved = Default::default();
            } else if let (Some(directory), Some(name)) = (self.watched.get(&event.wd()), event.file_name()) {
                let path = directory.join(std::ffi::OsStr::from_bytes(name.to_bytes()));
                if event.events().contains(ReadFlags::DELETE) {
                    self.deleted.insert(path);
                } else {
                    self.were_moved[0].insert(path, !event.events().contains(ReadFlags::MODIFY));
                }
            }
        }
        let flags = WatchFlags::CREATE | WatchFlags::MOVED_TO | WatchFlags::MODIFY | WatchFlags::DELETE;
        let watch = |path: &PathBuf| Some((inotify::add_watch(events, files.full(path), flags).ok()?, path.clone()));
        let watched = directories.iter().take(DIRECTORIES_LIMIT).filter_map(watch).collect();
        for former in std::mem::replace(&mut self.watched, watched).into_keys() {
            if !self.watched.contains_key(&former) {
                // The watch of a deleted directory has ended by itself.
                let _ = inotify::remove_watch(events, former);
            }
        }
    }
}
