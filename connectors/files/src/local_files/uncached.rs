//! Removes the pages of a file from the page cache while it is read or written from front to back.

use std::fs::File;
use std::io::Seek;
use std::num::NonZeroU64;

/// Number of bytes between two requests to the kernel.
const STEP_BYTES: usize = 4 << 20;

/// The bytes that have passed since the last request.
#[derive(Default)]
pub(super) struct Uncached {
    bytes: usize,
}

impl Uncached {
    /// Notes that bytes were read or written.
    pub(super) fn passed(&mut self, mut file: &File, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= STEP_BYTES {
            self.bytes = 0;
            // The pages that were read ahead stay. The kernel starts to write changed ones, and a later request removes them.
            remove_pages(file, file.stream_position().ok().and_then(NonZeroU64::new));
        }
    }

    /// Removes the remaining pages. A file that was written must be synced first.
    pub(super) fn finish(self, file: &File) {
        remove_pages(file, None);
    }
}

/// Removes the pages before an offset, or all of them. If the file system refuses, they only take memory for longer.
#[cfg(target_os = "linux")]
fn remove_pages(file: &File, end: Option<NonZeroU64>) {
    let _ = rustix::fs::fadvise(file, 0, end, rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
fn remove_pages(_file: &File, _end: Option<NonZeroU64>) {}
