//! Several threads ask a word count for its state in a loop, while its process is killed and started again. Every answer
//! is compared with the output that a `read_committed` reader could see before the question and after the answer.
//!
//! Both are noted as offsets of the output, and compared when all of it is there. So the result does not depend on how fast
//! the reader is, and nothing has to wait for it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, Instant};

use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{LIMIT, Process, Record, read_committed, wait_until};
use millpond_fault_injection::kafka::Kafka;
use millpond_fault_injection::victim::{Answer, Asker, Pipeline};
use millpond_fault_injection::{Dice, Lineage};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};

const KILLS: u32 = 12;
const THREADS: usize = 3;

/// Some of these words are in almost every batch, some in few, and one in none.
const WORDS: [&str; 10] = ["word0", "word1", "word2", "word3", "word4", "word5", "rare0", "rare1", "rare2", "never"];

/// The state is read after the running batch, which is at least as new as all output at the time of the question.
#[test]
fn killed_at_random_an_operator_answers_with_its_committed_output_and_is_never_behind() {
    ask_and_kill(false, 0);
}

/// The view shows a batch a moment after its commit. At that time, the next commit can be over already, but a third one only
/// if the thread that updates the view has to wait for a processor for more than a batch interval.
///
/// This counts commits instead of batches. After a start, or on a busy machine, a commit contains several batches, which
/// readers see all at once.
#[test]
fn killed_at_random_a_served_operator_answers_with_its_committed_output_and_is_two_commits_behind_at_most() {
    ask_and_kill(true, 2);
}

/// An answer, and what others saw before and after it.
struct Asked {
    /// The newest batch that any thread had in an answer before this question, in ms.
    known: u64,
    answer: Answer,
    /// The end of the output for a reader, before the question and after the answer.
    visible: Range<i64>,
}

fn ask_and_kill(is_served: bool, most_behind: usize) {
    let seed = crate::seed();
    let (broker, mut dice) = (KafkaBroker::shared(), Dice::new(seed));
    let (input, output) = (unique_name("input"), unique_name("output"));
    broker.create_topic(&input, 2, &[]).unwrap();
    // A single partition has all batches in their order.
    broker.create_topic(&output, 1, &[]).unwrap();
    let mut world = Kafka::between(broker, input, output.clone(), Pipeline::KafkaCount, seed).unwrap();
    let mut lineage = Lineage::new(world.setup());
    let (socket, application) = (world.place().join("questions"), lineage.application().to_owned());
    lineage.setup_mut().questions = Some(socket.clone());
    lineage.setup_mut().serves_counts = is_served;
    lineage.setup_mut().batch_ms = 100;

    let (known, answers, is_over) = (AtomicU64::new(0), AtomicU64::new(0), AtomicBool::new(false));
    let asked: Vec<Asked> = thread::scope(|scope| {
        let ask = || {
            let reader = Reader::new(broker, &output, &application);
            ask(&socket, &reader, &known, &answers, &is_over)
        };
        let threads: Vec<_> = (0..THREADS).map(|_| scope.spawn(ask)).collect();
        for life in 0..KILLS {
            // Every other process saves nothing. The next one has much to compute again, slowly, and saves its state after each
            // of these batches. So it is asked for state that is older than its output.
            let catches_up = life % 2 == 1;
            lineage.setup_mut().checkpoint_every = if catches_up { 1 } else { 1_000_000 };
            lineage.setup_mut().saves_changes = catches_up;
            let mut process = lineage.start(if catches_up { "task-done=sleep(10)" } else { "" }).unwrap();
            let mut feed_until = |process: &mut Process, condition: &dyn Fn() -> bool| {
                let feed = || world.feed_records(5).map(|()| condition());
                process.wait_while_alive(LIMIT, "an answer", feed).unwrap();
            };
            // One in four is killed while it starts, or while it computes batches again.
            if dice.below(4) > 0 {
                let before = answers.load(SeqCst);
                feed_until(&mut process, &|| answers.load(SeqCst) > before);
            }
            let until = Instant::now() + Duration::from_millis(dice.below(600));
            feed_until(&mut process, &|| Instant::now() >= until);
            // A panic of a thread that answers only closes its connection, like a kill.
            assert!(!process.said().contains("panicked"), "{}", process.said());
            process.kill().unwrap();
        }
        is_over.store(true, SeqCst);
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    // Also checks that the output is right.
    lineage.finish(&mut world).unwrap();

    let output = Output::new(&read_committed(broker.bootstrap_servers(), &output).unwrap());
    let wrong: Vec<String> = asked.iter().filter_map(|asked| output.compare(asked, most_behind).err()).collect();
    println!("{} answers, {} of them wrong", asked.len(), wrong.len());
    assert!(wrong.is_empty(), "{}", wrong[..wrong.len().min(10)].join("\n"));
}

/// Asks in a loop, whether or not there is a process.
fn ask(socket: &Path, reader: &Reader<'_>, known: &AtomicU64, answers: &AtomicU64, is_over: &AtomicBool) -> Vec<Asked> {
    let (mut asker, mut all, began) = (Asker::new(socket), Vec::new(), Instant::now());
    // If the test fails, `is_over` is never set.
    while !is_over.load(SeqCst) && began.elapsed() < LIMIT {
        let (known_before, seen_before) = (known.load(SeqCst), reader.end());
        let Some(answer) = asker.ask(&WORDS).unwrap() else {
            // Leaves the processor to the process that is starting.
            thread::sleep(Duration::from_millis(5));
            continue;
        };
        known.fetch_max(answer.batch, SeqCst);
        answers.fetch_add(1, SeqCst);
        all.push(Asked { known: known_before, answer, visible: seen_before..reader.end_of_committed() });
    }
    all
}

/// Asks the broker how far `read_committed` readers of the output can read.
struct Reader<'a> {
    broker: &'a KafkaBroker,
    consumer: BaseConsumer,
    topic: &'a str,
    transactional_id: &'a str,
}

impl<'a> Reader<'a> {
    fn new(broker: &'a KafkaBroker, topic: &'a str, transactional_id: &'a str) -> Self {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", broker.bootstrap_servers()).set("isolation.level", "read_committed");
        // Required by the client, which does not join it.
        let consumer = config.set("group.id", "reader").create().unwrap();
        Reader { broker, consumer, topic, transactional_id }
    }

    /// Returns the last stable offset.
    fn end(&self) -> i64 {
        self.consumer.fetch_watermarks(self.topic, 0, LIMIT).unwrap().1
    }

    /// Like [`end`](Reader::end), but first waits until a transaction that is already committed is shown. Kafka acknowledges a
    /// commit once it is decided, and writes the markers that show it to readers afterwards. A transaction that can still be
    /// aborted is not waited for, so an answer that contains it is ahead.
    fn end_of_committed(&self) -> i64 {
        let is_shown = || {
            let open = self.broker.open_transactions()?;
            let mut ours = open.iter().filter(|open| open.transactional_id == self.transactional_id);
            Ok(ours.all(|open| open.state != "PrepareCommit").then_some(()))
        };
        wait_until(LIMIT, "the markers of a commit", is_shown).unwrap();
        self.end()
    }
}

/// All output, in the order of its batches.
struct Output {
    /// The counts of each word, by batch.
    counts: BTreeMap<String, BTreeMap<u64, u64>>,
    /// Each batch with its last offset, and the number of commits up to its own. Several batches can share one.
    batches: BTreeMap<u64, (i64, usize)>,
}

impl Output {
    fn new(records: &[Record]) -> Self {
        let mut output = Output { counts: BTreeMap::new(), batches: BTreeMap::new() };
        let (mut commits, mut next) = (0, None);
        for record in records {
            // The marker at the end of each transaction takes an offset too.
            commits += usize::from(next != Some(record.offset));
            next = Some(record.offset + 1);
            let batch = record.header("batch").unwrap().parse().unwrap();
            output.batches.insert(batch, (record.offset, commits));
            output.counts.entry(record.key_text()).or_default().insert(batch, record.value_text().parse().unwrap());
        }
        output
    }

    fn compare(&self, asked: &Asked, most_behind: usize) -> Result<(), String> {
        let Asked { known, answer, visible } = asked;
        let count = |word: &str| Some(*self.counts.get(word)?.range(..=answer.batch).next_back()?.1);
        let expected: Vec<_> = WORDS.into_iter().map(count).collect();
        if answer.counts != expected {
            return Err(format!("{answer:?} differs from the output up to that batch: {expected:?}"));
        }
        let (last, commits) = self.batches.range(..=answer.batch).next_back().map_or((-1, 0), |(_, batch)| *batch);
        if last >= visible.end {
            return Err(format!("{answer:?} is ahead: readers see {}, its output ends at {last}", visible.end));
        }
        // With counts that are those of the output, which never fall, this holds for each count too. Batches without any record
        // leave no trace for the next process.
        if self.batches.range(..=*known).next_back().is_some_and(|(batch, _)| answer.batch < *batch) {
            return Err(format!("{answer:?} goes back: batch {known} had been in an answer before"));
        }
        let seen = self.batches.values().rfind(|(last, _)| *last < visible.start).map_or(0, |(_, commits)| *commits);
        if seen > commits + most_behind {
            return Err(format!("{answer:?} is behind: it has {commits} commits, readers had seen {seen}"));
        }
        Ok(())
    }
}
