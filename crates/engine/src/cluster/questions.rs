//! Questions to a task, wherever it runs.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;
use millpond_connector::{block_on, codec};
use millpond_state::KeyBytes;
use serde::{Deserialize, Serialize};

use super::peers::{LIMIT_BYTES, Listener, Port, Server};
use super::running::RunningCluster;
use crate::context::live_state::{TIMEOUT, TaskState};
use crate::context::running::RunningContext;
use crate::inspect;
use crate::operators::calls::Fetch;
use crate::threads::aside::on_threads;
use crate::threads::pending::Pending;

/// Pause before a task is asked again, while it moves.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Serialize, Deserialize)]
pub(super) enum Question {
    Get {
        operator: String,
        keys: Vec<Vec<u8>>,
    },
    Scan {
        operator: String,
        limit: u64,
    },
    /// Wait until all is committed that the topics of pushes and shuffles have for the task.
    CatchUp,
    /// The whole collection of a key.
    Entries {
        operator: String,
        key: Vec<u8>,
    },
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) batch_ms: u64,
    /// The shape of the values.
    pub(super) shape: String,
    /// The keys of a scan.
    pub(super) keys: Vec<Vec<u8>>,
    pub(super) values: Vec<Option<Vec<u8>>>,
}

/// An error says whether it may pass.
type Sent = std::result::Result<Answer, (bool, String)>;

fn may_pass(error: &Error) -> bool {
    !matches!(error.kind(), ErrorKind::Configuration | ErrorKind::Program)
}

fn answer(running: &RunningContext, question: &Question, limit: Duration) -> Result<Answer> {
    let readable = |name: &str| {
        let unknown =
            || Error::new(ErrorKind::Retry, format!("the version that runs the task has no operator `{name}`"));
        let known = running.live.readable.iter().find(|known| *known.name == *name).ok_or_else(unknown)?;
        Ok::<_, Error>((known, Answer { shape: (known.shape)().into(), ..Answer::default() }))
    };
    match question {
        Question::CatchUp => Ok(Answer { batch_ms: block_on(running.processed(limit))?.as_ms(), ..Answer::default() }),
        Question::Get { operator, keys } => {
            let (known, answer) = readable(operator)?;
            let state = TaskState::<(), _>::of(known, known.encoded.clone(), running.live.clone()).timeout(limit);
            let found = state.get_encoded(keys.iter().map(|key| KeyBytes::new(key)).collect())?;
            Ok(Answer { batch_ms: found.batch().as_ms(), values: found.into_inner(), ..answer })
        }
        Question::Entries { operator, key } => {
            let (known, answer) = readable(operator)?;
            let state = TaskState::<(), _>::of(known, known.encoded.clone(), running.live.clone()).timeout(limit);
            let (shape, values) = state.entries(known, KeyBytes::new(key), LIMIT_BYTES / 2)?;
            Ok(Answer { shape: shape.into(), values, ..answer })
        }
        Question::Scan { operator, limit } => {
            let ((known, mut answer), mut bytes) = (readable(operator)?, 0);
            let saved = inspect::read_state(&running.live.directory)?;
            answer.batch_ms = saved.batch().as_ms();
            saved.scan_typed(operator, &*known.encoded, &mut |key, value| {
                bytes += key.len() + value.len() + 20;
                answer.keys.push(key.into());
                answer.values.push(Some(value));
                let too_large = || {
                    format!(
                        "a task has more than {} MiB in `{operator}`. Set a limit, or mirror the state to a sink",
                        LIMIT_BYTES >> 21
                    )
                };
                if bytes <= LIMIT_BYTES / 2 {
                    Ok((answer.keys.len() as u64) < *limit)
                } else {
                    Err(Error::configuration(too_large()))
                }
            })?;
            Ok(answer)
        }
    }
}

impl RunningCluster {
    /// Waits until all pushes that any process has acknowledged so far are committed, also behind shuffles. Reads of state then
    /// include them. It takes one or two batches, and as many again for each shuffle in a row, or longer if a
    /// shuffle holds the records for a window. Returns the newest of their times.
    pub(crate) fn processed(&self, timeout: Duration) -> Pending<BatchTime> {
        let (running, since) = (self.clone(), Instant::now());
        Pending::of_thread(move || running.catch_up(since, timeout))
    }

    fn catch_up(&self, since: Instant, timeout: Duration) -> Result<BatchTime> {
        if self.0.tasks.port.is_none() {
            return Err(Error::configuration(format!(
                "in a cluster, processed() has to ask other processes. {}",
                Port::ADVICE
            )));
        }
        let (count, mut newest_ms) = (self.0.tasks.storage.count as usize, 0);
        for _ in 0..=self.0.tasks.hops {
            let answers = Mutex::new(Vec::new());
            on_threads(16, count, &|task| {
                let answer = self.insist(task as u32, &Question::CatchUp, since, timeout);
                answers.lock().unwrap_or_else(PoisonError::into_inner).push(answer);
            });
            for answer in answers.into_inner().unwrap_or_else(PoisonError::into_inner) {
                newest_ms = newest_ms.max(answer?.batch_ms);
            }
        }
        Ok(BatchTime::from_ms(newest_ms))
    }

    /// Asks again while the task moves.
    pub(super) fn insist(&self, task: u32, question: &Question, since: Instant, timeout: Duration) -> Result<Answer> {
        self.0.tasks.process.check()?;
        loop {
            match self.ask(task, question, timeout.saturating_sub(since.elapsed()).min(TIMEOUT)) {
                Err(error) if may_pass(&error) => {
                    if let Some(outcome) = self.wait(Some(PAUSE), |state| state.outcome().is_some()).outcome() {
                        return outcome.and(Err(Error::new(ErrorKind::Stopped, "the process has stopped")));
                    }
                    if since.elapsed() >= timeout {
                        return Err(Error::new(
                            ErrorKind::Retry,
                            format!("task {task} has not answered within {timeout:?}: {error}"),
                        ));
                    }
                }
                outcome => return outcome,
            }
        }
    }

    pub(super) fn owned(&self, task: u32) -> Option<RunningContext> {
        self.0.lock().slots.get(&task)?.owned().cloned()
    }

    fn ask(&self, task: u32, question: &Question, limit: Duration) -> Result<Answer> {
        if let Some(running) = self.owned(task) {
            return answer(&running, question, limit);
        }
        let retry = |what: String| Error::new(ErrorKind::Retry, what);
        let owner = self.0.lock().roster.owner(task).map(|owner| owner.port);
        let ends = self.0.tasks.port.as_ref().zip(owner.ok_or_else(|| retry("it has no owner at the moment".into()))?);
        let (port, address) =
            ends.ok_or_else(|| Error::configuration(format!("task {task} runs in another process. {}", Port::ADVICE)))?;
        let mut bytes = Vec::new();
        codec::encode(&(&self.0.tasks.settings.application, task, limit, question), &mut bytes)?;
        let cannot = |error| {
            retry(format!("cannot ask {address} ({error}). Check that it is reachable, and has the same token"))
        };
        let sent: Sent = codec::decode(&port.ask(address, &bytes, limit).map_err(cannot)?)?;
        sent.map_err(|(may_pass, what)| if may_pass { retry(what) } else { Error::configuration(what) })
    }

    /// Answers other processes, and lets the handlers of this one fetch their answers.
    pub(super) fn serve_peers(&self, listener: Listener) -> Result<Option<Server>> {
        let (weak, running) = (Arc::downgrade(&self.0), self.clone());
        let fetch: Fetch = Arc::new(move |operators, key, timeout| {
            let running = weak
                .upgrade()
                .map(RunningCluster)
                .ok_or_else(|| Error::new(ErrorKind::Stopped, "the process has stopped"))?;
            let since = Instant::now();
            running.catch_up(since, timeout)?;
            let read = |operator: &&str| {
                let question = Question::Get { operator: (*operator).into(), keys: vec![key.into()] };
                let mut found = running.insist(0, &question, since, timeout)?;
                Ok(found.values.pop().flatten().map(|value| (found.shape, value)))
            };
            operators.iter().map(read).collect()
        });
        self.0.tasks.after_commit.iter().for_each(|part| part.join(&fetch));
        let reply = move |bytes: &[u8]| {
            let asked = codec::decode(bytes).and_then(
                |(application, task, limit, question): (String, u32, Duration, Question)| {
                    let own = running.owned(task).filter(|_| application == running.0.tasks.settings.application);
                    answer(
                        &own.ok_or_else(|| Error::new(ErrorKind::Retry, "it moves to another process"))?,
                        &question,
                        limit.min(TIMEOUT),
                    )
                },
            );
            let mut bytes = Vec::new();
            let sent = asked.and_then(|answer| codec::encode(&Sent::Ok(answer), &mut bytes));
            if let Err(error) = sent {
                bytes.clear();
                let _ = codec::encode(&Sent::Err((may_pass(&error), error.to_string())), &mut bytes);
            }
            bytes
        };
        let server = self.0.tasks.port.as_ref().map(|port| port.serve(listener, Arc::new(reply))).transpose();
        server.map_err(|error| Error::new(ErrorKind::Retry, "cannot start a thread for peers").with_source(error))
    }
}
