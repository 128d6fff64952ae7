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
    Bzip2,
    Xz,
    Zip,
    Lz4,
}

const SIGNATURES: [(Compression, &[u8]); 6] = [
    (Compression::Gzip, b"\x1f\x8b"),
    (Compression::Zstd, b"\x28\xb5\x2f\xfd"),
    // A skippable frame, with which `pzstd` begins.
    (Compression::Zstd, b"\x50\x2a\x4d\x18"),
    (Compression::Xz, b"\xfd7zXZ\0"),
    (Compression::Zip, b"PK\x03\x04"),
    (Compression::Lz4, b"\x04\x22\x4d\x18"),
];

impl Compression {
    /// Judges a file by up to 16 of its first bytes. Binary records can begin with anything, so their file's name decides.
    pub(crate) fn of(path: &Path, first_bytes: &[u8], format: &Format) -> Option<Compression> {
        let named = match path.extension().unwrap_or_default().to_ascii_lowercase().as_encoded_bytes() {
            b"gz" => Some(Compression::Gzip),
            b"zst" => Some(Compression::Zstd),
            _ => None,
        };
        if matches!(format.framing, Framing::FixedLength(_)) || format.encoding == Encoding::BINARY {
            return named;
        }
        if first_bytes.starts_with(b"BZh") && matches!(first_bytes.get(4..10), Some(b"1AY&SY" | b"\x17rE8P\x90")) {
            return Some(Compression::Bzip2);
        }
        let signed = SIGNATURES.iter().find(|(compression, signature)| {
            first_bytes.starts_with(signature) || (named == Some(*compression) && signature.starts_with(first_bytes))
        });
        // A browser may decompress a file and keep its name. What is no text either is damaged.
        signed.map(|(compression, _)| *compression).or(named.filter(|_| first_bytes.iter().any(|byte| *byte < b'\t')))
    }

    /// Returns a reader of the text in a file.
    pub(crate) fn reader(self, file: Box<dyn Read + Send>) -> Box<dyn Read + Send> {
        let (kind, message) = match self {
            #[cfg(feature = "gzip")]
            Compression::Gzip => return Box::new(gzip::Members::new(file)),
            #[cfg(not(feature = "gzip"))]
            Compression::Gzip => (ErrorKind::Unsupported, "it is compressed: build Millpond with the feature `gzip`"),
            #[cfg(feature = "zstd")]
            Compression::Zstd => return Box::new(zstd::Frames::new(file)),
            #[cfg(not(feature = "zstd"))]
            Compression::Zstd => (ErrorKind::Unsupported, "it is compressed: build Millpond with the feature `zstd`"),
            Compression::Bzip2 => (ErrorKind::InvalidData, "it is compressed with bzip2. Use gzip or zstd"),
            Compression::Xz => (ErrorKind::InvalidData, "it is compressed with xz. Use gzip or zstd"),
            Compression::Lz4 => (ErrorKind::InvalidData, "it is compressed with lz4. Use gzip or zstd"),
            Compression::Zip => {
                (ErrorKind::InvalidData, "it is a zip archive or a workbook. Unpack it, or save it as CSV")
            }
        };
        drop(file);
        Box::new(Failing(kind, message))
    }

    /// Whether an error of a reader means that the file is incomplete or cannot be decompressed.
    pub(crate) fn is_damage(error: &io::Error) -> bool {
        matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof)
    }
}

struct Failing(ErrorKind, &'static str);

impl Read for Failing {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(io::Error::new(self.0, self.1))
    }
}
