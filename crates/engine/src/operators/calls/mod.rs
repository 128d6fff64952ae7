//! Operators that deal with the world outside the pipeline, and what they share with the driver.
//!
//! - `look_up`: `map_async` and `map_recorded`
//! - `effects`: `call_after_commit`
//! - `due`: timers, timeouts and other calls that are skipped like records
//! - `feed`: committed results for the service
//! - `answer`, `replies`: the result for each request, and those who wait for it; `passing`: the requests behind a shuffle
//! - `dropped`: answers that the program has removed
//! - `failures`: functions that can fail, and the records that are skipped

mod answer;
pub(crate) mod caller;
pub(crate) mod dropped;
mod due;
mod effects;
pub(crate) mod failures;
mod feed;
mod look_up;
pub(crate) mod passing;
pub(crate) mod replies;
pub(crate) mod sender;
pub mod settings;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

use self::settings::Signals;
use crate::compute::answers::{Answers, Kind, Section};
use crate::compute::rdd::{Probe, Skipped};
use crate::graph::Graph;
use crate::graph::output::{BatchOutputs, Output};
use crate::graph::run::BatchRun;

pub(crate) use answer::ANSWERS;
pub(crate) use due::{Due, DueCalls, Show, json, letter};
pub(crate) use effects::OpenCalls;
pub use feed::{Feed, Lagged, Subscription};
pub(crate) use replies::Fetch;
pub use replies::Replies;

/// What the driver knows about the batch that is being computed.
#[derive(Clone, Default)]
pub(crate) struct Occasion {
    /// The last batch time of its plan.
    pub(crate) batch: BatchTime,
    /// The versioned tables, each with the time in ms up to which it is complete after the batch.
    pub(crate) tables: Vec<(String, u64)>,
    /// Those of earlier attempts. Operators add new ones.
    pub(crate) answers: Answers,
    /// A sink may have the batch, so it must come out as before.
    pub(crate) is_fixed: bool,
    /// The user has accepted that it may not come out so.
    pub(crate) may_differ: bool,
    /// The parts that the program lacked when it committed.
    pub(crate) added: Arc<[String]>,
    /// This process will commit it, and no later batch has answers.
    pub(crate) is_live: bool,
    /// No subscriber can have seen it.
    pub(crate) is_news: bool,
    /// Its results are dropped, because a search computes it.
    pub(crate) is_trial: bool,
    /// A look-up that keeps failing fails the batch, so that a search finds its record.
    pub(crate) is_impatient: bool,
    pub(crate) probe: Option<Arc<Probe>>,
    /// The operator whose due calls the probe is for; `None` for the input.
    pub(crate) probed: Option<String>,
    /// The operators that make no due calls in this trial.
    pub(crate) idle: Vec<String>,
    /// How far the batch is ahead of the real time, in ms.
    pub(crate) lead_ms: Option<u64>,
    pub(crate) to_skip: Vec<ToSkip>,
    /// The random id of this start.
    pub(crate) run: [u8; 16],
    /// Set while a batch is computed in pieces.
    pub(crate) piece: Option<Piece>,
}

/// The part of a source's input that is being computed.
#[derive(Clone)]
pub(crate) struct Piece {
    pub(crate) source: usize,
    pub(crate) number: usize,
    pub(crate) partitions: std::ops::Range<usize>,
    pub(crate) is_last: bool,
}

impl Occasion {
    /// Returns whether a transaction is only partly computed, and the batch comes again with more of it.
    pub(crate) fn is_partial(&self) -> bool {
        self.piece.as_ref().is_some_and(|piece| !piece.is_last)
    }
}

impl Occasion {
    /// Makes it that of a computation whose results are dropped.
    pub(crate) fn for_trial(self) -> Self {
        Occasion { is_trial: true, is_live: false, is_news: false, to_skip: Vec::new(), ..self }
    }
}

/// A record that an order names.
#[derive(Clone)]
pub(crate) struct ToSkip {
    pub(crate) order: String,
    pub(crate) source: String,
    /// The ways in which the source may write its origin.
    pub(crate) origins: Vec<String>,
}

/// Shared by the driver and the operators of one context.
#[derive(Default)]
pub(crate) struct CallBook {
    occasion: Mutex<Occasion>,
    pub(crate) signals: Arc<Signals>,
    pub(crate) passing: Arc<passing::Passing>,
    /// How many failing records of a batch the program takes as dead letters.
    pub(crate) dead_letters: std::sync::OnceLock<u32>,
    /// The operators that make due calls, each after those that it reads from.
    due: Mutex<Vec<String>>,
    /// What an order can name besides sources.
    obedient: Mutex<Vec<String>>,
    /// How orders write the keys of operators that were made for the program.
    pub(crate) written_keys: Mutex<std::collections::HashMap<String, Arc<super::state::ShowKey>>>,
}

impl CallBook {
    pub(crate) fn occasion(&self) -> MutexGuard<'_, Occasion> {
        self.occasion.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn with_due_calls(&self) -> Vec<String> {
        self.due.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn obeys(&self, part: &str) -> bool {
        self.obedient.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|known| known == part)
    }

    /// Returns the parts that obey and have this ending, without it.
    pub(crate) fn obeying(&self, ending: &str) -> Vec<String> {
        let parts = self.obedient.lock().unwrap_or_else(PoisonError::into_inner);
        parts.iter().filter_map(|part| part.strip_suffix(ending)).map(String::from).collect()
    }

    /// Takes the orders for a part that no earlier attempt of the batch has carried out.
    pub(crate) fn take_orders(&self, part: &str) -> Result<Vec<ToSkip>> {
        let mut occasion = self.occasion();
        let done = Skipped::all_in(&occasion.answers)?;
        let is_open = |order: &ToSkip| done.iter().all(|skipped| skipped.order.as_ref() != Some(&order.order));
        Ok(occasion.to_skip.extract_if(.., |order| order.source == part).filter(is_open).collect())
    }

    /// Returns what the batch leaves out of a part.
    pub(crate) fn skipped(&self, part: &str) -> Result<Vec<Skipped>> {
        Ok(Skipped::all_in(&self.occasion().answers)?.into_iter().filter(|skipped| skipped.strand.0 == part).collect())
    }

    /// Records what an order has found.
    pub(crate) fn skip(&self, order: &ToSkip, mut found: Skipped) -> Result<()> {
        (found.record.reason, found.order) = (format!("skipped by order {}", order.order), Some(order.order.clone()));
        found.section().map(|section| self.occasion().answers.0.push(section))
    }

    /// Returns what earlier attempts have recorded for a part, oldest first.
    fn recorded(&self, kind: Kind, part: &str, time: BatchTime) -> Vec<Bytes> {
        let is_wanted = |section: &&Section| (section.kind, &*section.part, section.time) == (kind, part, time);
        self.occasion().answers.0.iter().filter(is_wanted).map(|section| section.bytes.clone()).collect()
    }

    fn record(&self, kind: Kind, part: &str, time: BatchTime, bytes: Vec<u8>) -> Result<Bytes> {
        if bytes.len() > SECTION_LIMIT_BYTES {
            return Err(Error::configuration(
                "the requests and answers of one batch take more than 1 GiB. Make them smaller",
            ));
        }
        let bytes = Bytes::from(bytes);
        self.occasion().answers.0.push(Section { kind, part: part.into(), time, bytes: bytes.clone() });
        Ok(bytes)
    }

    /// Returns whether a part may do something in this batch that it does only once. A replay gets the same answer.
    pub(crate) fn claim(&self, part: &str, time: BatchTime) -> Result<bool> {
        if !self.recorded(Kind::Outcomes, part, time).is_empty() {
            return Ok(true);
        }
        let is_live = self.occasion().is_live;
        if is_live {
            self.record(Kind::Outcomes, part, time, Vec::new())?;
        }
        Ok(is_live)
    }

    /// Refuses requests that are not recorded, if the batch must come out as before.
    fn check_new(&self, what: &str, operator: &Arc<str>) -> Result<()> {
        let occasion = self.occasion();
        if !occasion.is_fixed || occasion.may_differ || occasion.added.iter().any(|name| **name == **operator) {
            return Ok(());
        }
        let what = format!(
            "batch {} has other {what} for `{operator}` than when it was committed. Either they are not deterministic (take ids \
             and times from map_recorded), or the program was changed. Go back to the program that ran before, stop it gracefully \
             and change it then; or accept the change by name: accept_changed_program()",
            occasion.batch
        );
        Err(Error::new(ErrorKind::Restore, what))
    }
}

const SECTION_LIMIT_BYTES: usize = 1 << 30;

/// An operator that holds something back until its batch has committed.
pub(crate) trait AfterCommit: Send + Sync {
    /// Releases what belongs to the batches up to this one.
    fn committed(&self, batch: BatchTime);

    /// Drops what belongs to the newest batch, which is computed again.
    fn undo(&self, batch: BatchTime);

    /// Drops the rest, because the context recovers or stops.
    fn reset(&self);

    /// Called when the process has joined a cluster with peers.
    fn join(&self, _: &Fetch) {}

    /// Notes that this process commits nothing more.
    fn end(&self, _failure: Option<&Error>) {}

    /// Returns how far its calls are, if it sends any.
    fn open_calls(&self) -> Option<OpenCalls> {
        None
    }
}

/// Work for each batch that writes to no sink.
struct EachBatch<F>(Arc<str>, F);

impl<F: Fn(&Arc<BatchRun>) -> Result<()> + Send> Output for EachBatch<F> {
    fn name(&self) -> &str {
        &self.0
    }

    fn run(&self, run: &Arc<BatchRun>, _: &BatchOutputs) -> Result<()> {
        self.1(run)
    }
}

pub(crate) fn each_batch(
    name: &Arc<str>,
    work: impl Fn(&Arc<BatchRun>) -> Result<()> + Send + 'static,
) -> Box<dyn Output> {
    Box::new(EachBatch(name.clone(), work))
}

impl Graph<'_> {
    /// Lets orders name a part. `obey` carries them out, before `dead_letters` or any other stream is read.
    pub(crate) fn obey(&self, part: &str, obey: Box<dyn Output>) {
        self.outside().obedient.lock().unwrap_or_else(PoisonError::into_inner).push(part.into());
        self.with_parts(|parts| parts.before_outputs.insert(0, obey));
    }

    pub(crate) fn outside(&self) -> Arc<CallBook> {
        self.with_program(|parts| parts.calls.outside.clone())
    }

    pub(crate) fn watch(&self) -> Arc<crate::compute::exec::Watch> {
        self.outside().signals.watch.clone()
    }
}

impl CallBook {
    /// Returns the last choice that a part has made in a batch. If no sink has the batch, `choose` gets that, and may make another.
    pub(crate) fn choice(
        &self,
        part: &str,
        time: BatchTime,
        choose: impl FnOnce(Option<&[u8]>, bool) -> Option<Vec<u8>>,
    ) -> Result<Option<Bytes>> {
        let last = self.recorded(Kind::Outcomes, part, time).pop();
        let (is_open, is_news) = {
            let occasion = self.occasion();
            (occasion.is_live && !occasion.is_trial, occasion.is_news)
        };
        match is_open.then(|| choose(last.as_deref(), is_news)).flatten() {
            Some(new) => self.record(Kind::Outcomes, part, time, new).map(Some),
            None => Ok(last),
        }
    }
}
