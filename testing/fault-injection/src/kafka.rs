//! A world of topics: the input topic contains lines or records, the output topic counts or numbered records.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use millpond_chaos::broker::ErrorKind;
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::demand;
use millpond_chaos::oracle::{per_key_order, per_key_sequence, running_counts};
use millpond_chaos::{LiveReader, Outgoing, Producer, Record, read_committed};
use tempfile::TempDir;

use crate::files::{CountReader, state_is_fold};
use crate::victim::{Pipeline, Setup};
use crate::{Dice, Finding, Result, Words, World, stored_counts};

/// Number of input records per call of `feed`.
const RECORDS: usize = 60;
/// Number of keys in a copy.
const KEYS: u64 = 20;
const PARTITIONS: u32 = 2;

/// Topics on a broker and a temporary directory, for one lineage.
pub struct Kafka<'b> {
    broker: &'b KafkaBroker,
    place: TempDir,
    setup: Setup,
    words: Words,
    dice: Dice,
    producer: Producer,
    /// All input values so far.
    fed: Vec<String>,
    /// How many of them `is_complete` has counted, and their words. It is called in a loop.
    tallied: (usize, u64),
    live: Option<LiveReader>,
    second: Option<CountReader>,
    judged: u64,
    counts: Counts,
}

impl<'b> Kafka<'b> {
    /// Creates topics for one of the Kafka pipelines.
    pub fn new(broker: &'b KafkaBroker, pipeline: Pipeline, seed: u64) -> Result<Self> {
        let (input, output) = (unique_name("input"), unique_name("output"));
        broker.create_topic(&input, PARTITIONS, &[])?;
        // Records without a key are ordered only within a single partition.
        broker.create_topic(&output, if pipeline == Pipeline::KafkaCopy { 1 } else { PARTITIONS }, &[])?;
        Kafka::between(broker, input, output, pipeline, seed)
    }

    /// Like [`new`](Kafka::new), with existing topics.
    pub fn between(
        broker: &'b KafkaBroker,
        input: String,
        output: String,
        pipeline: Pipeline,
        seed: u64,
    ) -> Result<Self> {
        let place = tempfile::tempdir()?;
        let second = place.path().join("second");
        let setup = Setup {
            input,
            output: output.clone(),
            second_output: second.display().to_string(),
            brokers: broker.proxied_servers(),
            batch_ms: 50,
            ..Setup::new(pipeline, unique_name("application"), place.path().join("pond"))
        };
        Ok(Kafka {
            broker,
            place,
            setup,
            words: Words::new(seed),
            dice: Dice::new(seed),
            producer: Producer::new(broker.bootstrap_servers())?,
            fed: Vec::new(),
            tallied: (0, 0),
            live: Some(LiveReader::start(broker.bootstrap_servers(), &output)?),
            second: (pipeline == Pipeline::KafkaAndFiles).then(|| CountReader::of(&second)),
            judged: 0,
            counts: Counts::default(),
        })
    }

    /// Returns the settings of a victim in this world.
    pub fn setup(&self) -> Setup {
        self.setup.clone()
    }

    /// Returns the directory for everything that is not at the broker.
    pub fn place(&self) -> &Path {
        self.place.path()
    }

    /// Returns the word that only the newest line contains.
    ///
    /// # Panics
    /// If there is no input yet.
    pub fn newest_line(&self) -> String {
        let line = self.fed.last().expect("something was given");
        line.split_whitespace().last().expect("a word").to_owned()
    }

    /// Adds a line to the expected input that was written by other means.
    pub fn note(&mut self, line: impl Into<String>) {
        self.fed.push(line.into());
    }

    fn is_copy(&self) -> bool {
        self.setup.pipeline == Pipeline::KafkaCopy
    }

    fn keys(&self) -> impl Iterator<Item = &str> {
        self.fed.iter().flat_map(|line| line.split_whitespace())
    }

    /// Provides these lines as input, without keys.
    pub fn feed_lines(&mut self, lines: Vec<String>) -> Result<()> {
        self.producer.produce(&self.setup.input, lines.iter().map(|line| Outgoing::value(line.clone())))?;
        self.fed.extend(lines);
        Ok(())
    }

    /// Blocks until a reader sees any output.
    pub(crate) fn await_output(&self) -> Result<()> {
        Ok(self.live()?.wait_for(millpond_chaos::LIMIT, |seen| !seen.is_empty())?)
    }

    fn live(&self) -> Result<&LiveReader> {
        self.live.as_ref().ok_or_else(|| Finding::new("nobody reads"))
    }

    fn judge_counts(&self, seen: &[Record]) -> Result<()> {
        demand(&running_counts(self.keys(), seen))?;
        state_is_fold(&self.setup.directory, self.keys())
    }

    fn judge_copy(&self, seen: &[Record]) -> Result<()> {
        demand(&per_key_sequence(seen))?;
        let input = read_committed(self.broker.bootstrap_servers(), &self.setup.input)?;
        demand(&per_key_order(&input, seen))?;
        let mut fold: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
        input.into_iter().for_each(|record| *fold.entry(record.key.unwrap_or_default()).or_default() += 1);
        let state = stored_counts::<Vec<u8>>(&self.setup.directory, "numbers", "map_with_state")?;
        if fold == state {
            Ok(())
        } else {
            Err(Finding::new(format!("the state is {state:?}, but a fold over the input gives {fold:?}")))
        }
    }
}

impl Kafka<'_> {
    /// Provides `count` records as input.
    pub fn feed_records(&mut self, count: usize) -> Result<()> {
        let lines = self.words.lines(count);
        if !self.is_copy() {
            return self.feed_lines(lines);
        }
        // Some records have no key. They count as one key.
        let record = |line: &String| match self.dice.below(KEYS) {
            0 => Outgoing::value(line.clone()).partition(0),
            key => Outgoing::value(line.clone()).key(format!("key{key}")),
        };
        self.producer.produce(&self.setup.input, lines.iter().map(record).collect::<Vec<_>>())?;
        self.fed.extend(lines);
        Ok(())
    }
}

impl World for Kafka<'_> {
    fn feed(&mut self) -> Result<()> {
        self.feed_records(RECORDS)
    }

    fn look(&mut self) -> Result<()> {
        // The live reader of the topic checks continuously.
        self.second.as_mut().map_or(Ok(()), CountReader::look)
    }

    fn is_complete(&mut self) -> Result<bool> {
        self.look()?;
        let (lines, words) = self.tallied;
        let words = words + self.fed[lines..].iter().flat_map(|line| line.split_whitespace()).count() as u64;
        self.tallied = (self.fed.len(), words);
        let (records, copy) = (self.fed.len(), self.is_copy());
        let complete = |seen: &[Record]| if copy { seen.len() >= records } else { self.counts.words(seen) >= words };
        let files = self.second.as_ref().is_none_or(|second| second.counted() >= words);
        let live = self.live.as_ref().ok_or_else(|| Finding::new("nobody reads"))?;
        match live.wait_for(Duration::ZERO, complete) {
            Ok(()) => Ok(files),
            Err(error) if error.kind() == ErrorKind::Retry => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn judge(&mut self) -> Result<()> {
        let live = self.live.take().ok_or_else(|| Finding::new("nobody reads"))?;
        self.counts = Counts::default();
        let reading = live.finish()?;
        self.live = Some(LiveReader::start(self.broker.bootstrap_servers(), &self.setup.output)?);
        if !reading.is_consistent() {
            return Err(Finding::new(reading.to_string()));
        }
        match self.is_copy() {
            true => self.judge_copy(&reading.from_beginning)?,
            false => self.judge_counts(&reading.from_beginning)?,
        }
        if let Some(second) = &self.second {
            demand(&running_counts(self.keys(), &second.from_the_beginning()?)).map_err(|found| found.at("files"))?;
        }
        self.judged = reading.from_beginning.len() as u64;
        Ok(())
    }

    fn judged(&self) -> u64 {
        self.judged
    }
}

/// The highest count of each word in the first `records` of the live reader.
#[derive(Default)]
struct Counts {
    records: usize,
    highest: BTreeMap<Vec<u8>, u64>,
    sum: u64,
}

impl Counts {
    /// Returns the number of words according to the counts. Looks only at new records, because the reader waits meanwhile.
    fn words(&mut self, seen: &[Record]) -> u64 {
        for record in &seen[self.records..] {
            let count: u64 = record.value_text().parse().unwrap_or(0);
            let highest = self.highest.entry(record.key.clone().unwrap_or_default()).or_default();
            self.sum += count.saturating_sub(*highest);
            *highest = count.max(*highest);
        }
        self.records = seen.len();
        self.sum
    }
}
