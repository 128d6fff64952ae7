//! The versions of the simulated program, and what readers of its output must see.
//!
//! The input consists of the numbers from 0. The program shuffles them by a key, and writes each with the count of its key. The
//! state of a key also has the time of its last call, which differs in each attempt. Each result shows that time and the one before.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use millpond::sink::Records;
use millpond::stream::State;
use millpond::{BatchTime, Builder, Graph};
use millpond_connector::cluster::Shuffled;

use super::Shape;
use super::broker::{Broker, INPUT, OUTPUT};
use super::client::Link;
use super::sink::TopicSink;
use super::source::TopicSource;

/// The names of the shuffle and of the counts, before and after a renaming.
const NAMES: [[&str; 2]; 2] = [["counts-keys", "counts"], ["totals-keys", "totals"]];
const EXTRA: &str = "extra";

/// One version. The default is the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Program {
    /// Part of each result, so that the functions of two versions differ.
    pub(super) label: u64,
    /// Whether it has the second names. `None`: they have never changed.
    pub(super) is_renamed: Option<bool>,
    /// Whether it has another operator with state. `None`: no version has had it.
    pub(super) has_extra: Option<bool>,
}

impl Program {
    /// Returns this version with the declarations that it needs after `later`.
    pub(super) fn after(self, later: Program) -> Program {
        let is_renamed = self.is_renamed.or(later.is_renamed.map(|_| false));
        Program { is_renamed, has_extra: self.has_extra.or(later.has_extra.map(|_| false)), ..self }
    }

    pub(super) fn declare(self, mut builder: Builder) -> Builder {
        if let Some(is_renamed) = self.is_renamed {
            for (old, new) in NAMES[usize::from(!is_renamed)].into_iter().zip(NAMES[usize::from(is_renamed)]) {
                builder = builder.renamed(old, new);
            }
        }
        if self.has_extra == Some(false) { builder.removed(EXTRA) } else { builder }
    }

    pub(super) fn describe(self, graph: &Graph<'_>, link: &Arc<Link>, shape: Shape) {
        let [shuffle, counts] = NAMES[usize::from(self.is_renamed == Some(true))];
        let clock = link.clone();
        let count = move |_: BatchTime, key: &u64, number: Option<u64>, state: &mut State<'_, (u64, u64)>| {
            let ((count, before_ms), now_ms) = (state.get().copied().unwrap_or_default(), clock.now_ms());
            state.update((count + 1, now_ms));
            Some((*key, (number?, count + 1, before_ms, now_ms)))
        };
        let input = graph.source(INPUT, TopicSource::new(link, INPUT, 0..shape.partitions));
        let keyed = input.map(|record| field(&record, 0)).map(move |number| (number % shape.keys, number));
        let keyed = keyed.shuffle(shuffle);
        if self.has_extra == Some(true) {
            // A branch of its own leaves the steps of the waiting records as they are.
            keyed.clone().map_with_state(EXTRA, count.clone()).discard();
        }
        let mut results = keyed.map_with_state(counts, count);
        if shape.shuffles_results {
            results = results.map(|(key, result)| (key + 1, result)).shuffle("results");
        }
        let encode = move |&(_, (number, count, before_ms, now_ms)): &_, _: BatchTime, out: &mut Records| {
            out.push(None, Some([number, count, self.label, before_ms, now_ms].map(u64::to_le_bytes).as_flattened()));
            Ok::<(), Infallible>(())
        };
        results.sink_records(OUTPUT, TopicSink::new(link, OUTPUT), encode);
    }
}

pub(super) fn field(record: &Shuffled, index: usize) -> u64 {
    u64::from_le_bytes(record.value.as_chunks().0[index])
}

/// Writes the input, and reads the output.
#[derive(Default)]
pub(super) struct Judge {
    pub(super) sent: u64,
    /// The numbers without a result.
    pub(super) awaited: BTreeSet<u64>,
    /// The next offset of each partition of the output.
    offsets: BTreeMap<u32, usize>,
    /// The newest count and time of each key.
    states: BTreeMap<u64, (u64, u64)>,
}

impl Judge {
    pub(super) fn send(&mut self, broker: &mut Broker, shape: Shape) {
        let record = Shuffled { key: Vec::new(), value: self.sent.to_le_bytes().into() };
        broker.partition(INPUT, self.sent as u32 % shape.partitions).records.push(record);
        self.awaited.insert(self.sent);
        self.sent += 1;
    }

    /// Checks that each number comes once, after the earlier ones of its key and partition, and with the next count.
    pub(super) fn read(&mut self, broker: &mut Broker, shape: Shape) -> Result<(), String> {
        for task in 0..shape.tasks {
            let records = &broker.partition(OUTPUT, task).records;
            for record in &records[self.offsets.insert(task, records.len()).unwrap_or(0)..] {
                let (number, count) = (field(record, 0), field(record, 1));
                if !self.awaited.remove(&number) {
                    return Err(format!("record {number} is doubled"));
                }
                let earlier = number.checked_sub(shape.keys * u64::from(shape.partitions));
                if let Some(earlier) = earlier.filter(|earlier| self.awaited.contains(earlier)) {
                    return Err(format!("record {earlier} is lost, or comes after record {number}"));
                }
                let before = self.states.insert(number % shape.keys, (count, field(record, 4))).unwrap_or_default();
                let found = (count - 1, field(record, 3));
                if found != before {
                    return Err(format!("record {number} has found the state {found:?} instead of {before:?}"));
                }
            }
        }
        Ok(())
    }
}
