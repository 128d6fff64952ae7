//! The batch log in an object store. One object is under way at a time, and all entries that arrive meanwhile share the next.
//!
//! An object is tried until the store answers, because only that tells whether it exists. An append gives up earlier, so that the
//! driver can wait as in any outage. The next object then voids its entry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::{BatchLog, Done, LogEntry};
use millpond_connector::source::BlockId;
use millpond_connector::{Backoff, controls, guard};

use super::fence::{Listed, Objects, last, without_fences};
use super::lease::Fence;
use super::object::{self, Head, Placed, name_of};
use crate::protocol::admin::GivenOrder;
use crate::storage::checkpoints::{REQUESTS, make_empty};
use crate::storage::lease::Lease;
use crate::storage::record::TaskRecord;
use crate::threads::actor::Worker;

/// An object takes no further entry beyond this size.
const OBJECT_BYTES: usize = 4 << 20;
/// Appends fail while an object has been under way for longer.
const PATIENCE: Duration = Duration::from_secs(5);
const PAUSES: Backoff = Backoff(Duration::from_millis(20), Duration::from_secs(2));

pub(crate) struct StoreLog {
    shared: Arc<Shared>,
    writer: Option<Sender<()>>,
}

struct Shared {
    objects: Objects,
    /// Has copies of the objects, so that a recovery needs no requests.
    cache: PathBuf,
    lease: Arc<Lease>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Of the next object. Its span begins at the durable end, and ends at the next free position.
    head: Head,
    listed: Listed,
    /// Kind and content of the entries for the next objects. An empty one only asks for an object.
    queue: VecDeque<(u128, Vec<u8>)>,
    waiting: BTreeMap<u128, Done>,
    under_way_since: Option<Instant>,
    last_error: String,
    /// Why all appends fail.
    end: Option<(ErrorKind, String)>,
    /// The object, the range and the checksum of each entry.
    index: BTreeMap<u128, (u64, Range<usize>, u32)>,
    /// Where each object that was read or written begins.
    starts: BTreeMap<u64, u128>,
}

fn block_id(position: u128) -> BlockId {
    BlockId(position.to_be_bytes())
}

fn encode(entry: &LogEntry) -> Vec<u8> {
    [&[entry.kind()], &entry.encode()[..]].concat()
}

impl StoreLog {
    /// Continues a fenced log after the head of its newest object.
    pub(super) fn open(objects: Objects, listed: Listed, newest: Head, cache: PathBuf) -> Result<Self> {
        make_empty(&cache)?;
        let head = Head { span: newest.span.end..newest.span.end, void: Vec::new(), ..newest };
        let lease = Lease::new(Fence(objects.clone(), last(&listed)), &objects.runtime);
        let state = State { head, listed, ..State::default() };
        let shared = Arc::new(Shared { objects, cache, lease, state: Mutex::new(state) });
        let own = shared.clone();
        let worker = Worker::start(&shared.objects.runtime, "millpond-log".into(), move |()| {
            let panicked = |text| Err(Error::new(ErrorKind::Restart, format!("the store of the log panicked: {text}")));
            guard::caught(|| own.write_next()).unwrap_or_else(panicked).inspect_err(|error| own.end(error)).is_ok()
        })?;
        let writer = worker.sender();
        worker.abandon();
        Ok(StoreLog { shared, writer })
    }

    /// Fetches the objects from the one with this position on.
    pub(super) fn load(&self, from: BlockId) -> Result<()> {
        let (shared, listed) = (&self.shared, self.shared.lock().listed.clone());
        let mut numbers = (0..last(&listed)).rev().filter(|number| listed.get(number) != Some(&true));
        let mut void = BTreeSet::new();
        // No object has the number 0.
        loop {
            let (next, fetched) = (Vec::from_iter(numbers.by_ref().take(REQUESTS)), Mutex::new(BTreeMap::new()));
            shared.objects.files().in_parallel(&next, &|number| {
                let object = shared.objects.get(*number);
                fetched.lock().unwrap_or_else(PoisonError::into_inner).insert(*number, object);
                Ok(())
            })?;
            for (number, object) in fetched.into_inner().unwrap_or_else(PoisonError::into_inner).into_iter().rev() {
                let (bytes, head, mut entries) = object?;
                entries.retain(|(at, _)| !void.contains(at));
                void.extend(head.void);
                shared.keep(number, head.span.start, &bytes, entries);
                if block_id(head.span.start) <= from {
                    return Ok(());
                }
            }
        }
    }

    /// Begins with the entries of a local log. They keep their positions, because plans and checkpoints name them.
    pub(super) fn import(&self, local: &dyn BatchLog, needed: BlockId) -> Result<()> {
        let skip_to = |at: BlockId| self.shared.lock().head.span.end = u128::from_be_bytes(at.0);
        let mut bytes = 0;
        local.recover(&mut |at, entry| {
            let entry = encode(&entry);
            bytes += entry.len();
            skip_to(at);
            if bytes < OBJECT_BYTES {
                self.push(entry, Box::new(drop));
                return Ok(());
            }
            bytes = 0;
            self.write(entry, Duration::from_secs(300)).map(drop)
        })?;
        skip_to(local.end().max(needed));
        local.close()?;
        self.write(Vec::new(), Duration::from_secs(300)).map(drop)
    }

    pub(crate) fn lease(&self) -> Arc<Lease> {
        self.shared.lease.clone()
    }

    pub(crate) fn record(&self) -> TaskRecord {
        self.shared.lock().head.record.clone()
    }

    /// Changes what the next process finds, and waits until the store has it. That also shows that nobody has taken over.
    pub(crate) fn note(&self, change: impl FnOnce(&mut TaskRecord)) -> Result<()> {
        change(&mut self.shared.lock().head.record);
        self.write(Vec::new(), PATIENCE).map(drop)
    }

    pub(crate) fn letters(&self) -> Vec<GivenOrder> {
        self.shared.lock().head.letters.clone()
    }

    /// Keeps an order as long as it has a dead letter, which must outlast the disk. Waits until the store has the change.
    pub(crate) fn note_letter(&self, given: &GivenOrder) -> Result<()> {
        let remove = || self.shared.lock().head.letters.extract_if(.., |kept| kept.id == given.id).count();
        if given.letter.is_none() {
            return if remove() > 0 { self.note(|_| ()) } else { Ok(()) };
        }
        self.shared.lock().head.letters.push(given.clone());
        self.note(|_| ()).inspect_err(|_| _ = remove())
    }

    /// Deletes the objects before the one with this position.
    pub(crate) fn delete_before(&self, needed: BlockId) -> Result<()> {
        let state = self.shared.lock();
        let Some((&first, &start)) = state.starts.iter().rfind(|(_, start)| block_id(**start) <= needed) else {
            return Ok(());
        };
        let names = Vec::from_iter(without_fences(&state.listed).take_while(|number| *number < first).map(name_of));
        drop(state);
        self.shared.objects.files().delete(&Vec::from_iter(&names))?;
        names.iter().for_each(|name| drop(fs::remove_file(self.shared.cache.join(name))));
        let state = &mut *self.shared.lock();
        (state.listed, state.starts) = (state.listed.split_off(&first), state.starts.split_off(&first));
        state.index = state.index.split_off(&start);
        Ok(())
    }

    fn push(&self, entry: Vec<u8>, done: Done) -> u128 {
        let mut state = self.shared.lock();
        let at = state.head.span.end;
        if let Some((kind, why)) = state.end.clone() {
            drop(state);
            done(Err(Error::new(kind, why)));
            return at;
        }
        state.head.span.end += 1;
        state.queue.push_back((at, entry));
        state.waiting.insert(at, done);
        self.writer.iter().for_each(|writer| _ = writer.send(()));
        at
    }

    fn write(&self, entry: Vec<u8>, patience: Duration) -> Result<BlockId> {
        let ((done, outcome), runtime) = (crossbeam_channel::bounded(1), &self.shared.objects.runtime);
        let at = self.push(entry, Box::new(move |result| drop(done.send(result))));
        loop {
            let (now, mut state) = (runtime.now(), self.shared.lock());
            let left = patience.saturating_sub(now - state.under_way_since.unwrap_or(now));
            if left.is_zero() && state.waiting.remove(&at).is_some() {
                match state.queue.iter().position(|(queued, _)| *queued == at) {
                    Some(place) => drop(state.queue.remove(place)),
                    None => state.head.void.push(at),
                }
                let what = format!(
                    "the store {} has not taken the log for {patience:?}{}",
                    self.shared.objects.root(),
                    state.last_error
                );
                return Err(Error::new(ErrorKind::Retry, what));
            }
            drop(state);
            if let Some(outcome) = runtime.receive_within(&outcome, left.max(PAUSES.0)) {
                return outcome;
            }
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_next(&self) -> Result<()> {
        let (mut state, mut entries, mut bytes) = (self.lock(), Vec::new(), 0);
        while bytes < OBJECT_BYTES
            && let Some(entry) = state.queue.pop_front()
        {
            bytes += entry.1.len();
            entries.push(entry);
        }
        let Some(end) = entries.last().map(|(at, _)| at + 1) else { return Ok(()) };
        let (void, number) = (std::mem::take(&mut state.head.void), last(&state.listed) + 1);
        let head = Head { span: state.head.span.start..end, void, ..state.head.clone() };
        let began = *state.under_way_since.insert(self.objects.runtime.now());
        drop(state);
        entries.retain(|(_, entry)| !entry.is_empty());
        let bytes = object::encode(&head, &entries);
        self.keep(number, head.span.start, &bytes, object::decode(&bytes)?.1);
        if controls::broken("break-acknowledged-before-upload") {
            self.acknowledge(end);
        }
        self.put(number, &bytes)?;
        self.lease.confirm(began);
        self.lock().listed.insert(number, false);
        self.acknowledge(end);
        Ok(())
    }

    fn put(&self, number: u64, bytes: &[u8]) -> Result<()> {
        let mut rests = 0;
        loop {
            match self.objects.put(number, bytes) {
                Ok(true) => return Ok(()),
                Ok(false) => return Err(self.objects.taken_over()),
                Err(error) if error.kind() == ErrorKind::Retry && self.lock().end.is_none() => {
                    self.lock().last_error = format!(": {error}");
                }
                Err(error) => {
                    return Err(Error::new(ErrorKind::Restart, "the log cannot be written").with_source(error));
                }
            }
            self.objects.runtime.sleep(PAUSES.next(&mut rests));
        }
    }

    fn keep(&self, number: u64, start: u128, bytes: &[u8], entries: Vec<Placed>) {
        // Without the copy, the store is asked.
        let _ = fs::write(self.cache.join(name_of(number)), bytes);
        let indexed = |(at, range): Placed| (at, (number, range.clone(), crc32fast::hash(&bytes[range])));
        let entries = Vec::from_iter(entries.into_iter().map(indexed));
        let mut state = self.lock();
        state.index.extend(entries);
        state.starts.insert(number, start);
    }

    fn acknowledge(&self, end: u128) {
        let mut state = self.lock();
        (state.head.span.start, state.under_way_since, state.last_error) = (end, None, String::new());
        let later = state.waiting.split_off(&end);
        let stored = std::mem::replace(&mut state.waiting, later);
        drop(state);
        stored.into_iter().for_each(|(at, done)| done(Ok(block_id(at))));
    }

    fn end(&self, error: &Error) {
        let mut state = self.lock();
        state.end.get_or_insert((error.kind(), error.to_string()));
        state.queue.clear();
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_values().for_each(|done| done(Err(Error::new(error.kind(), error.to_string()))));
    }
}

impl BatchLog for StoreLog {
    fn recover(&self, visit: &mut dyn FnMut(BlockId, LogEntry) -> Result<()>) -> Result<()> {
        let all = Vec::from_iter(self.shared.lock().index.keys().copied().map(block_id));
        all.into_iter().try_for_each(|at| visit(at, self.read(at)?))
    }

    fn append(&self, entry: &LogEntry) -> Result<BlockId> {
        self.write(encode(entry), PATIENCE)
    }

    fn submit(&self, entry: LogEntry, done: Done) {
        self.push(encode(&entry), done);
    }

    fn read(&self, at: BlockId) -> Result<LogEntry> {
        let (Shared { objects, cache, .. }, at) = (&*self.shared, u128::from_be_bytes(at.0));
        let missing = || Error::new(ErrorKind::Restore, format!("the log in {} has no entry {at:x}", objects.root()));
        let (number, range, checksum) = self.shared.lock().index.get(&at).cloned().ok_or_else(missing)?;
        let mut bytes = vec![0; range.len()];
        let cached =
            File::open(cache.join(name_of(number))).and_then(|file| file.read_exact_at(&mut bytes, range.start as u64));
        if cached.is_err() || crc32fast::hash(&bytes) != checksum {
            bytes = objects.get(number)?.0.get(range).ok_or_else(missing)?.to_vec();
        }
        bytes.split_first().ok_or_else(missing).and_then(|(kind, content)| LogEntry::decode(*kind, content))
    }

    /// Only an uploaded checkpoint frees entries.
    fn release(&self, _: BlockId) -> Result<()> {
        Ok(())
    }

    fn end(&self) -> BlockId {
        block_id(self.shared.lock().head.span.start)
    }

    fn close(&self) -> Result<()> {
        self.shared.end(&Error::new(
            ErrorKind::Stopped,
            "the log is closed. What was on its way to the store may count or not",
        ));
        Ok(())
    }
}

impl Drop for StoreLog {
    fn drop(&mut self) {
        let _ = self.close();
    }
}
