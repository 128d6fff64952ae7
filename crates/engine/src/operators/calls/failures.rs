//! Functions with state that can fail, and the ways for a record out of a batch that fails because of it.

use std::sync::Arc;

use millpond_connector::error::{BoxError, Error, Result};
use millpond_connector::guard;
use millpond_connector::source::MalformedRecord;
use millpond_connector::time::BatchTime;
use serde::Serialize;

use super::{CallBook, each_batch};
use crate::compute::rdd::{Key, Probe, Rdd, Screen, Skipped, Value};
use crate::graph::Graph;
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use crate::graph::upstream::Upstream;
use crate::operators::state::map_with_state::State;

pub(crate) const DEAD_LETTERS: &str = "dead_letters";

impl<'g> Graph<'g> {
    /// Returns the input records that make a batch fail, and lets the batch go on without them. Without this call, the context stops.
    ///
    /// It covers a panic or an error of a decoder, a function or an encoder, except one of the kind `Retry`, and a record that a
    /// transactional sink refuses before its commit. Each record comes exactly once, with its origin and the error.
    /// One that fails when it arrives changes no state.
    /// If another sink has committed the batch already, the state stays, and the refused row itself comes with the next batch.
    /// A timer, a timeout, a window or a reader of a table that fails comes here in the same way, and so does all that an order leaves out.
    ///
    /// To find a record, the engine computes its batch about twenty more times. The context still stops if more than `at_most` records of
    /// a batch fail, for each interval in which they have arrived. For frequent failures, use
    /// [`split_malformed`](DStream::split_malformed) and [`split_errors`](DStream::split_errors).
    pub fn dead_letters(&self, at_most: u32) -> DStream<'g, MalformedRecord> {
        let outside = self.outside();
        if outside.dead_letters.set(at_most).is_err() {
            self.fail("dead_letters() is called twice. Use the first stream in both places");
        }
        let mut upstream = Upstream::default();
        self.begin_at(DEAD_LETTERS, "records that fail", &mut upstream.lineage);
        DStream::new(self.clone(), DEAD_LETTERS.into(), upstream, move |run| {
            let occasion = outside.occasion();
            let is_due = !run.is_missed && !occasion.is_partial();
            let skipped = Skipped::all_in(&occasion.answers)?.into_iter().filter(|_| is_due);
            Ok(Rdd::of_partitions(run.env.clone(), vec![skipped.map(|skipped| skipped.record).collect()]))
        })
    }
}

impl<'g, T: Clone + Send + 'static, E: Clone + Send + 'static> DStream<'g, Result<T, E>> {
    /// Splits results into a stream of values and a stream of errors.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) {
    /// let (numbers, others) = lines.map(|line| line.parse::<u64>().map_err(|_| line)).split_errors();
    /// # numbers.print(); others.print();
    /// # }
    /// ```
    #[track_caller]
    pub fn split_errors(self) -> (DStream<'g, T>, DStream<'g, E>) {
        (self.clone().filter_map(Result::ok), self.filter_map(Result::err))
    }
}

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Like [`map_with_state`](Self::map_with_state), with a function that can fail. One can replace the other at any time.
    ///
    /// An error leaves state and timers unchanged, and fails the batch with the key. [`Graph::dead_letters`] lets the batch go on. After
    /// an error of the kind `Retry`, it waits instead.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(amounts: DStream<'_, (String, i64)>) {
    /// let balances = amounts.try_map_with_state("balances", |_, _, amount, balance: &mut State<'_, u64>| {
    ///     let new = balance.get().unwrap_or(&0).checked_add_signed(amount.unwrap_or(0)).ok_or("out of range")?;
    ///     balance.update(new);
    ///     Ok(Some(new))
    /// });
    /// # balances.print();
    /// # }
    /// ```
    pub fn try_map_with_state<S: Value, U: Send + 'static>(
        self,
        name: &str,
        f: impl Fn(BatchTime, &K, Option<V>, &mut State<'_, S>) -> Result<Option<U>, BoxError> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        self.map_with_state(name, move |time, key, value, state| or_fail(f(time, key, value, state)))
    }

    /// Like [`fold_state`](Self::fold_state), with a function that can fail as that of [`try_map_with_state`](Self::try_map_with_state).
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(amounts: DStream<'_, (String, String)>) {
    /// amounts.try_fold_state("sums", 0, |sum, amount| Ok(sum + amount.parse::<u64>()?)).print();
    /// # }
    /// ```
    pub fn try_fold_state<S: Value + Sync>(
        self,
        name: &str,
        initial: S,
        f: impl Fn(S, V) -> Result<S, BoxError> + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)> {
        self.fold_state(name, initial, move |state, value| or_fail(f(state, value)))
    }
}

fn or_fail<T>(result: Result<T, BoxError>) -> T {
    result.unwrap_or_else(|error| guard::fail(Error::of_function("a function failed", error)))
}

impl CallBook {
    /// Returns what to leave out of a source or a shuffle, if anything.
    pub(crate) fn screen(&self, part: &str, time: BatchTime) -> Result<Option<Screen>> {
        let (skipped, occasion) = (self.skipped(part)?, self.occasion());
        let probe = occasion.probe.clone().filter(|probe| occasion.probed.is_none() && probe.covers(part));
        let has_dead_letters = self.dead_letters.get().is_some();
        // A search for requests must not leave out the other records of a shuffle.
        let is_for_requests =
            probe.as_ref().is_some_and(|probe| !probe.parts.is_empty() && self.passing.is_shuffle(part));
        let passing = is_for_requests.then(|| self.passing.clone());
        Ok((probe.is_some() || !skipped.is_empty()).then(|| Screen {
            part: part.into(),
            time,
            first_partition: 0,
            skipped,
            probe,
            is_exempt: passing.map(|passing| Box::new(move |record: &_| passing.requests_of(record).is_empty()) as _),
            has_dead_letters,
        }))
    }

    /// Skips the records of a source that orders name. `read` passes over its records, of which none is decoded.
    fn skip_as_ordered(&self, source: &str, read: &dyn Fn() -> Result<u64>) -> Result<()> {
        for order in self.take_orders(source)? {
            let probe = Arc::new(Probe { origins: order.origins.clone(), ..Probe::default() });
            self.occasion().probe = Some(probe.clone());
            read()?;
            self.occasion().probe = None;
            if let Some(found) = probe.seen().values_mut().find_map(|(_, found)| found.take()) {
                self.skip(&order, found)?;
            }
        }
        Ok(())
    }
}

impl<T: Send + 'static> DStream<'_, T> {
    /// Looks for the records that orders name, before any output reads this source.
    pub(crate) fn obey_orders(&self) {
        let (node, outside, name) = (self.node(), self.graph.outside(), self.label.clone());
        let look = each_batch(&self.label, move |run| {
            if run.is_missed { Ok(()) } else { outside.skip_as_ordered(&name, &|| node.rdd(run)?.count()) }
        });
        self.graph.with_parts(|parts| parts.before_outputs.insert(0, look));
    }

    /// Lets a search leave out the records that a shuffle or `call_after_commit` has delivered.
    pub(crate) fn screened(self, name: &str) -> Self
    where
        T: Serialize,
    {
        let (node, outside, name) = (self.node(), self.graph.outside(), name.to_owned());
        self.set_node(crate::graph::stream::Node::new(move |run: &Arc<BatchRun>| {
            Ok(outside.screen(&name, run.env.batch)?.into_iter().fold(node.rdd(run)?, Rdd::screened))
        }));
        self
    }
}
