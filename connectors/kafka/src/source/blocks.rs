//! Stores record content in the log: makes blocks durable before their records can be planned, and finds them again
//! after a crash.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use millpond_connector::log::BlockLog;
use millpond_connector::source::BlockId;
use millpond_connector::{Error, ErrorKind, Result};

use super::content::{Place, append_record, begin_records};
use super::queues::{Key, Queues, Run, queue_at};
use crate::messages::{MessageView, Messages};
use crate::position::Position;

/// Approximate block size in bytes. A larger message gets its own block.
const BLOCK_BYTES: u64 = 1 << 20;
/// Upper bound for the size of a block's encoded [`Place`]: topic name and offsets.
const PLACE_BYTES: usize = 512;
/// Pause before retrying when the disk is full.
const FULL_DISK_WAIT: Duration = Duration::from_millis(100);
/// How often a wait for the log checks whether the source was stopped.
const WAIT: Duration = Duration::from_millis(50);

/// Writes the records of one partition to the log, in order, and returns them with their blocks. `stands` is the
/// partition's position before them.
///
/// Waits while the disk is full; later records of the partition wait too. `discard` receives blocks that were logged
/// but must be ignored.
pub(crate) fn log_run(
    log: &BlockLog,
    key: &Key,
    mut stands: Position,
    mut parts: Vec<Messages>,
    go_on: impl Fn() -> bool,
    report: impl Fn(Error),
    mut discard: impl FnMut(BlockId),
) -> Result<Vec<(BlockId, Messages)>> {
    let mut logged = Vec::new();
    let mut report_at = Instant::now();
    while !parts.is_empty() {
        // Submitted together, so that they share a sync.
        let (send, results) = mpsc::channel();
        let mut from = stands.next;
        for part in &parts {
            let (Some(first), Some(last)) = (part.first_offset(), part.last_offset()) else { continue };
            let after = Position { next: last + 1, ..stands };
            let place = Place { topic: key.0.to_string(), partition: key.1, from, first, after };
            from = last + 1;
            let send = send.clone();
            // Sending fails only after the source was stopped, when the result no longer matters.
            let done = Box::new(move |result| drop(send.send(result)));
            log.submit(encode_records(part), part.len() as u64, place.encode(), done);
        }
        let mut failed = None;
        // Where the next attempt continues.
        let mut stands_at = stands.next;
        for part in std::mem::take(&mut parts) {
            match wait(&results, &go_on)? {
                // After a failure, later blocks are discarded: the retried block would follow them in the log.
                Ok(block) if failed.is_none() => {
                    stands_at = part.last_offset().map_or(stands_at, |last| last + 1);
                    logged.push((block, part));
                }
                Ok(block) => {
                    discard(block);
                    parts.push(part);
                }
                Err(error) => {
                    parts.push(part);
                    failed.get_or_insert(error);
                }
            }
        }
        stands.next = stands_at;
        let Some(error) = failed else { continue };
        if error.kind() != ErrorKind::Retry {
            return Err(error.context(format!("cannot log the records received from {}/{}", key.0, key.1)));
        }
        if Instant::now() >= report_at {
            report_at = Instant::now() + super::fetcher::REPORT_EVERY;
            report(error);
        }
        if !go_on() {
            return Ok(logged);
        }
        std::thread::sleep(FULL_DISK_WAIT);
    }
    Ok(logged)
}

/// Encodes records as the payload of a block.
fn encode_records(messages: &Messages) -> Vec<u8> {
    let mut out = begin_records(messages.len() as u32);
    for message in messages.iter() {
        let headers: Vec<_> = message.headers().collect();
        append_record(&mut out, message.offset(), message.timestamp_ms(), message.key(), message.value(), &headers);
    }
    out.into_bytes()
}

fn wait(results: &mpsc::Receiver<Result<BlockId>>, go_on: impl Fn() -> bool) -> Result<Result<BlockId>> {
    loop {
        match results.recv_timeout(WAIT) {
            Ok(result) => return Ok(result),
            Err(mpsc::RecvTimeoutError::Timeout) if go_on() => {}
            Err(_) => {
                return Err(Error::new(ErrorKind::Stopped, "the source was stopped while a block was being logged"));
            }
        }
    }
}

pub(super) fn blocks_of(mut messages: Messages, limit_bytes: usize, span_ms: u64) -> Vec<Messages> {
    let mut blocks = Vec::new();
    while !messages.is_empty() {
        let (mut bytes, mut first_ms) = (0, None);
        let fits = |message: MessageView<'_>| {
            bytes += (message.key().map_or(0, <[u8]>::len) + message.value().map_or(0, <[u8]>::len)) as u64;
            let time_ms = message.timestamp_ms().unwrap_or(0);
            bytes <= BLOCK_BYTES && time_ms <= first_ms.get_or_insert(time_ms).saturating_add_unsigned(span_ms)
        };
        let count = messages.iter().map(fits).take_while(|fits| *fits).count().max(1);
        let rest = messages.split_off(count);
        halve(std::mem::replace(&mut messages, rest), limit_bytes, &mut blocks);
    }
    blocks
}

/// Splits blocks that are too large for a log with small segments. The encoded size also includes headers, timestamps
/// and lengths.
fn halve(mut messages: Messages, limit_bytes: usize, blocks: &mut Vec<Messages>) {
    let has_room = limit_bytes as u64 >= 8 * BLOCK_BYTES;
    if has_room || messages.len() < 2 || encode_records(&messages).len() + PLACE_BYTES <= limit_bytes {
        return blocks.push(messages);
    }
    let rest = messages.split_off(messages.len() / 2);
    halve(messages, limit_bytes, blocks);
    halve(rest, limit_bytes, blocks);
}

/// Queues the blocks that an earlier process logged but did not plan.
pub(crate) fn add_unplanned(queues: &mut Queues, log: &BlockLog, unplanned: &[BlockId]) -> Result<()> {
    for id in unplanned {
        let block = log.read(*id)?;
        let place = Place::decode(&block.position)?;
        let key: Key = (place.topic.as_str().into(), place.partition);
        // A partition without a plan started where its first block did.
        let start = Position { next: place.from, ..place.after };
        let queue = queues.partitions.entry(key).or_insert_with(|| queue_at(start));
        if place.follows(queue.fetched) {
            queue.push(Run { records: block.records, end: place.after.next, block: Some(*id), memory: None });
        } else {
            queues.discarded.push(*id);
        }
    }
    Ok(())
}
