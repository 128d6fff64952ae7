//! Calls that no input of their batch causes: timers, timeouts, and what a watermark or a slide
//! releases. A search leaves them out like records. They are known by their key and time, because
//! another attempt may make them in another order.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError};

use millpond_connector::codec;
use millpond_connector::error::Result;
use millpond_connector::source::MalformedRecord;
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::CallBook;
use crate::compute::exec::Watch;
use crate::compute::rdd::{Key, Probe, RddEnv, Skipped, Strand};
use crate::graph::Graph;

/// A part of a dead letter.
type Json = Option<Vec<u8>>;
pub(crate) type Show<T> = fn(&T) -> Json;

pub(crate) fn json(value: &impl Serialize) -> Json {
    serde_json::to_vec(value).ok()
}

/// The due calls of one operator.
#[derive(Clone)]
pub(crate) struct DueCalls {
    pub(crate) outside: Arc<CallBook>,
    operator: Arc<str>,
    part: Arc<str>,
    show_key: fn(&[u8]) -> Json,
}

/// Those of one task. Nearly always, all of them are made.
#[derive(Default)]
pub(crate) struct Due {
    screening: Option<Box<Screening>>,
    watch: Option<Arc<Watch>>,
}

struct Screening {
    calls: DueCalls,
    strand: Strand,
    is_hidden: bool,
    recurs: bool,
    skipped: Vec<u64>,
    probe: Option<Arc<Probe>>,
    limit: u64,
    next: u64,
    /// Number of calls so far for each key and time.
    counts: HashMap<u64, u64>,
    found: Option<Skipped>,
}

impl DueCalls {
    pub(crate) fn new<K: Key>(graph: &Graph<'_>, operator: &Arc<str>) -> Self {
        Self::of_kind::<K>(graph, operator, "due")
    }

    pub(crate) fn of_kind<K: Key>(graph: &Graph<'_>, operator: &Arc<str>, kind: &str) -> Self {
        DueCalls { show_key: |key| json(&codec::decode::<K>(key).ok()?), ..Self::without_keys(graph, operator, kind) }
    }

    /// The dead letters show only values. A search tries the kinds of calls of an operator one after the other.
    pub(crate) fn without_keys(graph: &Graph<'_>, operator: &Arc<str>, kind: &str) -> Self {
        let (outside, part) = (graph.outside(), format!("{operator}/{kind}"));
        outside.due.lock().unwrap_or_else(PoisonError::into_inner).push(part.clone());
        DueCalls { outside, operator: operator.clone(), part: part.into(), show_key: |_| None }
    }

    pub(crate) fn begin(&self, env: &RddEnv, partition: usize) -> Result<Due> {
        self.screen(env, partition, false)
    }

    /// For calls that each key gets in every batch. One that is skipped stays so for the rest of its plan, which can have thousands of batches.
    pub(crate) fn begin_recurring(&self, env: &RddEnv, partition: usize) -> Result<Due> {
        self.screen(env, partition, true)
    }

    fn screen(&self, env: &RddEnv, partition: usize, recurs: bool) -> Result<Due> {
        let (skipped, occasion) = (self.outside.skipped(&self.part)?, self.outside.occasion());
        let partition = partition + occasion.piece.as_ref().map_or(0, |piece| piece.number * env.partitions);
        let probe = occasion.probe.clone().filter(|_| occasion.probed.as_deref() == Some(&self.part));
        let probe = probe.or_else(|| occasion.idle.iter().any(|idle| **idle == *self.part).then(Arc::default));
        let screening = (probe.is_some() || !skipped.is_empty()).then(|| {
            let strand = (self.part.to_string(), env.batch, partition);
            let applies = |Skipped { strand: (_, time, of), .. }: &&Skipped| {
                *of == partition && (*time == env.batch || recurs && *time < env.batch)
            };
            Box::new(Screening {
                calls: self.clone(),
                is_hidden: env.executor.reports.hides(&self.operator),
                recurs,
                skipped: skipped.iter().filter(applies).map(|one| one.index).collect(),
                limit: probe.as_ref().map_or(u64::MAX, |probe| probe.limits.get(&strand).copied().unwrap_or(0)),
                strand,
                probe,
                next: 0,
                counts: HashMap::new(),
                found: None,
            })
        });
        Ok(Due { screening, watch: Some(self.outside.signals.watch.clone()) })
    }
}

impl Due {
    pub(crate) fn screens(&self) -> bool {
        self.screening.is_some()
    }

    /// Returns whether to make a call, and gives a sign of life. `what` and `value` describe it in its dead letter.
    #[inline]
    pub(crate) fn admits(&mut self, what: &str, key: &[u8], time_ms: u64, value: &dyn Fn() -> Json) -> bool {
        self.watch.iter().for_each(|watch| watch.pulse());
        self.screening.as_mut().is_none_or(|screening| screening.admits(what, key, time_ms, value))
    }
}

impl Screening {
    #[cold]
    fn admits(&mut self, what: &str, key: &[u8], time_ms: u64, value: &dyn Fn() -> Json) -> bool {
        let hash = xxh3_64_with_seed(key, if self.recurs { 0 } else { time_ms });
        let index = hash.wrapping_add(*self.counts.entry(hash).and_modify(|count| *count += 1).or_default());
        self.next += 1;
        if self.skipped.contains(&index) {
            return false;
        }
        if self.next > self.limit && self.found.is_none() {
            let record = letter(
                &self.calls.operator,
                &format!("{what} at {time_ms} ms"),
                self.is_hidden,
                [(self.calls.show_key)(key), value()],
            );
            self.found = Some(Skipped { strand: self.strand.clone(), index, record, order: None });
        }
        self.next <= self.limit
    }
}

impl Drop for Screening {
    fn drop(&mut self) {
        if let Some(probe) = &self.probe {
            probe.seen().insert(self.strand.clone(), (self.next, self.found.take()));
        }
    }
}

/// Returns the dead letter for something of an operator, with its key and its value unless they are hidden.
pub(crate) fn letter(operator: &str, what: &str, is_hidden: bool, shown: [Json; 2]) -> MalformedRecord {
    let [key, value] = if is_hidden { [None, None] } else { shown };
    MalformedRecord {
        origin: format!("operator `{operator}`, {what}"),
        reason: String::new(),
        key,
        value,
        headers: Vec::new(),
    }
}
