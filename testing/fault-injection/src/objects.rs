//! A world with an object store or HDFS: the input consists of files, the output of objects. Clients of the other systems read
//! them.

use std::collections::BTreeMap;

use millpond_chaos::oracle::{counts_follow_input, running_counts};
use millpond_chaos::{HdfsCluster, Record, S3Server, demand};

use crate::files::{Files, record_of_row};
use crate::victim::{Pipeline, Setup};
use crate::{Finding, Result, World};

/// A prefix with objects, and a directory of input files, for one lineage.
pub struct Objects {
    store: Store,
    input: Files,
    /// The objects that readers have seen so far, by name.
    seen: BTreeMap<String, String>,
    judged: u64,
}

enum Store {
    S3 { server: &'static S3Server, bucket: String },
    Hdfs { cluster: &'static HdfsCluster, directory: String },
}

impl Objects {
    /// Creates an empty bucket or directory.
    pub fn new(pipeline: Pipeline, seed: u64) -> Result<Self> {
        let store = match pipeline {
            Pipeline::Hdfs => {
                let name = millpond_chaos::broker::unique_name("out");
                Store::Hdfs { cluster: HdfsCluster::shared(), directory: format!("/{name}") }
            }
            _ => Store::S3 { server: S3Server::shared(), bucket: S3Server::shared().create_bucket()? },
        };
        Ok(Objects { store, input: Files::new(pipeline, seed)?, seen: BTreeMap::new(), judged: 0 })
    }

    /// Returns the settings of a victim in this world.
    pub fn setup(&self) -> Setup {
        let (output, client) = match &self.store {
            Store::S3 { server, bucket } => {
                let settings = server.settings().map(|(key, value)| (key.to_owned(), value));
                (format!("s3://{bucket}/counts"), settings.into())
            }
            Store::Hdfs { cluster, directory } => (format!("{}{directory}", cluster.url()), Vec::new()),
        };
        Setup { output, client, ..self.input.setup() }
    }

    /// Returns the names of all objects.
    fn names(&self) -> Result<Vec<String>> {
        let mut names = match &self.store {
            Store::S3 { server, bucket } => server.list(bucket, "counts/batches-")?,
            Store::Hdfs { cluster, directory } => cluster.list(directory)?,
        };
        names.retain(|name| name.ends_with(".txt"));
        names.sort();
        Ok(names)
    }

    fn read(&self, name: &str) -> Result<String> {
        let text = match &self.store {
            Store::S3 { server, bucket } => server.get(&format!("{bucket}/{name}"))?,
            Store::Hdfs { cluster, directory } => cluster.get(&format!("{directory}/{name}"))?,
        };
        text.ok_or_else(|| Finding::new(format!("{name} is listed, but does not exist")))
    }
}

impl World for Objects {
    fn feed(&mut self) -> Result<()> {
        self.input.feed()
    }

    fn look(&mut self) -> Result<()> {
        let names = self.names()?;
        if let Some(name) = self.seen.keys().find(|name| !names.contains(name)) {
            return Err(Finding::new(format!("{name} was seen, but has disappeared")));
        }
        for name in names {
            if !self.seen.contains_key(&name) {
                let text = self.read(&name)?;
                self.seen.insert(name, text);
            }
        }
        Ok(())
    }

    fn is_complete(&mut self) -> Result<bool> {
        self.look()?;
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for line in self.seen.values().flat_map(|text| text.lines()) {
            let mut columns = line.split('\t');
            let (word, count) = (columns.next().unwrap_or_default(), columns.next().unwrap_or_default());
            let newest = counts.entry(word).or_default();
            *newest = count.parse().unwrap_or(0).max(*newest);
        }
        Ok(counts.values().sum::<u64>() >= self.input.keys().count() as u64)
    }

    fn judge(&mut self) -> Result<()> {
        let mut lines = Vec::new();
        for name in self.names()? {
            let text = self.read(&name)?;
            if self.seen.get(&name).is_some_and(|seen| *seen != text) {
                return Err(Finding::new(format!("{name} has changed since it was seen")));
            }
            lines.extend(text.lines().map(str::to_owned));
        }
        let records: Vec<Record> = lines.iter().enumerate().map(record_of_row).collect::<Result<_>>()?;
        demand(&running_counts(self.input.keys(), &records))?;
        demand(&counts_follow_input(self.input.keys(), &records))?;
        self.judged = records.len() as u64;
        self.input.judge()
    }

    fn judged(&self) -> u64 {
        self.judged
    }
}
