//! Carries out the [orders](crate::protocol::admin) of the person on call, and names them in errors.

use std::time::{Duration, Instant};

use millpond_connector::clock::Clock;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::COMMAND;
use millpond_connector::source::{BlockId, MalformedRecord};
use millpond_connector::time::BatchTime;

use super::Driver;
use super::search::Suspect;
use crate::compute::answers::Answers;
use crate::compute::rdd::Skipped;
use crate::operators::calls::ToSkip;
use crate::operators::state::FORGOTTEN;
use crate::protocol::admin as orders;
use crate::protocol::admin::{GivenOrder, Order};
use crate::runtime::task::crash_loop::partitions;

/// Maximum wait for the member log to store an order.
const STORE_LIMIT: Duration = Duration::from_secs(10);
/// Maximum number of partitions or records that a message lists.
const LISTED: usize = 20;
/// Minimum time between two looks at orders that were given or cancelled since the start.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct AdminCommands {
    /// The orders without an outcome.
    open: Vec<GivenOrder>,
    /// The way out of the newest failure.
    pub(super) advice: Option<String>,
    /// The batch whose computation has caused it.
    pub(super) failed: Option<BatchTime>,
    /// The batch whose failing records the next recovery looks for.
    pub(super) suspect: Option<Suspect>,
    /// The newest batch that was searched, and why that has not helped.
    pub(super) searched: Option<(Suspect, Option<String>)>,
    /// The newest batch that orders could not change at the start.
    fixed: BatchTime,
    /// The last batch whose failure an order can have been given for, once it is planned.
    until: Option<BatchTime>,
    /// The start has carried out the orders that choose a parser.
    pub(super) has_chosen_parser: bool,
    /// When the orders were last looked at, and C then.
    looked: Option<(Instant, BatchTime)>,
}

impl AdminCommands {
    /// Returns the orders that allow a search in a batch, each with its limit.
    fn searching(&self, batch: BatchTime) -> impl Iterator<Item = (&GivenOrder, u32)> {
        self.open.iter().filter_map(move |given| {
            let (Order::SkipFailing { at_most } | Order::SkipUnanswered { at_most }) = given.order else { return None };
            (given.outcome.is_none() && self.until.is_none_or(|until| batch <= until)).then_some((given, at_most))
        })
    }

    pub(super) fn has_orders(&self) -> bool {
        !self.open.is_empty()
    }

    pub(super) fn is_impatient(&self, batch: BatchTime) -> bool {
        self.searching(batch).any(|(given, _)| matches!(given.order, Order::SkipUnanswered { .. }))
    }

    /// Returns the newest plan after which a source has been moved.
    pub(super) fn sought_after(&self) -> Option<BatchTime> {
        self.open.iter().filter_map(|given| given.sought_after).max()
    }
}

impl Driver {
    /// Returns the records, calls and states that orders name.
    pub(super) fn to_skip(&self, batch: BatchTime) -> Vec<ToSkip> {
        let fixed = self.admin.fixed;
        let is_first = || {
            self.journal.manifest.batch <= fixed
                && self.journal.plans.iter().all(|plan| plan.last <= fixed || plan.last >= batch)
        };
        let wanted = |given: &GivenOrder| {
            if let Order::Forget { operator, key } = &given.order {
                return is_first().then(|| ToSkip {
                    order: given.id.clone(),
                    source: format!("{operator}{FORGOTTEN}"),
                    origins: vec![key.clone()],
                });
            }
            let Order::Skip { source, record } = &given.order else { return None };
            let mut origins = vec![record.clone()];
            if let Some((partition, offset)) = record.rsplit_once('@') {
                origins.push(format!("partition {partition}, offset {offset}"));
                let of_topic = |(topic, number)| format!("topic {topic}, partition {number}, offset {offset}");
                origins.extend(partition.rsplit_once('/').map(of_topic));
            }
            Some(ToSkip { order: given.id.clone(), source: source.clone(), origins })
        };
        self.admin.open.iter().filter_map(wanted).collect()
    }

    /// Keeps a row that a sink will not get, until a batch has committed it as a dead letter.
    pub(super) fn post_letter(&mut self, sink: &str, letter: MalformedRecord) -> Result<()> {
        let task = self.resources.storage.as_ref().filter(|_| self.resources.control.process.is_some());
        let order = Order::Skip { source: sink.into(), record: letter.origin.clone() };
        let mut given = order.given(task.map(|storage| storage.task.number), Vec::new())?;
        given.letter = Some(letter);
        self.store_order(&given)?;
        self.admin.open.push(given);
        Ok(())
    }

    /// Adds the posted letters that no batch has yet to the answers of one.
    pub(super) fn add_letters(&self, batch: BatchTime, answers: &mut Answers) {
        for given in self.admin.open.iter().filter(|given| given.outcome.is_none()) {
            let (Order::Skip { source, .. }, Some(record)) = (&given.order, given.letter.clone()) else { continue };
            let letter =
                Skipped { strand: (source.clone(), batch, 0), index: 0, record, order: Some(given.id.clone()) };
            let is_here = Skipped::all_in(answers).unwrap_or_default().iter().any(|other| other.order == letter.order);
            if !is_here && self.skipped_for(given, BatchTime::NEVER).is_empty() {
                answers.0.push(letter.section().expect("a dead letter has only texts and bytes"));
            }
        }
    }

    pub(super) fn all_orders(&self) -> Result<Vec<GivenOrder>> {
        let mut all = orders::read(self.state.directory.path())?;
        all.extend(self.resources.control.lock().orders.iter().cloned());
        all.extend(self.alone.iter().flat_map(|alone| alone.log.letters()));
        Ok(all)
    }

    /// Reads the orders before the sources start, and moves those that should seek.
    ///
    /// # Errors
    /// An order does not fit the program. It is closed, so that the next start runs without it.
    pub(super) fn take_orders(&mut self, unplanned: &mut Vec<(BlockId, String)>) -> Result<()> {
        self.admin.open = self.all_orders()?.into_iter().filter(|given| given.outcome.is_none()).collect();
        let replan = self.admin.open.iter().position(|given| given.order == Order::Replan && !self.has_expired(given));
        if let Some(number) = replan {
            self.admin.open[number].outcome = Some(self.replan(unplanned)?);
        }
        self.withdraw_unfit_plans(unplanned)?;
        let (planned, outside) = (self.journal.planned(), self.calls.outside.clone());
        self.admin.fixed = self.fixed_until();
        // Another machine of a cluster lacks the plan that has failed.
        self.admin.until = Some(planned).filter(|planned| *planned > self.admin.fixed && self.member.is_none());
        for mut given in std::mem::take(&mut self.admin.open) {
            let is_due = !self.has_expired(&given) && given.sought_after.is_none_or(|after| after >= planned);
            let outcome = match &given.order {
                _ if given.letter.is_some() => Ok(()),
                Order::Seek { source, partition, to } if is_due => self.inputs.seek(source, partition.as_deref(), *to),
                Order::Skip { source, .. } if is_due && !outside.obeys(source) && !self.outputs.has(source) => {
                    self.inputs.find(source).map(drop)
                }
                Order::Forget { operator, .. } if is_due && !outside.obeys(&format!("{operator}{FORGOTTEN}")) => {
                    let others = Vec::from_iter(outside.obeying(FORGOTTEN).iter().map(|name| format!("`{name}`")));
                    let others =
                        if others.is_empty() { String::new() } else { format!(". These do: {}", listed(others)) };
                    Err(Error::configuration(format!(
                        "no operator `{operator}` keeps a state or a collection for each key{others}"
                    )))
                }
                Order::ParseLike { .. } if self.admin.has_chosen_parser && is_due => {
                    given.outcome = Some("Done".into());
                    self.store_order(&given)?;
                    continue;
                }
                Order::ParseLike { .. } if is_due => Err(Error::configuration(
                    "planned batches need the parser that they had. Start the application, and stop all its processes gracefully",
                )),
                _ => Ok(()),
            };
            if let Err(error) = outcome {
                given.outcome = Some(format!("Refused: {error}"));
                self.store_order(&given)?;
                return Err(Error::configuration(format!("{given} Give another order, or start again without it")));
            }
            if is_due && matches!(given.order, Order::Seek { .. }) {
                given.sought_after = Some(planned);
                self.store_order(&given)?;
            }
            self.admin.open.push(given);
        }
        Ok(())
    }

    /// If the start has found no failed plan, orders to skip end with the plan that has all the input which waited then.
    pub(super) fn bound_orders(&mut self, planned: BatchTime) {
        if self.admin.until.is_none() && self.admin.searching(planned).next().is_some() {
            // Each source has to learn of its first call.
            let loading =
                self.inputs.sources.iter_mut().map(|source| source.is_loaded()).filter(|is_loaded| !is_loaded).count();
            self.admin.until = (loading == 0).then_some(planned);
        }
    }

    /// Drops the orders that were cancelled, and lists records for a person who sees no commits.
    pub(super) fn look_at_orders(&mut self) {
        let (now, committed) = (self.clock.now(), self.machine.committed);
        if self.admin.looked.is_some_and(|(at, _)| now < at + LOOK) || self.is_following() {
            return;
        }
        if self.admin.looked.replace((now, committed)).is_none_or(|(_, before)| before == committed) {
            self.list_records(None);
        }
        if !self.admin.open.is_empty() {
            // The next start reports an order that cannot be read.
            let all = self.all_orders().unwrap_or_default();
            self.admin.open.retain(|open| !all.iter().any(|given| given.id == open.id && given.outcome.is_some()));
        }
    }

    pub(super) fn has_expired(&self, given: &GivenOrder) -> bool {
        !given.has_begun() && self.clock.clock.wall_ms() > given.given_ms.saturating_add(orders::VALID_MS)
    }

    pub(super) fn store_order(&self, given: &GivenOrder) -> Result<()> {
        if let Some(alone) = &self.alone {
            alone.log.note_letter(given)?;
            if given.letter.is_some() {
                return Ok(());
            }
        }
        let (control, runtime) = (&self.resources.control, &self.clock.runtime);
        let Some(process) = control.process.as_ref().filter(|_| given.task.is_some()) else {
            return given.write(self.state.directory.path());
        };
        let deadline = runtime.now() + STORE_LIMIT;
        process.log.append(&format!("{}{}", orders::KEY, given.id), Some(&given.encode()), STORE_LIMIT);
        while !control.lock().orders.contains(given) {
            if runtime.now() > deadline {
                let what = format!("the member topic has not stored order {} within {STORE_LIMIT:?}", given.id);
                return Err(Error::new(ErrorKind::Retry, what));
            }
            runtime.sleep(STORE_LIMIT / 500);
        }
        Ok(())
    }

    /// Records the outcome of each order that the batches up to a committed one have carried out.
    pub(super) fn settle_orders(&mut self, committed: BatchTime) {
        for mut given in std::mem::take(&mut self.admin.open) {
            given.outcome = given.outcome.take().or_else(|| self.outcome_of(&given, committed));
            given.letter.take_if(|_| given.outcome.is_some());
            match given.outcome.is_some().then(|| self.store_order(&given)) {
                Some(Ok(())) => {
                    tracing::warn!("{}", millpond_connector::printable::lines(&given));
                    continue;
                }
                Some(Err(error)) => tracing::warn!(%error, "the outcome of an order is not recorded yet"),
                None => {}
            }
            self.admin.open.push(given);
        }
    }

    /// Records what the batches up to this one have skipped for orders. Only their results say so, and a checkpoint is about to drop these.
    pub(super) fn close_obeyed_orders(&mut self, committed: BatchTime) -> Result<()> {
        let open = Vec::from_iter(self.all_orders()?.into_iter().filter(|given| given.outcome.is_none()));
        if !open.is_empty() {
            self.read_skipped(committed)?;
        }
        for mut given in open {
            if !self.skipped_for(&given, committed).is_empty() {
                (given.outcome, given.letter) = (self.outcome_of(&given, committed), None);
                self.close_with(given)?;
            }
        }
        Ok(())
    }

    /// Records the outcome that an order has got outside of a batch.
    pub(super) fn close_with(&mut self, given: GivenOrder) -> Result<()> {
        self.store_order(&given)?;
        self.admin.open.retain(|open| open.id != given.id);
        Ok(())
    }

    fn outcome_of(&self, given: &GivenOrder, committed: BatchTime) -> Option<String> {
        let skipped = self.skipped_for(given, committed);
        match given.order {
            _ if !skipped.is_empty() => Some(format!("Skipped {}: {}", skipped.len(), listed(skipped))),
            Order::Seek { .. } if given.sought_after.is_some_and(|after| after < committed) => {
                given.sought_after.map(|after| format!("Done after batch {after}"))
            }
            Order::SkipFailing { .. } | Order::SkipUnanswered { .. }
                if self.admin.until.is_some_and(|until| until <= committed) =>
            {
                Some("Not needed: the batches that waited have committed".into())
            }
            Order::Forget { .. } if self.admin.fixed < committed => {
                Some("Nothing was dropped, because the key has no state".into())
            }
            _ => self.has_expired(given).then(|| "Expired without effect".into()),
        }
    }

    /// Returns the origins of the records that the batches after the checkpoint skip for an order.
    fn skipped_for(&self, given: &GivenOrder, until: BatchTime) -> Vec<String> {
        let plans = self.journal.plans.iter().filter(|plan| plan.last <= until);
        // A batch whose answers are damaged has failed.
        let skipped =
            plans.flat_map(|plan| Skipped::all_in(&self.journal.plans.answers(plan.last)).unwrap_or_default());
        skipped
            .filter(|skipped| skipped.order.as_ref() == Some(&given.id))
            .map(|skipped| skipped.record.origin)
            .collect()
    }

    /// Returns how many failing records a batch may leave out, and the order that allows it.
    pub(super) fn allowance(&self, batch: BatchTime) -> Option<(u32, Option<String>)> {
        let ordered = self.admin.searching(batch).map(|(given, at_most)| {
            (at_most.saturating_sub(self.skipped_for(given, self.machine.planned).len() as u32), Some(given.id.clone()))
        });
        let span_ms = self.journal.plans.get(batch).and_then(|plan| plan.span_ms).unwrap_or(0);
        let intervals = u32::try_from(span_ms / self.settings.interval_ms()).unwrap_or(u32::MAX).max(1);
        let standing = self.calls.outside.dead_letters.get().map(|at_most| (at_most.saturating_mul(intervals), None));
        ordered
            .chain(standing)
            .filter(|(at_most, _)| *at_most > 0)
            .max_by_key(|(at_most, order)| (order.is_some(), *at_most))
    }

    /// Closes an order whose search has not helped, so that it does not apply to another failure.
    pub(super) fn close_order(&mut self, id: &str, why: &str) {
        let given = self.admin.open.iter_mut().filter(|given| given.id == id);
        given.for_each(|given| given.outcome = Some(format!("Nothing was skipped, because {why}")));
        self.settle_orders(self.machine.committed);
    }

    /// Returns what the `millpond` command needs to find this context.
    pub(super) fn place(&self) -> String {
        let (directory, is_plain) = (self.state.directory.name(), |c: char| c.is_alphanumeric() || "/._-".contains(c));
        match &self.resources.storage {
            Some(storage) => format!("HOST:PORT/{} --task {}", storage.task.application, storage.task.number),
            None if directory.chars().all(is_plain) => directory,
            None => format!("'{}'", directory.replace('\'', r"'\''")),
        }
    }

    pub(super) fn advise_to_skip(&mut self, batch: BatchTime) {
        self.list_records(Some(batch));
        let can_skip = self.calls.unlogged.contains_key(&batch) || !self.calls.outside.with_due_calls().is_empty();
        let Some(plan) = self.journal.plans.get(batch).filter(|plan| plan.records() > 0 || can_skip) else { return };
        let input = plan.sources.iter().flat_map(partitions).map(|(partition, range)| format!("{partition} {range}"));
        let way_out = match &self.admin.searched {
            Some((searched, Some(why))) if searched.batch == batch => format!("No record was skipped, because {why}"),
            _ => {
                format!(
                    "To go on without the records that fail, run `{COMMAND} skip {}`, and start again",
                    self.place()
                )
            }
        };
        let input = if plan.records() == 0 { "no input".into() } else { listed(input.collect()) };
        let of_state = match self.calls.outside.with_due_calls().is_empty() {
            true => String::new(),
            false => format!(
                ". If the state of a key is at fault, `{COMMAND} forget {} OPERATOR KEY` drops it",
                self.place()
            ),
        };
        self.admin.advice = Some(format!("The batch has {input}. {way_out}{of_state}"));
    }
}

pub(super) fn listed(mut items: Vec<String>) -> String {
    if items.len() > LISTED {
        let more = items.split_off(LISTED).len();
        items.push(format!("{more} more"));
    }
    items.join("; ")
}
