//! Opens a log: cleans up after a crash, reads to the valid end, and makes frames durable that the last process may not
//! have synced.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::directory::{self, Role};
use crate::error::{Error, Result};
use crate::fs::{Access, FileSystem, read_full, write_all};
use crate::options::{LogOptions, OnCorruption};
use crate::position::Position;
use crate::segment_marker::{self, SegmentMarker};
use crate::segments::Segments;
use crate::walk::{Chain, Corruption, Visit, Walk};
use crate::writer::{WriteFailure, Writer};

/// What recovery found when a log was opened.
///
/// ```
/// use std::path::Path;
/// use std::sync::Arc;
/// use millpond_faulty_disk::FaultFileSystem;
/// use millpond_wal::{ErrorKind, Log, LogOptions, OnCorruption};
///
/// let disk = FaultFileSystem::new();
/// let open = |on_corruption| {
///     let options = LogOptions { on_corruption, ..LogOptions::default() };
///     Log::open(Arc::new(disk.clone()), Path::new("/log"), options, &mut |_| Ok(()))
/// };
/// let log = open(OnCorruption::Refuse)?;
/// log.append(1, b"first")?;
/// let second = log.append(1, b"second")?;
/// log.append(1, b"third")?;
/// drop(log);
///
/// // The disk returns a wrong bit.
/// let segment = Path::new("/log/00000000000000000001.log");
/// let mut bytes = disk.contents(segment);
/// bytes[second.offset as usize] ^= 1;
/// disk.set_contents(segment, &bytes);
///
/// assert_eq!(open(OnCorruption::Refuse).err().unwrap().kind(), ErrorKind::Corrupt);
/// let log = open(OnCorruption::KeepBefore)?;
/// assert_eq!(log.recovery().frames, 1);
/// assert_eq!(log.recovery().given_up.as_ref().unwrap().offset, second.offset);
/// # Ok::<(), millpond_wal::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// Number of frames visited.
    pub frames: u64,
    /// Total size of their payloads in bytes.
    pub payload_bytes: u64,
    /// The corruption at which the log was truncated, if [`OnCorruption::KeepBefore`] was set.
    pub given_up: Option<Corruption>,
    /// The files that were set aside because of it.
    pub discarded: Vec<PathBuf>,
}

pub(crate) fn recover(
    fs: &Arc<dyn FileSystem>,
    directory: &Path,
    options: &LogOptions,
    visit: Visit<'_>,
) -> Result<(Arc<Segments>, Writer, Recovery)> {
    fs.create_directory(directory).map_err(|error| Error::io("create the directory", directory, error))?;
    let files = directory::list(&**fs, directory)?;
    let recycled = clean_up(&**fs, directory, &files, options)?;
    // Names seen by the last process may not be durable yet.
    sync_directory(&**fs, directory)?;

    let chain = Chain::read(&**fs, directory, &directory::segments(&files), segment_marker::marked(&files))?;
    if let (Some(damage), OnCorruption::Refuse) = (&chain.damage, options.on_corruption) {
        return Err(damage.clone().into_error());
    }
    let walk = Walk::run(&**fs, &chain, visit)?;
    if let (Some(damage), OnCorruption::Refuse) = (&walk.damage, options.on_corruption) {
        return Err(damage.clone().into_error());
    }
    settle(&**fs, directory, walk.end(), walk.in_doubt_from)?;

    let mut recovery = Recovery {
        frames: walk.frames,
        payload_bytes: walk.payload_bytes,
        given_up: walk.damage.clone(),
        discarded: Vec::new(),
    };
    if walk.damage.is_some() {
        let kept = walk.end().segment;
        for &segment in directory::segments(&files).iter().rev().filter(|segment| **segment > kept) {
            recovery.discarded.push(discard(&**fs, directory, segment)?);
        }
    }

    // Numbers are never reused, not even those of files that are no longer segments, because their old frames must not
    // look valid.
    let next_segment = files.iter().map(|(segment, _)| segment + 1).max().unwrap_or(1);
    let shelf = Arc::new(Segments::new(
        Arc::clone(fs),
        directory,
        walk.segments,
        recycled,
        options.segment_bytes,
        options.recycled_segments,
    ));
    let failed = |(WriteFailure::Clean(error) | WriteFailure::InDoubt(error))| error;
    let mut newest = SegmentMarker::found(Arc::clone(fs), directory, &files);
    if let Some(last) = shelf.live().last() {
        // Normally it is marked already, unless a crash came in between or the marker was lost.
        newest.reach(last.segment).map_err(failed)?;
    }
    let options = options.clone();
    let mut writer =
        Writer::new(Arc::clone(fs), directory, options, Arc::clone(&shelf), newest, next_segment, walk.next_sequence);
    if walk.damage.is_some() {
        // A new segment records where its predecessor ends. This makes the decision durable, so that it is not needed
        // again at the next opening.
        writer.begin_segment().map_err(failed)?;
    }
    Ok((shelf, writer, recovery))
}

/// Deletes unfinished segments, and released files above the limit. Returns the released files that stay.
fn clean_up(fs: &dyn FileSystem, directory: &Path, files: &[(u64, Role)], options: &LogOptions) -> Result<Vec<u64>> {
    let mut recycled = Vec::new();
    for &(segment, role) in files {
        let surplus = match role {
            Role::New => true,
            Role::Recycled => recycled.len() >= options.recycled_segments,
            Role::Segment | Role::Discarded | Role::SegmentMarker => false,
        };
        if surplus {
            let path = directory::path(directory, segment, role);
            fs.remove(&path).map_err(|error| Error::io("remove", &path, error))?;
        } else if role == Role::Recycled {
            recycled.push(segment);
        }
    }
    Ok(recycled)
}

/// Makes frames durable that are not proven to be synced. Rewrites them first: after a failed sync in the last process,
/// the operating system may consider them clean although the disk never received them, and a sync alone would do
/// nothing.
fn settle(fs: &dyn FileSystem, directory: &Path, end: Position, from: u64) -> Result<()> {
    if end == Position::ZERO {
        return Ok(());
    }
    let path = directory::path(directory, end.segment, Role::Segment);
    let file = fs.open(&path, Access::ReadWrite).map_err(|error| Error::io("open", &path, error))?;
    let mut buffer = vec![0; 1 << 20];
    let mut offset = from;
    while offset < end.offset {
        let length = (end.offset - offset).min(buffer.len() as u64) as usize;
        let read = read_full(&*file, &mut buffer[..length], offset).map_err(|error| Error::io("read", &path, error))?;
        write_all(&*file, &buffer[..read], offset).map_err(|error| Error::io("write", &path, error))?;
        if read < length {
            return Err(Error::io("read", &path, io::ErrorKind::UnexpectedEof.into()));
        }
        offset += read as u64;
    }
    file.sync_data().map_err(|error| Error::io("sync", &path, error))
}

fn discard(fs: &dyn FileSystem, directory: &Path, segment: u64) -> Result<PathBuf> {
    let path = directory::path(directory, segment, Role::Segment);
    let aside = directory::path(directory, segment, Role::Discarded);
    fs.rename(&path, &aside).map_err(|error| Error::io("set aside", &path, error))?;
    sync_directory(fs, directory)?;
    Ok(aside)
}

fn sync_directory(fs: &dyn FileSystem, directory: &Path) -> Result<()> {
    fs.sync_directory(directory).map_err(|error| Error::io("sync the directory", directory, error))
}
