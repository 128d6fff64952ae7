//! Creates values field by field from the fuzzer's bytes. This covers values that a program can write, in addition to
//! arbitrary bytes from a damaged disk.

use millpond_connector::source::{BlockId, PartitionPosition};
use millpond_connector::time::BatchTime;

/// Consumes bytes from the front. When there are none left, all values are zero or empty.
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Fields<'a> {
    /// Takes up to `count` bytes.
    pub fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count.min(self.0.len()));
        self.0 = rest;
        taken
    }

    /// Takes exactly `N` bytes, padded with zeros.
    pub fn fixed<const N: usize>(&mut self) -> [u8; N] {
        let mut out = [0; N];
        let taken = self.take(N);
        out[..taken.len()].copy_from_slice(taken);
        out
    }

    /// Takes a byte.
    pub fn u8(&mut self) -> u8 {
        u8::from_le_bytes(self.fixed())
    }

    /// Takes an integer. Small values and extremes are frequent.
    pub fn u64(&mut self) -> u64 {
        match self.u8() {
            255 => u64::from_le_bytes(self.fixed()),
            254 => u64::MAX - u64::from(self.u8()),
            small => small.into(),
        }
    }

    /// Like [`u64`](Self::u64).
    pub fn u32(&mut self) -> u32 {
        self.u64() as u32
    }

    /// Takes a byte string.
    pub fn bytes(&mut self) -> Vec<u8> {
        let length = usize::from(self.u8());
        self.take(length).to_vec()
    }

    /// Takes a text.
    pub fn text(&mut self) -> String {
        String::from_utf8_lossy(&self.bytes()).into_owned()
    }

    /// Takes an optional value.
    pub fn option<T>(&mut self, make: impl FnOnce(&mut Self) -> T) -> Option<T> {
        (self.u8() & 1 == 1).then(|| make(self))
    }

    /// Takes a short list.
    pub fn list<T>(&mut self, mut make: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let count = self.u8() % 9;
        (0..count).map(|_| make(self)).collect()
    }

    pub(crate) fn time(&mut self) -> BatchTime {
        BatchTime::from_ms(self.u64())
    }

    pub(crate) fn position(&mut self) -> PartitionPosition {
        PartitionPosition { partition: self.text(), position: self.bytes() }
    }

    pub(crate) fn block(&mut self) -> BlockId {
        BlockId(self.fixed())
    }
}
