//! Tells one build of a program from all others.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Mutex;

use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use crate::store::lock;

/// A line of `/proc/self/maps`.
struct Mapping<'a> {
    addresses: Range<u64>,
    is_writable: bool,
    offset: u64,
    path: &'a str,
}

impl<'a> Mapping<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let number = |text| u64::from_str_radix(text, 16).ok();
        let mut words = line.split(' ');
        let ((start, end), rights, offset) = (words.next()?.split_once('-')?, words.next()?, words.next()?);
        Some(Mapping {
            addresses: number(start)?..number(end)?,
            is_writable: rights.contains('w'),
            offset: number(offset)?,
            path: &line[line.find('/')?..],
        })
    }
}

/// Returns a hash of a name, of the executable or library that has a function, and of its place there. Returns `None` if that file has
/// been replaced, or if the system does not say which it is.
pub(crate) fn hash(function: usize, name: &str) -> Option<u64> {
    static FILES: Mutex<BTreeMap<u64, (u64, u64)>> = Mutex::new(BTreeMap::new());
    let (mut files, address) = (lock(&FILES), function as u64);
    if files.range(..=address).next_back().is_none_or(|(_, (end, _))| *end <= address) {
        let (code, hash) = hash_file(address)?;
        files.insert(code.start, (code.end, hash));
    }
    let (start, (_, hash)) = files.range(..=address).next_back()?;
    Some(xxh3_64_with_seed(name.as_bytes(), hash.wrapping_add(address - start)))
}

/// Returns the addresses of the code around this one, and a hash of its file up to the variables. Debug information comes later.
fn hash_file(address: u64) -> Option<(Range<u64>, u64)> {
    let maps = std::fs::read_to_string("/proc/self/maps").ok()?;
    let mut from_code = maps.lines().filter_map(Mapping::parse).skip_while(|one| !one.addresses.contains(&address));
    let code = from_code.next()?;
    let variables = from_code.find(|one| one.path == code.path && one.is_writable)?;
    let (file, mut hash, mut buffer) = (File::open(code.path).ok()?, Xxh3::new(), vec![0; 1 << 16]);
    let end = file.metadata().ok()?.len().min(variables.offset + variables.addresses.end - variables.addresses.start);
    for offset in (0..end).step_by(buffer.len()) {
        buffer.truncate((end - offset) as usize);
        file.read_exact_at(&mut buffer, offset).ok()?;
        hash.update(&buffer);
    }
    Some((code.addresses, hash.digest()))
}
