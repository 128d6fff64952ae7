//! A world with a system that delivers numbers: an MQTT broker, a Flume agent or Kinesis. The pipeline copies them to files.
//!
//! No number may be missing. From MQTT and Flume, one may come twice if the pipeline was killed while its acknowledgement was under
//! way.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{TcpListener, TcpStream};

use millpond_chaos::{FlumeAgent, KinesisServer, MosquittoBroker};

use crate::files::{CountReader, Files};
use crate::victim::{Pipeline, Setup};
use crate::{Finding, Result, World};

/// Number of records that are given at a time.
const RECORDS: usize = 100;
/// Records that can be unacknowledged at a kill: as many as a batch of the agent has, and more than the broker sends before it has
/// an answer.
const UNDER_WAY: usize = 50;
/// A shard is split before every so many calls of `feed`.
const FEEDS_A_SPLIT: usize = 8;
/// Maximum number of kills between two calls of `feed`.
const KILLS: usize = 4;
const TOPIC: &str = "numbers";

/// A broker or an agent, for one lineage.
pub struct Deliveries {
    system: System,
    place: Files,
    output: CountReader,
    given: usize,
    feeds: usize,
    judged: u64,
}

enum System {
    Mqtt(MosquittoBroker),
    Flume { agent: FlumeAgent, address: String },
    Kinesis(KinesisServer),
}

impl Deliveries {
    /// Starts the system.
    pub fn new(pipeline: Pipeline, seed: u64) -> Result<Self> {
        let place = Files::new(pipeline, seed)?;
        let output = CountReader::of(&place.place().join("out"));
        let system = match pipeline {
            Pipeline::Mqtt => {
                let broker = MosquittoBroker::start()?;
                broker.subscribe("words", TOPIC)?;
                System::Mqtt(broker)
            }
            Pipeline::Kinesis => {
                let server = KinesisServer::start()?;
                server.create_stream(TOPIC, 2)?;
                System::Kinesis(server)
            }
            _ => {
                let free = TcpListener::bind("127.0.0.1:0")?;
                let address = free.local_addr()?;
                System::Flume { agent: FlumeAgent::start(address.port())?, address: address.to_string() }
            }
        };
        Ok(Deliveries { system, place, output, given: 0, feeds: 0, judged: 0 })
    }

    /// Returns the settings of a victim in this world.
    pub fn setup(&self) -> Setup {
        let (input, client) = match &self.system {
            System::Mqtt(broker) => (broker.url(), Vec::new()),
            System::Flume { address, .. } => (address.clone(), Vec::new()),
            System::Kinesis(server) => {
                let settings = server.settings().map(|(key, value)| (key.to_owned(), value));
                (TOPIC.to_owned(), settings.into())
            }
        };
        Setup { input, client, ..self.place.setup() }
    }

    /// Returns how often each record is in the output.
    fn counts(&self) -> Result<BTreeMap<usize, usize>> {
        let mut counts = BTreeMap::new();
        for record in self.output.seen() {
            let number =
                record.key_text().parse().map_err(|_| Finding::new(format!("unexpected record {record:?}")))?;
            *counts.entry(number).or_default() += 1;
        }
        Ok(counts)
    }
}

impl World for Deliveries {
    fn feed(&mut self) -> Result<()> {
        let numbers: Vec<String> = (self.given..self.given + RECORDS).map(|number| number.to_string()).collect();
        match &self.system {
            System::Mqtt(broker) => broker.publish(TOPIC, &numbers)?,
            System::Kinesis(server) => {
                if self.feeds % FEEDS_A_SPLIT == FEEDS_A_SPLIT - 1 {
                    server.split(TOPIC)?;
                }
                server.put(TOPIC, &numbers)?;
            }
            System::Flume { agent, .. } => {
                let mut input = TcpStream::connect(agent.input())?;
                input.write_all(format!("{}\n", numbers.join("\n")).as_bytes())?;
            }
        }
        self.given += RECORDS;
        self.feeds += 1;
        Ok(())
    }

    fn look(&mut self) -> Result<()> {
        self.output.look()
    }

    fn is_complete(&mut self) -> Result<bool> {
        self.look()?;
        Ok(self.counts()?.len() >= self.given)
    }

    fn judge(&mut self) -> Result<()> {
        self.look()?;
        let counts = self.counts()?;
        let missing = (0..self.given).filter(|number| !counts.contains_key(number)).count();
        let twice = counts.values().map(|count| count - 1).sum::<usize>();
        let allowed = if matches!(self.system, System::Kinesis(_)) { 0 } else { UNDER_WAY * KILLS * self.feeds };
        if missing > 0 || twice > allowed || counts.len() > self.given {
            let what = format!("of {} records, {missing} are missing and {twice} came again", self.given);
            return Err(Finding::new(what).counting(twice as u64, missing as u64));
        }
        self.judged = counts.len() as u64;
        Ok(())
    }

    fn judged(&self) -> u64 {
        self.judged
    }
}
