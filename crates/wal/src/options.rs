//! Settings of a log, with their defaults and limits.

use std::time::Duration;

use crate::error::{Error, ErrorKind, Result};
use crate::format::{DATA_START, frame_bytes};

/// What opening does if durable data is corrupt or missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnCorruption {
    /// Fail with an error that contains the segment and the offset. The default.
    #[default]
    Refuse,
    /// Truncate a corrupt log at the first bad frame. The corrupt segment stays unchanged, and later ones are renamed
    /// to `*.discarded`. [`Log::recovery`](crate::Log::recovery) reports what was given up. Only use this after the
    /// operator has agreed to the loss.
    KeepBefore,
}

/// Settings of a [`Log`](crate::Log). All of them can be changed when the log is opened again.
///
/// ```
/// use millpond_wal::LogOptions;
/// let options = LogOptions { segment_bytes: 32 << 20, ..LogOptions::default() };
/// options.validate().unwrap();
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOptions {
    /// Maximum size of a segment in bytes, 8 KiB to 1 TiB. Default: 64 MiB.
    ///
    /// Smaller segments free disk space sooner, larger ones need fewer files.
    pub segment_bytes: u64,
    /// Age from which a segment takes no further frames, so that a quiet log can release old ones. Default: 10 minutes.
    pub segment_age: Duration,

    /// Maximum number of bytes that are preallocated with zeros for small appends. Default: 4 MiB.
    ///
    /// A sync of preallocated bytes is much cheaper than one that extends the file.
    pub preallocate_bytes: u64,
    /// Maximum payload of a frame in bytes. It must fit into a segment. Default: 16 MiB.
    pub max_payload_bytes: u32,
    /// Maximum number of bytes per sync. A single larger request is still written. Default: 8 MiB.
    pub group_bytes: u64,
    /// Maximum number of bytes in the queue of [`submit`](crate::Log::submit). Default: 64 MiB.
    pub queue_bytes: u64,
    /// Maximum time that `submit` waits for room in the queue, and `close` for the current write. Afterwards they fail
    /// with [`Busy`](ErrorKind::Busy). Default: 60 seconds.
    pub wait_limit: Duration,
    /// Number of released segments that are kept for reuse instead of being deleted. Default: 2.
    pub recycled_segments: usize,
    /// What opening does if the log is corrupt. Default: fail.
    pub on_corruption: OnCorruption,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            segment_age: Duration::from_secs(600),
            preallocate_bytes: 4 << 20,
            max_payload_bytes: 16 << 20,
            group_bytes: 8 << 20,
            queue_bytes: 64 << 20,
            wait_limit: Duration::from_secs(60),
            recycled_segments: 2,
            on_corruption: OnCorruption::Refuse,
        }
    }
}

impl LogOptions {
    /// Checks that the settings are within their limits and consistent.
    ///
    /// # Errors
    /// [`InvalidInput`](ErrorKind::InvalidInput), with the name of the setting, its value and its limit.
    pub fn validate(&self) -> Result<()> {
        let check = |fine: bool, message: String| match fine {
            true => Ok(()),
            false => Err(Error::new(ErrorKind::InvalidInput, message)),
        };
        check(
            (2 * DATA_START..=1 << 40).contains(&self.segment_bytes),
            format!("segment_bytes is {}, it must be 8 KiB to 1 TiB", self.segment_bytes),
        )?;
        check(
            (4096..=self.segment_bytes).contains(&self.preallocate_bytes),
            format!(
                "preallocate_bytes is {}, it must be 4096 to segment_bytes ({})",
                self.preallocate_bytes, self.segment_bytes
            ),
        )?;
        check(
            self.max_payload_bytes > 0 && frame_bytes(self.max_payload_bytes as usize) <= self.capacity(),
            format!(
                "max_payload_bytes is {}, it must be at least 1 and fit with its header into a segment ({} bytes)",
                self.max_payload_bytes,
                self.capacity()
            ),
        )?;
        check(self.group_bytes > 0, "group_bytes is 0, it must be at least 1".into())?;
        check(
            self.queue_bytes >= u64::from(self.max_payload_bytes),
            format!(
                "queue_bytes is {}, it must be at least max_payload_bytes ({})",
                self.queue_bytes, self.max_payload_bytes
            ),
        )
    }

    /// Returns the number of bytes for frames in a segment.
    pub(crate) fn capacity(&self) -> u64 {
        self.segment_bytes - DATA_START
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        LogOptions::default().validate().unwrap();
    }

    #[test]
    fn a_setting_out_of_bounds_is_refused_by_name() {
        type Change = fn(&mut LogOptions);
        let cases: [(&str, Change); 6] = [
            ("segment_bytes", |o| o.segment_bytes = 4096),
            ("preallocate_bytes", |o| o.preallocate_bytes = 0),
            ("preallocate_bytes", |o| o.preallocate_bytes = o.segment_bytes + 1),
            ("max_payload_bytes", |o| o.max_payload_bytes = 64 << 20),
            ("group_bytes", |o| o.group_bytes = 0),
            ("queue_bytes", |o| o.queue_bytes = 1),
        ];
        for (name, change) in cases {
            let mut options = LogOptions::default();
            change(&mut options);
            let error = options.validate().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidInput);
            assert!(error.to_string().starts_with(name), "{error}");
        }
    }
}
