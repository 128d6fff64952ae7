//! All kinds of files in the directories of an application and of a file sink, each with the expected outcome of a
//! flipped bit, a truncation and a deletion.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::{Finding, Result};

/// The expected outcome of damage at the next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The application continues without any loss.
    GoesOn,
    /// The start is refused with an error that contains this text, until the file is restored.
    Refused(&'static str),
    /// The previous checkpoint is used, either immediately or after a process has stopped with an error that contains
    /// this text. If that checkpoint needs the file too, starts are refused with this text.
    OlderTakesOver(&'static str),
}

/// The damage to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// One flipped bit.
    Flipped,
    /// Truncated at the position where a bit would be flipped.
    Cut,
    /// Deleted.
    Missing,
}

impl Damage {
    /// All kinds of damage.
    pub const ALL: [Damage; 3] = [Damage::Flipped, Damage::Cut, Damage::Missing];
}

/// The position of the flipped bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// In this byte.
    Byte(u64),
    /// In the middle.
    Middle,
    /// In the last byte.
    End,
}

/// Selects one of several files of a kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Which {
    /// The last one by name.
    Newest,
    /// The second-to-last one by name.
    Before,
    /// The first one by name.
    Oldest,
}

/// A kind of file.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// Its directory, relative to the parent of `pond` and `out`.
    pub folder: &'static str,
    /// Prefix and suffix of its name.
    pub name: (&'static str, &'static str),
    /// Which of several files.
    pub which: Which,
    /// Where to flip a bit.
    pub at: At,
    /// Expected outcomes of a flipped bit, a truncation and a deletion.
    pub outcomes: [Outcome; 3],
}

use Outcome::{GoesOn, OlderTakesOver, Refused};
use Which::{Before, Newest, Oldest};

const fn kind(
    folder: &'static str,
    name: (&'static str, &'static str),
    which: Which,
    at: At,
    outcomes: [Outcome; 3],
) -> Kind {
    Kind { folder, name, which, at, outcomes }
}

/// Size of the header of a log segment, which precedes the frames.
const HEADER_BYTES: u64 = 4096;

/// The next segment shows that this one is missing. If there is no older one, the log cannot know, but the checkpoint
/// or the sink does.
const GAP: Outcome = Refused("log");
/// The marker of the newest segment names it.
const LOST: Outcome = Refused("the file is missing");

/// All kinds of files. The directory has two checkpoints. Its first process was killed during a commit, and the second
/// one after it had created a new log segment, so there are batches to replay.
pub const KINDS: &[Kind] = &[
    // Status and lock files.
    kind("pond", ("LOCK", ""), Newest, At::Middle, [GoesOn; 3]),
    kind("pond", ("note", ""), Newest, At::Middle, [GoesOn; 3]),
    kind("pond", ("starts", ""), Newest, At::Middle, [GoesOn; 3]),
    // The log: damage below the synced position is detected.
    kind("pond/log", ("", ".log"), Before, At::Byte(16), [Refused(".log"), Refused(".log"), GAP]),
    kind("pond/log", ("", ".log"), Before, At::Byte(HEADER_BYTES + 40), [Refused(".log"), Refused(".log"), GAP]),
    kind("pond/log", ("", ".log"), Before, At::End, [GoesOn, GoesOn, GAP]),
    kind("pond/log", ("", ".log"), Newest, At::Byte(16), [Refused(".log"), Refused(".log"), LOST]),
    kind("pond/log", ("", ".log"), Newest, At::Byte(HEADER_BYTES + 40), [Refused(".log"), Refused(".log"), LOST]),
    kind("pond/log", ("", ".log"), Newest, At::End, [GoesOn, GoesOn, LOST]),
    // The marker of the newest segment proves nothing if it is damaged, and is created again if it is missing.
    kind("pond/log", ("", ".log.newest"), Newest, At::Middle, [GoesOn; 3]),
    // Checkpoints: if the newest one is damaged, the previous one is used, and the log still has its batches.
    kind("pond/checkpoints", ("FORMAT", ""), Newest, At::Middle, [Refused("checkpoints"); 3]),
    kind("pond/checkpoints/manifests", ("", ".manifest"), Newest, At::Middle, [GoesOn; 3]),
    kind("pond/checkpoints/manifests", ("", ".manifest"), Oldest, At::Middle, [GoesOn; 3]),
    kind("pond/checkpoints/files", ("MANIFEST-", ".meta"), Newest, At::Middle, [OlderTakesOver("MANIFEST"); 3]),
    kind("pond/checkpoints/files", ("", ".sst"), Newest, At::Middle, [OlderTakesOver(".sst"); 3]),
    // Every checkpoint contains the oldest file. Its rows are at the start. Its middle can be in the filter, which a merge does not need.
    kind("pond/checkpoints/files", ("", ".sst"), Oldest, At::Byte(20), [Refused(".sst"); 3]),
    // The open database is deleted at each start.
    kind("pond/live", ("LIVE", ""), Newest, At::Middle, [GoesOn, GoesOn, Refused("pond/live")]),
    kind("pond/live/db", ("LOG", ""), Newest, At::Middle, [GoesOn; 3]),
    kind("pond/live/db", ("LOCK", ""), Newest, At::Middle, [GoesOn; 3]),
    kind("pond/live/db", ("IDENTITY", ""), Newest, At::Middle, [GoesOn; 3]),
    kind("pond/live/db", ("OPTIONS-", ""), Newest, At::Middle, [GoesOn; 3]),
    kind("pond/live/db", ("", ".log"), Newest, At::Middle, [GoesOn; 3]),
    // The file sink's commits.
    kind("out/_millpond", ("LOCK", ""), Newest, At::Middle, [GoesOn; 3]),
    kind(
        "out/_millpond",
        ("cursor", ""),
        Newest,
        At::Middle,
        [Refused("_millpond/cursor"), Refused("_millpond/cursor"), Refused("has no cursor")],
    ),
];

/// Files that are hard links to others, or output that only readers use.
pub const NOT_READ_BACK: &[&str] =
    &["pond/live/link/*", "pond/live/db/*.sst", "pond/live/db/MANIFEST-*", "pond/live/db/CURRENT", "out/*/part-*"];

impl Kind {
    /// Returns a file of this kind below `place`, if there is one.
    pub fn find(&self, place: &Path) -> Option<PathBuf> {
        let mut found: Vec<PathBuf> =
            fs::read_dir(place.join(self.folder)).ok()?.flatten().map(|entry| entry.path()).collect();
        found.retain(|path| path.is_file() && self.is_name(path));
        found.sort();
        match self.which {
            Newest => found.pop(),
            Before => found.into_iter().nth_back(1),
            Oldest => found.into_iter().next(),
        }
    }

    /// Returns whether a file below `place` is of this kind.
    pub fn fits(&self, place: &Path, file: &Path) -> bool {
        file.parent() == Some(&place.join(self.folder)) && self.is_name(file)
    }

    fn is_name(&self, file: &Path) -> bool {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        let (begins, ends) = self.name;
        match ends {
            "" if !begins.ends_with('-') => name == begins,
            _ => name.starts_with(begins) && name.ends_with(ends),
        }
    }

    /// Damages a file of this kind.
    pub fn damage(&self, file: &Path, damage: Damage) -> Result<()> {
        let length = fs::metadata(file)?.len();
        let at = match self.at {
            At::Byte(at) => at.min(length.saturating_sub(1)),
            At::Middle => length / 2,
            At::End => length.saturating_sub(1),
        };
        match damage {
            Damage::Missing => Ok(fs::remove_file(file)?),
            Damage::Cut => Ok(OpenOptions::new().write(true).open(file)?.set_len(at)?),
            Damage::Flipped if length == 0 => Ok(()),
            Damage::Flipped => flip(file, at * 8 + 4),
        }
    }
}

/// Flips one bit of a file in place, which affects all its hard links.
pub fn flip(file: &Path, bit: u64) -> Result<()> {
    let opened = OpenOptions::new().read(true).write(true).open(file)?;
    let mut byte = [0];
    opened.read_exact_at(&mut byte, bit / 8)?;
    byte[0] ^= 1 << (bit % 8);
    Ok(opened.write_all_at(&byte, bit / 8)?)
}

/// Returns all files below some directories of `place`, in order.
pub fn files_below(place: &Path, folders: &[&str]) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut folders: Vec<PathBuf> = folders.iter().map(|folder| place.join(folder)).collect();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).map_err(|error| Finding::from(error).at(folder.display()))? {
            let path = entry?.path();
            if path.is_dir() { folders.push(path) } else { found.push(path) }
        }
    }
    found.sort();
    Ok(found)
}
