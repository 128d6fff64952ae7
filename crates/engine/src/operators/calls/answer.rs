//! `answer`: the result for a request is state for as long as its id is remembered.
//!
//! A handler is a reader without a cursor. The log takes that part: an answer leaves only after the
//! result of its batch is committed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use millpond_connector::codec::{Codec, Shaped};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;
use millpond_connector::sink::{Encode, Json};
use millpond_connector::time::BatchTime;

use super::effects::{read_entries, write_entries};
use super::replies::{Answered, Replies};
use super::settings::changed_type;
use super::{AfterCommit, CallBook, Fetch, each_batch};
use crate::compute::answers::Kind;
use crate::compute::rdd::{Rdd, Value};
use crate::graph::Graph;
use crate::graph::input_rules::GraphInputRules;
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use crate::operators::output::stand_in::StandIn;
use crate::operators::sources::repeated::{Repeated, STEP_MS, timer_ms};
use crate::operators::state::map_with_state::State;
use millpond_state::KeyBytes;

/// Until when an id is remembered, and its answer if it has one.
type Kept<A> = (u64, Option<A>);
/// A request by its id. A repetition has nothing to keep.
type Asked<A> = (String, Option<Kept<A>>);

impl<A: Value + Sync> DStream<'_, (String, A)> {
    /// Answers the requests of the source with this name. Each record is the id of a request and its answer, and must be in the same
    /// batch as the request. A request without such a record gets an error.
    ///
    /// The answers are given after all sinks have committed, and need no sink themselves. They are state with the name of the source
    /// and `.answers`. The test kit shows them as the output of that name.
    ///
    /// ```
    /// # fn f(graph: &millpond::Graph<'_>) {
    /// let (asker, source) = millpond::source::requests::<u64, bool>(millpond::minutes(60));
    /// graph.source("payments", source).map_values(|cents| cents < 5000).answer("payments", &asker);
    /// # }
    /// ```
    pub fn answer(self, source: &str, asker: &impl AsRef<Replies<A>>) {
        let (graph, replies) = (self.graph.clone(), asker.as_ref().clone());
        // The function of a cluster runs for each task.
        let is_shared = graph.storage().is_some();
        let is_second = !is_shared && std::mem::replace(&mut replies.lock().is_connected, true);
        let ids = match graph.requests_of(source, &self.upstream, is_second) {
            Ok(ids) => ids,
            Err(why) => return graph.fail(format!("answer() for source `{source}`: {why}")),
        };
        let (name, node, memo) = (Arc::<str>::from(format!("{source}.answers")), self.node(), graph.next_memo());
        if graph.is_under_test() {
            return self.sink_records(&name, StandIn, |answer, _, out| Json.encode(answer, out));
        }
        graph.with_program(|parts| {
            parts.calls.has_answers = true;
            parts.state.companions.push((source.to_string(), ".answers"));
            parts.calls.after_commit.push(if is_shared {
                Arc::new(Fetched(replies.clone(), name.clone()))
            } else {
                Arc::new(replies.clone())
            });
        });
        if graph.tasks().is_some() {
            return self.keep_in_first_task(&name, ids);
        }
        let answers = Answers { name: name.clone(), ids: ids.clone(), outside: graph.outside(), codec: Codec::new() };
        let asked = move |run: &Arc<BatchRun>| {
            run.once(memo, || {
                let asked = answers.of_batch(run, node.rdd(run)?.collect()?)?;
                Ok((!asked.is_empty()).then(|| Rdd::of_partitions(run.env.clone(), vec![asked])))
            })
        };
        let asked = Arc::new(asked);
        let (input, outside) = (asked.clone(), graph.outside());
        let requests = DStream::new(graph.clone(), self.label.clone(), self.as_upstream(), move |run| {
            Ok(input(run)?.unwrap_or_else(|| Rdd::nothing(run.env.clone())))
        });
        let node =
            requests.map_with_clock((&name, "answers"), STEP_MS, move |run| ids.clock_ms(run), recall).hidden().node();

        graph.add_output(each_batch(&name, move |run| {
            // Answers expire in the same batches as their ids.
            if asked(run)?.is_some() {
                let (answered, occasion) = (node.rdd(run)?.collect()?, outside.occasion());
                replies
                    .lock()
                    .uncommitted
                    .extend((occasion.is_news && !is_shared).then_some((occasion.batch, answered)));
            }
            Ok(())
        }));
    }
}

impl<A: Value + Sync> DStream<'_, (String, A)> {
    /// Brings the answers of all tasks to the one that has the ids. A request is there some batches before its answer.
    fn keep_in_first_task(self, name: &Arc<str>, ids: Arc<Repeated>) {
        self.needs_complete_results();
        let gathered = self.gather(&format!("{name}.replies"));
        let (node, of_clock) = (gathered.node(), ids.clone());
        let both = DStream::new(gathered.graph.clone(), gathered.label.clone(), gathered.as_upstream(), move |run| {
            let requests = ids.of_batch(run)?.into_iter().filter_map(|(id, until_ms)| Some((id, (until_ms?, None))));
            let answers = node.rdd(run)?.collect()?.into_iter().map(|(id, answer)| (id, (0, Some(answer))));
            Ok(Rdd::of_partitions(run.env.clone(), vec![answers.chain(requests).collect()]))
        });
        // Answers expire in the same batches as their ids.
        let clock =
            move |run: &Arc<BatchRun>| if of_clock.of_batch(run)?.is_empty() { Ok(0) } else { of_clock.clock_ms(run) };
        let (inherited, own) = (both.graph.inherited(), name.clone());
        let keep = move |time, id: &String, new: Option<Kept<A>>, state: &mut State<'_, Kept<A>>| {
            match (new, state.get()) {
                (Some((_, Some(answer))), Some(&(until_ms, None))) => state.update((until_ms, Some(answer))),
                (Some((_, Some(_))), Some(_)) if !inherited.of_batch().is_committed => guard::fail(stray_answer(&own)),
                // The id can expire while its answer is on the way.
                (Some((_, Some(_))), _) => {}
                (request, _) => drop(recall(time, id, request.map(Some), state)),
            }
            None::<()>
        };
        both.map_with_clock((name, "answers"), STEP_MS, clock, keep).hidden().discard();
    }
}

/// In a cluster, handlers read their answers from the state with this name.
struct Fetched<A>(Replies<A>, Arc<str>);

impl<A: Value> AfterCommit for Fetched<A> {
    fn committed(&self, _: BatchTime) {}

    fn reset(&self) {}

    fn join(&self, fetch: &Fetch) {
        let (fetch, name) = (fetch.clone(), self.1.clone());
        self.0.lock().remote = Some(Arc::new(move |id, timeout| {
            let Some((shape, kept)) = fetch(&name, KeyBytes::encode(id)?.as_bytes().into(), timeout)? else {
                return Ok(None);
            };
            Ok(Shaped::new(&shape, &kept).read(&Codec::<Kept<A>>::new())?.1)
        }));
    }
}

impl Graph<'_> {
    /// Returns the ids of a source, or why a stream cannot answer it.
    fn requests_of(&self, source: &str, upstream: &[Arc<str>], is_second: bool) -> Result<Arc<Repeated>, &'static str> {
        if is_second {
            return Err("these requests are answered already. Bring all answers together with union()");
        }
        let is_divided = self.tasks().is_some();
        let has_slide = self.slide_ms_of(source, upstream) != self.slide_ms_of(source, &[]);
        self.with_program(|parts| {
            let ids = parts.calls.ids.get(source).ok_or("no source of requests has this name")?;
            let mut prompt = HashSet::from([source]);
            for part in parts.graph.named.iter().filter(|part| !parts.calls.delaying.contains(&part.name)) {
                if part.upstream.iter().any(|name| prompt.contains(&**name)) {
                    prompt.insert(&part.name);
                    // A shuffle is a sink and a source.
                    prompt.extend(part.name.strip_suffix(".out").filter(|_| is_divided));
                }
            }
            if has_slide || !upstream.iter().any(|name| prompt.contains(&**name)) {
                return Err("an answer must arise in the batch of its request, but this stream does not follow from the source, or only through \
                     call_after_commit, event time or a window. Answer before that operator, and publish its results to a feed");
            }
            Ok(ids.clone())
        })
    }
}

struct Answers<A> {
    name: Arc<str>,
    ids: Arc<Repeated>,
    outside: Arc<CallBook>,
    codec: Codec<A>,
}

impl<A: Value> Answers<A> {
    /// Pairs the requests of a batch with the records that answer them.
    fn of_batch(&self, run: &BatchRun, records: Vec<(String, A)>) -> Result<Vec<Asked<A>>> {
        let (ids, count) = (self.ids.of_batch(run)?, records.len());
        let mut first = HashMap::<_, _>::from_iter(records.into_iter().rev());
        let new = || ids.iter().filter(|(_, until_ms)| until_ms.is_some());
        let given = Vec::from_iter(new().filter_map(|(id, _)| first.remove_entry(id)));
        if given.len() < count && !run.env.legacy().is_committed {
            return Err(stray_answer(&self.name));
        }
        let mut given = HashMap::<_, _>::from_iter(if new().next().is_some() {
            self.as_given(run.env.batch, given)?
        } else {
            given
        });
        let asked = |(id, until_ms): (String, Option<u64>)| {
            let kept = until_ms.map(|until_ms| (until_ms, given.remove(&id)));
            (id, kept)
        };
        Ok(ids.into_iter().map(asked).collect())
    }

    /// Returns the answers of a batch. A replay keeps those that were logged with its plan, even if it differs.
    fn as_given(&self, time: BatchTime, given: Vec<(String, A)>) -> Result<Vec<(String, A)>> {
        if !self.outside.occasion().is_fixed {
            return Ok(given);
        }
        let (section, logged) = (self.encode(&given)?, self.outside.recorded(Kind::Requests, &self.name, time).pop());
        match logged {
            Some(logged) if logged == section => Ok(given),
            // The program had no answers then.
            None => Ok(given),
            Some(logged) => {
                let (shape, entries) = read_entries(&logged)?;
                let read = |(_, id, answer)| {
                    Ok((String::from(id), Shaped::new(shape, answer).read(&self.codec).map_err(changed_type)?))
                };
                let logged: Vec<_> = entries.into_iter().map(read).collect::<Result<_>>()?;
                if self.encode(&logged)? != section {
                    self.outside.check_new("answers", &self.name)?;
                }
                Ok(logged)
            }
        }
    }

    fn encode(&self, answers: &[(String, A)]) -> Result<Vec<u8>> {
        let (mut bytes, mut ends) = (Vec::new(), vec![0]);
        for (_, answer) in answers {
            self.codec.encode_stable(answer, &mut bytes)?;
            ends.push(bytes.len());
        }
        let entries = answers.iter().zip(ends.windows(2)).map(|((id, _), at)| (&[][..], &**id, &bytes[at[0]..at[1]]));
        Ok(write_entries(self.codec.shape().text(), &Vec::from_iter(entries)))
    }
}

/// Fails only the record that has caused the answer, so that dead letters and `skip` apply.
fn stray_answer(name: &str) -> Error {
    let problem =
        format!("a record for `{name}` answers no new request of its batch, or one that has an answer already");
    Error::new(
        ErrorKind::Program,
        format!("{problem}. Give each request at most one answer, and publish later results to a feed"),
    )
}

/// Keeps a new answer, and returns that of the id.
#[expect(clippy::ptr_arg, reason = "the type of the keys")]
fn recall<A: Value>(
    _: BatchTime,
    id: &String,
    asked: Option<Option<Kept<A>>>,
    state: &mut State<'_, Kept<A>>,
) -> Option<Answered<A>> {
    let Some(new) = asked else {
        state.remove();
        return None;
    };
    if let Some(new) = new {
        if let Some(&(until_ms, _)) = state.get() {
            state.cancel_timer(timer_ms(until_ms));
        }
        state.set_timer(timer_ms(new.0));
        state.update(new);
    }
    Some((id.clone(), state.get().and_then(|(_, answer)| answer.clone())))
}
