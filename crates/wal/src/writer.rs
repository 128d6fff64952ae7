//! Writes groups of frames to the newest segment: allocates space, writes, syncs, and starts a new segment when one is
//! full. Used by one thread at a time.
//!
//! A failure before the first byte of a frame is clean: the frames will never become visible, and the next group may
//! succeed. After a later failure, or any failed sync, the content on disk is unknown, and the log is poisoned.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use crate::directory::{self, Role};
use crate::error::{Error, ErrorKind};
use crate::format::{ALIGNMENT, DATA_START, FrameHeader, SegmentHeader, frame_bytes};
use crate::fs::{Access, FileHandle, FileSystem, write_all};
use crate::options::LogOptions;
use crate::position::{Position, SegmentInfo};
use crate::segment_marker::SegmentMarker;
use crate::segments::Segments;

/// The first preallocation step. Later steps double up to the limit, so that a restart wastes little.
const FIRST_STEP_BYTES: u64 = 256 << 10;
/// Group size from which space is only allocated instead of filled with zeros, because writing that many zeros would
/// cost more than it saves.
const LARGE_GROUP_BYTES: u64 = 192 << 10;
/// Payload size from which a payload is written directly. Smaller ones are first copied into a common buffer.
const DIRECT_BYTES: usize = 32 << 10;
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// A frame without a position yet.
#[derive(Clone, Copy)]
pub(crate) struct PendingFrame<'a> {
    pub(crate) kind: u8,
    pub(crate) payload_checksum: u32,
    pub(crate) payload: &'a [u8],
}

impl<'a> PendingFrame<'a> {
    pub(crate) fn new(kind: u8, payload: &'a [u8]) -> Self {
        Self { kind, payload_checksum: crc32fast::hash(payload), payload }
    }
}

/// Why a group was not written.
pub(crate) enum WriteFailure {
    /// No byte of a frame was written.
    Clean(Error),
    /// The content on disk is unknown.
    InDoubt(Error),
}

pub(crate) struct Writer {
    fs: Arc<dyn FileSystem>,
    directory: PathBuf,
    options: LogOptions,
    shelf: Arc<Segments>,
    /// The segment that this process writes to; `None` before its first group, because existing segments are never
    /// appended to.
    current: Option<Current>,
    newest: SegmentMarker,
    next_segment: u64,
    next_sequence: u64,
    buffer: Vec<u8>,
}

struct Current {
    path: PathBuf,
    file: Arc<dyn FileHandle>,
    segment: u64,
    /// Offset after the last synced frame.
    end: u64,
    /// Offset up to which the file's disk space is allocated.
    allocated: u64,
    /// From then on, it takes no further frames. `None` if that is too far away for an `Instant`.
    ends: Option<Instant>,
}

impl Writer {
    pub(crate) fn new(
        fs: Arc<dyn FileSystem>,
        directory: &Path,
        options: LogOptions,
        shelf: Arc<Segments>,
        newest: SegmentMarker,
        next_segment: u64,
        next_sequence: u64,
    ) -> Self {
        Self {
            fs,
            directory: directory.to_owned(),
            options,
            shelf,
            current: None,
            newest,
            next_segment,
            next_sequence,
            buffer: Vec::new(),
        }
    }

    /// Returns the remaining space for frames in the newest segment, in bytes.
    pub(crate) fn room(&self) -> u64 {
        let current = self.current.as_ref();
        current.map_or(0, |current| self.options.segment_bytes.saturating_sub(current.end))
    }

    /// Writes and syncs frames, which must fit into one segment. Returns the position of the first; the others follow
    /// it.
    pub(crate) fn write_group(&mut self, frames: &[PendingFrame<'_>]) -> Result<Position, WriteFailure> {
        let bytes = frames.iter().map(|frame| frame_bytes(frame.payload.len())).sum();
        if self.room() < bytes {
            self.begin_segment()?;
        } else if self.current.as_ref().and_then(|current| current.ends).is_some_and(|ends| ends <= Instant::now())
            // On a full disk, the old segment goes on.
            && let Err(failure @ WriteFailure::InDoubt(_)) = self.end_old_segment()
        {
            return Err(failure);
        }
        let current = self.current.as_mut().expect("a segment with room");
        // Retries a marker update that failed when the segment was created.
        self.newest.reach(current.segment)?;
        current.reserve(bytes, &self.options)?;

        current.write(frames, self.next_sequence, &mut self.buffer)?;
        millpond_connector::failpoints::reach(crate::failpoints::APPENDED);
        current.sync()?;
        millpond_connector::failpoints::reach(crate::failpoints::SYNCED);

        let position = Position { segment: current.segment, offset: current.end };
        current.end += bytes;
        self.newest.note_synced(position + bytes);
        self.next_sequence += frames.len() as u64;
        self.shelf.grow(current.end, current.allocated);
        Ok(position)
    }

    /// Makes the next group begin a new segment.
    pub(crate) fn end_segment(&mut self) {
        self.current.iter_mut().for_each(|current| current.ends = Some(Instant::now()));
    }

    /// A log that is this quiet needs no spare files, and they would keep the records of released segments for ever.
    fn end_old_segment(&mut self) -> Result<(), WriteFailure> {
        while let Some(released) = self.shelf.take_recycled() {
            // The next opening finds a file that is left.
            let _ = self.fs.remove(&directory::path(&self.directory, released, Role::Recycled));
        }
        self.begin_segment()
    }

    /// Creates the next segment. It has a temporary name until its header is durable, so that no crash leaves a segment
    /// without one.
    pub(crate) fn begin_segment(&mut self) -> Result<(), WriteFailure> {
        let tail = self.shelf.end();
        let header = SegmentHeader {
            segment: self.next_segment,
            predecessor: tail.segment,
            predecessor_end: tail.offset,
            first_sequence: self.next_sequence,
        };
        let (aside, file) = self.blank_file()?;
        let ready = self.prepare(&aside, &*file, &header);
        let allocated = match ready {
            Ok(allocated) => allocated,
            Err(failure) => {
                // It contains no data. If it cannot be deleted, the next opening does it.
                let _ = self.fs.remove(&aside);
                return Err(failure);
            }
        };
        let path = directory::path(&self.directory, header.segment, Role::Segment);
        self.fs
            .rename(&aside, &path)
            .map_err(|error| WriteFailure::Clean(Error::io("rename a new segment to", &path, error)))?;
        self.fs
            .sync_directory(&self.directory)
            .map_err(|error| WriteFailure::InDoubt(Error::in_doubt("sync the directory", &self.directory, error)))?;
        millpond_connector::failpoints::reach(crate::failpoints::SEGMENT_CREATED);

        self.shelf.add(SegmentInfo {
            segment: header.segment,
            first_sequence: header.first_sequence,
            end_offset: DATA_START,
            file_bytes: allocated,
        });
        let ends = Instant::now().checked_add(self.options.segment_age);
        self.current = Some(Current { path, file, segment: header.segment, end: DATA_START, allocated, ends });
        self.next_segment += 1;
        self.newest.reach(header.segment)
    }

    /// Returns a file for a new segment: a released one if possible, because its disk space is already allocated.
    fn blank_file(&self) -> Result<(PathBuf, Arc<dyn FileHandle>), WriteFailure> {
        if let Some(released) = self.shelf.take_recycled() {
            let path = directory::path(&self.directory, released, Role::Recycled);
            if let Ok(file) = self.fs.open(&path, Access::ReadWrite) {
                return Ok((path, file));
            }
        }
        let path = directory::path(&self.directory, self.next_segment, Role::New);
        match self.fs.create(&path) {
            Ok(file) => Ok((path, file)),
            Err(error) => Err(WriteFailure::Clean(Error::io("create", &path, error))),
        }
    }

    /// Writes and syncs the page with the header. Returns the length of the file.
    fn prepare(&self, path: &Path, file: &dyn FileHandle, header: &SegmentHeader) -> Result<u64, WriteFailure> {
        let mut page = [0; DATA_START as usize];
        let bytes = header.encode();
        page[..bytes.len()].copy_from_slice(&bytes);
        let clean = |error| WriteFailure::Clean(Error::io("write the header of", path, error));
        write_all(file, &page, 0).map_err(clean)?;
        let length = file.length().map_err(clean)?;
        file.sync_data().map_err(|error| WriteFailure::InDoubt(Error::in_doubt("sync", path, error)))?;
        Ok(length)
    }
}

impl Current {
    /// Allocates disk space for `bytes` more bytes, so that a full disk is detected before a frame is written.
    fn reserve(&mut self, bytes: u64, options: &LogOptions) -> Result<(), WriteFailure> {
        let needed = self.end + bytes;
        if needed <= self.allocated {
            return Ok(());
        }
        let step = self.allocated.max(FIRST_STEP_BYTES).min(options.preallocate_bytes);
        let target = (needed + step).next_multiple_of(DATA_START).min(options.segment_bytes.max(needed));
        let result = match bytes < LARGE_GROUP_BYTES {
            true => self.write_zeros(target),
            false => self.allocate(target).or_else(|_| self.allocate(needed.max(self.allocated))),
        };
        match result {
            // If the disk is only too full for the preallocation, the group still fits.
            Err(error) if self.allocated < needed => {
                let action = format!("append {bytes} bytes at offset {} of", self.end);
                Err(WriteFailure::Clean(Error::io(&action, &self.path, error)))
            }
            _ => Ok(()),
        }
    }

    fn allocate(&mut self, target: u64) -> io::Result<()> {
        if target == self.allocated {
            return Ok(());
        }
        match self.file.allocate(self.allocated, target - self.allocated) {
            Ok(()) => {
                self.allocated = target;
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::Unsupported => self.write_zeros(target),
            Err(error) => Err(error),
        }
    }

    fn write_zeros(&mut self, target: u64) -> io::Result<()> {
        while self.allocated < target {
            let length = (target - self.allocated).min(ZEROS.len() as u64);
            write_all(&*self.file, &ZEROS[..length as usize], self.allocated)?;
            self.allocated += length;
        }
        Ok(())
    }

    fn write(
        &self,
        frames: &[PendingFrame<'_>],
        first_sequence: u64,
        buffer: &mut Vec<u8>,
    ) -> Result<(), WriteFailure> {
        let write = |bytes: &[u8], offset| {
            write_all(&*self.file, bytes, offset).map_err(|error| {
                let action = format!("write {} bytes at offset {offset} of", bytes.len());
                WriteFailure::InDoubt(Error::in_doubt(&action, &self.path, error))
            })
        };
        let (mut start, mut sequence) = (self.end, first_sequence);
        buffer.clear();
        for frame in frames {
            let header = FrameHeader {
                payload_bytes: frame.payload.len() as u32,
                payload_checksum: frame.payload_checksum,
                kind: frame.kind,
                sequence,
                synced: self.end,
            };
            buffer.extend_from_slice(&header.encode(self.segment, start + buffer.len() as u64));
            if frame.payload.len() >= DIRECT_BYTES {
                write(buffer, start)?;
                start += buffer.len() as u64;
                buffer.clear();
                write(frame.payload, start)?;
                start += frame.payload.len() as u64;
            } else {
                buffer.extend_from_slice(frame.payload);
            }
            let padding = (start + buffer.len() as u64).next_multiple_of(ALIGNMENT) - start;
            buffer.resize(padding as usize, 0);
            sequence += 1;
        }
        match buffer.is_empty() {
            true => Ok(()),
            false => write(buffer, start),
        }
    }

    fn sync(&self) -> Result<(), WriteFailure> {
        // Negative control: reports a sync that did not happen.
        if millpond_connector::controls::broken("break-log-skip-sync") {
            return Ok(());
        }
        let synced = self.file.sync_data();
        synced.map_err(|error| WriteFailure::InDoubt(Error::in_doubt("sync", &self.path, error)))
    }
}

impl WriteFailure {
    pub(crate) fn poison(error: &Error) -> Error {
        let message = "the log takes no more appends until the process restarts, because nobody knows what its last write left on disk";
        Error::new(ErrorKind::Poisoned, message).with_source(error.clone())
    }
}
