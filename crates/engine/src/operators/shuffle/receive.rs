//! Reads all shuffles of a batch, and delivers what is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use millpond_connector::cluster::Shuffled;
use millpond_connector::error::Result;
use millpond_connector::incidents::{Incident, Incidents};
use millpond_connector::time::BatchTime;

use super::empty::drop_drained;
use super::inbox::Inbox;
use super::label::{Kind, has_plain_label, unlabelled};
use super::ledger::{self, LAG_MS, Member};
use super::requests::{Way, notes};
use crate::compute::exec::Task;
use crate::compute::rdd::{Compute, Feed, Out, Rdd, RddEnv, in_chunks};
use crate::graph::lineage::{Lineage, Links};
use crate::graph::run::BatchRun;
use crate::graph::stream::Node;
use crate::operators::calls::CallBook;

/// How much more a batch takes out of the inboxes than it has received. It always takes whole batches of the writers.
const CATCH_UP_BYTES: u64 = 64 << 20;

/// The shuffles of a task.
pub(crate) struct Shuffles {
    pub(super) task: u32,
    pub(super) tasks: u32,
    /// The memos of what a batch has received and sent, and of whether only shuffles can give it input.
    pub(super) received: usize,
    pub(super) sent: usize,
    pub(super) is_empty: usize,
    /// The last batch has left something in an inbox.
    pub(super) holds_parts: AtomicBool,
    pub(super) outside: Arc<CallBook>,
    /// Changes only while the program is described.
    pub(super) wiring: RwLock<Wiring>,
}

#[derive(Default)]
pub(super) struct Wiring {
    pub(super) links: Links,
    pub(super) ends: Vec<Ends>,
    pub(super) ways: Vec<Way>,
    pub(super) drains: bool,
}

/// The source and the sink of a shuffle.
pub(super) struct Ends {
    /// A hash of its name.
    pub(super) id: u64,
    pub(super) source: Node<Shuffled>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) sink: usize,
    /// A hash of the steps around it.
    pub(super) steps: u64,
}

/// The records that a batch or a round gets, by shuffle and time.
pub(super) struct Delivery {
    pub(super) records: Vec<BTreeMap<u64, Arc<Vec<Shuffled>>>>,
    /// By shuffle: the ids and failures of requests. A round has none.
    pub(super) notes: Vec<Vec<Shuffled>>,
    /// `None` inside of a round.
    rounds: Option<BTreeMap<u64, Arc<BatchRun>>>,
}

impl Shuffles {
    pub(super) fn wiring(&self) -> RwLockReadGuard<'_, Wiring> {
        self.wiring.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn rewire(&self) -> RwLockWriteGuard<'_, Wiring> {
        self.wiring.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns for how long a shuffle may hold what it has read.
    pub(crate) fn hold(&self, interval: Duration) -> Duration {
        let wiring = self.wiring();
        let holds = (0..wiring.ends.len()).any(|shuffle| wiring.links.is_simultaneous(shuffle));
        if holds { 2 * interval + Duration::from_millis(LAG_MS) } else { Duration::ZERO }
    }

    /// Returns the records that a shuffle delivers in a batch or a round.
    pub(super) fn rdd(&self, shuffle: usize, run: &Arc<BatchRun>) -> Result<Rdd<'static, Shuffled>> {
        let records: Vec<_> = self.delivery(run)?.records[shuffle].values().cloned().collect();
        if records.is_empty() && self.wiring().ends[shuffle].source.rdd(run)?.partitions() == 0 {
            return Ok(Rdd::nothing(run.env.clone()));
        }
        Ok(Rdd::new(run.env.clone(), DeliveredRdd(records)))
    }

    /// Returns the rounds of a stream in a batch, oldest first, or `None` if it is computed in `run` itself.
    pub(super) fn rounds(&self, stream: &Lineage, run: &Arc<BatchRun>) -> Result<Option<Vec<Arc<BatchRun>>>> {
        if !self.wiring().links.is_in_rounds(stream) {
            return Ok(None);
        }
        let delivery = self.delivery(run)?;
        let times: BTreeSet<_> = stream.nearest.iter().flat_map(|shuffle| delivery.records[*shuffle].keys()).collect();
        Ok(delivery.rounds.as_ref().map(|rounds| times.into_iter().map(|time_ms| rounds[time_ms].clone()).collect()))
    }

    pub(super) fn delivery(&self, run: &Arc<BatchRun>) -> Result<Arc<Delivery>> {
        run.once(self.received, || {
            let (Delivery { records, notes, .. }, mut rounds) = (self.receive(run)?, BTreeMap::new());
            let in_rounds = records.iter().enumerate().filter(|(shuffle, _)| self.wiring().links.has_rounds(*shuffle));
            for time_ms in in_rounds.flat_map(|(_, times)| times.keys().copied()).collect::<BTreeSet<_>>() {
                let env = RddEnv { batch: BatchTime::from_ms(time_ms), ..RddEnv::clone(&run.env) };
                let round = BatchRun::new(Arc::new(env), Vec::new(), Some(run.env.interval_ms));
                let own = records.iter().map(|all| [(time_ms, all.get(&time_ms).cloned().unwrap_or_default())].into());
                let own = Delivery { records: own.collect(), notes: Vec::new(), rounds: None };
                round.once(self.received, || Ok(Arc::new(own)))?;
                rounds.insert(time_ms, round);
            }
            Ok(Arc::new(Delivery { records, notes, rounds: Some(rounds) }))
        })
    }

    fn receive(&self, run: &Arc<BatchRun>) -> Result<Delivery> {
        let Wiring { links, ends, ways, .. } = &*self.wiring();
        let (batch_ms, interval_ms, legacy) = (run.env.batch.as_ms(), run.env.interval_ms, run.env.legacy());
        let (mut arrivals, mut limit_bytes) = (Vec::new(), CATCH_UP_BYTES);
        for Ends { source, inbox, .. } in ends {
            let records = source.rdd(run)?.collect()?;
            limit_bytes += records.iter().map(|record| (record.key.len() + record.value.len()) as u64).sum::<u64>();
            arrivals.push(inbox.receive(records)?);
        }
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (shuffle, arrival) in arrivals.iter_mut().enumerate() {
            let group = links.group(shuffle);
            let awaits = group.is_some() && !legacy.shuffles.awaits_no_writer;
            let awaited = if awaits { links.writers(shuffle, self.tasks) } else { 0 };
            // A window by arrival needs each batch in the same slide in all tasks, so it is held until all can have it.
            let holds = links.is_simultaneous(shuffle) && !legacy.shuffles.unaligned.has(&ends[shuffle].inbox.shuffle);
            let aligns_to_ms = holds.then_some(interval_ms);
            // Like the writers, aligned readers leave out the part of an interval by which their batch times can differ.
            let now_ms = batch_ms - aligns_to_ms.map_or(0, |interval_ms| batch_ms % interval_ms);
            // A round keeps its time, whenever it is delivered.
            let settled_ms = if links.has_rounds(shuffle) { u64::MAX } else { now_ms.saturating_sub(2 * interval_ms) };
            groups.entry(group).or_default().push(Member {
                id: ends[shuffle].id,
                awaited,
                settled_ms,
                aligns_to_ms,
                ledger: &mut arrival.ledger,
            });
        }
        // A missed batch has no input.
        let limit_bytes = if run.is_missed { 0 } else { limit_bytes };
        let (mut complete, mut lagging) = (BTreeMap::new(), BTreeSet::new());
        for (group, mut members) in groups {
            let senders = ledger::complete(&mut members, limit_bytes);
            if let Some((oldest_ms, _)) = senders.first().filter(|_| group.is_some()) {
                lagging.extend(members.iter().filter(|member| member.lags(*oldest_ms)).map(|member| member.id));
            }
            complete.insert(group, senders);
        }
        let holds_parts = arrivals.iter().enumerate().any(|(shuffle, arrival)| {
            arrival.ledger.parts.keys().any(|sender| complete[&links.group(shuffle)].binary_search(sender).is_err())
        });
        self.holds_parts.store(holds_parts, Ordering::Relaxed);
        let mut noted = vec![Vec::new(); ends.len()];
        let delivered = arrivals.into_iter().enumerate().map(|(shuffle, arrival)| {
            let mut by_time = arrival.deliver(&complete[&links.group(shuffle)], batch_ms)?;
            let is_note = |record: &mut Shuffled| matches!(Kind::of(record), Ok(Some(Kind::Ids | Kind::Failure)));
            for records in by_time.values_mut().filter(|records| !records.iter().all(has_plain_label)) {
                noted[shuffle].extend(records.extract_if(.., is_note));
                drop_drained(records, ends[shuffle].steps, links.has_rounds(shuffle));
            }
            if links.is_simultaneous(shuffle) && by_time.values().any(|records| !records.is_empty()) {
                let Ends { id, inbox, .. } = &ends[shuffle];
                let detail =
                    "records arrive late in this task, and other tasks may have put theirs into an earlier window";
                Incidents::here().at(&*inbox.shuffle).note(
                    Incident::LaggingShuffle,
                    lagging.contains(id).into(),
                    detail,
                );
            }
            Ok(by_time.into_iter().map(|(time_ms, records)| (time_ms, Arc::new(records))).collect())
        });
        let records = delivered.collect::<Result<_>>()?;
        if !ways.is_empty() {
            let hashes = noted.iter().map(|of| notes::<Vec<u64>>(of, Kind::Ids)).collect::<Result<Vec<_>>>()?;
            self.outside.passing.set(hashes.into_iter().flatten().flatten().collect());
        }
        Ok(Delivery { records, notes: noted, rounds: None })
    }
}

/// Records in one partition, which keeps those of a key in order.
struct DeliveredRdd(Vec<Arc<Vec<Shuffled>>>);

impl Compute<Shuffled> for DeliveredRdd {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(1)
    }

    fn compute(&self, _: usize, _: &Task, out: &mut Out<'_, Shuffled>) -> Result<()> {
        // The inbox has read each label before.
        let records = self.0.iter().flat_map(|records| records.iter());
        in_chunks(records.filter_map(|record| unlabelled(record).expect("the label is valid")), out)
    }
}
