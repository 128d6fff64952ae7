//! [`Ledger`]: the durable record of the files that a source knows. It is stored as the positions of plans.

use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use super::baseline::{Baseline, Moment};
use super::entry::{Entry, Rest};
use super::legacy::plan::relative;
use super::legacy::{Habits, Window};
use super::plan::{read_path, write_path};
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::PartitionPosition;
use millpond_connector::time::BatchTime;

/// Name of the position that belongs to no single file.
const HEAD: &str = ".";

/// The version of that position.
const VERSION: u8 = 5;
/// Its version if a byte for the habits follows.
const WITH_HABITS: u8 = 4;

/// Maximum size of all positions. A checkpoint's manifest contains them, and may have 256 MiB.
pub(crate) const LIMIT_BYTES: usize = 192 << 20;

/// What belongs to no single file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    /// The newest planned batch.
    pub(crate) planned: Option<BatchTime>,
    /// Present until all files that it calls old have positions.
    pub(crate) baseline: Option<Baseline>,
    /// Judges files in place of the baseline, and ends with it.
    pub(crate) window: Option<Window>,
    /// The identity of the directory, and when files last vanished with it.
    pub(crate) home: u64,
    pub(crate) moved_ms: u64,
    /// The tasks of a cluster share the files by name, even if files can be renamed.
    pub(crate) shares_names: bool,
    /// Defaults that differ from those of a new source.
    pub(crate) habits: Option<Habits>,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) head: Head,
    pub(crate) entries: Vec<Entry>,
    /// The names of the stored positions, with their sizes.
    names: HashMap<Arc<str>, usize>,
    bytes: usize,
    /// Stored positions whose entries are forgotten.
    obsolete: Vec<Arc<str>>,
    /// What the next plan lists.
    changes: Vec<PartitionPosition>,
    changed_bytes: usize,
}

impl Ledger {
    /// Decodes all positions of a source, of any version, for a store with the given root.
    pub(crate) fn decode(positions: &[PartitionPosition], root: &Path) -> Result<Self> {
        let (mut ledger, mut count) = (Ledger::default(), None);
        for position in positions.iter().filter(|position| !position.is_changes_only()) {
            if position.partition == HEAD {
                (ledger.head, count) = Head::decode(&position.position, root)?;
            } else if !ledger.names.contains_key(&*position.partition) {
                let entry = Entry::decode(position, root)?;
                ledger.names.extend(entry.live.name.clone().map(|name| (name, size(position))));
                ledger.bytes += size(position);
                ledger.entries.push(entry);
            }
        }
        match count.filter(|count| *count != ledger.entries.len() as u64) {
            None => Ok(ledger),
            Some(count) => Err(Error::new(
                ErrorKind::Restore,
                format!(
                    "a file source knew {count} files, but is started with the positions of {}. Code that passes its \
                     plans on must keep their positions as they are",
                    ledger.entries.len()
                ),
            )),
        }
    }

    /// Returns whether the source has skipped files at its first start, or is about to.
    pub(crate) fn skips_files(&self) -> bool {
        self.head.baseline.as_ref().is_some_and(|baseline| *baseline != Baseline::default())
            || self.entries.iter().any(|entry| entry.cursor.offset < entry.mark.len)
    }

    /// Returns whether there is no room for the position of another file.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= LIMIT_BYTES
    }

    /// Returns the size of what the next plan lists so far.
    pub(crate) fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    /// Has the next plan store an entry.
    pub(crate) fn store(&mut self, number: usize) {
        let former = self.entries[number].live.name.take();
        former.iter().for_each(|former| self.release(former));
        let path = name_of(&self.entries[number].file.path);
        let mut name = path.clone();
        // The texts that a path had before are remembered for a while.
        let mut suffix = self.names.len();
        while self.names.contains_key(&*name) {
            (name, suffix) = (format!("{path} #{suffix}"), suffix + 1);
        }
        former.iter().filter(|former| ***former != name).for_each(|former| self.change(removal(former)));
        let (entry, name) = (&mut self.entries[number], Arc::<str>::from(name));
        let position = entry.encode(&name);
        (entry.live.name, entry.live.is_dirty) = (Some(name.clone()), false);
        self.names.insert(name, size(&position));
        self.bytes += size(&position);
        self.change(position);
    }

    /// Removes the entries that `is_over` returns true for, and returns them.
    pub(crate) fn forget(&mut self, mut is_over: impl FnMut(&Entry) -> bool) -> Vec<Entry> {
        let mut forgotten: Vec<Entry> = self.entries.extract_if(.., |entry| is_over(entry)).collect();
        self.obsolete.extend(forgotten.iter_mut().filter_map(|entry| entry.live.name.take()));
        forgotten
    }

    /// Has the next plan store other changes, up to a size. These can wait, because a start would find them again.
    /// Returns whether all entries are stored.
    pub(crate) fn store_others(&mut self, limit_bytes: usize) -> bool {
        while self.changed_bytes < limit_bytes
            && let Some(name) = self.obsolete.pop()
        {
            self.release(&name);
            self.change(removal(&name));
        }
        let mut are_stored = true;
        for number in 0..self.entries.len() {
            let live = &self.entries[number].live;
            // Skipped files leave half of the room to those that are read.
            let fits = self.changed_bytes < limit_bytes && (live.name.is_some() || self.bytes < LIMIT_BYTES / 2);
            if live.is_dirty {
                if fits { self.store(number) } else { are_stored = false }
            }
        }
        are_stored
    }

    /// Returns whether the next plan has something to record.
    pub(crate) fn has_changes(&self) -> bool {
        self.changed_bytes > 0 || !self.obsolete.is_empty() || self.entries.iter().any(|entry| entry.live.is_dirty)
    }

    /// Returns the positions of the next plan: all of them if they are within the limits, or else the changes.
    pub(crate) fn positions(&mut self, limit_files: usize, limit_bytes: usize) -> Vec<PartitionPosition> {
        let changes = std::mem::take(&mut self.changes);
        self.changed_bytes = 0;
        let head = PartitionPosition { partition: HEAD.into(), position: self.head.encode(self.names.len()) };
        if self.names.len() > limit_files || self.bytes > limit_bytes || !self.obsolete.is_empty() {
            return [PartitionPosition::changes_only(), head].into_iter().chain(changes).collect();
        }
        let all = self.entries.iter().filter_map(|entry| Some(entry.encode(entry.live.name.as_ref()?)));
        [head].into_iter().chain(all).collect()
    }

    fn release(&mut self, name: &str) {
        self.bytes -= self.names.remove(name).unwrap_or_default();
    }

    fn change(&mut self, position: PartitionPosition) {
        self.changed_bytes += size(&position);
        self.changes.push(position);
    }
}

impl Head {
    fn encode(&self, files: usize) -> Vec<u8> {
        let moment = |out: &mut Writer, (time_ns, path): &Moment| {
            out.u64(*time_ns);
            write_path(out, path);
        };
        let mut out = Writer::new();
        match self.habits {
            None => out.u8(VERSION),
            Some(habits) => out.fixed(&[WITH_HABITS, habits as u8]),
        }
        [files as u64, self.home, self.moved_ms].into_iter().for_each(|value| out.u64(value));
        out.u8(self.shares_names.into());
        out.list(self.planned.as_slice(), |out, time| out.u64(time.as_ms()));
        out.list(self.baseline.as_slice(), |out, baseline| {
            moment(out, &baseline.low);
            moment(out, &baseline.newest);
            out.list(self.window.as_ref().map_or(&[], |window| window.left.as_slice()), moment);
            out.u8(self.window.is_some().into());
        });
        out.into_bytes()
    }

    /// Also returns the number of files, if the version records it.
    fn decode(bytes: &[u8], root: &Path) -> Result<(Self, Option<u64>)> {
        let bytes = &mut Reader::new("a position of a file source", bytes);
        let version = bytes.version(VERSION)?;
        let moment = |bytes: &mut Reader<'_>| Ok((bytes.u64()?, relative(read_path(bytes)?, version, root)));
        let batch = |bytes: &mut Reader<'_>| bytes.u64().map(BatchTime::from_ms);
        if version < 3 {
            let (low, planned, _held_back) = (moment(bytes)?, bytes.optional(batch)?, bytes.optional(moment)?);
            let (newest, left) = match version {
                1 => ((planned.unwrap_or_default().as_ms().saturating_mul(1_000_000), "".into()), None),
                _ => (moment(bytes)?, bytes.optional(moment)?),
            };
            let (baseline, window) = (Some(Baseline { low, newest }), Some(Window { left }));
            let head = Head { planned, baseline, window, shares_names: true, ..Head::default() };
            return bytes.end().map(|()| (Head { habits: Some(Habits::Binary), ..head }, None));
        }
        let habits = match version {
            VERSION => None,
            WITH_HABITS => {
                let number = bytes.u8()?;
                Some(*Habits::ALL.get(usize::from(number)).ok_or_else(|| bytes.unknown("habits", number))?)
            }
            _ => Some(Habits::Text),
        };
        let (files, home, moved_ms, shares_names) = (bytes.u64()?, bytes.u64()?, bytes.u64()?, bytes.u8()? != 0);
        let planned = bytes.optional(batch)?;
        let baseline = bytes.optional(|bytes| {
            let (low, newest, left) = (moment(bytes)?, moment(bytes)?, bytes.optional(moment)?);
            Ok((Baseline { low, newest }, (bytes.u8()? != 0).then_some(Window { left })))
        })?;
        let (baseline, window) = baseline.map_or((None, None), |(baseline, window)| (Some(baseline), window));
        bytes.end().map(|()| (Head { planned, baseline, window, home, moved_ms, shares_names, habits }, Some(files)))
    }
}

/// Describes how much of a file has been taken; `None` if the position is not from a file source.
pub(crate) fn describe(position: &PartitionPosition) -> Option<String> {
    if position.partition == HEAD {
        let planned = Head::decode(&position.position, Path::new("")).ok()?.0.planned;
        return Some(planned.map_or("no batch yet".into(), |planned| format!("files up to {planned}")));
    }
    let Entry { file, mark, rest, is_compressed, absence, .. } = Entry::decode(position, Path::new("")).ok()?;
    let taken = match rest {
        Rest::Nothing => format!("all {} bytes", file.size),
        _ if is_compressed => format!("{} bytes of its text", mark.len),
        _ => format!("{} of {} bytes", mark.len, file.size),
    };
    Some(if absence.is_some() { taken + ", gone" } else { taken })
}

fn removal(name: &str) -> PartitionPosition {
    PartitionPosition { partition: name.into(), position: Vec::new() }
}

fn size(position: &PartitionPosition) -> usize {
    position.partition.len() + position.position.len() + 8
}

/// Returns a path as text, with bytes that are not valid UTF-8 written as `\xFF`.
fn name_of(path: &Path) -> String {
    let mut name = String::new();
    for chunk in path.as_os_str().as_bytes().utf8_chunks() {
        name.push_str(chunk.valid());
        name.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02X}")));
    }
    name
}
