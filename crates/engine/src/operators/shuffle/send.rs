//! Labels the records that a batch sends, and tells their readers where it ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::cluster::{SHARDS, task_of_shard};
use millpond_connector::codec;
use millpond_connector::error::Result;
use millpond_connector::sink::Records;

use super::label::{self, Kind};
use super::receive::{Shuffles, Wiring};
use crate::graph::output::{BatchOutputs, Output, OutputTarget};
use crate::graph::run::BatchRun;

/// The shuffles in which a batch must end, by time and reader.
#[derive(Clone, Default)]
struct Sent(Arc<Mutex<Shares>>);

type Shares = BTreeMap<(u64, u32), BTreeSet<usize>>;

impl Sent {
    fn add(&self, shuffle: usize, time_ms: u64, readers: impl IntoIterator<Item = u32>) {
        let mut sent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        readers.into_iter().for_each(|reader| _ = sent.entry((time_ms, reader)).or_default().insert(shuffle));
    }
}

/// Wraps the output that writes to a shuffle.
pub(super) struct Outbox {
    pub(super) shuffles: Arc<Shuffles>,
    pub(super) shuffle: usize,
    pub(super) slide_ms: u64,
    pub(super) output: Box<dyn Output>,
}

impl Outbox {
    /// Sends a batch or a round.
    fn send(&self, run: &Arc<BatchRun>, outputs: &BatchOutputs, sent: Sent, kind: Kind) -> Result<()> {
        let (shuffle, tasks, mut time_ms) = (self.shuffle, self.shuffles.tasks, run.env.batch.as_ms());
        let wiring = self.shuffles.wiring();
        let (links, sink) = (&wiring.links, wiring.ends[shuffle].sink);
        if links.group(shuffle).is_some() {
            // After a change of the batch interval, the batch times of the tasks can differ by a part of it.
            time_ms -= time_ms % run.env.interval_ms;
            if run.env.is_slide(self.slide_ms) && (links.has_rounds(shuffle) || !run.is_missed) {
                sent.add(shuffle, time_ms, 0..links.readers(shuffle));
            }
        }
        if !run.is_missed && wiring.ends[shuffle].inbox.table.get().is_some_and(|table| table.is_awaited()) {
            sent.add(shuffle, time_ms, 0..tasks);
        }
        drop(wiring);
        let (label, target) = (label::of_record((time_ms, self.shuffles.task), kind)?, outputs.targets[sink].clone());
        let relabel = move |batch, records: Records| {
            let (mut labelled, mut value, mut readers) = (Records::new(), label.clone(), [false; SHARDS as usize]);
            for record in records.iter() {
                value.truncate(label.len());
                value.extend_from_slice(record.value().unwrap_or_default());
                labelled.push(record.key(), Some(&value));
                readers[task_of_shard(record.key().map_or(0, |key| key[0]), tasks) as usize] = true;
            }
            sent.add(shuffle, time_ms, (0..tasks).filter(|reader| readers[*reader as usize]));
            target.pass(batch, labelled);
        };
        let mut own = BatchOutputs { targets: outputs.targets.clone() };
        own.targets[sink] = OutputTarget::new(Some(Box::new(relabel)));
        self.output.run(run, &own)
    }
}

impl Output for Outbox {
    fn name(&self) -> &str {
        self.output.name()
    }

    fn run(&self, run: &Arc<BatchRun>, outputs: &BatchOutputs) -> Result<()> {
        let sent = run.once(self.shuffles.sent, || Ok(Sent::default()))?;
        let kind = self.shuffles.kind(self.shuffle, run)?;
        let before = self.shuffles.wiring().links.passes_on(self.shuffle).cloned();
        match before.map_or(Ok(None), |before| self.shuffles.rounds(&before, run))? {
            Some(rounds) => rounds.iter().try_for_each(|round| self.send(round, outputs, sent.clone(), kind)),
            None => self.send(run, outputs, sent, kind),
        }
    }
}

/// Runs after all outputs.
pub(super) struct EndOfBatch(pub(super) Arc<Shuffles>);

impl Output for EndOfBatch {
    fn name(&self) -> &str {
        "shuffles"
    }

    fn run(&self, run: &Arc<BatchRun>, outputs: &BatchOutputs) -> Result<()> {
        let (sent, failures) = (run.once(self.0.sent, || Ok(Sent::default()))?, self.0.failures(run)?);
        let ids = self.0.passed_ids(run)?;
        let Wiring { links, ends, .. } = &*self.0.wiring();
        let mut records = BTreeMap::<usize, Records>::new();
        for (shuffle, failure) in failures {
            let mut note = label::of_record((run.env.batch.as_ms(), self.0.task), Kind::Failure)?;
            codec::encode(&failure, &mut note)?;
            records.entry(ends[shuffle].sink).or_default().push(Some(&[0]), Some(&note));
            sent.add(shuffle, run.env.batch.as_ms(), [0]);
        }
        for ((time_ms, reader), shuffles) in sent.0.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            let first_shard = (reader * u32::from(SHARDS)).div_ceil(self.0.tasks) as u8;
            for &shuffle in shuffles {
                if let Some(ids) = ids.get(&shuffle).filter(|ids| !ids.is_empty()) {
                    let mut note = label::of_record((*time_ms, self.0.task), Kind::Ids)?;
                    codec::encode(ids, &mut note)?;
                    records.entry(ends[shuffle].sink).or_default().push(Some(&[first_shard]), Some(&note));
                }
                let together = shuffles.iter().filter(|other| links.group(**other) == links.group(shuffle));
                let ids: Vec<u64> = together.map(|other| ends[*other].id).collect();
                let report = ends[shuffle].inbox.table.get().map(|table| table.report(run.env.batch.as_ms()));
                let end = label::of_end((*time_ms, self.0.task), &ids, &report.unwrap_or_default())?;
                records.entry(ends[shuffle].sink).or_default().push(Some(&[first_shard]), Some(&end));
            }
        }
        records.into_iter().for_each(|(sink, records)| outputs.targets[sink].pass(run.env.batch, records));
        Ok(())
    }
}
