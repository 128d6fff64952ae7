//! `answer`: the result for a request is state for as long as its id is remembered.
//!
//! A handler is a reader without a cursor. The log takes that part: an answer leaves only after the
//! result of its batch is committed.

use std::any::{Any, TypeId};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use millpond_connector::codec::{Codec, Shaped};
use millpond_connector::datum::Datum;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;
use millpond_connector::remedy::ON_THE_BUILDER;
use millpond_connector::sink::{Encode, Json};
use millpond_connector::time::BatchTime;

use super::dropped::DroppedAnswers;
use super::effects::{read_entries, write_entries};
use super::replies::{Outcome, Replies};
use super::settings::changed_type;
use super::{AfterCommit, CallBook, Fetch, Occasion, each_batch};
use crate::compute::answers::Kind;
use crate::compute::rdd::{Rdd, Value};
use crate::graph::Graph;
use crate::graph::input_rules::GraphInputRules;
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use crate::operators::output::stand_in::StandIn;
use crate::operators::sources::repeated::{Arrived, First, IDS, Repeated, STEP_MS, timer_ms};
use crate::operators::state::Part;
use crate::operators::state::map_with_state::State;
use millpond_state::KeyBytes;

/// Follows the name of a source in that of its answers.
pub(crate) const ANSWERS: &str = ".answers";

/// Until when an id is remembered, and its answer if it has one.
type Kept<A> = (u64, Option<A>);
/// A request by its id. A repetition has nothing to keep.
type Asked<A> = (String, Option<Kept<A>>);

impl<A: Value + Sync> DStream<'_, (String, A)> {
    /// Answers the requests of the source with this name. Each record is the id of a request and its answer, and must be in the same
    /// batch as the request. A request without such a record gets an error.
    ///
    /// A request that fails anywhere in its batch changes nothing, and its caller gets the error.
    ///
    /// The answers are given after all sinks have committed, and need no sink themselves. They are state with the name of the source
    /// and `.answers`. The test kit shows them as the output of that name, and the errors as that with `.errors`.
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
        let (name, node, memo) = (Arc::<str>::from(format!("{source}{ANSWERS}")), self.node(), graph.next_memo());
        graph.with_program(|parts| {
            parts.calls.requests.push(source.into());
            parts.state.companions.push((source.to_string(), ANSWERS.into()));
            parts.calls.after_commit.push(if is_shared {
                Arc::new(Fetched(replies.clone(), source.into()))
            } else {
                Arc::new(replies.clone())
            });
        });
        if graph.tasks().is_some() && !graph.is_under_test() {
            return self.keep_in_first_task(source, &name, ids).of_answers(source, &replies).discard();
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
        let of_clock = ids.clone();
        // A test reads a sink of this name.
        let of_state = if graph.is_under_test() { format!("{source}.kept{ANSWERS}") } else { name.to_string() };
        let recalled =
            requests.map_with_clock((&of_state, "answers"), STEP_MS, move |run| of_clock.clock_ms(run), recall);
        let recalled = recalled.of_answers(source, &replies);
        let node = recalled.node();
        // Each request of a batch, with its own digest. The answers are kept even if nobody wants to know them.
        let outcomes = move |run: &Arc<BatchRun>, are_wanted: bool| {
            // Answers expire in the same batches as their ids.
            if asked(run)?.is_none() {
                return Ok(Vec::new());
            }
            let answers = node.rdd(run)?.collect()?;
            if !are_wanted {
                return Ok(Vec::new());
            }
            let answers = HashMap::<_, _>::from_iter(answers);
            let outcome = |Arrived { id, digest, first, .. }: Arrived<'_>| {
                (Outcome { answer: answers.get(id).cloned(), id: id.clone(), first: first.clone() }, digest)
            };
            Ok::<_, Error>(Vec::from_iter(ids.of_batch(run)?.iter().map(outcome)))
        };
        if graph.is_under_test() {
            let memo = graph.next_memo();
            let results = DStream::new(graph.clone(), name.clone(), self.as_upstream(), move |run| {
                let result = |(outcome, digest): (Outcome<A>, _)| match outcome.of_request(digest) {
                    Ok(answer) => Ok((outcome.id, answer)),
                    Err(error) => Err((outcome.id, error.to_string())),
                };
                let results = run.once(memo, || Ok(Vec::from_iter(outcomes(run, true)?.into_iter().map(result))))?;
                Ok(Rdd::of_partitions(run.env.clone(), vec![results]))
            });
            let (answers, errors) = results.split_errors();
            let (of_errors, is_python) = (format!("{source}.errors"), TypeId::of::<A>() == TypeId::of::<Datum>());
            show_to_test(answers, &name, is_python.then_some(|answer| (answer as &dyn Any).downcast_ref().cloned()));
            return show_to_test(errors, &of_errors, is_python.then_some(|error| Some(error.as_str().into())));
        }
        graph.add_output(each_batch(&name, move |run| {
            let Occasion { is_news, batch, .. } = *outside.occasion();
            let outcomes = outcomes(run, is_news && !is_shared)?;
            if !outcomes.is_empty() {
                replies.lock().uncommitted.push((batch, outcomes.into_iter().map(|(outcome, _)| outcome).collect()));
            }
            Ok(())
        }));
    }
}

impl<U: Send + 'static> DStream<'_, U> {
    /// Hides the rows of the preceding operator, and applies the migrations of the program to the answers in them.
    fn of_answers<A: Value>(self, source: &str, replies: &Replies<A>) -> Self {
        if let Some(operator) = self.operator()
            && let Some(types) = operator.stored_types()
        {
            let name = format!("{source}{ANSWERS}");
            types.remedy.get_or_init(|| {
                format!("For answers, call schema(..) on the asker. Or drop them, while their ids still count: .removed({name:?}) {ON_THE_BUILDER}")
            });
            DroppedAnswers::add(&self.graph, name, operator.name(), Codec::<A>::new().shape().text());
            types.set_parts(vec![Part::at::<A>(&["1", "?"])]);
            replies.lock().steps.iter().for_each(|step| types.add(step()));
        }
        self.hidden()
    }
}

impl<'g, A: Value + Sync> DStream<'g, (String, A)> {
    /// Brings the answers of all tasks to the one that has the ids. A request is there some batches before its answer.
    fn keep_in_first_task(self, source: &str, name: &Arc<str>, ids: Arc<Repeated>) -> DStream<'g, ()> {
        self.needs_complete_results();
        let gathered = self.gather(&format!("{name}.replies"));
        ids.failures.get_or_init(|| gathered.with_failures(source, &ids));
        let (node, of_clock) = (gathered.node(), ids.clone());
        let both = DStream::new(gathered.graph.clone(), gathered.label.clone(), gathered.as_upstream(), move |run| {
            let ids = ids.of_batch(run)?;
            let requests = ids.iter().filter(|of| of.is_new).map(|of| (of.id.clone(), (of.first.until_ms, None)));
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
        both.map_with_clock((name, "answers"), STEP_MS, clock, keep)
    }
}

/// In a cluster, handlers read their answers from the state of the source with this name.
struct Fetched<A>(Replies<A>, Arc<str>);

impl<A: Value> AfterCommit for Fetched<A> {
    fn committed(&self, _: BatchTime) {}

    fn undo(&self, _: BatchTime) {}

    fn reset(&self) {}

    fn join(&self, fetch: &Fetch) {
        let (fetch, names) = (fetch.clone(), [ANSWERS, IDS].map(|ending| format!("{}{ending}", self.1)));
        self.0.lock().remote = Some(Arc::new(move |id, digest, timeout| {
            let found = fetch(&[&names[0], &names[1]], KeyBytes::encode(id)?.as_bytes(), timeout)?;
            let row = |number: usize| found[number].as_ref().map(|(shape, row)| Shaped::new(shape, row));
            let kept = row(0).map(|kept| kept.read(&Codec::<Kept<A>>::new())).transpose()?;
            let first = row(1).map(|first| first.read(&Codec::<First>::new())).transpose()?.unwrap_or_default();
            Outcome { id: id.into(), first, answer: kept.and_then(|(_, answer)| answer) }.of_request(digest)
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
        let new = || ids.iter().filter(|of| of.is_new);
        let given = Vec::from_iter(new().filter_map(|of| first.remove_entry(of.id)));
        if given.len() < count && !run.env.legacy().is_committed {
            return Err(stray_answer(&self.name));
        }
        let mut given = HashMap::<_, _>::from_iter(if new().next().is_some() {
            self.as_given(run.env.batch, given)?
        } else {
            given
        });
        let asked = |Arrived { id, is_new, first, .. }: Arrived<'_>| {
            let kept = is_new.then(|| (first.until_ms, given.remove(id)));
            (id.clone(), kept)
        };
        Ok(ids.iter().map(asked).collect())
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

/// Ends a stream of ids, with answers or errors, in a sink that a test replaces.
/// Python's kit reads datums, because JSON would lose their classes.
fn show_to_test<T: Value>(stream: DStream<'_, (String, T)>, name: &str, as_datum: Option<fn(&T) -> Option<Datum>>) {
    let Some(as_datum) = as_datum else {
        return stream.sink_records(name, StandIn, |pair, _, out| Json.encode(pair, out));
    };
    let bytes =
        move |(id, value): (String, T)| Some(Datum::pair(&id.as_str().into(), &as_datum(&value)?).as_bytes().to_vec());
    stream.filter_map(bytes).sink_records(name, StandIn, |bytes, _, out| {
        out.push(None, Some(bytes));
        Ok::<_, Error>(())
    });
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
) -> Option<(String, A)> {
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
    Some((id.clone(), state.get()?.1.clone()?))
}
