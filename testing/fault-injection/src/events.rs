//! A world of topics for windows over event time. Events are out of order within a bound, so no event may be late, and the windows that
//! are over follow from the input alone.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use millpond_chaos::broker::ErrorKind;
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::oracle::exactly_once;
use millpond_chaos::{LiveReader, Outgoing, Producer};
use millpond_connector::clock::{Clock, SystemClock};
use tempfile::TempDir;

use crate::victim::{Pipeline, Setup};
use crate::{Dice, Finding, Result, World};

/// By how much events of a partition are out of order.
pub const DISORDER_MS: u64 = 1500;
/// Size of the windows.
pub const WINDOW_MS: u64 = 1000;
/// Number of events per call of `feed`.
const EVENTS: usize = 60;
const PARTITIONS: usize = 2;
const KEYS: u64 = 10;

/// Topics on a broker and a temporary directory, for one lineage.
pub struct Events {
    place: TempDir,
    setup: Setup,
    dice: Dice,
    brokers: String,
    producer: Producer,
    now_ms: u64,
    /// Number of events so far, which is also the last one's id.
    written: u64,
    /// The newest time in each partition.
    newest_ms: [u64; PARTITIONS],
    /// The events of each key and window.
    counts: BTreeMap<(u64, u64), u64>,
    live: Option<LiveReader>,
    judged: u64,
}

impl Events {
    /// Creates topics for [`Pipeline::KafkaEvents`].
    pub fn new(broker: &KafkaBroker, seed: u64) -> Result<Self> {
        let place = tempfile::tempdir()?;
        let topics = [unique_name("input"), unique_name("output")];
        topics.iter().try_for_each(|topic| broker.create_topic(topic, PARTITIONS as u32, &[]))?;
        let [input, output] = topics;
        // Results have the times of their windows. Brokers delete old records, and refuse those from the future.
        let now_ms = SystemClock::new().now_ms();
        let brokers = broker.bootstrap_servers().to_owned();
        let (live, producer) = (LiveReader::start(&brokers, &output)?, Producer::new(&brokers)?);
        let setup = Setup {
            input,
            output,
            brokers: broker.proxied_servers(),
            batch_ms: 50,
            ..Setup::new(Pipeline::KafkaEvents, unique_name("application"), place.path().join("pond"))
        };
        Ok(Events {
            place,
            setup,
            dice: Dice::new(seed),
            brokers,
            producer,
            now_ms: now_ms - 3_600_000,
            written: 0,
            newest_ms: [0; PARTITIONS],
            counts: BTreeMap::new(),
            live: Some(live),
            judged: 0,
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

    fn event(&mut self, partition: usize, key: u64, time_ms: u64) -> Outgoing {
        self.newest_ms[partition] = self.newest_ms[partition].max(time_ms);
        *self.counts.entry((key, time_ms / WINDOW_MS * WINDOW_MS)).or_default() += 1;
        self.written += 1;
        Outgoing::value(format!("{key} {time_ms} {}", self.written)).partition(partition as i32)
    }

    /// Returns the results of all windows up to the slowest partition's watermark, as keys and values of records.
    fn expected(&self) -> impl Iterator<Item = (String, String)> {
        let watermark_ms = self.newest_ms.iter().min().map_or(0, |newest_ms| newest_ms.saturating_sub(DISORDER_MS));
        let over = self.counts.iter().filter(move |((_, start_ms), _)| start_ms + WINDOW_MS <= watermark_ms);
        over.map(|((key, start_ms), count)| (format!("{key}@{start_ms}"), count.to_string()))
    }
}

impl World for Events {
    fn feed(&mut self) -> Result<()> {
        let mut events = Vec::with_capacity(EVENTS + PARTITIONS);
        for _ in 0..EVENTS {
            self.now_ms += self.dice.below(100);
            let (partition, key) = (self.dice.below(PARTITIONS as u64) as usize, self.dice.below(KEYS));
            let time_ms = self.now_ms + self.dice.below(DISORDER_MS);
            events.push(self.event(partition, key, time_ms));
        }
        // Otherwise the watermark would stay behind a partition that the dice have left out.
        events.extend((0..PARTITIONS).map(|partition| self.event(partition, KEYS, self.now_ms + DISORDER_MS)));
        Ok(self.producer.produce(&self.setup.input, events)?)
    }

    fn look(&mut self) -> Result<()> {
        // The live reader checks continuously.
        Ok(())
    }

    fn is_complete(&mut self) -> Result<bool> {
        let live = self.live.as_ref().ok_or_else(|| Finding::new("nobody reads"))?;
        let expected = self.expected().count();
        match live.wait_for(Duration::ZERO, |seen| seen.len() >= expected) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::Retry => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn judge(&mut self) -> Result<()> {
        let live = self.live.take().ok_or_else(|| Finding::new("nobody reads"))?;
        let reading = live.finish()?;
        self.live = Some(LiveReader::start(&self.brokers, &self.setup.output)?);
        if !reading.is_consistent() {
            return Err(Finding::new(reading.to_string()));
        }
        let seen = reading.from_beginning.iter().map(|record| (record.key_text(), record.value_text()));
        let results = exactly_once(self.expected(), seen);
        self.judged = reading.from_beginning.len() as u64;
        if results.holds() {
            return Ok(());
        }
        let (duplicates, losses) = (results.duplicated.len() + results.unexpected.len(), results.missing.len());
        Err(Finding::new(results.to_string()).counting(duplicates as u64, losses as u64))
    }

    fn judged(&self) -> u64 {
        self.judged
    }
}
