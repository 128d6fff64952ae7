//! The bytes of an agent's connection: waiting for them, and their compression.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use flate2::write::ZlibEncoder;
use flate2::{Compression, Decompress, FlushDecompress, Status};

use crate::policy::Handle;

/// First byte of a zlib stream. Without compression, a connection begins with the number of its first call, which is small.
const ZLIB: u8 = 0x78;

/// A connection, encrypted or not. Reading has a time limit.
pub(super) trait Connection: Read + Write + Send {}

impl<C: Read + Write + Send> Connection for C {}

/// Reads until the source stops, or the agent is silent for too long.
pub(super) struct Waiting<'h> {
    pub(super) connection: Box<dyn Connection>,
    pub(super) idle_limit: Duration,
    pub(super) handle: &'h Handle,
}

impl Read for Waiting<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        while !self.handle.is_stopped() {
            match self.connection.read(buffer) {
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted) => {
                }
                outcome => return outcome,
            }
            if began.elapsed() > self.idle_limit {
                return Err(io::Error::other(format!("disconnected after the idle_limit of {:?}", self.idle_limit)));
            }
        }
        Ok(0)
    }
}

/// A connection that is compressed in both directions if the agent has `compression-type = deflate`.
pub(super) struct Transport<'h> {
    input: BufReader<Waiting<'h>>,
    zlib: Option<(Decompress, ZlibEncoder<Vec<u8>>)>,
}

impl<'h> Transport<'h> {
    /// Waits for the first byte.
    pub(super) fn open(connection: Waiting<'h>) -> io::Result<Self> {
        let mut input = BufReader::new(connection);
        let is_compressed = input.fill_buf()?.first() == Some(&ZLIB);
        let zlib = is_compressed.then(|| (Decompress::new(true), ZlibEncoder::new(Vec::new(), Compression::fast())));
        Ok(Transport { input, zlib })
    }

    pub(super) fn send(&mut self, mut bytes: Vec<u8>) -> io::Result<()> {
        if let Some((_, encoder)) = &mut self.zlib {
            encoder.write_all(&bytes)?;
            encoder.flush()?;
            bytes = std::mem::take(encoder.get_mut());
        }
        let connection = &mut self.input.get_mut().connection;
        connection.write_all(&bytes)?;
        connection.flush()
    }
}

impl Read for Transport<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some((decoder, _)) = &mut self.zlib else { return self.input.read(buffer) };
        // The decoder may hold the rest of a call, so it is emptied before waiting for more input.
        loop {
            let (read, written) = (decoder.total_in(), decoder.total_out());
            let status = decoder.decompress(self.input.buffer(), buffer, FlushDecompress::None)?;
            self.input.consume((decoder.total_in() - read) as usize);
            let count = (decoder.total_out() - written) as usize;
            if count > 0 || buffer.is_empty() || status == Status::StreamEnd || self.input.fill_buf()?.is_empty() {
                return Ok(count);
            }
        }
    }
}
