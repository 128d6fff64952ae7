//! Encoded changes for the database: rows with a full key and a stored value or a removal. Format
//! (crates/state/FORMAT.md): key = {shard u16 BE, encoded key}, value = {codec u8, schema version as LEB128, payload}.

use crate::error::{Error, Result};
use crate::place::{Place, StateValue};
use crate::prefetch::{AHEAD, prefetch};
use crate::sort::sorted;
use millpond_connector::codec::{self, AnyCodec, CODEC_BINCODE_2, CODEC_CBOR};

/// Length of the shard prefix of each key.
pub(crate) const SHARD_BYTES: usize = 2;

const REMOVED: u32 = u32::MAX;

#[derive(Clone, Copy)]
struct Row {
    offset: usize,
    key_bytes: u32,
    /// `REMOVED` for a removal.
    value_bytes: u32,
}

/// Encoded changes of a partition. In key order after [`Rows::sort`].
#[derive(Default)]
pub(crate) struct Rows {
    bytes: Vec<u8>,
    rows: Vec<Row>,
}

impl Rows {
    pub(crate) fn with_capacity(rows: usize, row_bytes: usize) -> Self {
        Rows { bytes: Vec::with_capacity(rows * row_bytes), rows: Vec::with_capacity(rows) }
    }

    /// Adds a row. An empty value removes the key.
    #[inline]
    pub(crate) fn push(&mut self, shard: u16, key: &[u8], stored: &[u8]) -> Result<()> {
        let row = self.push_key(shard, key)?;
        self.bytes.extend_from_slice(stored);
        self.rows.push(if stored.is_empty() { row } else { Row { value_bytes: stored.len() as u32, ..row } });
        Ok(())
    }

    /// Adds a full key with its stored value.
    pub(crate) fn push_stored(&mut self, key: &[u8], stored: Option<&[u8]>) {
        let value_bytes = stored.map_or(REMOVED, |stored| stored.len() as u32);
        self.rows.push(Row { offset: self.bytes.len(), key_bytes: key.len() as u32, value_bytes });
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(stored.unwrap_or_default());
    }

    /// Sorts the rows by key, and keeps only the last one that was added for each.
    pub(crate) fn keep_newest(&mut self) {
        let order = Vec::from_iter(self.order());
        let of_keys = order.chunk_by(|one, other| self.key_of(*one) == self.key_of(*other));
        self.rows = of_keys.filter_map(|equal| equal.iter().max()).map(|row| self.rows[*row]).collect();
    }

    /// Appends a key, and returns its row without a value.
    #[inline]
    fn push_key(&mut self, shard: u16, key: &[u8]) -> Result<Row> {
        let offset = self.bytes.len();
        self.bytes.extend_from_slice(&shard.to_be_bytes());
        self.bytes.extend_from_slice(key);
        let key_bytes = u32::try_from(self.bytes.len() - offset)
            .ok()
            .filter(|bytes| *bytes as usize <= codec::VALUE_LIMIT_BYTES)
            .ok_or_else(|| {
                Error::new(
                    crate::ErrorKind::Codec,
                    format!("a key takes {} bytes, more than the limit of {}", key.len(), codec::VALUE_LIMIT_BYTES),
                )
            })?;
        Ok(Row { offset, key_bytes, value_bytes: REMOVED })
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the allocated size in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.rows.capacity() * size_of::<Row>()
    }

    /// Sorts the rows by key. Keys must be unique.
    pub(crate) fn sort(&mut self) {
        self.rows = self.order().map(|row| self.rows[row]).collect();
    }

    /// Returns the numbers of the rows in the order of their keys.
    pub(crate) fn order(&self) -> impl ExactSizeIterator<Item = usize> {
        sorted(self.rows.len(), |row| self.key_of(row))
    }

    /// Returns the full key of the row with this number.
    #[inline]
    pub(crate) fn key_of(&self, row: usize) -> &[u8] {
        self.key(&self.rows[row])
    }

    #[inline]
    fn key(&self, row: &Row) -> &[u8] {
        &self.bytes[row.offset..row.offset + row.key_bytes as usize]
    }

    #[inline]
    fn value(&self, row: &Row) -> Option<&[u8]> {
        let start = row.offset + row.key_bytes as usize;
        (row.value_bytes != REMOVED).then(|| &self.bytes[start..start + row.value_bytes as usize])
    }

    /// Returns the full key and the stored value of each row; `None` for a removal.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.rows.iter().enumerate().map(|(number, row)| {
            // Sorted rows are scattered over the bytes.
            if let Some(later) = self.rows.get(number + AHEAD) {
                prefetch(self.key(later));
                self.value(later).into_iter().for_each(prefetch);
            }
            (self.key(row), self.value(row))
        })
    }
}

/// How the values of an operator are stored.
#[derive(Clone, Copy)]
pub(crate) struct StoredForm {
    pub(crate) codec: AnyCodec,
    pub(crate) schema_version: u32,
}

impl StoredForm {
    /// Appends the stored form of a value, and makes sure that it comes back. The structure does not show a `Serialize` of the program
    /// that changes values, so the first value of a task is always decoded.
    #[inline]
    pub(crate) fn encode<V: StateValue>(&self, value: &V, is_first: bool, out: &mut Vec<u8>) -> Result<()> {
        let codec = self.codec.typed();
        self.append(
            out,
            |out| if is_first { codec.encode_checked(value, out) } else { codec.check_and_encode(value, out) },
        )
    }

    /// Like `encode`. Without a value, it appends nothing.
    pub(crate) fn encode_from(&self, value: &dyn Place, out: &mut Vec<u8>) -> Result<()> {
        value.get().map_or(Ok(()), |_| self.append(out, |out| value.encode(self.codec, out)))
    }

    #[inline]
    fn append(
        &self,
        out: &mut Vec<u8>,
        encode: impl FnOnce(&mut Vec<u8>) -> millpond_connector::Result<()>,
    ) -> Result<()> {
        let start = out.len();
        push_header(self.schema_version, out);
        let payload = out.len();
        encode(out)?;
        out[start] = codec_of(&out[payload..]);
        Ok(())
    }

    /// Decodes a stored value, which must have the current schema version.
    #[inline]
    pub(crate) fn decode<V: StateValue>(&self, stored: &[u8]) -> Result<V> {
        Ok(self.codec.typed().decode(payload_of(stored, self.schema_version)?)?)
    }

    /// Like `decode`. Empty bytes are no value.
    pub(crate) fn decode_into(&self, stored: &[u8], value: &mut dyn Place) -> Result<()> {
        value.set(None);
        if stored.is_empty() { Ok(()) } else { Ok(value.decode(self.codec, payload_of(stored, self.schema_version)?)?) }
    }
}

#[inline]
fn codec_of(payload: &[u8]) -> u8 {
    if codec::is_named(payload) { CODEC_CBOR } else { CODEC_BINCODE_2 }
}

/// Returns the payload of a stored value, which must have this schema version.
#[inline]
pub(crate) fn payload_of(stored: &[u8], schema_version: u32) -> Result<&[u8]> {
    match stored {
        [CODEC_BINCODE_2 | CODEC_CBOR, version @ ..0x80, payload @ ..] if u32::from(*version) == schema_version => {
            Ok(payload)
        }
        _ => payload_after_long_header(stored, schema_version),
    }
}

fn payload_after_long_header(stored: &[u8], schema_version: u32) -> Result<&[u8]> {
    match split_stored(stored)? {
        (version, payload) if version == schema_version => Ok(payload),
        (version, _) => Err(Error::corrupt(format!(
            "a stored value has schema version {version}, all should have {schema_version}"
        ))),
    }
}

#[inline]
fn push_header(schema_version: u32, out: &mut Vec<u8>) {
    out.push(CODEC_BINCODE_2);
    let mut rest = schema_version;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Splits a stored value into schema version and payload.
pub(crate) fn split_stored(stored: &[u8]) -> Result<(u32, &[u8])> {
    let cut = || Error::corrupt("a stored value ends inside its header");
    let (&codec, mut rest) = stored.split_first().ok_or_else(cut)?;
    if ![CODEC_BINCODE_2, CODEC_CBOR].contains(&codec) {
        return Err(Error::new(
            crate::ErrorKind::Mismatch,
            format!("a stored value was written with codec {codec}, which this program does not know: use a newer one"),
        ));
    }
    let mut version: u32 = 0;
    for shift in (0..35).step_by(7) {
        let (&byte, after) = rest.split_first().ok_or_else(cut)?;
        rest = after;
        version |= u32::from(byte & 0x7F).checked_shl(shift).unwrap_or(0);
        if byte < 0x80 {
            return Ok((version, rest));
        }
    }
    Err(Error::corrupt("a stored value has a schema version of more than five bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_values_come_apart() {
        for version in [0, 1, 127, 128, 300, u32::MAX] {
            let mut stored = Vec::new();
            StoredForm { codec: AnyCodec::of::<u8>(), schema_version: version }
                .encode(&7_u8, true, &mut stored)
                .unwrap();
            assert_eq!(split_stored(&stored).unwrap(), (version, &[7_u8][..]));
        }
        assert!(split_stored(&[]).is_err());
        assert!(split_stored(&[1]).is_err());
        assert!(split_stored(&[3, 1, 0]).unwrap_err().to_string().contains("codec 3"));
        assert!(split_stored(&[1, 0xFF, 0xFF, 0xFF, 0xFF, 0xFF, 1]).is_err());
    }

    #[test]
    fn rows_sort_by_shard_and_key() {
        let mut rows = Rows::default();
        let keys: [&[u8]; 6] =
            [b"b", b"a", b"", b"same-first-sixteen-bytes-2", b"same-first-sixteen-bytes-1", b"same-first-sixt"];
        for shard in [256_u16, 1] {
            for key in keys {
                rows.push(shard, key, if key == b"a" { b"" } else { b"value" }).unwrap();
            }
        }
        rows.sort();
        let sorted: Vec<_> = rows.iter().map(|(key, value)| (key.to_vec(), value.is_some())).collect();
        let mut expected = sorted.clone();
        expected.sort();
        assert_eq!(sorted, expected);
        assert_eq!(sorted.len(), 12);
        assert_eq!(sorted[0].0, [0, 1]);
        assert_eq!(sorted.iter().filter(|(_, stays)| !stays).count(), 2);
    }
}
