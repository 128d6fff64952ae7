//! The target of an order that moves a source.

use crate::error::{Error, Result};
use crate::time::BatchTime;

/// Where a partition continues after `millpond seek`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SeekTo {
    /// The offset of the next record.
    Offset(u64),
    /// The first record that is not older than this, in ms since the Unix epoch.
    TimeMs(u64),
}

impl SeekTo {
    /// Returns the offset or the time as a signed number.
    pub fn number(self) -> Result<i64> {
        let (SeekTo::Offset(number) | SeekTo::TimeMs(number)) = self;
        number.try_into().map_err(|_| Error::configuration(format!("{self} is beyond 2^63")))
    }
}

impl std::fmt::Display for SeekTo {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            SeekTo::Offset(offset) => write!(f, "offset {offset}"),
            SeekTo::TimeMs(ms) => write!(f, "time {}", BatchTime::from_ms(*ms)),
        }
    }
}
