//! The public interface of the log.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

use crate::commit::Committer;
use crate::error::{BoxError, Error, ErrorKind, Result};
use crate::format::frame_bytes;
use crate::fs::FileSystem;
use crate::options::LogOptions;
use crate::position::{Frame, Position, SegmentInfo};
use crate::recovery::{self, Recovery};
use crate::segments::{ReleaseFailure, Segments};
use crate::writer::PendingFrame;

/// A durable log of byte frames. Threads can share it by reference.
///
/// ```
/// use std::sync::Arc;
/// use millpond_wal::{Log, LogOptions, fs::DiskFileSystem};
///
/// # let directory = tempfile::tempdir()?;
/// # let path = directory.path().join("log");
/// let open = |visit: &mut dyn FnMut(millpond_wal::Frame<'_>)| {
///     Log::open(Arc::new(DiskFileSystem), &path, LogOptions::default(), &mut |frame| Ok(visit(frame)))
/// };
/// let log = open(&mut |_| {})?;
/// let position = log.append(1, b"durable when this returns")?;
/// assert_eq!(log.read(position)?, (1, b"durable when this returns".to_vec()));
/// drop(log);
///
/// let mut found = Vec::new();
/// open(&mut |frame| found.push((frame.position, frame.payload.to_vec())))?;
/// assert_eq!(found, [(position, b"durable when this returns".to_vec())]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Log {
    directory: PathBuf,
    options: LogOptions,
    shelf: Arc<Segments>,
    committer: Arc<Committer>,
    server: Mutex<Option<JoinHandle<()>>>,
    recovery: Recovery,
}

impl Log {
    /// Opens the log in `directory`, creating the directory if it is missing.
    ///
    /// Reads the log once, from its oldest segment to its valid end, and passes every frame to `visit`. Memory usage is
    /// limited to 1 MiB or the largest frame. All visited frames are durable when `open` returns. Existing segments are
    /// never appended to: the first append creates a new one.
    ///
    /// The caller must ensure that the log is not open elsewhere, see [`DirectoryLock`](crate::DirectoryLock).
    ///
    /// # Errors
    /// - [`InvalidInput`](ErrorKind::InvalidInput): the options are inconsistent.
    /// - [`Corrupt`](ErrorKind::Corrupt): durable data is corrupt or missing. The message contains segment and offset.
    /// - [`NewerFormat`](ErrorKind::NewerFormat): a newer version of this program wrote the log.
    /// - [`Visitor`](ErrorKind::Visitor): `visit` failed.
    /// - [`Io`](ErrorKind::Io): an operation of the operating system failed.
    pub fn open(
        fs: Arc<dyn FileSystem>,
        directory: &Path,
        options: LogOptions,
        visit: &mut dyn FnMut(Frame<'_>) -> Result<(), BoxError>,
    ) -> Result<Self> {
        options.validate()?;
        let (shelf, writer, recovery) = recovery::recover(&fs, directory, &options, visit)?;
        Ok(Self {
            directory: directory.to_owned(),
            shelf,
            committer: Arc::new(Committer::new(writer, options.clone())),
            options,
            server: Mutex::new(None),
            recovery,
        })
    }

    /// Returns what recovery found when the log was opened.
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    /// Appends a frame, and blocks until it is durable. Concurrent calls share syncs.
    ///
    /// # Errors
    /// - [`InvalidInput`](ErrorKind::InvalidInput): the payload is larger than `max_payload_bytes`.
    /// - [`StorageFull`](ErrorKind::StorageFull), [`Io`](ErrorKind::Io): the frame was not written. The log stays
    ///   usable.
    /// - [`Poisoned`](ErrorKind::Poisoned): this write or sync, or an earlier one, failed. If it was this one, the
    ///   frame may or may not be on disk.
    /// - [`Closed`](ErrorKind::Closed): the frame was not written.
    pub fn append(&self, kind: u8, payload: &[u8]) -> Result<Position> {
        self.check(payload.len())?;
        self.committer.append(&[PendingFrame::new(kind, payload)])
    }

    /// Appends consecutive frames in this order, with a single sync. After a crash before this returns, the log may
    /// contain the first few of them.
    ///
    /// # Errors
    /// Like [`append`](Self::append), and [`InvalidInput`](ErrorKind::InvalidInput) if the frames do not fit into one
    /// segment. An error applies to all frames.
    pub fn append_all(&self, frames: &[(u8, &[u8])]) -> Result<Vec<Position>> {
        let mut bytes = 0;
        for (_, payload) in frames {
            self.check(payload.len())?;
            bytes += frame_bytes(payload.len());
        }
        let capacity = self.options.capacity();
        if bytes > capacity {
            let message = format!(
                "frames of {bytes} bytes cannot be appended together, a segment takes {capacity} (segment_bytes)"
            );
            return Err(Error::new(ErrorKind::InvalidInput, message));
        }
        if frames.is_empty() {
            return Ok(Vec::new());
        }
        let pending: Vec<_> = frames.iter().map(|(kind, payload)| PendingFrame::new(*kind, payload)).collect();
        let mut next = self.committer.append(&pending)?;
        Ok(frames
            .iter()
            .map(|(_, payload)| {
                let position = next;
                next.offset += frame_bytes(payload.len());
                position
            })
            .collect())
    }

    /// Queues a frame and returns. `done` is called once, with the frame's position when it is durable, or with an
    /// error.
    ///
    /// Callbacks run in the order of submission, on a thread of the log or of another append, so they must be fast. A
    /// callback that waits for this log (`append`, or `submit` with a full queue) gets an error. A panic in a callback
    /// makes the log unusable.
    ///
    /// If the queue is full, `submit` waits for room for up to `wait_limit`. If no thread can be started for the log,
    /// the frame is written and `done` is called before `submit` returns.
    ///
    /// ```
    /// use std::sync::mpsc;
    /// # use std::sync::Arc;
    /// # use millpond_wal::{Log, LogOptions, fs::DiskFileSystem};
    ///
    /// # let directory = tempfile::tempdir()?;
    /// # let path = directory.path().join("log");
    /// # let log = Log::open(Arc::new(DiskFileSystem), &path, LogOptions::default(), &mut |_| Ok(()))?;
    /// let (sender, positions) = mpsc::channel();
    /// for payload in [b"first".to_vec(), b"second".to_vec()] {
    ///     let sender = sender.clone();
    ///     log.submit(1, payload, Box::new(move |position| drop(sender.send(position))))?;
    /// }
    /// let (first, second) = (positions.recv()??, positions.recv()??);
    /// log.close()?;
    /// assert!(first < second && second < log.end());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// Like [`append`](Self::append), and [`Busy`](ErrorKind::Busy) if the queue stays full. After an error, `done` is
    /// never called.
    pub fn submit(&self, kind: u8, payload: Vec<u8>, done: Box<dyn FnOnce(Result<Position>) + Send>) -> Result<()> {
        self.check(payload.len())?;
        if self.has_server() {
            return self.committer.submit(kind, payload, done);
        }
        done(self.append(kind, &payload));
        Ok(())
    }

    /// Reads a durable frame, and returns its kind and payload. Also works if the log is poisoned or closed.
    ///
    /// # Errors
    /// - [`InvalidInput`](ErrorKind::InvalidInput): the position is outside of the log.
    /// - [`Released`](ErrorKind::Released): the segment was released.
    /// - [`Corrupt`](ErrorKind::Corrupt): there is no valid frame at this position.
    /// - [`Io`](ErrorKind::Io): the file cannot be read.
    pub fn read(&self, position: Position) -> Result<(u8, Vec<u8>)> {
        self.shelf.read(position)
    }

    /// Deletes or recycles every segment that only contains frames before `before`, and returns their number. The
    /// newest segment is always kept.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use millpond_wal::{Log, LogOptions, fs::DiskFileSystem};
    ///
    /// # let directory = tempfile::tempdir()?;
    /// # let path = directory.path().join("log");
    /// let options = LogOptions {
    ///     segment_bytes: 16 << 10,
    ///     preallocate_bytes: 4 << 10,
    ///     max_payload_bytes: 8 << 10,
    ///     ..LogOptions::default()
    /// };
    /// let log = Log::open(Arc::new(DiskFileSystem), &path, options, &mut |_| Ok(()))?;
    /// log.append_all(&[(1, &[1; 4000]), (1, &[2; 4000])])?;
    /// // A checkpoint covers all frames up to here.
    /// let covered = log.end();
    /// log.append(1, &[3; 8000])?;
    /// assert_eq!(log.release(covered)?, 1);
    /// println!("{} segments left in {}", log.segments().len(), log.directory().display());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`Io`](ErrorKind::Io) if a file cannot be deleted. The segments before it are gone, and the log stays usable. If
    /// the directory cannot be synced, the log is poisoned.
    pub fn release(&self, before: Position) -> Result<usize> {
        let (released, result) = self.shelf.release(before);
        match result {
            Ok(()) => Ok(released),
            Err(ReleaseFailure::Refused(error)) => Err(error),
            Err(ReleaseFailure::InDoubt(error)) => {
                self.committer.poison(error.clone());
                Err(error)
            }
        }
    }

    /// Makes the next frame begin a new segment, so that all earlier ones can be released. On a full disk, the old segment goes on.
    pub fn end_segment(&self) {
        self.committer.end_segment();
    }

    /// Returns the position after the last durable frame. Every later frame has this position or a larger one.
    pub fn end(&self) -> Position {
        self.shelf.end()
    }

    /// Returns the segments, oldest first.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        self.shelf.live()
    }

    /// Returns the log's directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Closes the log. The current write is completed. Queued and later appends fail with
    /// [`Closed`](ErrorKind::Closed). Dropping the log closes it too. Closing it twice is allowed.
    ///
    /// # Errors
    /// [`Busy`](ErrorKind::Busy) if the disk has not completed a write within `wait_limit`.
    pub fn close(&self) -> Result<()> {
        self.committer.close()?;
        let server = self.server.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(server) = server.filter(|server| server.thread().id() != thread::current().id()) {
            // The thread has nothing left to do, and its waiters were notified of any panic.
            let _ = server.join();
        }
        Ok(())
    }

    fn check(&self, payload_bytes: usize) -> Result<()> {
        let limit = self.options.max_payload_bytes;
        match payload_bytes <= limit as usize {
            true => Ok(()),
            false => Err(Error::new(
                ErrorKind::InvalidInput,
                format!("a payload of {payload_bytes} bytes is larger than max_payload_bytes ({limit})"),
            )),
        }
    }

    /// Returns whether the background thread is running. The first call starts it. If it cannot be started, submitted
    /// frames are written by the calling threads, which is slower.
    fn has_server(&self) -> bool {
        let mut server = self.server.lock().unwrap_or_else(PoisonError::into_inner);
        if server.is_none() {
            let committer = Arc::clone(&self.committer);
            *server = thread::Builder::new().name("millpond-log".into()).spawn(move || committer.serve()).ok();
        }
        server.is_some()
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        // An error means that the disk hangs, and cannot be returned here.
        let _ = self.close();
    }
}
