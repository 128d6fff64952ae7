//! Searches stored files for a text, as somebody would who knows their formats. RocksDB compresses its blocks, and leaves out the bytes
//! that a key shares with the one before, so a plain search misses most of what its table files hold.

use std::path::{Path, PathBuf};

const TABLE_MAGIC: [u8; 8] = 0x88e2_41b7_85f4_cff7_u64.to_le_bytes();
const FOOTER_BYTES: usize = 53;
/// The kind of compression and a checksum.
const TRAILER_BYTES: usize = 5;

pub(crate) fn has_plainly(content: &[u8], text: &str) -> bool {
    memchr::memmem::find(content, text.as_bytes()).is_some()
}

/// Returns whether a file has the text, as it is or in any block of a table.
pub(crate) fn has(content: &[u8], text: &str) -> bool {
    has_plainly(content, text) || content.ends_with(&TABLE_MAGIC) && has_plainly(&unpack_table(content), text)
}

/// Returns all files below a directory, or `None` if one has vanished meanwhile, perhaps to another name.
pub(crate) fn files_in(directory: &Path) -> Option<Vec<(PathBuf, Vec<u8>)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).ok()? {
        let path = entry.ok()?.path();
        match path.is_dir() {
            true => files.extend(files_in(&path)?),
            false => files.push((path.clone(), std::fs::read(path).ok()?)),
        }
    }
    Some(files)
}

/// Returns the whole keys and the values of a table in format 6: those of its rows, tombstones, index and properties.
fn unpack_table(file: &[u8]) -> Vec<u8> {
    let footer = &file[file.len() - FOOTER_BYTES..];
    assert_eq!(footer[41..45], 6_u32.to_le_bytes(), "the version of the format");
    let size = u32::from_le_bytes(footer[13..17].try_into().unwrap()) as usize;
    let names = rows(&block(file, file.len() - FOOTER_BYTES - TRAILER_BYTES - size, size), false);
    let named = |name: &[u8]| block_at(file, &names.iter().find(|(key, _)| key == name).expect("a block").1);
    let index = rows(&named(b"rocksdb.index"), true);
    let data = Vec::from_iter(index.iter().flat_map(|(_, handle)| rows(&block_at(file, handle), false)));
    assert!(!data.is_empty(), "a table has rows");
    let all = [data, index, rows(&named(b"rocksdb.properties"), false)].concat();
    all.into_iter().flat_map(|(key, value)| [key, value].concat()).collect()
}

fn number(bytes: &mut &[u8]) -> usize {
    let digits = bytes.split_off(..=bytes.iter().position(|byte| *byte < 0x80).unwrap()).unwrap();
    digits.iter().rev().fold(0, |number, digit| number << 7 | usize::from(digit & 0x7f))
}

fn block_at(file: &[u8], mut handle: &[u8]) -> Vec<u8> {
    block(file, number(&mut handle), number(&mut handle))
}

fn block(file: &[u8], offset: usize, size: usize) -> Vec<u8> {
    match (&file[offset..][..size], file[offset + size]) {
        (stored, 0) => stored.to_vec(),
        (stored, 4) => lz4(stored),
        (_, other) => panic!("a block has the compression {other}"),
    }
}

/// In an index, a value has no length, and is the place of a block.
fn rows(block: &[u8], is_index: bool) -> Vec<(Vec<u8>, Vec<u8>)> {
    let restarts = u16::from_le_bytes(block[block.len() - 4..][..2].try_into().unwrap()) as usize;
    let (mut rest, mut key, mut rows) = (&block[..block.len() - 4 * (restarts + 1)], Vec::new(), Vec::new());
    while !rest.is_empty() {
        let (shared, own) = (number(&mut rest), number(&mut rest));
        let length = (!is_index).then(|| number(&mut rest));
        assert!(!is_index || shared == 0, "each entry of an index has a whole place");
        key.truncate(shared);
        key.extend(rest.split_off(..own).unwrap());
        let length = length.unwrap_or_else(|| (0..).filter(|at| rest[*at] < 0x80).nth(1).unwrap() + 1);
        rows.push((key.clone(), rest.split_off(..length).unwrap().to_vec()));
    }
    rows
}

fn lz4(mut packed: &[u8]) -> Vec<u8> {
    let length = |first: u8, packed: &mut &[u8]| {
        let more = if first == 15 { packed.iter().position(|byte| *byte < 255).unwrap() + 1 } else { 0 };
        packed.split_off(..more).unwrap().iter().fold(usize::from(first), |sum, byte| sum + usize::from(*byte))
    };
    let (size, mut out) = (number(&mut packed), Vec::<u8>::new());
    while let Some(&token) = packed.split_off_first() {
        let literals = length(token >> 4, &mut packed);
        out.extend(packed.split_off(..literals).unwrap());
        let Some(distance) = packed.split_off(..2) else { break };
        let distance = usize::from(u16::from_le_bytes(distance.try_into().unwrap()));
        (0..length(token & 15, &mut packed) + 4).for_each(|_| out.push(out[out.len() - distance]));
    }
    assert_eq!(out.len(), size, "the size of a block");
    out
}
