//! The operators that call other services, publish results or return dead letters.

use std::task::Waker;

use millpond::calls::{Call, CallFailed, Calls};
use millpond::datum::Token;
use millpond::{BoxError, Datum, Graph, Result};
use pyo3::prelude::*;
use serde::{Deserialize, Serialize, Serializer};
use tokio::sync::mpsc;

use crate::arguments::Arguments;
use crate::convert::{self, Encoder};
use crate::events::Events;
use crate::function::{Function, or_fail};
use crate::futures::{Feed, RUNTIME, waker};
use crate::gil::{attach, busy};
use crate::graph::{Records, list};
use crate::keys::{KeyType, Pairs};

/// An answer, or why it cannot be stored. Writing the latter fails, which stops the context instead of repeating the call.
#[derive(Deserialize)]
#[serde(from = "Datum")]
struct Answer(Result<Datum, String>);

impl From<Datum> for Answer {
    fn from(answer: Datum) -> Self {
        Answer(Ok(answer))
    }
}

impl Serialize for Answer {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.as_ref().map_err(serde::ser::Error::custom)?.serialize(to)
    }
}

/// Takes the result of an attempt.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Attempt(mpsc::Sender<Result<Answer, String>>);

#[pymethods]
impl Attempt {
    fn answer(&self, answer: &Bound<'_, PyAny>) {
        let answer = busy(|| Encoder::default().datum(answer).map_err(|error| error.to_string()));
        // A late result has no receiver.
        let _ = self.0.try_send(Ok(Answer(answer)));
    }

    fn fail(&self, error: String) {
        let _ = self.0.try_send(Err(error));
    }
}

/// Cancels the task of asyncio when it is dropped.
struct Cancel(Option<Waker>);

impl Drop for Cancel {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Waker::wake);
    }
}

/// `begin` takes a request and an [`Attempt`], and returns a function that cancels it.
async fn call(begin: Function, request: Datum) -> Result<Answer, BoxError> {
    let (sender, mut receiver) = mpsc::channel(1);
    let begun = attach(|py| {
        let Ok(request) = convert::object(py, &request) else {
            return Ok(Err(
                "the class of its request has changed. Keep the former one until its calls have ended".into()
            ));
        };
        let begun = begin.bind(py).call1((request, Attempt(sender)));
        Ok(begun.map(Bound::unbind).map_err(|error| error.to_string()))
    });
    let mut cancel = Cancel(Some(waker(begun??)));
    let result = receiver.recv().await;
    cancel.0.take();
    Ok(result.ok_or("its event loop has cancelled it")??)
}

fn calls(node: &Arguments<'_>) -> Result<Calls> {
    let wait_for_loop = node.function("wait_for_loop")?;
    // An attempt begins only when its event loop runs. Otherwise a blocked or closed loop would count against the service.
    let spawn = move |attempt: millpond::calls::Attempt| {
        let runs = call(wait_for_loop.clone(), Datum::default());
        RUNTIME.spawn(async move {
            if runs.await.is_ok() {
                attempt.await;
            }
        });
    };
    let calls = Calls::with_spawner(spawn).in_flight(node.get("in_flight")?).max_open(node.get("max_open")?);
    node.set_duration(calls.timeout(node.duration("timeout")?), "retry_for", Calls::retry_for)
}

/// Returns a list of a subject and its answer, or of a subject and the fields of a failure.
fn with_result(subject: Datum, result: Result<Answer, CallFailed>) -> Datum {
    match result {
        Ok(answer) => list(&[subject, answer.0.unwrap_or_default()]),
        Err(failed) => list(&[subject, i64::from(failed.attempts).into(), failed.error.as_str().into()]),
    }
}

/// The records are pairs of a request and what it is for.
pub(crate) fn look_up<'g>(operator: &str, records: Records<'g>, node: &Arguments<'_>) -> Result<Records<'g>> {
    let (name, function) = (node.text("name")?, node.function("function")?);
    let parts = |pair: &Datum| pair.as_pair().unwrap_or_default();
    let request = move |pair: &Datum| parts(pair).0;
    let answered = match operator {
        "map_async" => records.map_async(&name, calls(node)?, request, move |request| call(function.clone(), request)),
        _ => records
            .map_recorded(&name, request, move |request| or_fail(function.of_values(["request"], [&request])))
            .try_map_chunks(|chunk| {
                Ok::<_, BoxError>(chunk.into_iter().map(|(pair, answer)| (pair, Ok(answer.into()))).collect())
            }),
    };
    // Unlike `map`, this lets `event_time` follow.
    Ok(answered.try_map_chunks(move |chunk| {
        Ok::<_, BoxError>(chunk.into_iter().map(|(pair, result)| with_result(parts(&pair).1, result)).collect())
    }))
}

/// Like `look_up`, for records with times.
pub(crate) fn look_up_events<'g>(operator: &str, events: Events<'g>, node: &Arguments<'_>) -> Result<Events<'g>> {
    let (name, function) = (node.text("name")?, node.function("function")?);
    let (pairs, request) =
        (events.map(|pair| pair.as_pair().unwrap_or_default()), |pair: &(Datum, Datum)| pair.0.clone());
    Ok(match operator {
        "map_async" => pairs
            .map_async(&name, calls(node)?, request, move |request| call(function.clone(), request))
            .map(|((_, record), result)| with_result(record, result)),
        _ => pairs
            .map_recorded(&name, request, move |request| or_fail(function.of_values(["request"], [&request])))
            .map(|((_, record), answer)| list(&[record, answer])),
    })
}

pub(crate) fn call_after_commit<'g, K: KeyType>(pairs: Pairs<'g, K>, node: &Arguments<'_>) -> Result<Records<'g>> {
    let fields = |call: Call<K, Datum>| list(&[call.id.as_str().into(), call.key.datum(), call.request]);
    let function = node.function("function")?;
    let outcomes =
        pairs.call_after_commit(&node.text("name")?, calls(node)?, move |one| call(function.clone(), fields(one)));
    Ok(node
        .set_flag(crate::migrations::add(outcomes, node)?, "hidden", |outcomes| outcomes.hidden())?
        .map(move |(call, result)| with_result(fields(call), result)))
}

pub(crate) fn publish(records: Records<'_>, node: &Arguments<'_>) -> Result<()> {
    node.get::<Bound<'_, Feed>>("feed").map(|feed| records.publish(&feed.get().0))
}

/// Returns lists with the fields of `millpond.DeadLetter`.
pub(crate) fn dead_letters<'g>(graph: &Graph<'g>, node: &Arguments<'_>) -> Result<Records<'g>> {
    let text = |bytes: Option<Vec<u8>>| {
        bytes
            .map(|bytes| str::from_utf8(&bytes).map_or_else(|_| Token::Bytes(&bytes).into(), Datum::from))
            .unwrap_or_default()
    };
    Ok(graph.dead_letters(node.get("at_most")?).map(move |record| {
        let headers = Vec::from_iter(
            record.headers.into_iter().map(|(name, value)| Datum::pair(&name.as_str().into(), &text(value))),
        );
        list(&[
            record.origin.as_str().into(),
            record.reason.as_str().into(),
            text(record.key),
            text(record.value),
            list(&headers),
        ])
    }))
}
