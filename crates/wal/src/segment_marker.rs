//! The marker of the newest segment: a file named after the segment's number. It distinguishes a log whose
//! newest file is missing from one that ends earlier.
//!
//! The marker is renamed after a new segment durably has its name, and before a frame is written to it. So a marked
//! segment did exist, and no segment after the marked one contains a frame. A log without a marker can be opened, and
//! gets one.
//!
//! Its content is the end of the newest group that was synced, which no frame can prove. The content is never synced itself. It may be
//! old, torn or missing after a loss of power, and then proves less or nothing.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millpond_connector::incidents::{Incident, Incidents};

use crate::directory::{self, Role};
use crate::error::Error;
use crate::format::{SYNCED_END_BYTES, decode_synced_end, encode_synced_end};
use crate::fs::{Access, FileHandle, FileSystem, read_full, write_all};
use crate::position::Position;
use crate::writer::WriteFailure;

pub(crate) struct SegmentMarker {
    fs: Arc<dyn FileSystem>,
    directory: PathBuf,
    /// The segment marked on disk.
    marked: Option<u64>,
    /// Whether the marker's name is durable.
    synced: bool,
    /// Stays open while the marker is renamed.
    file: Option<Arc<dyn FileHandle>>,
    incidents: Incidents,
}

impl SegmentMarker {
    /// Returns the marker as found on disk. Opening a log syncs its directory.
    pub(crate) fn found(fs: Arc<dyn FileSystem>, directory: &Path, files: &[(u64, Role)]) -> Self {
        let (directory, incidents) = (directory.to_owned(), Incidents::here());
        Self { fs, directory, marked: marked(files), synced: true, file: None, incidents }
    }

    /// Durably moves the marker to a segment, unless it is already there or later.
    pub(crate) fn reach(&mut self, segment: u64) -> Result<(), WriteFailure> {
        if self.synced && self.marked >= Some(segment) {
            return Ok(());
        }
        if self.marked < Some(segment) {
            let path = directory::path(&self.directory, segment, Role::SegmentMarker);
            let moved = match self.marked {
                Some(before) => self.fs.rename(&directory::path(&self.directory, before, Role::SegmentMarker), &path),
                None => self.fs.create(&path).map(drop),
            };
            moved.map_err(|error| WriteFailure::Clean(Error::io("mark the newest segment by", &path, error)))?;
            (self.marked, self.synced) = (Some(segment), false);
        }
        self.fs
            .sync_directory(&self.directory)
            .map_err(|error| WriteFailure::InDoubt(Error::in_doubt("sync the directory", &self.directory, error)))?;
        self.synced = true;
        Ok(())
    }

    /// Records that the marked segment is synced up to `end`. A failure is only counted, because the frames are durable.
    pub(crate) fn note_synced(&mut self, end: Position) {
        if let Err(error) = self.write(end) {
            let detail = format!("cannot note the end of the log in {}: {error}", self.directory.display());
            self.incidents.note(Incident::UnnotedLogEnd, 1, detail);
        }
    }

    fn write(&mut self, end: Position) -> io::Result<()> {
        let open =
            || self.fs.open(&directory::path(&self.directory, end.segment, Role::SegmentMarker), Access::ReadWrite);
        let file = self.file.take().map_or_else(open, Ok)?;
        write_all(&**self.file.insert(file), &encode_synced_end(end), 0)
    }
}

/// Returns up to where the marker of a segment says that the log was synced, if it can be read.
pub(crate) fn synced_end(fs: &dyn FileSystem, directory: &Path, marked: u64) -> Option<Position> {
    let file = fs.open(&directory::path(directory, marked, Role::SegmentMarker), Access::Read).ok()?;
    let mut bytes = [0; SYNCED_END_BYTES];
    read_full(&*file, &mut bytes, 0).ok()?;
    decode_synced_end(&bytes)
}

/// Returns the segment marked by one of these files.
pub(crate) fn marked(files: &[(u64, Role)]) -> Option<u64> {
    files.iter().filter(|(_, role)| *role == Role::SegmentMarker).map(|(segment, _)| *segment).max()
}
