//! Lets a request fail alone behind a shuffle.
//!
//! Only the first task reads the requests. So each batch sends the hashes of their ids along, through all shuffles on the way to
//! their answers. A record that has one of these ids may be left out, and its failure travels to the first task with the answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use millpond_connector::cluster::Shuffled;
use millpond_connector::codec;
use millpond_connector::error::Result;
use serde::de::DeserializeOwned;

use super::label::{Kind, Labelled};
use super::receive::Shuffles;
use crate::compute::rdd::Rdd;
use crate::graph::run::BatchRun;
use crate::graph::stream::{DStream, Node};
use crate::operators::calls::passing::hash_of;
use crate::operators::sources::repeated::{BatchIds, Repeated};

/// The way from a source of requests to its answers.
pub(super) struct Way {
    source: Arc<str>,
    /// They hold the shuffles, for the failures.
    ids: Weak<Repeated>,
    /// Its shuffles. The last one gathers the answers.
    shuffles: BTreeSet<usize>,
}

impl<T: Send + 'static> DStream<'_, T> {
    /// Notes that these are the gathered answers for a source. Returns the ids and reasons of the failures that arrive with them.
    pub(crate) fn with_failures(&self, source: &str, ids: &Arc<Repeated>) -> Node<(String, String)> {
        let (shuffles, source) = (self.graph.shuffles(), Arc::<str>::from(source));
        let number = self.graph.with_parts(|parts| parts.sources.iter().position(|of| *of.name() == source));
        let mut wiring = shuffles.rewire();
        let way =
            BTreeSet::from_iter(number.into_iter().flat_map(|number| wiring.links.between(number, &self.lineage)));
        let names = way.iter().map(|shuffle| Arc::from(&*wiring.ends[*shuffle].inbox.shuffle));
        shuffles.outside.passing.add_way(&source, names);
        let last = way.last().copied();
        wiring.ways.push(Way { source, ids: Arc::downgrade(ids), shuffles: way });
        drop(wiring);
        Node::new(move |run| {
            let delivery = shuffles.delivery(run)?;
            let failures = notes(last.map_or(&[], |last| &delivery.notes[last]), Kind::Failure)?;
            Ok(Rdd::of_partitions(run.env.clone(), vec![failures]))
        })
    }
}

/// Decodes the notes of one kind.
pub(super) fn notes<T: DeserializeOwned>(records: &[Shuffled], kind: Kind) -> Result<Vec<T>> {
    let read = |record: &Shuffled| match Labelled::read(&record.value)? {
        Labelled::Record(_, found, value) if found == kind => codec::decode(value).map(Some),
        _ => Ok(None),
    };
    records.iter().filter_map(|record| read(record).transpose()).collect()
}

impl Shuffles {
    /// Returns the hashes of the ids that a batch passes on, by shuffle. Call it after all outputs.
    pub(super) fn passed_ids(&self, run: &Arc<BatchRun>) -> Result<BTreeMap<usize, BTreeSet<u64>>> {
        let mut passed = BTreeMap::<_, BTreeSet<_>>::new();
        if self.wiring().ways.is_empty() {
            return Ok(passed);
        }
        let (delivery, wiring) = (self.delivery(run)?, self.wiring());
        for Way { source, ids, shuffles } in &wiring.ways {
            let arrived = ids.upgrade().map(|ids| ids.of_batch(run)).transpose()?;
            let new = arrived.iter().flat_map(BatchIds::iter).filter(|of| of.is_new);
            let own = Vec::from_iter(new.map(|of| hash_of(source, of.id)));
            for shuffle in shuffles {
                let hashes = passed.entry(*shuffle).or_default();
                hashes.extend(&own);
                for earlier in wiring.links.before(*shuffle).nearest.intersection(shuffles) {
                    hashes.extend(notes::<Vec<u64>>(&delivery.notes[*earlier], Kind::Ids)?.into_iter().flatten());
                }
            }
        }
        Ok(passed)
    }

    /// Returns the id and the reason of each request that the batch has left out behind a shuffle, with the gather of its answers.
    pub(super) fn failures(&self, run: &BatchRun) -> Result<Vec<(usize, (String, String))>> {
        let (mut failures, wiring) = (Vec::new(), self.wiring());
        for Way { source, shuffles, .. } in wiring.ways.iter().filter(|_| !run.is_missed) {
            // What fails in that gather is a second answer, and the first one stays.
            let mut way = shuffles.iter().copied();
            let Some(answers) = way.next_back() else { continue };
            for name in way.map(|shuffle| &wiring.ends[shuffle].inbox.shuffle) {
                for skipped in self.outside.skipped(name)? {
                    // With several ids, the record does not say whose it is. That request gets an error for its missing answer.
                    if let [(of, id)] = &self.outside.passing.requests_of(&skipped.record)[..]
                        && of == source
                    {
                        let reason = skipped.record.reason;
                        let why =
                            format!("{reason}. That holds from shuffle `{name}` on, and not for the steps before it");
                        failures.push((answers, (id.clone(), why)));
                    }
                }
            }
        }
        Ok(failures)
    }
}
