//! A world of files: the input consists of files or a growing spool file, the output of files with counts.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use millpond_chaos::Record;
use millpond_chaos::demand;
use millpond_chaos::oracle::{counts_follow_input, running_counts};
use tempfile::TempDir;

use crate::line_server::LineServer;
use crate::victim::{Pipeline, Setup};
use crate::{Finding, Result, Words, World, stored_counts};

/// Number of input lines per call of `feed`, enough for a few batches.
const LINES: usize = 40;

/// A temporary directory with all data of one lineage.
pub struct Files {
    place: TempDir,
    pipeline: Pipeline,
    directory: PathBuf,
    words: Words,
    fed: Vec<String>,
    files: u32,
    outputs: Vec<CountReader>,
    /// For [`Pipeline::Http`] and [`Pipeline::Receivers`]: the servers that provide lines.
    servers: Vec<LineServer>,
    judged: u64,
}

impl Files {
    /// Creates an empty world for a pipeline that needs no broker.
    pub fn new(pipeline: Pipeline, seed: u64) -> Result<Self> {
        let place = tempfile::tempdir()?;
        fs::create_dir(place.path().join("in"))?;
        fs::write(place.path().join("spool"), "")?;
        let outputs: &[&str] = match pipeline {
            Pipeline::Postgres | Pipeline::S3 | Pipeline::Hdfs => &[],
            Pipeline::TwoFileSinks => &["out", "second"],
            _ => &["out"],
        };
        let outputs = outputs.iter().map(|output| CountReader::of(&place.path().join(output))).collect();
        let directory = place.path().join("pond");
        let servers = match pipeline {
            Pipeline::Http => vec![LineServer::start()?],
            Pipeline::Receivers => vec![LineServer::start()?, LineServer::start()?],
            _ => Vec::new(),
        };
        let (words, fed) = (Words::new(seed), Vec::new());
        Ok(Files { place, pipeline, directory, words, fed, files: 0, outputs, servers, judged: 0 })
    }

    /// Uses `inner` instead of `pond` as the application's directory, and creates its parent.
    pub fn with_directory(mut self, inner: &str) -> Result<Self> {
        self.directory = self.place.path().join(inner);
        fs::create_dir_all(self.directory.parent().unwrap_or(self.place.path()))?;
        Ok(self)
    }

    /// Returns the settings of a victim in this world.
    pub fn setup(&self) -> Setup {
        let at = |name: &str| self.place.path().join(name).display().to_string();
        let input = match self.pipeline {
            Pipeline::Spool => at("spool"),
            Pipeline::Http | Pipeline::Receivers => {
                self.servers.iter().map(LineServer::address).collect::<Vec<_>>().join(" ")
            }
            _ => at("in"),
        };
        let setup = Setup::new(self.pipeline, "words", &self.directory);
        Setup { input, output: at("out"), second_output: at("second"), ..setup }
    }

    /// Resets the readers. After a simulated power failure, what they have seen may never have happened.
    pub fn forget(&mut self) {
        self.outputs.iter_mut().for_each(|output| *output = CountReader::of(&output.directory));
    }

    /// Returns the directory with all data.
    pub fn place(&self) -> &Path {
        self.place.path()
    }

    /// Provides these lines as input.
    pub fn feed_lines(&mut self, lines: Vec<String>) -> Result<()> {
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        if let [server] = &self.servers[..] {
            server.give(lines.iter().cloned());
        } else if let [first, second] = &self.servers[..] {
            let (received, pushed) = lines.split_at(lines.len() / 2);
            first.give(received.iter().cloned());
            second.give(pushed.iter().cloned());
        } else if self.pipeline == Pipeline::Spool {
            OpenOptions::new().append(true).open(self.place.path().join("spool"))?.write_all(text.as_bytes())?;
        } else {
            self.files += 1;
            let (aside, name) = (self.place.path().join("aside"), format!("lines-{:06}", self.files));
            fs::write(&aside, text)?;
            fs::rename(&aside, self.place.path().join("in").join(name))?;
        }
        self.fed.extend(lines);
        Ok(())
    }

    /// Compares the state in the newest checkpoint of another directory with a fold over the input.
    pub fn judge_state_in(&self, directory: &Path) -> Result<()> {
        state_is_fold(directory, self.keys())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.fed.iter().flat_map(|line| line.split_whitespace())
    }
}

impl World for Files {
    fn feed(&mut self) -> Result<()> {
        let lines = self.words.lines(LINES);
        self.feed_lines(lines)
    }

    fn look(&mut self) -> Result<()> {
        self.outputs.iter_mut().try_for_each(CountReader::look)
    }

    fn is_complete(&mut self) -> Result<bool> {
        self.look()?;
        let words = self.keys().count() as u64;
        Ok(self.outputs.iter().all(|output| output.counted() >= words))
    }

    fn judge(&mut self) -> Result<()> {
        let mut judged = 0;
        for output in &self.outputs {
            let seen = output.from_the_beginning()?;
            if seen != output.seen() {
                return Err(Finding::new("the output, read again from the beginning, differs from what was seen live"));
            }
            demand(&running_counts(self.keys(), &seen))?;
            // Lines from two servers have no common order.
            if self.servers.len() < 2 {
                demand(&counts_follow_input(self.keys(), &seen))?;
            }
            judged += seen.len() as u64;
        }
        self.judged = judged;
        state_is_fold(&self.directory, self.keys())
    }

    fn judged(&self) -> u64 {
        self.judged
    }
}

/// Compares the state in the newest checkpoint with a fold over the input.
pub(crate) fn state_is_fold<'a>(directory: &Path, keys: impl Iterator<Item = &'a str>) -> Result<()> {
    let mut fold: BTreeMap<String, u64> = BTreeMap::new();
    keys.for_each(|key| *fold.entry(key.to_owned()).or_default() += 1);
    let state = stored_counts::<String>(directory, "counts", "update_touched_by_key")?;
    let differs = |key: &&String| fold.get(*key) != state.get(*key);
    match fold.keys().chain(state.keys()).find(differs) {
        None => Ok(()),
        Some(key) => Err(Finding::new(format!(
            "the state of key {key:?} is {:?}, a fold over the input gives {:?}",
            state.get(key),
            fold.get(key)
        ))),
    }
}

/// A live reader of a file sink's output directories.
pub struct CountReader {
    directory: PathBuf,
    /// The content of each batch's directory when it was first seen.
    batches: BTreeMap<u64, Vec<(String, String)>>,
}

impl CountReader {
    /// Creates a reader for the output in this directory.
    pub fn of(directory: &Path) -> Self {
        CountReader { directory: directory.to_owned(), batches: BTreeMap::new() }
    }

    /// Reads new batches. Checks that earlier ones are unchanged, and that no older batch has appeared.
    pub fn look(&mut self) -> Result<()> {
        let now = list(&self.directory)?;
        for (batch, path) in &now {
            let newest = self.batches.last_key_value().map_or(0, |(newest, _)| *newest);
            if !self.batches.contains_key(batch) {
                if *batch < newest {
                    return Err(Finding::new(format!("batch {batch} has appeared after batch {newest}")));
                }
                self.batches.insert(*batch, read(path)?);
            }
        }
        match self.batches.keys().find(|batch| !now.contains_key(batch)) {
            Some(batch) => Err(Finding::new(format!("batch {batch} was seen, but has disappeared"))),
            None => Ok(()),
        }
    }

    /// Returns the number of words according to the counts seen so far.
    pub fn counted(&self) -> u64 {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for (word, count) in self.batches.values().flatten() {
            counts.insert(word, count.parse().unwrap_or(0));
        }
        counts.values().sum()
    }

    /// Returns the records seen so far.
    pub fn seen(&self) -> Vec<Record> {
        records(&self.batches)
    }

    /// Returns what a new reader sees.
    pub fn from_the_beginning(&self) -> Result<Vec<Record>> {
        let batches = list(&self.directory)?.into_iter().map(|(batch, path)| Ok((batch, read(&path)?)));
        Ok(records(&batches.collect::<Result<BTreeMap<_, _>>>()?))
    }
}

/// Returns the directories visible to readers, by batch time in ms.
fn list(directory: &Path) -> Result<BTreeMap<u64, PathBuf>> {
    let mut found = BTreeMap::new();
    let Ok(entries) = fs::read_dir(directory) else { return Ok(found) };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some(batch) = name.strip_prefix("batch-") {
            let batch = batch.parse().map_err(|_| Finding::new(format!("{name} is not the name of a batch")))?;
            found.insert(batch, entry.path());
        }
    }
    Ok(found)
}

fn read(batch: &Path) -> Result<Vec<(String, String)>> {
    let mut lines = Vec::new();
    let mut parts: Vec<PathBuf> = fs::read_dir(batch)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    parts.sort();
    for part in parts {
        let text = fs::read_to_string(&part)?;
        if !text.ends_with('\n') {
            return Err(Finding::new(format!("{} ends with an incomplete line", part.display())));
        }
        for line in text.lines() {
            let (key, value) = line
                .split_once('\t')
                .ok_or_else(|| Finding::new(format!("{}: no count in {line:?}", part.display())))?;
            lines.push((key.to_owned(), value.to_owned()));
        }
    }
    Ok(lines)
}

/// Converts the output into records of one partition, in batch order.
fn records(batches: &BTreeMap<u64, Vec<(String, String)>>) -> Vec<Record> {
    let lines = batches.iter().flat_map(|(batch, lines)| lines.iter().map(move |line| (batch, line)));
    let record = |(offset, (batch, (key, value))): (usize, (&u64, &(String, String)))| Record {
        partition: 0,
        offset: offset as i64,
        key: Some(key.clone().into_bytes()),
        value: Some(value.clone().into_bytes()),
        headers: vec![("batch".into(), Some(batch.to_string().into_bytes()))],
        timestamp_ms: None,
    };
    lines.enumerate().map(record).collect()
}

/// Converts a row with word, count and batch, separated by tabs.
pub(crate) fn record_of_row((number, row): (usize, &String)) -> Result<Record> {
    let [word, total, batch] = row.split('\t').collect::<Vec<_>>()[..] else {
        return Err(Finding::new(format!("unexpected row {row:?}")));
    };
    Ok(Record {
        partition: 0,
        offset: number as i64,
        key: Some(word.into()),
        value: Some(total.into()),
        headers: vec![("batch".into(), Some(batch.into()))],
        timestamp_ms: None,
    })
}
