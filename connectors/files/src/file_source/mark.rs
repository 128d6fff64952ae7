//! [`Mark`]: the checksums by which the text that was read of a file is recognized.

/// Maximum length of the samples at the beginning and at the end.
pub(crate) const SAMPLE_BYTES: usize = 1024;

/// The beginning of a file's text that must not be read again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) len: u64,
    /// Which of the checksums are valid.
    pub(crate) sums: Sums,
    pub(crate) head: u32,
    pub(crate) tail: u32,
    pub(crate) tail_len: u32,
    pub(crate) all: u32,
}

/// A file that is skipped is not read for the sake of its checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Sums {
    #[default]
    All,
    Samples,
    /// The length then counts stored bytes, which may be compressed.
    None,
}

impl Mark {
    pub(crate) fn without_sums(len: u64) -> Self {
        Mark { len, sums: if len == 0 { Sums::All } else { Sums::None }, ..Mark::default() }
    }

    pub(crate) fn head_len(&self) -> usize {
        self.len.min(SAMPLE_BYTES as u64) as usize
    }

    /// Adds the next bytes of the text.
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        self.head = continued(self.head, &bytes[..bytes.len().min(SAMPLE_BYTES - self.head_len())]);
        let tail = &bytes[bytes.len().saturating_sub(SAMPLE_BYTES)..];
        (self.tail, self.tail_len) = (crc32fast::hash(tail), tail.len() as u32);
        self.all = continued(self.all, bytes);
        self.len += bytes.len() as u64;
    }
}

impl std::io::Write for Mark {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn continued(sum: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(sum);
    hasher.update(bytes);
    hasher.finalize()
}
