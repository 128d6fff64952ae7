//! Binary format of a snapshot's manifest (crates/state/FORMAT.md): magic, version, length, body, and a CRC-32 of
//! everything. Encoded by hand, because future versions must be able to read it.

use crate::error::{Error, ErrorKind, Result};
use crate::schema::Schema;

const MAGIC: &[u8; 8] = b"MPSTATE\0";
const VERSION: u32 = 4;
/// Written for snapshots without hidden operators, so that older programs can read them.
const VERSION_WITHOUT_HIDDEN: u32 = 3;
/// The same without changes.
const VERSION_WITHOUT_CHANGES: u32 = 2;
/// Oldest readable version. Version 1 has no key types, and its texts were written by the first tracer.
const OLDEST_VERSION: u32 = 1;
/// Magic, version and length.
const HEADER_BYTES: usize = 20;
const CHECKSUM_BYTES: usize = 4;

/// Maximum size of a manifest in bytes.
pub(crate) const MANIFEST_LIMIT_BYTES: usize = 256 << 20;
/// Maximum length of a name in a manifest in bytes.
const NAME_LIMIT_BYTES: usize = 4096;

/// The content of a snapshot.
///
/// ```
/// use millpond_state::{Manifest, SnapshotFile, StateBackend};
///
/// let file = SnapshotFile {
///     name: "000012-5f-1a2b3c4d.sst".into(),
///     live_name: "000012.sst".into(),
///     bytes: 95,
///     checksum: 0x1a2b_3c4d,
///     changes_of: None,
/// };
/// assert!(file.is_table());
/// let manifest =
///     Manifest { batch: 7, shards: 128, partitions: 16, operators: Vec::new(), files: vec![file], meta: Vec::new() };
/// assert_eq!((manifest.bytes(), manifest.backend()), (95, Some(StateBackend::RocksDb)));
/// assert!(!manifest.is_incremental());
/// assert_eq!(Manifest::decode(&manifest.encode()?)?, manifest);
/// # Ok::<(), millpond_state::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The batch whose final state the snapshot contains.
    pub batch: u64,
    /// Number of shards that keys are spread over.
    pub shards: u16,
    /// Number of partitions that are processed in parallel.
    pub partitions: u32,
    /// The operators, by name.
    pub operators: Vec<OperatorRecord>,
    /// The files of the database, then the changes since, oldest first.
    pub files: Vec<SnapshotFile>,
    /// The section passed by the caller of the checkpoint.
    pub meta: Vec<u8>,
}

/// An operator in a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorRecord {
    /// The name given by the user.
    pub name: String,
    /// The kind of operator, as named by its implementation.
    pub kind: String,
    /// The structure of its keys as text; `None` if unknown.
    pub key_shape: Option<String>,
    /// The structure of its values.
    pub schema: Schema,
    /// Exact number of keys with a value.
    pub keys: u64,
    /// Size of its table files in bytes, including older versions of values.
    pub table_bytes: u64,
    /// Whether tools must not show its keys and values.
    pub is_hidden: bool,
}

/// A file in a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFile {
    /// Name in the snapshot store.
    pub name: String,
    /// Name in the database's directory.
    pub live_name: String,
    /// Size in bytes.
    pub bytes: u64,
    /// CRC-32 (IEEE) of the content.
    pub checksum: u32,
    /// The operator whose changes this table file contains; `None` for a file of the database.
    pub changes_of: Option<String>,
}

impl SnapshotFile {
    /// Returns whether this is a table file. Table files are immutable and may be linked; other files are copied.
    pub fn is_table(&self) -> bool {
        self.live_name.ends_with(".sst")
    }

    /// Whether this is RocksDB's file `CURRENT`, which names the latest `MANIFEST-` file. Only older checkpoints
    /// contain it, and it is ignored, because a restart writes it.
    pub(crate) fn is_rewritten(&self) -> bool {
        self.live_name == "CURRENT"
    }
}

impl Manifest {
    /// Returns the files that a restart needs.
    pub(crate) fn needed(&self) -> impl Iterator<Item = &SnapshotFile> {
        self.files.iter().filter(|file| !file.is_rewritten())
    }

    /// Returns whether the snapshot consists of an earlier one and the changes since.
    pub fn is_incremental(&self) -> bool {
        self.files.iter().any(|file| file.changes_of.is_some())
    }

    /// Returns the total size of all files in bytes.
    pub fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.bytes))
    }

    /// Encodes the manifest for publishing.
    ///
    /// # Errors
    /// [`Mismatch`](ErrorKind::Mismatch) if a name or the manifest is too long.
    pub fn encode(&self) -> Result<Vec<u8>> {
        let mut out = Vec::with_capacity(1024 + self.files.len() * 96 + self.meta.len());
        out.extend_from_slice(MAGIC);
        let version = match self.operators.iter().any(|operator| operator.is_hidden) {
            true => VERSION,
            false if self.is_incremental() => VERSION_WITHOUT_HIDDEN,
            false => VERSION_WITHOUT_CHANGES,
        };
        out.extend_from_slice(&version.to_le_bytes());
        out.extend_from_slice(&[0; 8]);
        out.extend_from_slice(&self.batch.to_le_bytes());
        out.extend_from_slice(&self.shards.to_le_bytes());
        out.extend_from_slice(&self.partitions.to_le_bytes());
        put_count(self.operators.len(), &mut out);
        for operator in &self.operators {
            put_name(&operator.name, &mut out)?;
            put_name(&operator.kind, &mut out)?;
            put_bytes(operator.key_shape.as_deref().unwrap_or_default().as_bytes(), &mut out);
            out.extend_from_slice(&operator.schema.version.to_le_bytes());
            out.extend_from_slice(&operator.schema.tracer.to_le_bytes());
            put_bytes(operator.schema.shape.as_bytes(), &mut out);
            out.extend_from_slice(&operator.keys.to_le_bytes());
            out.extend_from_slice(&operator.table_bytes.to_le_bytes());
            if version >= 4 {
                out.push(u8::from(operator.is_hidden));
            }
        }
        put_count(self.files.len(), &mut out);
        for file in &self.files {
            put_name(&file.name, &mut out)?;
            put_name(&file.live_name, &mut out)?;
            out.extend_from_slice(&file.bytes.to_le_bytes());
            out.extend_from_slice(&file.checksum.to_le_bytes());
            if version >= 3 {
                put_name(file.changes_of.as_deref().unwrap_or_default(), &mut out)?;
            }
        }
        put_bytes(&self.meta, &mut out);
        let length = out.len() + CHECKSUM_BYTES;
        if length > MANIFEST_LIMIT_BYTES {
            return Err(Error::new(
                ErrorKind::Mismatch,
                format!(
                    "the manifest of batch {} takes {length} bytes, the limit is {MANIFEST_LIMIT_BYTES}",
                    self.batch
                ),
            ));
        }
        out[12..20].copy_from_slice(&(length as u64).to_le_bytes());
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
        Ok(out)
    }

    /// Decodes a manifest.
    ///
    /// # Errors
    /// [`Corrupt`](ErrorKind::Corrupt) for a malformed manifest. [`Mismatch`](ErrorKind::Mismatch) for a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Manifest> {
        if bytes.len() < HEADER_BYTES + CHECKSUM_BYTES {
            return Err(Error::corrupt(format!("the manifest has only {} bytes", bytes.len())));
        }
        if &bytes[..8] != MAGIC {
            return Err(Error::corrupt("the manifest does not begin as one"));
        }
        let (covered, checksum) = bytes.split_at(bytes.len() - CHECKSUM_BYTES);
        let found = crc32fast::hash(covered);
        let written = u32::from_le_bytes(checksum.try_into().expect("four bytes"));
        // Verify the checksum first: a flipped bit in the version is corruption, not a newer format.
        if found != written {
            return Err(Error::corrupt(format!("the manifest has checksum {found:08x}, written was {written:08x}")));
        }
        let mut rest = Reader(&covered[8..]);
        let version = rest.u32()?;
        if !(OLDEST_VERSION..=VERSION).contains(&version) {
            return Err(Error::new(
                ErrorKind::Mismatch,
                format!(
                    "the manifest has format version {version}, this program reads versions {OLDEST_VERSION} to {VERSION}: use a newer one"
                ),
            ));
        }
        let length = rest.u64()?;
        if length != bytes.len() as u64 {
            return Err(Error::corrupt(format!("the manifest has {} bytes, written were {length}", bytes.len())));
        }
        let (batch, shards, partitions) = (rest.u64()?, rest.u16()?, rest.u32()?);
        let mut operators = Vec::new();
        for _ in 0..rest.u32()? {
            let (name, kind) = (rest.text()?, rest.text()?);
            let key_shape = if version == 1 { None } else { Some(rest.text()?).filter(|shape| !shape.is_empty()) };
            let schema_version = rest.u32()?;
            let tracer = if version == 1 { 1 } else { rest.u32()? };
            let schema = Schema { version: schema_version, shape: rest.text()?, tracer };
            operators.push(OperatorRecord {
                name,
                kind,
                key_shape,
                schema,
                keys: rest.u64()?,
                table_bytes: rest.u64()?,
                is_hidden: version >= 4 && rest.u8()? != 0,
            });
        }
        let mut files = Vec::new();
        for _ in 0..rest.u32()? {
            let (name, live_name) = (rest.text()?, rest.text()?);
            if [&name, &live_name].into_iter().any(|name| !is_file_name(name)) {
                return Err(Error::corrupt(format!("the manifest names a file {name:?} in {live_name:?}")));
            }
            let (bytes, checksum) = (rest.u64()?, rest.u32()?);
            let changes_of =
                if version < 3 { None } else { Some(rest.text()?).filter(|operator| !operator.is_empty()) };
            files.push(SnapshotFile { name, live_name, bytes, checksum, changes_of });
        }
        let meta = rest.bytes()?.to_vec();
        if !rest.0.is_empty() {
            return Err(Error::corrupt(format!("the manifest has {} bytes after its end", rest.0.len())));
        }
        Ok(Manifest { batch, shards, partitions, operators, files, meta })
    }
}

/// Whether `name` is a plain file name that cannot leave its directory.
pub(crate) fn is_file_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= 200
        && !name.starts_with('.')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn put_count(count: usize, out: &mut Vec<u8>) {
    // The size limit is reached far below 2^32 entries, so a truncated count fails there.
    out.extend_from_slice(&(count as u32).to_le_bytes());
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_count(bytes.len(), out);
    out.extend_from_slice(bytes);
}

fn put_name(name: &str, out: &mut Vec<u8>) -> Result<()> {
    if name.len() > NAME_LIMIT_BYTES {
        return Err(Error::new(
            ErrorKind::Mismatch,
            format!("a name of {} bytes is longer than the limit of {NAME_LIMIT_BYTES}: {name:.40}..", name.len()),
        ));
    }
    put_bytes(name.as_bytes(), out);
    Ok(())
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let (taken, rest) =
            self.0.split_at_checked(count).ok_or_else(|| Error::corrupt("the manifest ends too early"))?;
        self.0 = rest;
        Ok(taken)
    }

    fn u8(&mut self) -> Result<u8> {
        Ok(self.take(1)?[0])
    }

    fn u16(&mut self) -> Result<u16> {
        Ok(u16::from_le_bytes(self.take(2)?.try_into().expect("two bytes")))
    }

    fn u32(&mut self) -> Result<u32> {
        Ok(u32::from_le_bytes(self.take(4)?.try_into().expect("four bytes")))
    }

    fn u64(&mut self) -> Result<u64> {
        Ok(u64::from_le_bytes(self.take(8)?.try_into().expect("eight bytes")))
    }

    fn bytes(&mut self) -> Result<&'a [u8]> {
        let length = self.u32()? as usize;
        self.take(length)
    }

    fn text(&mut self) -> Result<String> {
        let bytes = self.bytes()?;
        String::from_utf8(bytes.to_vec()).map_err(|_| Error::corrupt("a name in the manifest is not UTF-8"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Manifest {
        Manifest {
            batch: 7,
            shards: 128,
            partitions: 16,
            operators: vec![OperatorRecord {
                name: "counts".into(),
                kind: "update_state_by_key".into(),
                key_shape: Some("String".into()),
                schema: Schema { version: 1, shape: "u64".into(), tracer: 2 },
                keys: 3,
                table_bytes: 1000,
                is_hidden: false,
            }],
            files: vec![SnapshotFile {
                name: "000012-3e8-0badcafe.sst".into(),
                live_name: "000012.sst".into(),
                bytes: 1000,
                checksum: 0x0bad_cafe,
                changes_of: None,
            }],
            meta: b"engine".to_vec(),
        }
    }

    #[test]
    fn a_manifest_comes_back() {
        assert_eq!(Manifest::decode(&sample().encode().unwrap()).unwrap(), sample());
        let mut incremental = sample();
        incremental.files.push(SnapshotFile { changes_of: Some("counts".into()), ..incremental.files[0].clone() });
        assert_eq!(Manifest::decode(&incremental.encode().unwrap()).unwrap(), incremental);
        incremental.operators[0].is_hidden = true;
        assert_eq!(Manifest::decode(&incremental.encode().unwrap()).unwrap(), incremental);
    }

    /// The example in crates/state/FORMAT.md. A change here is a change of the format.
    #[test]
    fn the_bytes_are_as_documented() {
        let mut expected = Vec::new();
        expected.extend_from_slice(b"MPSTATE\0\x02\0\0\0\xb7\0\0\0\0\0\0\0");
        expected.extend_from_slice(b"\x07\0\0\0\0\0\0\0\x80\0\x10\0\0\0");
        expected.extend_from_slice(b"\x01\0\0\0\x06\0\0\0counts\x13\0\0\0update_state_by_key");
        expected.extend_from_slice(
            b"\x06\0\0\0String\x01\0\0\0\x02\0\0\0\x03\0\0\0u64\x03\0\0\0\0\0\0\0\xe8\x03\0\0\0\0\0\0",
        );
        expected.extend_from_slice(b"\x01\0\0\0\x17\0\0\x00000012-3e8-0badcafe.sst\x0a\0\0\x00000012.sst");
        expected.extend_from_slice(b"\xe8\x03\0\0\0\0\0\0\xfe\xca\xad\x0b\x06\0\0\0engine");
        let bytes = sample().encode().unwrap();
        let (body, checksum) = bytes.split_at(bytes.len() - 4);
        assert_eq!(body, expected);
        assert_eq!(checksum, crc32fast::hash(&expected).to_le_bytes());
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_found() {
        let bytes = sample().encode().unwrap();
        for position in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[position / 8] ^= 1 << (position % 8);
            assert_eq!(Manifest::decode(&damaged).unwrap_err().kind(), ErrorKind::Corrupt, "bit {position}");
        }
        for length in 0..bytes.len() {
            assert_eq!(Manifest::decode(&bytes[..length]).unwrap_err().kind(), ErrorKind::Corrupt);
        }
    }

    #[test]
    fn a_newer_version_is_named() {
        let mut bytes = sample().encode().unwrap();
        bytes[8] = 5;
        let end = bytes.len() - 4;
        let checksum = crc32fast::hash(&bytes[..end]);
        bytes[end..].copy_from_slice(&checksum.to_le_bytes());
        let error = Manifest::decode(&bytes).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Mismatch);
        assert!(error.to_string().contains("version 5"), "{error}");
    }

    #[test]
    fn names_that_lead_elsewhere_are_refused() {
        for name in ["", "../x", "a/b", ".hidden", "a\0"] {
            assert!(!is_file_name(name), "{name:?}");
        }
        assert!(is_file_name("000012-3e8-0badcafe.sst"));
    }
}
