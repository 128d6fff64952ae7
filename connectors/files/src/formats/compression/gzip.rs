//! Reads all members of a gzip file. Like `gzip -d`, it accepts padding with zeros, which `MultiGzDecoder` refuses.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::GzDecoder;

/// Holds `None` after the last member.
pub(super) struct Members<R>(Option<GzDecoder<BufReader<R>>>);

impl<R: Read> Members<R> {
    pub(super) fn new(file: R) -> Self {
        Members(Some(GzDecoder::new(BufReader::with_capacity(32 << 10, file))))
    }
}

impl<R: Read> Read for Members<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let read = member.read(out)?;
            if read > 0 || out.is_empty() {
                return Ok(read);
            }
            let file = member.get_mut();
            while let zeros @ 1.. = file.fill_buf()?.iter().take_while(|byte| **byte == 0).count() {
                file.consume(zeros);
            }
            let has_more = !file.buffer().is_empty();
            self.0 = self.0.take().filter(|_| has_more).map(|member| GzDecoder::new(member.into_inner()));
        }
        Ok(0)
    }
}
