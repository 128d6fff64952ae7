//! Hand-written binary formats: little-endian integers, length-prefixed fields, and bounds checks on every read.

use crate::error::{Error, ErrorKind, Result};

/// Maximum number of elements when reading a list.
const MAX_LIST: usize = 1 << 24;

/// Builds a byte string.
///
/// ```
/// use millpond_connector::bytes::{Reader, Writer};
/// let mut out = Writer::new();
/// out.u32(7);
/// out.text("clicks");
///
/// let mut bytes = Reader::new("an example", out.as_bytes());
/// assert_eq!(bytes.u32()?, 7);
/// assert_eq!(bytes.text()?, "clicks");
/// bytes.end()?;
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Debug, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// Creates an empty writer.
    pub fn new() -> Self {
        Writer::default()
    }

    /// Writes one byte.
    pub fn u8(&mut self, value: u8) {
        self.0.push(value);
    }

    /// Writes four bytes, little-endian.
    pub fn u32(&mut self, value: u32) {
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    /// Writes eight bytes, little-endian.
    pub fn u64(&mut self, value: u64) {
        self.0.extend_from_slice(&value.to_le_bytes());
    }

    /// Writes bytes whose length the reader knows.
    pub fn fixed(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// Writes a length of four bytes, then the bytes.
    ///
    /// # Panics
    /// If `bytes` is longer than 4 GiB.
    pub fn bytes(&mut self, bytes: &[u8]) {
        let length = u32::try_from(bytes.len()).expect("parts of entries are far smaller than 4 GiB");
        self.u32(length);
        self.fixed(bytes);
    }

    /// Like [`bytes`](Writer::bytes), for UTF-8.
    pub fn text(&mut self, text: &str) {
        self.bytes(text.as_bytes());
    }

    /// Writes bytes that extend to the end of the string.
    pub fn rest(&mut self, bytes: &[u8]) {
        self.fixed(bytes);
    }

    /// Writes a count of four bytes, then the elements.
    pub fn list<T>(&mut self, elements: &[T], mut write: impl FnMut(&mut Writer, &T)) {
        self.u32(elements.len() as u32);
        for element in elements {
            write(self, element);
        }
    }

    /// Returns the bytes written so far.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the bytes.
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// Reads what a [`Writer`] wrote, with a bounds check at every step.
///
/// ```
/// use millpond_connector::bytes::Reader;
/// let mut bytes = Reader::new("an example", &[1, 2]);
/// assert_eq!(bytes.u8()?, 1);
/// assert!(bytes.u32().is_err());
/// # Ok::<(), millpond_connector::Error>(())
/// ```
///
/// ```
/// use millpond_connector::bytes::{Reader, Writer};
/// let mut out = Writer::new();
/// out.fixed(b"POND");
/// out.u64(1_700_000_000_000);
/// out.list(&["clicks"], |out, name| out.text(name));
/// out.rest(b"the records");
/// let entry = out.into_bytes();
///
/// let mut bytes = Reader::new("an entry", &entry);
/// if bytes.fixed()? != *b"POND" {
///     return Err(bytes.broken("it does not begin as an entry"));
/// }
/// assert_eq!(bytes.u64()?, 1_700_000_000_000);
/// assert_eq!(bytes.optional(|bytes| bytes.str())?, Some("clicks"));
/// assert_eq!(bytes.rest(), b"the records");
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Debug)]
pub struct Reader<'a> {
    what: &'static str,
    bytes: &'a [u8],
    length: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader. `what` names the data in error messages.
    #[inline]
    pub fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        Reader { what, bytes, length: bytes.len() }
    }

    /// Creates an error that gives the current offset and `why`.
    #[cold]
    pub fn broken(&self, why: &str) -> Error {
        let at = self.length - self.bytes.len();
        Error::new(ErrorKind::Restore, format!("{} is damaged at byte {at} of {}: {why}", self.what, self.length))
    }

    /// Creates the error for a version or a kind that this program does not know. They count from 1, so 0 is damage,
    /// and any other value is a [newer format](Error::newer_format).
    ///
    /// ```
    /// let bytes = millpond_connector::bytes::Reader::new("a position", &[]);
    /// assert!(bytes.unknown("kind", 7_u8).to_string().contains("newer"));
    /// ```
    #[cold]
    pub fn unknown(&self, field: &str, value: impl Into<u32>) -> Error {
        match value.into() {
            0 => self.broken(&format!("it has {field} 0")),
            value => Error::newer_format(self.what, format_args!("{field} {value}")),
        }
    }

    /// Reads a version of one byte, and fails unless it is between 1 and `newest`.
    ///
    /// ```
    /// assert_eq!(millpond_connector::bytes::Reader::new("a position", &[1]).version(2)?, 1);
    /// # Ok::<(), millpond_connector::Error>(())
    /// ```
    pub fn version(&mut self, newest: u8) -> Result<u8> {
        let version = self.u8()?;
        if (1..=newest).contains(&version) { Ok(version) } else { Err(self.unknown("version", version)) }
    }

    #[inline]
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        if count > self.bytes.len() {
            return Err(self.broken(&format!("expected {count} bytes, {} left", self.bytes.len())));
        }
        let (head, tail) = self.bytes.split_at(count);
        self.bytes = tail;
        Ok(head)
    }

    /// Reads one byte.
    #[inline]
    pub fn u8(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    /// Reads four bytes, little-endian.
    #[inline]
    pub fn u32(&mut self) -> Result<u32> {
        Ok(u32::from_le_bytes(self.fixed()?))
    }

    /// Reads eight bytes, little-endian.
    #[inline]
    pub fn u64(&mut self) -> Result<u64> {
        Ok(u64::from_le_bytes(self.fixed()?))
    }

    /// Reads a fixed number of bytes.
    pub fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut out = [0; N];
        out.copy_from_slice(self.take(N)?);
        Ok(out)
    }

    /// Reads a length, then that many bytes.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8]> {
        let length = self.u32()? as usize;
        self.take(length)
    }

    /// Reads a length, then that many bytes of UTF-8.
    pub fn text(&mut self) -> Result<String> {
        self.str().map(str::to_owned)
    }

    /// Like [`text`](Reader::text), without a copy.
    #[inline]
    pub fn str(&mut self) -> Result<&'a str> {
        let bytes = self.bytes()?;
        std::str::from_utf8(bytes).map_err(|_| self.broken("a name is not UTF-8"))
    }

    /// Reads all remaining bytes.
    #[inline]
    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.bytes)
    }

    /// Reads a count, then that many elements.
    pub fn list<T>(&mut self, mut read: impl FnMut(&mut Reader<'a>) -> Result<T>) -> Result<Vec<T>> {
        let count = self.u32()? as usize;
        // Every element takes at least one byte, so a corrupt count cannot cause a huge allocation.
        if count > MAX_LIST || count > self.bytes.len() {
            return Err(self.broken(&format!("impossible list length {count}")));
        }
        (0..count).map(|_| read(self)).collect()
    }

    /// Reads a list of at most one element.
    pub fn optional<T>(&mut self, read: impl FnMut(&mut Reader<'a>) -> Result<T>) -> Result<Option<T>> {
        let mut elements = self.list(read)?;
        match elements.len() {
            0 | 1 => Ok(elements.pop()),
            count => Err(self.broken(&format!("{count} elements, expected at most one"))),
        }
    }

    /// Checks that no bytes are left.
    pub fn end(&self) -> Result<()> {
        if self.bytes.is_empty() {
            Ok(())
        } else {
            Err(self.broken(&format!("{} unexpected bytes at the end", self.bytes.len())))
        }
    }
}
