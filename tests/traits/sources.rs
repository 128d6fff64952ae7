//! Sources: files, queue, channel, a receiver, and a partitioned log.

use std::fs;
use std::ops::Range;
use std::sync::mpsc::{Receiver as Inbox, Sender, channel as std_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond::source::{
    ChannelSource, FileSource, OwnedRecord, PartitionedLog, PartitionedSource, Pusher, Queue, QueueSource, Receiver,
    ReceiverHandle, ReceiverSource, Utf8, channel,
};
use millpond_testkit::conformance::source::{self, SourceHarness};
use tempfile::TempDir;

/// Generates consecutive numbers.
#[derive(Default)]
struct Numbers(u64);

impl Numbers {
    fn next(&mut self, count: usize) -> Vec<u64> {
        let first = self.0;
        self.0 += count as u64;
        (first..self.0).collect()
    }
}

/// Writes each group of records to a separate file.
struct Files {
    directory: TempDir,
    numbers: Numbers,
    files: usize,
    batch_bytes: u64,
}

impl Files {
    fn with_batches_of(batch_bytes: u64) -> Self {
        Files { directory: TempDir::new().unwrap(), numbers: Numbers::default(), files: 0, batch_bytes }
    }
}

impl SourceHarness for Files {
    type Source = FileSource;

    fn open(&mut self) -> FileSource {
        FileSource::directory(self.directory.path()).batch_limit_bytes(self.batch_bytes).partition_bytes(100)
    }

    fn give(&mut self, count: usize) -> Vec<String> {
        let lines: Vec<String> = self.numbers.next(count).iter().map(u64::to_string).collect();
        self.files += 1;
        let (aside, name) = (self.directory.path().join(".new"), format!("file-{}", self.files));
        fs::write(&aside, lines.join("\n") + "\n").unwrap();
        fs::rename(aside, self.directory.path().join(name)).unwrap();
        lines
    }
}

#[test]
fn the_file_source() {
    source::run(|| Files::with_batches_of(64 << 20));
}

#[test]
fn the_file_source_with_files_larger_than_a_batch() {
    source::run(|| Files::with_batches_of(200));
}

#[derive(Default)]
struct Queued {
    queue: Queue<u64>,
    numbers: Numbers,
}

impl SourceHarness for Queued {
    type Source = QueueSource<u64>;

    fn open(&mut self) -> QueueSource<u64> {
        QueueSource::all_waiting(&self.queue).partitions(2).replayable()
    }

    fn give(&mut self, count: usize) -> Vec<u64> {
        let numbers = self.numbers.next(count);
        // Small elements, because the limit on records applies to whole elements.
        numbers.chunks(5).for_each(|element| self.queue.push(element.to_vec()));
        numbers
    }
}

#[test]
fn the_queue_that_outlives_its_context() {
    source::run(Queued::default);
}

#[derive(Default)]
struct Pushed {
    pusher: Option<Pusher<u64>>,
    numbers: Numbers,
}

impl SourceHarness for Pushed {
    type Source = ChannelSource<u64>;

    fn open(&mut self) -> ChannelSource<u64> {
        let (pusher, source) = channel();
        self.pusher = Some(pusher);
        source
    }

    fn give(&mut self, count: usize) -> Vec<u64> {
        let numbers = self.numbers.next(count);
        let pusher = self.pusher.as_ref().unwrap();
        numbers.iter().for_each(|number| pusher.push_blocking(*number).unwrap());
        numbers
    }
}

#[test]
fn the_channel() {
    source::run(Pushed::default);
}

/// A reliable receiver that passes its handle to the test.
struct Handed(Sender<ReceiverHandle<u64>>);

impl Receiver for Handed {
    type Item = u64;

    fn on_start(&mut self, handle: ReceiverHandle<u64>) {
        let _ = self.0.send(handle);
    }

    fn on_stop(&mut self) {}
}

#[derive(Default)]
struct Received {
    handles: Option<Inbox<ReceiverHandle<u64>>>,
    handle: Option<ReceiverHandle<u64>>,
    numbers: Numbers,
}

impl SourceHarness for Received {
    type Source = ReceiverSource<Handed>;

    fn open(&mut self) -> ReceiverSource<Handed> {
        let (sender, handles) = std_channel();
        (self.handles, self.handle) = (Some(handles), None);
        ReceiverSource::new(Handed(sender))
    }

    fn give(&mut self, count: usize) -> Vec<u64> {
        let handles = self.handles.as_ref().unwrap();
        let handle = self.handle.get_or_insert_with(|| handles.recv_timeout(Duration::from_secs(20)).unwrap());
        let numbers = self.numbers.next(count);
        numbers.chunks(30).for_each(|group| handle.store_group(group).unwrap());
        numbers
    }
}

#[test]
fn a_reliable_receiver() {
    source::run(Received::default);
}

/// Three partitions in memory. Every other offset has no record.
#[derive(Clone, Default)]
struct Numbered(Arc<Mutex<[Vec<u64>; 3]>>);

impl PartitionedLog for Numbered {
    fn partitions(&mut self) -> millpond::Result<Vec<String>> {
        Ok(["0", "1", "2"].map(String::from).into())
    }

    fn fetch(&mut self, name: &str, from: i64, max: usize, wait: Duration) -> millpond::Result<Vec<OwnedRecord>> {
        if self.ends(name)?.end <= from {
            std::thread::sleep(wait);
        }
        let numbers = &self.0.lock().unwrap()[name.parse::<usize>().unwrap()];
        let records = (0..).step_by(2).zip(numbers).skip_while(|(offset, _)| *offset < from).take(max);
        let record = |(offset, number): (i64, &u64)| OwnedRecord {
            offset,
            value: Some(number.to_string().into()),
            ..OwnedRecord::default()
        };
        Ok(records.map(record).collect())
    }

    fn ends(&mut self, name: &str) -> millpond::Result<Range<i64>> {
        let count = self.0.lock().unwrap()[name.parse::<usize>().unwrap()].len() as i64;
        Ok(0..(2 * count - 1).max(0))
    }
}

/// The function chooses the partition of a number.
struct Partitioned(Numbered, Numbers, fn(u64) -> usize);

impl SourceHarness for Partitioned {
    type Source = PartitionedSource<Numbered, Utf8>;

    fn open(&mut self) -> Self::Source {
        let log = self.0.clone();
        PartitionedSource::new("numbered", move || Ok(log.clone())).utf8()
    }

    fn give(&mut self, count: usize) -> Vec<String> {
        let numbers = self.1.next(count);
        numbers.iter().for_each(|number| self.0.0.lock().unwrap()[self.2(*number)].push(*number));
        numbers.iter().map(u64::to_string).collect()
    }
}

#[test]
fn a_partitioned_log() {
    source::run(|| Partitioned(Numbered::default(), Numbers::default(), |number| number as usize % 3));
}

#[test]
fn a_partitioned_log_whose_small_partitions_get_their_minimum() {
    let skewed = |number| 2_u64.saturating_sub(number / 3) as usize;
    source::run(|| Partitioned(Numbered::default(), Numbers::default(), skewed));
}
