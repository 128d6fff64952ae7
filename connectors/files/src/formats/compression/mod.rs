//! Recognizes compressed files, and reads their text.

#[cfg(feature = "gzip")]
mod gzip;
#[cfg(feature = "zstd")]
mod zstd;

use std::io::{self, ErrorKind, Read};
use std::path::Path;

use super::{Encoding, Format, Framing};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Compression {
    Gzip,
    Zstd,
}

impl Compression {
    /// Judges a file by its first four bytes. Binary records can begin with anything, so their file's name decides.
    pub(crate) fn of(path: &Path, first_bytes: &[u8], format: &Format) -> Option<Compression> {
        if matches!(format.framing, Framing::FixedLength(_)) || format.encoding == Encoding::BINARY {
            return match path.extension()?.to_ascii_lowercase().as_encoded_bytes() {
                b"gz" => Some(Compression::Gzip),
                b"zst" => Some(Compression::Zstd),
                _ => None,
            };
        }
        match first_bytes {
            [0x1f, 0x8b, ..] => Some(Compression::Gzip),
            // `pzstd` begins with a skippable frame.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50, 0x2a, 0x4d, 0x18, ..] => Some(Compression::Zstd),
            _ => None,
        }
    }

    /// Returns a reader of the text in a file.
    pub(crate) fn reader(self, file: Box<dyn Read + Send>) -> Box<dyn Read + Send> {
        match self {
            #[cfg(feature = "gzip")]
            Compression::Gzip => Box::new(gzip::Members::new(file)),
            #[cfg(not(feature = "gzip"))]
            Compression::Gzip => Unsupported::instead_of(file, "gzip"),
            #[cfg(feature = "zstd")]
            Compression::Zstd => Box::new(zstd::Frames::new(file)),
            #[cfg(not(feature = "zstd"))]
            Compression::Zstd => Unsupported::instead_of(file, "zstd"),
        }
    }

    /// Whether an error of a reader means that the file is incomplete or cannot be decompressed.
    pub(crate) fn is_damage(error: &io::Error) -> bool {
        matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof)
    }
}

/// Fails with the name of the feature that is missing.
#[cfg(not(all(feature = "gzip", feature = "zstd")))]
struct Unsupported(&'static str);

#[cfg(not(all(feature = "gzip", feature = "zstd")))]
impl Unsupported {
    fn instead_of(_: Box<dyn Read + Send>, feature: &'static str) -> Box<dyn Read + Send> {
        Box::new(Unsupported(feature))
    }
}

#[cfg(not(all(feature = "gzip", feature = "zstd")))]
impl Read for Unsupported {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        let what = format!("it is compressed: build Millpond with the feature `{}`", self.0);
        Err(io::Error::new(ErrorKind::Unsupported, what))
    }
}
