//! `map_async` and `map_recorded`: answers from outside, which are kept for the next attempt of
//! their batch.

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashMap;
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::codec::{Codec, KeyCodec};
use millpond_connector::error::{BoxError, Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::settings::{CallFailed, Caller, Calls, decode_result, encode_answer, jobs};
use super::{CallBook, each_batch};
use crate::compute::answers::Kind;
use crate::compute::rdd::{Key, Rdd};
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Looks something up for each record, and pairs the record with the answer. The order of the records stays.
    ///
    /// A call may run more than once, but output and state only ever use one answer, and a
    /// committed batch makes no call again. Equal requests of a batch share a call. For calls that
    /// change something, use [`call_after_commit`](Self::call_after_commit).
    ///
    /// A batch waits for its slowest call. The result is an error only if you set [`Calls::retry_for`].
    ///
    /// ```
    /// # use millpond::{calls::Calls, prelude::*};
    /// # async fn score(card: String) -> std::io::Result<u8> { Ok(0) }
    /// # fn f(payments: DStream<'_, (String, u64)>, calls: Calls) {
    /// let scored = payments.map_async("risk", calls, |(card, _)| card.clone(), score);
    /// scored.filter(|(_, score)| matches!(score, Ok(..80))).print();
    /// # }
    /// ```
    pub fn map_async<R, A, E, F>(
        self,
        name: &str,
        calls: Calls,
        request: impl Fn(&T) -> R + Send + Sync + 'static,
        call: impl Fn(R) -> F + Send + Sync + 'static,
    ) -> DStream<'g, (T, Result<A, CallFailed>)>
    where
        R: Key + Clone,
        A: Serialize + DeserializeOwned + Send + 'static,
        E: Into<BoxError> + 'static,
        F: Future<Output = Result<A, E>> + Send + 'static,
    {
        calls.problem(name).into_iter().for_each(|problem| self.graph.fail(problem));
        self.graph.with_program(|parts| parts.calls.in_flight.push(calls.in_flight as u64));
        let (job, label, outside) = (jobs(call), Arc::from(name), self.graph.outside());
        let ask = move |requests: Vec<R>, answered: Answered<'_>| {
            let mut caller = Caller::new(&label, &calls, &outside.signals);
            caller.is_impatient = outside.occasion().is_impatient;
            requests.into_iter().enumerate().for_each(|(number, request)| caller.add(number, job(request)));
            while !caller.is_idle() {
                // Each attempt has a time limit, so a restart would not help. The caller reports a blocked runtime.
                outside.signals.watch.go_on()?;
                caller.step()?.into_iter().for_each(|(number, result)| answered(number, &result));
            }
            Ok(())
        };
        self.with_answers(name, "map_async", request, Box::new(ask), Ok)
    }

    /// Pairs each record with the value that a function returns for its request, such as a random
    /// id.
    ///
    /// This is [`map_async`](Self::map_async) for a function that does not wait. It is called on one thread, once for each distinct
    /// request of a batch.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(orders: DStream<'_, u64>) {
    /// orders.map_recorded("received", |order| *order, |_| std::time::SystemTime::now()).print();
    /// # }
    /// ```
    pub fn map_recorded<R: Key, A: Serialize + DeserializeOwned + Send + 'static>(
        self,
        name: &str,
        request: impl Fn(&T) -> R + Send + Sync + 'static,
        answer: impl Fn(R) -> A + Send + Sync + 'static,
    ) -> DStream<'g, (T, A)> {
        let (codec, watch) = (Codec::<A>::new(), self.graph.outside().signals.watch.clone());
        let ask = move |requests: Vec<R>, answered: Answered<'_>| {
            let mut result = Vec::new();
            requests.into_iter().enumerate().try_for_each(|(number, request)| {
                encode_answer(&codec, &answer(request), &mut result);
                answered(number, &result);
                watch.go_on()
            })
        };
        self.with_answers(name, "map_recorded", request, Box::new(ask), |result: Result<A, CallFailed>| {
            result.map_err(|failed| Error::new(ErrorKind::Restore, format!("it was a map_async, in which {failed}")))
        })
    }

    fn with_answers<R: Key, A: Serialize + DeserializeOwned + 'static, U: Send + 'static>(
        self,
        name: &str,
        kind: &str,
        request: impl Fn(&T) -> R + Send + Sync + 'static,
        ask: Box<Ask<R>>,
        finish: fn(Result<A, CallFailed>) -> Result<U>,
    ) -> DStream<'g, (T, U)> {
        let graph = self.graph.clone();
        let name = graph.name(name, kind, "", &self.upstream);
        let (codec, keys, request) = (Codec::<A>::new(), KeyCodec::of::<R>(), Arc::new(request));
        let look_up = LookUp { name: name.clone(), outside: graph.outside(), shape: codec.shape().text(), ask };
        let (node, memo, upstream) = (self.node(), graph.next_memo(), self.as_upstream().operator(name.clone()));
        let answered = move |run: &Arc<BatchRun>| {
            let (label, request) = (look_up.name.clone(), request.clone());
            let collected = node.rdd(run)?.run(move |rdd, partition, task| {
                let (mut chunks, mut requests, mut encoded) = (Vec::new(), Vec::new(), Vec::new());
                rdd.op.compute(partition, task, &mut |chunk| {
                    task.enter_with(&label, chunk.len());
                    for request in chunk.iter().map(&*request) {
                        keys.encode(&request, &mut encoded)?;
                        requests.push((request, encoded.len()));
                    }
                    chunks.push(chunk);
                    Ok(())
                })?;
                Ok((chunks, (requests, encoded)))
            })?;
            let (partitions, (requests, encoded)): (Vec<_>, (Vec<_>, Vec<_>)) = collected.into_iter().unzip();
            let (table, numbers) = look_up.answer(run.env.batch, requests, &encoded)?;
            let mut numbers = numbers.into_iter();
            let mut numbered = |chunk: Vec<T>| (Vec::from_iter(numbers.by_ref().take(chunk.len())), chunk);
            let partitions = partitions.into_iter().map(|chunks| chunks.into_iter().map(&mut numbered).collect());
            Ok(Rdd::once(run.env.clone(), partitions.collect(), &look_up.name, move |(numbers, chunk)| {
                let with_answer = |(record, number)| {
                    let (shape, result) = table.get(number)?;
                    Ok((record, finish(decode_result(&codec, shape, result)?)?))
                };
                chunk.into_iter().zip(numbers).map(with_answer).collect()
            }))
        };
        let stream = DStream::new(graph.clone(), name.clone(), upstream, move |run| run.once(memo, || answered(run)));
        // Output opens the transactions of the sinks, which must not wait for a service.
        let node = stream.node();
        graph.with_parts(|parts| parts.before_outputs.push(each_batch(&name, move |run| node.rdd(run).map(drop))));
        // It keeps the partitions of a source, so `event_time` can follow.
        DStream { source: self.source, ..stream }
    }
}

/// Takes the number of a request and its encoded result.
type Answered<'a> = &'a mut dyn FnMut(usize, &[u8]);
type Ask<R> = dyn Fn(Vec<R>, Answered<'_>) -> Result<()> + Send + Sync;

struct LookUp<R> {
    name: Arc<str>,
    outside: Arc<CallBook>,
    /// Of the answers.
    shape: &'static str,
    ask: Box<Ask<R>>,
}

/// The results of a batch. Even their first use decodes them, so that it cannot differ from a later
/// one.
#[derive(Default)]
struct Table {
    /// Each with the shape of its answers.
    sections: Vec<(String, Bytes)>,
    /// The section and the offset of each result.
    places: Vec<(u32, u32)>,
}

const WHAT: &str = "recorded answers";

impl Table {
    fn get(&self, number: u32) -> Result<(&str, &[u8])> {
        let (section, offset) = self.places[number as usize];
        let (shape, bytes) = &self.sections[section as usize];
        Ok((shape, Reader::new(WHAT, &bytes[offset as usize..]).bytes()?))
    }

    fn add_place(&mut self, offset: usize) -> u32 {
        self.places.push((self.sections.len() as u32, offset as u32));
        self.places.len() as u32 - 1
    }
}

impl<R> LookUp<R> {
    /// Asks for what is not recorded. Returns all results, and the number of that for each request.
    ///
    /// Both arguments are by partition. Each request comes with the end of its encoding.
    fn answer(
        &self,
        time: BatchTime,
        requests: Vec<Vec<(R, usize)>>,
        encoded: &[Vec<u8>],
    ) -> Result<(Table, Vec<u32>)> {
        let (recorded, count) =
            (self.outside.recorded(Kind::LookUps, &self.name, time), requests.iter().map(Vec::len).sum());
        let (mut table, mut known) = (Table::default(), HashMap::<&[u8], u32>::with_capacity(count));
        for section in &recorded {
            let mut reader = Reader::new(WHAT, section);
            let shape = reader.text()?;
            if shape != self.shape && !self.outside.occasion().is_fixed {
                continue;
            }
            let mut offset = 4 + shape.len();
            while offset < section.len() {
                let (request, result) = (reader.bytes()?, reader.bytes()?);
                known.insert(request, table.add_place(offset + 4 + request.len()));
                offset += 8 + request.len() + result.len();
            }
            table.sections.push((shape, section.clone()));
        }
        let (first_new, mut numbers) = (table.places.len(), Vec::with_capacity(count));
        let (mut new, mut new_encoded) = (Vec::new(), Vec::new());
        for (requests, encoded) in requests.into_iter().zip(encoded) {
            let mut start = 0;
            for (request, end) in requests {
                let bytes = &encoded[std::mem::replace(&mut start, end)..end];
                numbers.push(*known.entry(bytes).or_insert_with(|| {
                    new.push(request);
                    new_encoded.push(bytes);
                    table.add_place(0)
                }));
            }
        }
        if !new.is_empty() {
            self.outside.check_new("requests", &self.name)?;
            let mut out = Writer::new();
            out.text(self.shape);
            (self.ask)(new, &mut |number, result| {
                out.bytes(new_encoded[number]);
                table.places[first_new + number].1 = out.as_bytes().len() as u32;
                out.bytes(result);
            })?;
            table
                .sections
                .push((self.shape.into(), self.outside.record(Kind::LookUps, &self.name, time, out.into_bytes())?));
        }
        Ok((table, numbers))
    }
}
