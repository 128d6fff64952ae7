//! Reads all frames of a zstd file, and verifies their checksums.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};

use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

/// Maximum text that a reader keeps for back references. Levels up to 19 need at most 8 MiB.
const WINDOW_LIMIT_BYTES: u64 = 32 << 20;

pub(super) struct Frames<R> {
    file: Input<R>,
    decoder: FrameDecoder,
}

/// Keeps the error of a file, which the decoder would report as damage.
struct Input<R> {
    bytes: BufReader<R>,
    error: Option<io::Error>,
}

impl<R: Read> Read for Input<R> {
    /// The decoder asks only for bytes that must exist.
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.bytes.read_exact(out).map(|()| out.len()).map_err(|error| self.error.insert(error).kind().into())
    }
}

impl<R: Read> Frames<R> {
    pub(super) fn new(file: R) -> Self {
        let mut decoder = FrameDecoder::new();
        decoder.set_max_window_size(WINDOW_LIMIT_BYTES);
        Frames { file: Input { bytes: BufReader::new(file), error: None }, decoder }
    }
}

impl<R: Read> Read for Frames<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Frames { file, decoder } = self;
        let invalid = |why: &str| io::Error::new(ErrorKind::InvalidData, why);
        while decoder.can_collect() == 0 {
            let step = if !decoder.is_finished() {
                decoder.decode_blocks(&mut *file, BlockDecodingStrategy::UptoBlocks(1)).map(drop)
            } else if decoder.get_checksum_from_data().is_some_and(|sum| Some(sum) != decoder.get_calculated_checksum())
            {
                return Err(invalid("the checksum of a zstd frame is wrong"));
            } else if file.bytes.fill_buf()?.is_empty() {
                return Ok(0);
            } else {
                decoder.reset(&mut *file)
            };
            match step {
                Ok(()) => {}
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                    io::copy(&mut file.take(length.into()), &mut io::sink())?;
                }
                Err(FrameDecoderError::WindowSizeTooBig { .. }) => {
                    return Err(invalid("its zstd window exceeds 32 MiB. Compress it without --long and --ultra"));
                }
                Err(error) => return Err(file.error.take().unwrap_or_else(|| invalid(&error.to_string()))),
            }
        }
        decoder.read(out)
    }
}
