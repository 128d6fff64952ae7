//! The stored form of rows. Bytes compare as their values do, and equal values have equal bytes. crates/engine/FORMAT.md has the layout.

use std::borrow::Cow;
use std::fmt;
use std::ops::{Deref, Range};

use datafusion::arrow::datatypes::i256;
use memchr::{memchr, memchr2};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

/// The version of this layout, and of everything else that views store.
pub(super) const VERSION: u32 = 1;

pub(super) const END: u8 = 0;
pub(super) const NULL: u8 = 1;
/// A number that is not negative adds the count of its bytes to this, and a negative one subtracts one more.
const ZERO: u8 = 0x40;
const BYTES: u8 = 0x70;
/// Begins the cells of a list, a map or a struct.
pub(super) const NESTED: u8 = 0x71;
/// Stands for null among these cells in a [`sortable`] one.
const NESTED_NULL: u8 = 0x72;
/// Precedes the successor of the bytes 0 and 1.
const ESCAPE: u8 = 1;

/// Cells, one after the other.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Row(pub(super) SmallVec<u8, 24>);

/// A row, and how many copies of it come or leave.
pub(super) type Change = (Row, i64);

impl Row {
    pub(super) fn with_capacity(bytes: usize) -> Row {
        Row(SmallVec::with_capacity(bytes))
    }

    #[inline]
    pub(super) fn of(parts: &[&[u8]]) -> Row {
        let mut row = Row::with_capacity(parts.iter().map(|part| part.len()).sum());
        parts.iter().for_each(|part| row.append(part));
        row
    }
}

/// Rows one after the other in a single buffer.
#[derive(Default)]
pub(super) struct Packed {
    pub(super) bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Packed {
    /// Makes a row of the bytes since the last one.
    pub(super) fn end_row(&mut self) {
        self.ends.push(self.bytes.len());
    }

    /// Returns the bytes of consecutive rows.
    pub(super) fn span(&self, rows: Range<usize>) -> &[u8] {
        let start_of = |row: usize| row.checked_sub(1).map_or(0, |before| self.ends[before]);
        &self.bytes[start_of(rows.start)..start_of(rows.end)]
    }

    pub(super) fn rows(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        (0..self.ends.len()).map(|row| self.span(row..row + 1))
    }
}

/// What cells can be appended to.
pub(super) trait Cells {
    fn append(&mut self, bytes: &[u8]);

    /// Appends the first `length` of some bytes.
    fn append_first(&mut self, length: usize, bytes: &[u8; 9]);

    /// Appends a number in two's complement, with the highest byte first.
    fn push_number(&mut self, bytes: &[u8]) {
        let is_negative = bytes[0] >= 0x80;
        let bytes = &bytes[bytes.iter().take_while(|byte| **byte == if is_negative { 0xFF } else { 0 }).count()..];
        self.append(&[if is_negative { ZERO - 1 - bytes.len() as u8 } else { ZERO + bytes.len() as u8 }]);
        self.append(bytes);
    }

    #[inline]
    fn push_integer(&mut self, number: i64) {
        let (length, bytes) = cell_of(number);
        self.append_first(length, &bytes);
    }

    #[inline]
    fn push_wide(&mut self, number: i256) {
        match number.to_i128().and_then(|number| number.try_into().ok()) {
            Some(small) => self.push_integer(small),
            None => self.push_number(&number.to_be_bytes()),
        }
    }

    /// Both zeros are one value, and so are all NaNs.
    fn push_float(&mut self, number: f64) {
        self.push_integer(ordered(if number.is_nan() { 0x7FF8 << 48 } else { (number + 0.0).to_bits() as i64 }));
    }

    fn push_nested(&mut self, cells: &[u8]) {
        [&[NESTED], cells, &[END]].iter().for_each(|part| self.append(part));
    }

    #[inline]
    fn push_bytes(&mut self, mut bytes: &[u8]) {
        self.append(&[BYTES]);
        while let Some(at) = memchr2(END, ESCAPE, bytes) {
            self.append(&bytes[..at]);
            self.append(&[ESCAPE, bytes[at] + 1]);
            bytes = &bytes[at + 1..];
        }
        self.append(bytes);
        self.append(&[END]);
    }
}

impl Cells for Row {
    #[inline]
    fn append(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice_copy(bytes);
    }

    #[inline]
    fn append_first(&mut self, length: usize, bytes: &[u8; 9]) {
        bytes[..length].iter().for_each(|byte| self.0.push(*byte));
    }
}

impl Cells for Vec<u8> {
    #[inline]
    fn append(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }

    /// Copying a constant number of bytes needs no call.
    #[inline]
    fn append_first(&mut self, length: usize, bytes: &[u8; 9]) {
        self.extend_from_slice(bytes);
        self.truncate(self.len() + length - bytes.len());
    }
}

/// Returns the length of a number's cell, and bytes that begin with it.
#[inline]
fn cell_of(number: i64) -> (usize, [u8; 9]) {
    let (length, mut bytes) = (8 - (number ^ (number >> 63)).leading_zeros() as u8 / 8, [0; 9]);
    bytes[0] = if number < 0 { ZERO - 1 - length } else { ZERO + length };
    bytes[1..].copy_from_slice(&number.wrapping_shl(64 - 8 * u32::from(length)).to_be_bytes());
    (usize::from(length) + 1, bytes)
}

/// Passes the cell of a number to a function.
#[inline]
pub(super) fn with_integer<T>(number: i64, read: impl FnOnce(&[u8]) -> T) -> T {
    let (length, bytes) = cell_of(number);
    read(&bytes[..length])
}

/// Turns the bits of a float into an integer of the same order, and back.
fn ordered(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

/// Splits a row, or what follows [`NESTED`], into its cells.
pub(super) fn cells(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || bytes.split_off(..first_length(bytes)?))
        .map(|cell| if cell == [NESTED_NULL] { &[NULL] } else { cell })
}

/// Returns a cell of the same value and length, whose inner nulls sort above all values.
pub(super) fn sortable(cell: &[u8]) -> Cow<'_, [u8]> {
    let Some((&NESTED, parts)) = cell.split_first() else { return cell.into() };
    let parts = cells(parts).flat_map(|part| if part == [NULL] { vec![NESTED_NULL] } else { sortable(part).into() });
    [NESTED].into_iter().chain(parts).chain([END]).collect()
}

#[inline]
fn first_length(bytes: &[u8]) -> Option<usize> {
    Some(match *bytes.first()? {
        END => return None,
        NULL | NESTED_NULL => 1,
        BYTES => memchr(END, bytes)? + 1,
        NESTED => nested_length(bytes),
        tag if tag < ZERO => usize::from(ZERO - tag),
        tag => usize::from(tag - ZERO) + 1,
    })
}

#[inline(never)]
fn nested_length(bytes: &[u8]) -> usize {
    cells(&bytes[1..]).map(<[u8]>::len).sum::<usize>() + 2
}

/// Returns `None` unless the cell is a number that fits.
#[inline]
pub(super) fn integer(cell: &[u8]) -> Option<i64> {
    let (&tag, digits) = cell.split_first().filter(|(tag, _)| (ZERO - 9..=ZERO + 8).contains(tag))?;
    let number = digits.iter().fold(-i64::from(tag < ZERO), |high, byte| high << 8 | i64::from(*byte));
    ((number < 0) == (tag < ZERO)).then_some(number)
}

#[inline]
pub(super) fn number(cell: &[u8]) -> i256 {
    if let Some(small) = integer(cell) {
        return small.into();
    }
    let mut bytes = [if cell[0] < ZERO { 0xFF } else { 0 }; 32];
    bytes[33 - cell.len()..].copy_from_slice(&cell[1..]);
    i256::from_be_bytes(bytes)
}

pub(super) fn float(cell: &[u8]) -> f64 {
    f64::from_bits(ordered(number(cell).as_i128() as i64) as u64)
}

/// Appends the content of a text or of bytes to `out`.
pub(super) fn read_bytes(cell: &[u8], out: &mut Vec<u8>) {
    let mut bytes = &cell[1..cell.len() - 1];
    while let Some(at) = memchr(ESCAPE, bytes) {
        out.extend_from_slice(&bytes[..at]);
        out.push(bytes[at + 1] - 1);
        bytes = &bytes[at + 2..];
    }
    out.extend_from_slice(bytes);
}

/// Adds up the weights of equal rows. The rows that leave come first, so no step between sees a mix of two batches.
pub(super) fn net<R: Ord>(mut changes: Vec<(R, i64)>) -> Vec<(R, i64)> {
    changes.sort_unstable();
    changes.dedup_by(|next, kept| (next.0 == kept.0).then(|| kept.1 += next.1).is_some());
    changes.retain(|(_, weight)| *weight != 0);
    changes.sort_by_key(|(_, weight)| *weight > 0);
    changes
}

/// `SmallVec` would clone byte by byte.
impl Clone for Row {
    fn clone(&self) -> Row {
        Row::from(&**self)
    }
}

impl From<&[u8]> for Row {
    fn from(bytes: &[u8]) -> Row {
        Row(SmallVec::from(bytes))
    }
}

impl Deref for Row {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for Row {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Row, D::Error> {
        from.deserialize_bytes(OfBytes)
    }
}

struct OfBytes;

impl Visitor<'_> for OfBytes {
    type Value = Row;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a row of a view")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Row, E> {
        Ok(bytes.into())
    }
}
