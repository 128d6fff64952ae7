//! The result of a batch in the log: the rows that it has changed, and output that a sink may still need (crates/engine/FORMAT.md, "Results").
//!
//! A result is a series of sections. They are cut into pieces, and the seal follows with the rest. Only a sealed result can count.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::{BatchLog, Block, LogEntry};
use millpond_connector::sink::Records;
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

use crate::compute::answers::Answers;

/// Pieces and seals are logged as blocks of this source. No real one has a slash in its name.
pub(crate) const SOURCE: &str = "/results";
const VERSION: u8 = 1;
/// Maximum size of a piece. A log with small segments gets smaller ones.
const PIECE_BYTES: usize = 256 << 10;
/// Maximum number of pieces on their way to the log, and how long a task waits for the oldest of them.
const PIECES_UNDER_WAY: usize = 32;
const PIECE_WAIT: Duration = Duration::from_secs(10);

/// The kinds of entries.
const PIECE: u8 = 1;
const SEAL: u8 = 2;
/// The kinds of sections.
const CHANGES: u8 = 1;
const OUTPUT: u8 = 2;
const SKIPPED: u8 = 3;
/// The length of a section's kind and size.
const HEAD_BYTES: usize = 9;

/// What a result has beside its sections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seal {
    /// The hash over all plans up to its own.
    pub(crate) plans: u64,
    /// Tells it from other results of its batch. The cursors of its commit have this number too.
    pub(crate) attempt: u64,
    /// Of the state that the rows belong to.
    pub(crate) layout: u64,
    /// All sinks had committed this batch, also those without a cursor.
    pub(crate) delivered: BatchTime,
    /// Their values after the batch.
    pub(crate) accumulators: BTreeMap<String, i64>,
    /// What each sink has got.
    pub(crate) outputs: BTreeMap<String, Output>,
}

/// What a seal says about a sink.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Output {
    /// The newest batch with output for it, up to that of the seal.
    pub(crate) written: BatchTime,
    /// Number of records in this batch.
    pub(crate) records: u64,
    /// Of these records; 0 if the result lacks them.
    pub(crate) encoding: u64,
}

/// A result with its seal.
#[derive(Clone, Debug)]
pub(crate) struct Sealed {
    pub(crate) seal: Seal,
    /// Its pieces, and then the seal.
    entries: Vec<BlockId>,
    /// The last entry, if that is kept in memory instead. In a cluster, nothing waits for the sync of a small result.
    kept: Option<Arc<[u8]>>,
}

pub(crate) enum Section<'b> {
    /// A chunk that the state has logged.
    Changes(&'b [u8]),
    /// Encoded records of a sink, with the batch time that has produced them.
    Output { sink: &'b str, of: BatchTime, records: &'b [u8] },
    /// The records that were left out on an order, as encoded [`Answers`].
    Skipped(&'b [u8]),
}

fn begin_entry(kind: u8, batch: BatchTime, index: usize) -> Writer {
    let mut out = Writer::new();
    out.u8(VERSION);
    out.u8(kind);
    out.u64(batch.as_ms());
    out.u64(index as u64);
    out
}

fn entry(payload: Vec<u8>) -> LogEntry {
    LogEntry::Block(Block { source: SOURCE.into(), records: 0, position: Vec::new(), payload })
}

/// Returns the batch and the index of an entry, its seal if it is the last one, and its part of the sections.
fn decode(payload: &[u8]) -> Result<(BatchTime, u64, Option<Seal>, &[u8])> {
    let mut bytes = Reader::new("the result of a batch", payload);
    bytes.version(VERSION)?;
    let (kind, batch, index) = (bytes.u8()?, BatchTime::from_ms(bytes.u64()?), bytes.u64()?);
    let seal = match kind {
        PIECE => None,
        SEAL => Some(Seal::read(&mut bytes)?),
        _ => return Err(bytes.unknown("kind", kind)),
    };
    Ok((batch, index, seal, bytes.rest()))
}

impl Seal {
    fn write(&self, out: &mut Writer) {
        [self.plans, self.attempt, self.layout, self.delivered.as_ms()].into_iter().for_each(|number| out.u64(number));
        out.list(&Vec::from_iter(&self.accumulators), |out, (name, value)| {
            out.text(name);
            out.u64(**value as u64);
        });
        out.list(&Vec::from_iter(&self.outputs), |out, (name, output)| {
            out.text(name);
            [output.written.as_ms(), output.records, output.encoding].into_iter().for_each(|number| out.u64(number));
        });
    }

    fn read(bytes: &mut Reader<'_>) -> Result<Seal> {
        let output = |bytes: &mut Reader<'_>| {
            let (name, written) = (bytes.text()?, BatchTime::from_ms(bytes.u64()?));
            Ok((name, Output { written, records: bytes.u64()?, encoding: bytes.u64()? }))
        };
        Ok(Seal {
            plans: bytes.u64()?,
            attempt: bytes.u64()?,
            layout: bytes.u64()?,
            delivered: BatchTime::from_ms(bytes.u64()?),
            accumulators: bytes.list(|bytes| Ok((bytes.text()?, bytes.u64()? as i64)))?.into_iter().collect(),
            outputs: bytes.list(output)?.into_iter().collect(),
        })
    }
}

fn damaged() -> Error {
    Error::new(ErrorKind::Restore, "the result of a batch in the log is damaged. Restore the directory")
}

impl Sealed {
    /// Returns the oldest position in the log that it needs.
    pub(crate) fn position(&self) -> Option<BlockId> {
        self.entries.first().copied()
    }

    /// Returns its size, roughly.
    pub(crate) fn bytes(&self) -> u64 {
        (self.entries.len() * PIECE_BYTES + self.kept.as_ref().map_or(0, |kept| kept.len())) as u64
    }

    pub(crate) fn output(&self, sink: &str) -> Output {
        self.seal.outputs.get(sink).copied().unwrap_or_default()
    }

    /// Passes on its entries as they are stored, one at a time.
    pub(crate) fn for_each_entry(&self, log: &dyn BatchLog, mut each: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        for at in &self.entries {
            let LogEntry::Block(block) = log.read(*at)? else { return Err(damaged()) };
            each(&block.payload)?;
        }
        self.kept.iter().try_for_each(|kept| each(kept))
    }

    /// Reads the sections, one piece at a time.
    pub(crate) fn read(&self, log: &dyn BatchLog, mut each: impl FnMut(Section<'_>) -> Result<()>) -> Result<()> {
        let mut bytes = Vec::new();
        self.for_each_entry(log, |payload| {
            bytes.extend_from_slice(decode(payload)?.3);
            let mut rest = &bytes[..];
            while let Some(([kind, size @ ..], after)) = rest.split_first_chunk::<HEAD_BYTES>()
                && let Some((content, after)) = after.split_at_checked(u64::from_le_bytes(*size) as usize)
            {
                let mut output = Reader::new("the result of a batch", content);
                each(match *kind {
                    CHANGES => Section::Changes(content),
                    OUTPUT => {
                        let (sink, of) = (output.str()?, BatchTime::from_ms(output.u64()?));
                        Section::Output { sink, of, records: output.rest() }
                    }
                    SKIPPED => Section::Skipped(content),
                    _ => return Err(damaged()),
                })?;
                rest = after;
            }
            bytes.drain(..bytes.len() - rest.len());
            Ok(())
        })?;
        if bytes.is_empty() { Ok(()) } else { Err(damaged()) }
    }
}

/// Finds the results in a log. A series without its beginning was cleaned from it, and one with a gap or without a seal has failed.
#[derive(Debug, Default)]
pub(crate) struct Series {
    batch: BatchTime,
    entries: Vec<BlockId>,
}

impl Series {
    /// Adds the next entry. Returns the result that it completes, with its batch.
    pub(crate) fn add(&mut self, at: BlockId, payload: &[u8]) -> Result<Option<(BatchTime, Sealed)>> {
        let (batch, index, seal, _) = decode(payload)?;
        if index == 0 {
            *self = Series { batch, entries: Vec::new() };
        } else if (batch, index) != (self.batch, self.entries.len() as u64) {
            *self = Series::default();
            return Ok(None);
        }
        self.entries.push(at);
        Ok(seal.map(|seal| (batch, Sealed { seal, entries: std::mem::take(&mut self.entries), kept: None })))
    }
}

/// The pieces of one result on their way to the log.
struct Writing {
    pieces: usize,
    report: Sender<Result<BlockId>>,
    outcomes: Receiver<Result<BlockId>>,
    /// The durable pieces, or why one is lost.
    logged: Result<Vec<BlockId>>,
}

impl Default for Writing {
    fn default() -> Self {
        let (report, outcomes) = channel();
        Writing { pieces: 0, report, outcomes, logged: Ok(Vec::new()) }
    }
}

impl Writing {
    fn submit(&mut self, log: &dyn BatchLog, piece: Vec<u8>) {
        self.await_pieces(PIECES_UNDER_WAY);
        if self.logged.is_ok() {
            let report = self.report.clone();
            log.submit(entry(piece), Box::new(move |outcome| drop(report.send(outcome))));
        }
        self.pieces += 1;
    }

    /// Waits until at most this many pieces are on their way, or one is lost.
    fn await_pieces(&mut self, under_way: usize) {
        while let Ok(logged) = &mut self.logged
            && self.pieces - logged.len() > under_way
        {
            let is_late = || Error::new(ErrorKind::Retry, format!("the log has taken nothing for {PIECE_WAIT:?}"));
            match self.outcomes.recv_timeout(PIECE_WAIT).unwrap_or_else(|_| Err(is_late())) {
                Ok(at) => logged.push(at),
                Err(error) => self.logged = Err(error),
            }
        }
    }

    /// Waits for all pieces, because a seal after a lost one counts for nothing. Without a position, the last entry stays in memory.
    fn finish(mut self, seal: Seal, last: &[u8], at: Option<BlockId>) -> Result<Sealed> {
        self.await_pieces(0);
        let mut entries = self.logged?;
        entries.sort();
        entries.extend(at);
        Ok(Sealed { seal, entries, kept: at.is_none().then(|| last.into()) })
    }
}

/// Takes the results that another process has committed, as its task log has them. Pieces go to the log of this one.
pub(crate) struct Copier {
    log: Arc<dyn BatchLog>,
    /// The results up to this batch are not needed.
    after: BatchTime,
    /// How much of the last entries may still stay in memory.
    room_bytes: usize,
    writing: Writing,
}

impl Copier {
    pub(crate) fn new(log: Arc<dyn BatchLog>, after: BatchTime, room_bytes: usize) -> Self {
        Copier { log, after, room_bytes, writing: Writing::default() }
    }

    /// Adds the next entry. Returns the result that it completes, with its batch.
    pub(crate) fn add(&mut self, payload: &[u8]) -> Result<Option<(BatchTime, Sealed)>> {
        let (batch, index, seal, _) = decode(payload)?;
        if batch <= self.after {
            return Ok(None);
        }
        if index != self.writing.pieces as u64 {
            return Err(Error::new(
                ErrorKind::Retry,
                format!("the task log lacks a part of the result of batch {batch}"),
            ));
        }
        let Some(seal) = seal else {
            self.writing.submit(&*self.log, payload.to_vec());
            return Ok(None);
        };
        let at = (payload.len() > self.room_bytes).then(|| self.log.append(&entry(payload.to_vec()))).transpose()?;
        self.room_bytes = self.room_bytes.saturating_sub(payload.len());
        Ok(Some((batch, std::mem::take(&mut self.writing).finish(seal, payload, at)?)))
    }
}

/// The result of the batch that is being computed. Any thread can add to it, and full pieces go to the log at once.
pub(crate) struct OpenResult {
    pub(crate) batch: BatchTime,
    log: Arc<dyn BatchLog>,
    piece_bytes: usize,
    open: Mutex<Open>,
}

#[derive(Default)]
struct Open {
    /// What no piece has yet.
    rest: Vec<u8>,
    writing: Writing,
}

impl OpenResult {
    pub(crate) fn new(batch: BatchTime, log: Arc<dyn BatchLog>) -> Arc<Self> {
        // The other half is room for the seal.
        let piece_bytes = PIECE_BYTES.min(log.block_limit_bytes() / 2);
        Arc::new(OpenResult { batch, log, piece_bytes, open: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the size of the sections so far.
    pub(crate) fn bytes(&self) -> u64 {
        let open = self.lock();
        (open.writing.pieces * self.piece_bytes + open.rest.len()) as u64
    }

    pub(crate) fn add_changes(&self, parts: &[&[u8]]) {
        self.add(CHANGES, parts);
    }

    pub(crate) fn add_output(&self, sink: &str, of: BatchTime, records: &Records) {
        let mut head = Writer::new();
        head.text(sink);
        head.u64(of.as_ms());
        self.add(OUTPUT, &[head.as_bytes(), &records.encode()]);
    }

    pub(crate) fn add_skipped(&self, skipped: &Answers) {
        self.add(SKIPPED, &[&skipped.encode()]);
    }

    fn add(&self, kind: u8, parts: &[&[u8]]) {
        let size = parts.iter().map(|part| part.len() as u64).sum::<u64>().to_le_bytes();
        let open = &mut *self.lock();
        for mut part in [&[kind][..], &size].into_iter().chain(parts.iter().copied()) {
            while let Some(fitting) = part.split_off(..self.piece_bytes - open.rest.len()) {
                let mut piece = begin_entry(PIECE, self.batch, open.writing.pieces);
                piece.rest(&open.rest);
                piece.rest(fitting);
                open.writing.submit(&*self.log, piece.into_bytes());
                open.rest.clear();
            }
            open.rest.extend_from_slice(part);
        }
    }

    /// Ends the result. `write` logs the seal, and returns its position if it has waited for the sync.
    pub(crate) fn seal(&self, seal: Seal, write: impl FnOnce(LogEntry) -> Result<Option<BlockId>>) -> Result<Sealed> {
        let Open { rest, writing } = std::mem::take(&mut *self.lock());
        let mut last = begin_entry(SEAL, self.batch, writing.pieces);
        seal.write(&mut last);
        last.rest(&rest);
        let at = write(entry(last.as_bytes().to_vec()))?;
        writing.finish(seal, last.as_bytes(), at)
    }
}

#[cfg(test)]
mod tests {
    use millpond_connector::log::MemoryBatchLog;

    use super::*;

    fn found(entries: &[(BlockId, Vec<u8>)]) -> Vec<Sealed> {
        let mut series = Series::default();
        entries.iter().filter_map(|(at, payload)| series.add(*at, payload).unwrap()).map(|found| found.1).collect()
    }

    #[test]
    fn a_result_counts_only_with_all_its_pieces_and_its_seal() {
        let log = Arc::new(MemoryBatchLog::new());
        let (open, chunk) = (OpenResult::new(BatchTime::from_ms(7), log.clone()), vec![3; 2 * PIECE_BYTES]);
        open.add_changes(&[&chunk, b"end"]);
        open.seal(Seal::default(), |entry| log.append(&entry).map(Some)).unwrap();
        let mut entries = Vec::new();
        let mut keep = |at, entry| {
            entries.extend(if let LogEntry::Block(block) = entry { Some((at, block.payload)) } else { None });
            Ok(())
        };
        log.recover(&mut keep).unwrap();
        let mut read = Vec::new();
        let each = |section: Section<'_>| {
            read.extend(if let Section::Changes(chunk) = section { Some(chunk.to_vec()) } else { None });
            Ok(())
        };
        found(&entries)[0].read(&*log, each).unwrap();
        assert_eq!((entries.len(), read), (3, vec![[&chunk[..], b"end"].concat()]));
        for lost in 0..3 {
            assert!(found(&[&entries[..lost], &entries[lost + 1..]].concat()).is_empty(), "{lost}");
        }
    }

    #[test]
    fn a_seal_of_version_1_can_be_read_and_is_written_so() {
        let number = |number: u64| number.to_le_bytes().to_vec();
        let head = [vec![1, 2], number(7), number(0), number(11), number(9), number(12), number(5)];
        let accumulators = [b"\x01\0\0\0\x01\0\0\0a".to_vec(), number(u64::MAX)];
        let outputs = [b"\x01\0\0\0\x03\0\0\0out".to_vec(), number(13), number(2), number(14)];
        let stored = [&head[..], &accumulators, &outputs, &[vec![1], number(4), b"rows".to_vec()]].concat().concat();
        let seal = Seal {
            plans: 11,
            attempt: 9,
            layout: 12,
            delivered: BatchTime::from_ms(5),
            accumulators: [("a".into(), -1)].into(),
            outputs: [("out".into(), Output { written: BatchTime::from_ms(13), records: 2, encoding: 14 })].into(),
        };
        assert_eq!(decode(&stored).unwrap().2.as_ref(), Some(&seal));
        let open = OpenResult::new(BatchTime::from_ms(7), Arc::new(MemoryBatchLog::new()));
        open.add_changes(&[b"rows"]);
        let check = |entry: LogEntry| {
            assert!(matches!(entry, LogEntry::Block(block) if block.payload == stored));
            Ok(None)
        };
        open.seal(seal, check).unwrap();
    }
}
