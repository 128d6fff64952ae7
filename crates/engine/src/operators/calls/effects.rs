//! `call_after_commit`: a request is keyed state until a later batch records its outcome.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::codec::{self, Codec, Shaped};
use millpond_connector::error::{BoxError, Error, Result};
use millpond_connector::remedy::COMMAND;

use millpond_connector::time::BatchTime;
use millpond_state::{Partition, hash};
use serde::Serialize;
use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use super::settings::{
    Call, CallFailed, Calls, Job, Request, Sender, Signals, changed_type, decode_result, encode_failure, excusable,
    jobs,
};
use super::{AfterCommit, CallBook, DueCalls, each_batch, json};
use crate::compute::answers::{Answers, Kind};
use crate::compute::rdd::{Key, Rdd, RddEnv, Skipped, Value};
use crate::graph::ANY_SLIDE;
use crate::graph::stream::DStream;
use crate::operators::state::{KeyedState, Part, Readable};

const KIND: &str = "call_after_commit";
/// The shape of the outcomes that orders have made.
const BY_ORDER: &str = "";

/// The requests of a key that have no outcome yet, with their ids, oldest first.
type Open<R> = VecDeque<(String, R)>;
type Outcome<K, R, A> = (Call<K, R>, Result<A, CallFailed>);

impl<'g, K: Key + Clone, R: Value> DStream<'g, (K, R)> {
    /// Makes a call with an effect, such as a charge, for each record once its batch has committed. Returns each call with its result,
    /// exactly once, in a later batch.
    ///
    /// A call is repeated after a failed attempt, a crash or a takeover, always with the same [`Call::id`]. **The effect happens once only if
    /// the other side honours that id**, for longer than your longest downtime.
    ///
    /// The calls of a key are made one at a time, in order. Batches do not wait for them. Open requests are state under `name`, so in a
    /// cluster a `shuffle` comes first. [`schema`](Self::schema) converts them if their type has changed.
    ///
    /// ```
    /// # use millpond::{calls::Calls, prelude::*};
    /// # async fn charge(idempotency_key: String, card: String, cents: u64) -> std::io::Result<bool> { Ok(true) }
    /// # fn f(cents_by_card: DStream<'_, (String, u64)>, calls: Calls) {
    /// let outcomes = cents_by_card.call_after_commit("charge", calls, |call| charge(call.id, call.key, call.request));
    /// outcomes.sink("charges", FileSink::json("charges"));
    /// # }
    /// ```
    pub fn call_after_commit<A, E, F>(
        self,
        name: &str,
        calls: Calls,
        call: impl Fn(Call<K, R>) -> F + Send + Sync + 'static,
    ) -> DStream<'g, Outcome<K, R, A>>
    where
        A: Serialize + DeserializeOwned + Send + 'static,
        E: Into<BoxError> + 'static,
        F: Future<Output = Result<A, E>> + Send + 'static,
    {
        let graph = self.graph.clone();
        calls.problem(name).into_iter().for_each(|problem| graph.fail(problem));
        self.needs_whole_keys(name);
        let name = graph.name(name, KIND, "", &self.upstream);
        graph.set_slide_ms(&name, ANY_SLIDE);
        graph.with_program(|parts| parts.calls.delaying.push(name.clone()));
        let keyed = KeyedState::<K, Open<R>>::new(name.clone(), KIND, graph.key_type::<K>(&name), None);
        keyed.types.set_parts(vec![Part::at::<R>(&["*", "1"])]);
        graph.add_operator(keyed.clone());
        graph.add_readable(Readable::new::<K, Open<R>>(&name, keyed.clone(), &keyed.access));
        let signals = graph.outside().signals.clone();
        let outbox = Arc::new(Outbox { calls, signals, state: Mutex::default() });
        graph.with_program(|parts| parts.calls.after_commit.push(outbox.clone()));
        let (job, outside) = (Box::new(jobs(call)), graph.outside());
        let (due, ids_made) = (DueCalls::new::<K>(&graph, &name), AtomicU64::new(0));
        let effects =
            Arc::new(Effects { name: name.clone(), keyed: keyed.clone(), outbox, outside, job, ids_made, due });
        let obedient = effects.clone();
        graph.obey(&name, each_batch(&name, move |run| obedient.give_up_as_ordered(&run.env)));
        let (node, memo, upstream) = (self.node(), graph.next_memo(), self.as_upstream().operator(name.clone()));
        let mut stream = DStream::new(graph.clone(), name.clone(), upstream, move |run| {
            run.once(memo, || {
                let outcomes = effects.advance(&run.env, node.rdd(run)?.collect()?)?;
                Ok(Rdd::once(run.env.clone(), vec![vec![outcomes]], &effects.name, Ok))
            })
        });
        graph.set_slide_ms(&name, stream.slide_ms);
        let node = stream.node();
        graph.add_output(each_batch(&name, move |run| node.rdd(run).map(drop)));
        stream.set_operator(keyed);
        stream.screened(&name)
    }
}

struct Effects<K, R: Value> {
    name: Arc<str>,
    keyed: Arc<KeyedState<K, Open<R>>>,
    outbox: Arc<Outbox>,
    outside: Arc<CallBook>,
    job: Box<dyn Fn(Call<K, R>) -> Job + Send + Sync>,
    ids_made: AtomicU64,
    due: DueCalls,
}

impl<K: Key + Clone, R: Value> Effects<K, R> {
    /// Computes a batch. This is no task, so only a recovery or the undo of the whole batch takes it back.
    fn advance<A: Serialize + DeserializeOwned>(
        &self,
        env: &RddEnv,
        records: Vec<(K, R)>,
    ) -> Result<Vec<Outcome<K, R, A>>> {
        let (operator, codec) = (self.keyed.plain()?, Codec::<A>::new());
        let mut state = Vec::from_iter((0..env.partitions).map(|partition| operator.partition(partition)));
        let (batch, is_live) = {
            let occasion = self.outside.occasion();
            (occasion.batch, occasion.is_live)
        };
        if is_live {
            self.record_outcomes(env.batch, codec.shape().text())?;
        }
        let (mut outcomes, mut due) = (Vec::new(), self.due.begin(env, 0)?);
        let sections = self.outside.recorded(Kind::Outcomes, &self.name, env.batch);
        let sections = sections.iter().map(|section| read_entries(section)).collect::<Result<Vec<_>>>()?;
        let ordered = sections.iter().filter(|(shape, _)| *shape == BY_ORDER).flat_map(|(_, entries)| entries);
        let given_up: HashMap<_, _> = ordered.map(|(_, id, failure)| (*id, (BY_ORDER, *failure))).collect();
        for (shape, entries) in &sections {
            for &(key, id, result) in entries {
                let open = open_of(&mut state, env, key)?;
                // Of two outcomes, that of an order counts, or else the first.
                let (shape, result) = given_up.get(id).copied().unwrap_or((shape, result));
                let found = open.as_mut().and_then(|open| open.remove(open.iter().position(|(open, _)| open == id)?));
                open.take_if(|open| open.is_empty());
                let Some((id, request)) = found else { continue };
                let call = Call { id, key: codec::decode(key)?, request };
                match decode_result(&codec, shape, result) {
                    Ok(result) => outcomes.push((call, result)),
                    Err(error) if !error.is_of_record() => return Err(error),
                    Err(_) if !due.admits("an answer", key, env.batch.as_ms(), &|| json(&call)) => {}
                    Err(error) => {
                        return Err(error.context(format!(
                            "the call that `{COMMAND} skip DIR {} {}` gives up",
                            self.name, call.id
                        )));
                    }
                }
            }
        }
        let (mut requests, of_requests) = (Vec::new(), Codec::<R>::new());
        let resumes = is_live && self.outbox.lock().resumed_in.is_none();
        for partition in state.iter_mut().filter(|_| resumes) {
            partition.visit_all(|row| {
                for (id, request) in row.get().into_iter().flatten().cloned() {
                    let (mut encoded, key) = (Vec::new(), codec::decode(row.key())?);
                    of_requests.encode_stable(&request, &mut encoded)?;
                    requests.push(self.request(row.key(), &encoded, Call { id, key, request }));
                }
                Ok::<_, Error>(())
            })?;
        }
        let inherited = excusable(requests.iter().map(|request| request.bytes));
        for ((key, encoded), call) in self.with_ids(env.batch, records)? {
            let open = open_of(&mut state, env, &key)?;
            open.get_or_insert_default().push_back((call.id.clone(), call.request.clone()));
            requests.extend(is_live.then(|| self.request(&key, &encoded, call)));
        }
        state.iter_mut().try_for_each(|partition| partition.commit_task())?;
        let mut outbox = self.outbox.lock();
        if resumes {
            if outbox.sender.is_none() {
                outbox.sender = Some(Sender::start(&self.name, &self.outbox.calls, &self.outside.signals)?);
            }
            requests.retain(|request| !outbox.sent.contains(&request.address.1));
            (outbox.resumed_in, outbox.open, outbox.inherited) = (Some(batch), outbox.sent.len(), inherited);
        }
        outbox.open += requests.len();
        outbox.uncommitted.extend(requests.into_iter().map(|request| (batch, request)));
        Ok(outcomes)
    }

    /// Records a failure as the outcome of each call that an order names: in the batch that has another, or before the open calls are
    /// sent again.
    fn give_up_as_ordered(&self, env: &RddEnv) -> Result<()> {
        let is_live = self.outside.occasion().is_live;
        let resumes = is_live && self.outbox.lock().sender.is_none();
        for order in self.outside.take_orders(&self.name)? {
            let (id, failure) = (&order.origins[0], encode_failure(0, format!("given up by order {}", order.order))?);
            let answers = self.outside.occasion().answers.clone();
            if !resumes && self.outside.answered_calls(&answers).iter().all(|(_, answered, _)| answered != id) {
                continue;
            }
            for partition in 0..env.partitions {
                self.keyed.plain()?.partition(partition).visit_all(|row| {
                    let Some((_, request)) = row.get().into_iter().flatten().find(|(open, _)| open == id) else {
                        return Ok(());
                    };
                    self.outside.record(
                        Kind::Outcomes,
                        &self.name,
                        env.batch,
                        write_entries(BY_ORDER, &[(row.key(), id, &failure)]),
                    )?;
                    let shown = [json(&codec::decode::<K>(row.key())?), json(request)];
                    let record =
                        super::letter(&self.name, &format!("call {id}"), env.executor.reports.hides(&self.name), shown);
                    self.outside.skip(
                        &order,
                        Skipped {
                            strand: (format!("{}/calls", self.name), env.batch, 0),
                            index: 0,
                            record,
                            order: None,
                        },
                    )
                })?;
            }
        }
        Ok(())
    }

    fn request(&self, key: &[u8], encoded: &[u8], call: Call<K, R>) -> Request {
        Request { address: (key.to_vec(), call.id.clone()), job: (self.job)(call), bytes: encoded.len() }
    }

    /// Gives the batch the results that have arrived.
    fn record_outcomes(&self, time: BatchTime, shape: &str) -> Result<()> {
        let mut outbox = self.outbox.lock();
        let arrived = outbox.sender.as_ref().map_or(Ok(Vec::new()), Sender::take_outcomes);
        let arrived = arrived.inspect_err(|_| outbox.cancel())?;
        if arrived.is_empty() {
            return Ok(());
        }
        outbox.open -= arrived.len();
        outbox.inherited = outbox.inherited.min(outbox.open);
        arrived.iter().for_each(|((_, id), _)| _ = outbox.sent.remove(id));
        let entries = Vec::from_iter(arrived.iter().map(|((key, id), result)| (&key[..], &**id, &result[..])));
        self.outside.record(Kind::Outcomes, &self.name, time, write_entries(shape, &entries)).map(drop)
    }

    /// Returns the new calls of a batch. They are recorded whole, so that no replay can move an id that was sent to another request.
    fn with_ids(&self, time: BatchTime, records: Vec<(K, R)>) -> Result<Vec<New<K, R>>> {
        let (keys, requests) = (self.keyed.types.keys.codec(), Codec::<R>::new());
        let new = |id: String, key: K, request: R| {
            let mut encoded = (Vec::new(), Vec::new());
            keys.check(&key).and_then(|()| keys.encode(&key, &mut encoded.0))?;
            requests.encode_stable(&request, &mut encoded.1).map(|()| (encoded, Call { id, key, request }))
        };
        let mut recorded = Vec::new();
        if let Some(section) = self.outside.recorded(Kind::Requests, &self.name, time).last() {
            let (shape, entries) = read_entries(section)?;
            for (key, id, request) in entries {
                recorded.push(new(
                    id.into(),
                    codec::decode(key)?,
                    Shaped::new(shape, request).read(&requests).map_err(changed_type)?,
                )?);
            }
        }
        let mut ids = HashMap::<_, VecDeque<_>>::new();
        recorded.iter().for_each(|(encoded, call)| ids.entry(encoded.clone()).or_default().push_back(call.id.clone()));
        let seed = [&self.outside.occasion().run[..], &time.as_ms().to_le_bytes(), self.name.as_bytes()].concat();
        let (mut calls, mut differs) = (Vec::new(), records.len() != recorded.len());
        for (key, request) in records {
            let (encoded, call) = new(String::new(), key, request)?;
            let id = ids.get_mut(&encoded).and_then(VecDeque::pop_front).unwrap_or_else(|| {
                differs = true;
                uuid_of(xxh3_128(&[&seed[..], &self.ids_made.fetch_add(1, Ordering::Relaxed).to_le_bytes()].concat()))
            });
            calls.push((encoded, Call { id, ..call }));
        }
        if differs {
            self.outside.check_new("requests", &self.name)?;
        }
        // Like output, committed calls stay as they are, even if the user accepts a replay that differs.
        if !differs || self.outside.occasion().is_fixed {
            return Ok(recorded);
        }
        let entries = Vec::from_iter(calls.iter().map(|((key, request), call)| (&key[..], &*call.id, &request[..])));
        self.outside.record(Kind::Requests, &self.name, time, write_entries(requests.shape().text(), &entries))?;
        Ok(calls)
    }
}

impl CallBook {
    /// Returns the calls that have their outcomes in a batch: the operator, the id and the encoded outcome.
    pub(crate) fn answered_calls(&self, answers: &Answers) -> Vec<(String, String, Vec<u8>)> {
        let mut calls = Vec::new();
        for section in answers.0.iter().filter(|section| section.kind == Kind::Outcomes && self.obeys(&section.part)) {
            // A batch whose answers are damaged has failed.
            let (_, entries) = read_entries(&section.bytes).unwrap_or_default();
            calls.extend(entries.into_iter().map(|(_, id, result)| (section.part.clone(), id.into(), result.into())));
        }
        calls
    }
}

/// A call with its encoded key and request.
type New<K, R> = ((Vec<u8>, Vec<u8>), Call<K, R>);
/// An encoded key, an id, and an encoded request or result.
type Entry<'a> = (&'a [u8], &'a str, &'a [u8]);

pub(super) fn write_entries(shape: &str, entries: &[Entry<'_>]) -> Vec<u8> {
    let mut out = Writer::new();
    out.text(shape);
    out.list(entries, |out, (key, id, value)| {
        out.bytes(key);
        out.text(id);
        out.bytes(value);
    });
    out.into_bytes()
}

pub(super) fn read_entries(section: &[u8]) -> Result<(&str, Vec<Entry<'_>>)> {
    let mut reader = Reader::new("recorded calls", section);
    Ok((reader.str()?, reader.list(|reader| Ok((reader.bytes()?, reader.str()?, reader.bytes()?)))?))
}

fn open_of<'s, R: Value>(
    state: &'s mut [Partition<Open<R>>],
    env: &RddEnv,
    key: &[u8],
) -> Result<&'s mut Option<Open<R>>> {
    let hash = hash::key_hash(key);
    let partition = &mut state[hash::partition_of(hash, env.shards, env.partitions)];
    let slot = partition.slot(hash, key);
    partition.load_misses()?;
    Ok(partition.get_mut(slot))
}

/// Writes random bits as a UUID of version 4, which some services demand of an idempotency key.
fn uuid_of(bits: u128) -> String {
    let hex = format!("{:032x}", bits & !(0xF << 76 | 0b11 << 62) | 4 << 76 | 0b10 << 62);
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|digits| &hex[digits]).join("-")
}

/// How far the calls of an operator are.
pub(crate) struct OpenCalls {
    /// Those whose outcome is in no batch.
    pub(crate) open: usize,
    /// How many of them have a result.
    pub(crate) answered: usize,
    /// How many of them do not count for the limit, because they may never succeed.
    excused: usize,
    pub(crate) limit: usize,
    /// No call begins before another batch: a recovery has dropped the requests, or the outcomes fill their memory.
    pub(crate) needs_batch: bool,
    /// They stand for the output that waits for a trailing sink, and their numbers count nothing.
    pub(crate) is_output: bool,
}

impl OpenCalls {
    /// Lets a trailing sink hold the sources, get batches and delay a stop as calls do.
    pub(crate) fn of_output(is_awaited: bool, is_full: bool, needs_batch: bool) -> Self {
        let (open, limit) = (usize::from(is_awaited), if is_full { 0 } else { usize::MAX });
        OpenCalls { open, answered: 0, excused: 0, limit, needs_batch, is_output: true }
    }

    /// Returns whether the sources have to wait.
    pub(crate) fn is_full(&self) -> bool {
        self.awaited() >= self.limit
    }

    /// Returns how many should still get a result.
    pub(crate) fn awaited(&self) -> usize {
        (self.open - self.answered).saturating_sub(self.excused)
    }
}

/// The open requests in memory.
struct Outbox {
    calls: Calls,
    signals: Arc<Signals>,
    state: Mutex<OutboxState>,
}

#[derive(Default)]
struct OutboxState {
    sender: Option<Sender>,
    /// The ids that it has got, and whose outcomes are in no batch.
    sent: HashSet<String>,
    /// The first batch after a replay sends all other open requests, and sets this.
    resumed_in: Option<BatchTime>,
    uncommitted: Vec<(BatchTime, Request)>,
    open: usize,
    /// How many requests were open at the last start or recovery, as far as that many have stayed open. Only new calls can show whether
    /// they are stuck.
    inherited: usize,
}

impl OutboxState {
    fn cancel(&mut self) {
        *self = OutboxState { open: self.open, ..OutboxState::default() };
    }
}

impl Outbox {
    fn lock(&self) -> MutexGuard<'_, OutboxState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AfterCommit for Outbox {
    fn committed(&self, batch: BatchTime) {
        if let OutboxState { sender: Some(sender), uncommitted, sent, .. } = &mut *self.lock() {
            for (_, request) in uncommitted.extract_if(.., |(of, _)| *of <= batch) {
                sent.insert(request.address.1.clone());
                sender.send(request);
            }
        }
    }

    fn undo(&self, batch: BatchTime) {
        let mut state = self.lock();
        let dropped = state.uncommitted.extract_if(.., |(of, _)| *of == batch).count();
        state.open -= dropped;
        state.resumed_in.take_if(|resumed| *resumed == batch);
    }

    fn reset(&self) {
        let mut state = self.lock();
        (state.resumed_in, state.uncommitted) = (None, Vec::new());
        if !self.signals.keeps_effects.load(Ordering::SeqCst) {
            state.cancel();
        }
    }

    fn open_calls(&self) -> Option<OpenCalls> {
        let state = self.lock();
        let answered = state.sender.as_ref().map_or(0, Sender::answered);
        Some(OpenCalls {
            open: state.open,
            answered,
            excused: state.sender.as_ref().map_or(0, Sender::stuck).max(state.inherited),
            limit: self.calls.max_open,
            needs_batch: state.open > 0 && state.resumed_in.is_none()
                || state.sender.as_ref().is_some_and(Sender::is_clogged),
            is_output: false,
        })
    }
}
