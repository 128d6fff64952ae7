//! One partition in one batch: the calls for its records, then those for its timers, and then its timeouts.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millpond_connector::codec;
use millpond_connector::error::Result;
use millpond_connector::source::chunk_len;
use millpond_state::{Partition, hash};

use super::rows::{Called, Rows, refused};
use super::timed::TimedRows;
use super::timers::{Changed, Timers, Timing};
use super::{Change, Function, Interpreter, Output, State, check_timers, deadlines};
use crate::compute::exec::blame::for_key;
use crate::compute::exec::{Stage, Task};
use crate::compute::rdd::{Bucket, Compute, Feed, Key, Keyed, Out, Value};
use crate::operators::calls::{Due, json};
use crate::operators::state::{DUE_KEYS, Held, KeyedBatch, StagedState, look_up, look_up_encoded};

pub(super) struct MapWithStateRdd<K, V, S: Value, U, F> {
    pub(super) batch: KeyedBatch<K, V, S>,
    /// Time between two batches of this stream.
    pub(super) slide_ms: u64,
    /// The time up to which timers fire, if it is not that of the batch.
    pub(super) timers_ms: Option<u64>,
    pub(super) f: F,
    pub(super) interpreter: Option<Arc<dyn Interpreter<K>>>,
    pub(super) output: PhantomData<fn() -> U>,
}

impl<K: Key, V: Send + 'static, S: Value, U: Send + 'static, F: Function<K, V, S, U>> Compute<U>
    for MapWithStateRdd<K, V, S, U, F>
{
    fn feed(&self) -> Feed<'_> {
        Feed::State(&self.batch.exchange)
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        [self.f.dependencies(), self.batch.exchange.stages()].concat()
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, U>) -> Result<()> {
        if self.is_idle(partition) {
            return Ok(());
        }
        let (batch, (once, buckets)) = (&self.batch, self.batch.begin(partition, task)?);
        // What follows its own clock can expire with the next record of the partition.
        if self.timers_ms.is_some()
            && batch.env.executor.is_small.load(Ordering::Relaxed)
            && buckets.iter().all(|bucket| bucket.len() == 0)
        {
            return Ok(());
        }
        if let Some(interpreter) = &self.interpreter {
            let pieces = buckets.iter().flat_map(Bucket::pieces);
            interpreter.expect(&mut pieces.flat_map(|piece| piece.iter().map(|record| &record.key)));
        }
        let own_ms = self.timers_ms;
        let passed_ms =
            own_ms.map_or_else(|| deadlines::passed_ms(&batch.due.outside, &batch.keyed, &batch.env), |_| None);
        let timing = Timing { partition, slide_ms: self.slide_ms, own_ms, passed_ms };
        let due = if own_ms.is_none() { batch.due.begin(&batch.env, partition)? } else { Due::default() };
        let (output, mut gathered) =
            (Output::new(out, task, &batch.label), batch.snapshots.as_ref().map(|_| batch.gathered()));
        let mut calls = Calls {
            rdd: self,
            locked: self.f.lock(partition)?,
            timing,
            due,
            timers: None,
            changed: Vec::new(),
            output,
        };
        match batch.opened.held::<S>() {
            Held::Plain(operator) => {
                let mut state = operator.partition(partition);
                if calls.begin_timers()? {
                    batch.keyed.initial.put(&mut state, partition, &batch.env, |state| state)?;
                }
                calls.call_all(&mut state, buckets)?;
                gathered = gathered.map(|none| none.all(&mut state, |state| state)).transpose()?;
                task.stage(StagedState { state, times: None, once });
            }
            Held::Timed(operator, timeout_ms) => {
                let states = (operator.partition(partition), partition);
                let mut rows = TimedRows::begin(batch, states, (timeout_ms, self.slide_ms), passed_ms)?;
                calls.begin_timers()?;
                calls.call_all(&mut rows, buckets)?;
                let (state, times) = rows.end(&mut |key, state| calls.time_out(key, state), &mut gathered)?;
                task.stage(StagedState { state, times: Some(times), once });
                calls.change_timers()?;
            }
        }
        batch.snapshots.iter().zip(gathered).for_each(|(snapshots, gathered)| snapshots.set(partition, gathered));
        calls.timers.map_or(Ok(()), |timers| timers.stage(task))?;
        self.f.stage(calls.locked, task)?;
        calls.output.finish()
    }

    fn is_idle(&self, partition: usize) -> bool {
        self.batch.is_idle()
            && self.timers_ms.is_none()
            && self.f.has_nothing_due(partition)
            && self.batch.opened.has_nothing_due(partition, &self.batch.env)
    }
}

/// The calls of one task.
struct Calls<'a, 'b, K, V, S: Value, U, F: Function<K, V, S, U>> {
    rdd: &'a MapWithStateRdd<K, V, S, U, F>,
    locked: F::Locked,
    timing: Timing,
    due: Due,
    /// They are locked only if the operator has some, so that a program without timers does not pay for them.
    timers: Option<Timers>,
    /// Few calls change timers. Their rows are read together.
    changed: Vec<Changed>,
    output: Output<'a, 'b, U>,
}

impl<K: Key, V: Send + 'static, S: Value, U, F: Function<K, V, S, U>> Calls<'_, '_, K, V, S, U, F> {
    /// Locks the timers if the operator has some. Returns whether that shows this to be its first batch.
    fn begin_timers(&mut self) -> Result<bool> {
        if self.timing.own_ms.is_some() || self.rdd.batch.opened.uses_timers() {
            self.timers = Some(Timers::begin(&self.rdd.batch, &self.rdd.batch.keyed, self.timing)?);
        }
        Ok(self.timers.as_ref().is_some_and(|timers| timers.is_first_batch))
    }

    /// Makes the calls for the records and for the due timers.
    fn call_all(&mut self, rows: &mut impl Rows<S>, buckets: Vec<Bucket<Keyed<K, V>>>) -> Result<()> {
        // Without a clock in the plan, the timers come first, so that ids expire before their records are looked up.
        if self.timing.passed_ms.is_none() && self.rdd.batch.opened.timeout_ms.is_none() {
            self.fire(rows)?;
        }
        self.call_for_records(rows, buckets)?;
        rows.after_records();
        self.change_timers()?;
        self.fire(rows)
    }

    #[inline]
    fn call_for_records(&mut self, rows: &mut impl Rows<S>, buckets: Vec<Bucket<Keyed<K, V>>>) -> Result<()> {
        let Calls { rdd, locked, timers, changed, output, .. } = self;
        let slots = look_up(rows.rows(), &buckets)?;
        let (mut records, mut position) = (Bucket::all_pieces(buckets).into_iter().flatten(), 0);
        while position < slots.len() {
            let mut calls = || {
                for Keyed { key, value, .. } in records.by_ref().take(chunk_len::<U>()) {
                    rows.rows().prefetch_after(&slots, position);
                    let slot = slots[position];
                    let called = rows.change(slot, |state, rows| {
                        for_key(&key, || {
                            rdd.f.call(locked, &key, || rows.key(slot), Some(value), state, &mut output.made)
                        });
                    })?;
                    let is_removed = called.had_state && !called.has_state;
                    if !called.timers.is_empty() || is_removed && (timers.is_some() || !changed.is_empty()) {
                        changed.push(Changed::of(rows.rows().key(slot), called, &rdd.batch.label)?);
                    }
                    position += 1;
                    output.watch.go_on()?;
                    if output.is_full() {
                        break;
                    }
                }
                Ok(())
            };
            match &rdd.interpreter {
                Some(interpreter) => interpreter.hold(&mut calls)?,
                None => calls()?,
            }
            output.add(None)?;
        }
        Ok(())
    }

    fn change_timers(&mut self) -> Result<()> {
        if self.timers.is_none() && !self.changed.is_empty() {
            self.timers = Some(Timers::begin(&self.rdd.batch, &self.rdd.batch.keyed, self.timing)?);
        }
        self.timers.as_mut().map_or(Ok(()), |timers| timers.apply_all(std::mem::take(&mut self.changed)))
    }

    /// Calls the function for the due timers, those that it sets meanwhile included.
    fn fire<R: Rows<S>>(&mut self, rows: &mut R) -> Result<()> {
        let Calls { rdd, locked, due, timers: Some(timers), output, .. } = self else { return Ok(()) };
        timers.take_due()?;
        for fired in 0.. {
            if fired % DUE_KEYS == 0 {
                rows.rows().release_loaded()?;
                rows.rows().recall(|rows| look_up_encoded(rows, timers.next_keys()))?;
                timers.load_next()?;
            }
            let Some(timer) = timers.pop()? else { break };
            let slot = rows.rows().recall(|rows| rows.slot(hash::key_hash(&timer.key), &timer.key));
            rows.rows().load_misses()?;
            let key: K = codec::decode(&timer.key)?;
            let called = rows.change(slot, |state, _: &Partition<R::Row>| {
                state.timer_ms = Some(timer.at_ms);
                if due.admits("a timer", &timer.key, timer.at_ms, &|| json(&state.get())) {
                    for_key(&key, || rdd.f.call(locked, &key, || &timer.key, None, state, &mut output.made));
                }
            })?;
            timers.fired(timer, called, &rdd.batch.label)?;
            output.add(None)?;
        }
        Ok(())
    }

    /// Calls the function once for a key that has timed out.
    fn time_out(&mut self, encoded: &[u8], stored: &S) -> Result<()> {
        let (rdd, mut state) = (self.rdd, State::timing_out(stored));
        if self.due.admits("a timeout", encoded, rdd.batch.env.batch.as_ms(), &|| json(stored)) {
            let key: K = codec::decode(encoded)?;
            for_key(&key, || rdd.f.call(&mut self.locked, &key, || encoded, None, &mut state, &mut self.output.made));
        }
        if let Change::Refused(call) = state.change {
            return Err(refused(call));
        }
        check_timers(&state.timer_changes, &rdd.batch.label)?;
        rdd.f.forget(&mut self.locked, encoded);
        if self.timers.is_some() {
            let removed = Called { timers: Vec::new(), had_state: true, has_state: false };
            self.changed.push(Changed::of(encoded, removed, &rdd.batch.label)?);
        }
        self.output.add(None)
    }
}
