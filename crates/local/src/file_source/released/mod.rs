//! Replays plans of versions 1 and 2 by the rules of the releases that made them: a file is known by size and mtime, a
//! line ends at `\n`, and only the name `.gz` means compression.

mod decode;
mod partition;
pub(super) mod plan;

pub(super) use decode::{DecodeRun, Framing, Run, malformed};
pub(super) use partition::FilePartition;
