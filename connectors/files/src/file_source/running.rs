//! A file source after its start: it keeps the ledger up to date, and makes plans.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::absent::{self, Forgotten};
use super::baseline::{Baseline, just_after};
use super::cut::Limits;
use super::entry::{Entry, Reach, Rest};
use super::finished::Writing;
use super::ledger::{self, Ledger};
use super::looks::{Look, Looks, MANY_FILES, PAUSE_LIMIT, is_manual};
use super::mark::Mark;
use super::place::Place;
use super::plan::{self, Part};
use super::probe::{Obstacle, Probe};
use super::recognize::{Rotating, Surroundings, Undecided, recognize};
use super::report::{Concern, Report};
use super::settings::{BATCH_BYTES, Settings};
use super::survey::{Planned, Survey};
use super::take::{Partitions, Taking};
use super::text::Parked;
use crate::formats::Format;
use crate::local_files::Arrivals;
use millpond_connector::clock::Clock;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::check_local_path;
use millpond_connector::source::{Plan, PlanRequest, PlannedBatches, SourceStart, SourceStatus};
use millpond_connector::time::BatchTime;

/// Fraction of a log entry that parts, content and positions may each take. It also has the plans of other sources.
const PART_OF_ENTRY: usize = 8;
/// The same limit in a cluster, whose plans are records of Kafka.
const CLUSTER_PART_BYTES: usize = 256 << 10;
/// A file whose mtime is further ahead of the clock than this gets a warning.
const AHEAD_MS: u64 = 5000;

pub(super) struct Running {
    place: Place,
    format: Format,
    settings: Settings,
    clock: Arc<dyn Clock>,
    first_start: BatchTime,
    /// When this process has started the source, on the engine's clock and on the system's.
    started_ms: (u64, u64),
    /// The time of the first call of `is_loaded`, on the system's clock.
    load_ms: Option<u64>,
    /// No listing has ended since the start or the last `reload`.
    awaits_listing: bool,
    part_bytes: usize,
    looks: Looks,
    arrivals: Arrivals,
    ledger: Ledger,
    forgotten: Forgotten,
    undecided: Undecided,
    rotating: Rotating,
    /// The entries that have more to read, in the order in which they are taken.
    queue: VecDeque<usize>,
    /// The paths of entries that no listing shows.
    strays: Vec<PathBuf>,
    /// The files of withdrawn plans and whether they have committed lines, until the first listing.
    withdrawn: BTreeMap<PathBuf, bool>,
    /// The batch of the last listing, and the length of the queue after it.
    listed: Option<(BatchTime, usize)>,
    /// The last batch has left records to a later one.
    has_backlog: bool,
    /// A read has found the store away, and no listing has ended since. A further read would hold up its plan as long.
    is_away: bool,
    /// The last listing has failed or is overdue, so files may wait that the source does not know of.
    is_blind: bool,
    survey: Survey,
    /// The last plan has not confirmed its own batch, so the watermark needs another one.
    holds_watermark: bool,
    pub(super) parked: Parked,
    pub(super) has_refused: Arc<AtomicBool>,
    pub(super) planned: PlannedBatches,
    pub(super) report: Report,
    is_receiving: bool,
}

impl Running {
    pub(super) fn start(
        place: Place,
        format: Format,
        settings: Settings,
        mut ledger: Ledger,
        start: SourceStart,
    ) -> Result<Self> {
        let mut arrivals = Arrivals::default();
        // Other stores are checked by the first listing, on its own thread, because they may be slow.
        if let Some(files) = &place.local {
            check_local_path(files.as_given(), "the input of a file source")?;
            files.check()?;
            arrivals.update(files, &[files.base()]);
        }
        ledger.head.shares_names |= place.local.is_none();
        let by_name = settings.task.clone().filter(|task| ledger.head.shares_names && task.count > 1);
        let largest = if settings.task.is_some() { CLUSTER_PART_BYTES } else { usize::MAX };
        Ok(Running {
            looks: Looks::start(&start.name, place.clone(), by_name)?,
            report: Report::new(start.events, place.store.root()),
            part_bytes: largest.min(start.blocks.block_limit_bytes() / PART_OF_ENTRY),
            started_ms: (start.clock.now_ms(), start.clock.wall_ms()),
            has_backlog: ledger.entries.iter().any(|entry| is_due(entry) && entry.rest == Rest::Backlog),
            strays: strays(&ledger),
            first_start: start.first_start,
            clock: start.clock,
            place,
            format,
            settings,
            arrivals,
            ledger,
            forgotten: Forgotten::default(),
            undecided: Undecided::default(),
            rotating: Rotating::default(),
            queue: VecDeque::new(),
            withdrawn: BTreeMap::new(),
            listed: None,
            load_ms: None,
            awaits_listing: true,
            is_away: false,
            is_blind: false,
            survey: Survey::default(),
            holds_watermark: false,
            parked: Parked::default(),
            has_refused: Arc::default(),
            planned: PlannedBatches::default(),
            is_receiving: true,
        })
    }

    pub(super) fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        if let Some(plan) = self.planned.again(request.time)? {
            return Ok(plan);
        }
        let has_listed = self.is_receiving && self.refresh(request)?;
        let (mut partitions, now_ms) = (Vec::new(), self.clock.now_ms());
        if self.is_receiving {
            partitions = self.take(request);
            self.report.end_batch(has_listed);
            self.ledger.head.planned = Some(request.time);
        }
        if self.ledger.store_others(self.part_bytes) && self.listed.is_some() {
            (self.ledger.head.baseline, self.ledger.head.window) = (None, None);
        }
        let watermark_ms = self.settings.surveys.then(|| self.surveyed_ms(request.time, now_ms));
        // The engine takes a plan that reads nothing for one that the source was not asked for.
        let says_nothing = partitions.is_empty() && watermark_ms.is_none();
        let plan = Plan {
            records: partitions.iter().flatten().map(Part::records).sum(),
            read: if says_nothing { Vec::new() } else { plan::encode(&partitions) },
            positions: self.ledger.positions(self.settings.listed_files, self.part_bytes),
            watermark_ms,
            ..Plan::default()
        };
        self.planned.keep(request.time, &plan);
        Ok(plan)
    }

    /// Returns the time of the batch that this plan confirms, or 0.
    fn surveyed_ms(&mut self, batch: BatchTime, now_ms: u64) -> u64 {
        let planned = Planned { batch, now_ms, wall_ms: self.clock.wall_ms() };
        let confirmed = (self.listed.is_some() && !self.is_blind)
            .then(|| self.survey.advance(&mut self.ledger.entries, &self.queue, &self.settings, planned))
            .flatten();
        self.holds_watermark = confirmed != Some(batch);
        confirmed.map_or(0, BatchTime::as_ms)
    }

    /// Returns the time of the oldest file that the batch may take, or the earliest possible time if the last batch has
    /// left records. The time of a file that is much older than the last batch says nothing about its arrival.
    pub(super) fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        if !self.is_receiving {
            return Ok(None);
        }
        self.refresh(request)?;
        let oldest = self.ledger.head.planned.map(|planned| planned + request.interval - self.settings.remember);
        let plausible = oldest.unwrap_or_default().as_ms()..=self.until_ms(request);
        let entries = self.queue.iter().map(|number| &self.ledger.entries[*number]);
        let times = entries.filter(|entry| entry.rest != Rest::Unfinished).map(|entry| entry.live.due_ns / 1_000_000);
        let since_ms = if self.has_backlog { Some(0) } else { times.filter(|ms| plausible.contains(ms)).min() };
        Ok(since_ms.map(BatchTime::from_ms))
    }

    /// Returns whether plans have the complete records of all files from before the first call.
    pub(super) fn is_loaded(&mut self) -> bool {
        let until_ms = *self.load_ms.get_or_insert_with(|| self.clock.wall_ms());
        let is_awaited = |entry: &Entry| entry.rest != Rest::Unfinished || self.settings.awaits_ends;
        let waits = |entry: &Entry| is_awaited(entry) && entry.live.due_ns / 1_000_000 <= until_ms;
        !self.awaits_listing && !self.queue.iter().any(|number| waits(&self.ledger.entries[*number]))
    }

    /// Reports the files of a withdrawn plan that cannot be read again.
    pub(super) fn report_gone(&mut self, withdrawn: &Plan) {
        for part in plan::decode(&withdrawn.read).unwrap_or_default().iter().flatten() {
            *self.withdrawn.entry(part.path.clone()).or_insert(true) &=
                part.pieces.iter().all(|piece| piece.from.offset > 0);
            if matches!(self.place.store.open(&part.path, 0..1), Ok(None)) {
                self.report.incident(
                    &part.path,
                    "has gone since its batch was withdrawn. If its records should count, put it there again",
                );
            }
        }
    }

    pub(super) fn reload(&mut self) {
        (self.load_ms, self.awaits_listing) = (None, true);
    }

    /// Warns of records that are left, because the results of a short run would otherwise look complete.
    pub(super) fn stop_receiving(&mut self) {
        self.is_receiving = false;
        let mut waiting = self.queue.iter().map(|number| &self.ledger.entries[*number]);
        let Some(entry) = waiting.find(|entry| self.has_backlog || entry.rest == Rest::Unfinished) else { return };
        let why = match entry.rest {
            Rest::Unfinished => "Its end is incomplete, such as a line without a line end, and waits for `quiet_time`",
            _ => "The source has a backlog",
        };
        let path = self.place.full(&entry.file.path);
        tracing::warn!("the pipeline stops before it has read all of {path:?}. {why}. The next start reads the rest");
    }

    pub(super) fn has_pending(&self) -> bool {
        self.is_receiving && self.has_backlog
    }

    /// Lists the files, and returns whether a plan would neither read nor record anything.
    pub(super) fn is_idle(&mut self, request: &PlanRequest) -> Result<bool> {
        let has_work = |source: &Self| {
            source.awaits_listing || source.holds_watermark || !source.queue.is_empty() || source.ledger.has_changes()
        };
        if has_work(self) {
            return Ok(false);
        }
        let has_listed = self.refresh(request)?;
        if !has_work(self) {
            self.report.end_batch(has_listed);
        }
        Ok(!has_work(self))
    }

    /// A program that has lowered the size of batches may want a rate.
    pub(super) fn is_behind(&self) -> bool {
        self.has_pending() && !self.is_away && self.settings.batch_bytes >= BATCH_BYTES
    }

    pub(super) fn status(&self) -> SourceStatus {
        let backlog = self.queue.iter().filter(|_| self.has_backlog).map(|number| &self.ledger.entries[*number]);
        let oldest_ms =
            backlog.filter(|entry| entry.rest != Rest::Unfinished).map(|entry| entry.live.due_ns / 1_000_000).min();
        let waiting_ms = oldest_ms.map_or(0, |oldest_ms| self.clock.wall_ms().saturating_sub(oldest_ms));
        SourceStatus { waiting_ms, lost_records: self.report.losses.records(), ..SourceStatus::default() }
    }

    /// Returns the newest mtime that a batch takes. The system's clock is ahead after the machine was suspended.
    fn until_ms(&self, request: &PlanRequest) -> u64 {
        // Read in this order, so that a manual clock that advances in between does not seem to be ahead.
        let wall_ms = self.clock.wall_ms();
        request.time.as_ms().saturating_add(wall_ms.saturating_sub(self.clock.now_ms()))
    }

    /// Lists the files if it is time to, and returns whether it did.
    fn refresh(&mut self, request: &PlanRequest) -> Result<bool> {
        if self.ledger.head.planned.is_none() && self.listed.is_none() {
            self.ledger.head.baseline = Some(self.first_baseline(request));
        }
        // Each listing costs time for every file, so a long queue is worked off first.
        let is_busy =
            |(time, queued)| self.queue.len() > MANY_FILES.max(queued / 4) && request.time < time + PAUSE_LIMIT;
        if self.has_backlog && !self.is_away && self.listed.is_some_and(is_busy) {
            return Ok(false);
        }
        // After a new plan, the next start would not know of the withdrawn ones.
        match self.looks.next(&self.strays, request.interval, !self.withdrawn.is_empty(), &*self.clock) {
            Ok(Some(look)) => self.update(look)?,
            Ok(None) => {
                if let Some(seconds) = self.looks.overdue(self.clock.now_ms()) {
                    let root = self.place.store.root().display();
                    let what =
                        format!("the listing of {root} has not ended after {seconds} s. Check its server or its mount");
                    self.report.events.error(Error::new(ErrorKind::Retry, what));
                    self.is_blind = true;
                }
                return Ok(false);
            }
            Err(error) if is_outage(&self.place, &error) => {
                self.report.events.error(error);
                self.is_blind = true;
                return Ok(false);
            }
            Err(error) => return Err(error),
        }
        let entries = &self.ledger.entries;
        let mut queue: Vec<usize> = (0..entries.len()).filter(|number| is_due(&entries[*number])).collect();
        // A file that was begun is finished first, unless it may grow forever.
        let rank = |entry: &Entry| (!(entry.is_whole && entry.rest == Rest::Backlog), entry.live.due_ns);
        queue.sort_by_cached_key(|number| (rank(&entries[*number]), &entries[*number].file.path));
        self.listed = Some((request.time, queue.len()));
        (self.awaits_listing, self.is_away, self.is_blind) = (false, false, false);
        (self.queue, self.strays) = (queue.into(), strays(&self.ledger));
        Ok(true)
    }

    fn first_baseline(&self, request: &PlanRequest) -> Baseline {
        if self.settings.existing {
            return Baseline::default();
        }
        let low = just_after(self.first_start.max(request.time - self.settings.remember));
        let started = (!is_manual(&*self.clock)).then(|| just_after(BatchTime::from_ms(self.started_ms.1)));
        Baseline { low, newest: started.unwrap_or_default() }
    }

    fn update(&mut self, look: Look) -> Result<()> {
        let (now_ms, is_first) = (self.clock.now_ms(), self.listed.is_none());
        self.report.listing(&look, &self.place, is_first, self.ledger.entries.is_empty());
        self.place.local.iter().for_each(|files| self.arrivals.update(files, &look.listing.directories));
        let head = &mut self.ledger.head;
        let former_home = std::mem::replace(&mut head.home, look.home.unwrap_or_default());
        let moved_ms = if former_home != head.home { now_ms } else { head.moved_ms };
        let writing = Writing {
            first_wall_ms: (is_first && !is_manual(&*self.clock)).then(|| self.clock.wall_ms()),
            is_very_first: is_first && head.baseline.is_some(),
            ..Writing::new(&self.place, &self.arrivals, self.settings.quiet, now_ms)
        };
        if is_first {
            self.ledger.entries.iter_mut().for_each(|entry| entry.live.changed_ms = writing.changed_ms(&entry.file));
        }
        self.forgotten.recall(&self.place, &look.listing.files, &mut self.ledger);
        let (probe, known) = (Probe { place: &self.place, format: &self.format }, self.ledger.entries.len());
        let around = Surroundings {
            probe,
            writing,
            report: &mut self.report,
            undecided: &mut self.undecided,
            rotating: &mut self.rotating,
            started_ms: self.started_ms.0,
            moved_ms: [self.ledger.head.moved_ms, moved_ms],
        };
        recognize(&mut self.ledger.entries, look, around);
        if self.ledger.entries.iter().any(|entry| entry.absence.is_some_and(|absence| absence.since_ms == moved_ms)) {
            self.ledger.head.moved_ms = moved_ms;
        }
        if is_first {
            self.skip_old_files(known);
        }
        absent::refuse_rewritten(&self.ledger.entries, &self.withdrawn, &self.place)?;
        self.withdrawn.clear();
        for entry in &mut self.ledger.entries {
            absent::judge(entry, (&self.place, &self.settings), &self.undecided, now_ms, &mut self.report)?;
        }
        self.forgotten.take_from(&mut self.ledger, &self.place, &self.settings, now_ms);
        Ok(())
    }

    /// Skips what the new entries have so far, if the baseline calls them old.
    fn skip_old_files(&mut self, known: usize) {
        let Some(baseline) = &self.ledger.head.baseline else { return };
        let (probe, clock) =
            (Probe { place: &self.place, format: &self.format }, BatchTime::from_ms(self.clock.wall_ms()));
        let mut skipped = 0;
        for entry in self.ledger.entries[known..].iter_mut().filter(|entry| entry.file.size > 0) {
            let file = &entry.file;
            let is_old = match &self.ledger.head.window {
                Some(window) => window.was_read(baseline, file, clock, clock - self.settings.remember),
                None => Some(baseline.is_old(file)),
            };
            match is_old {
                Some(false) => continue,
                Some(true) => skipped += 1,
                None => self.report.incident(
                    &file.path,
                    "is older than the remember window, and may have been read before the upgrade. It is not read; if it is new, copy it to another name",
                ),
            }
            let sampled = || Some((probe.samples(file, file.size).ok()?, probe.opening(file).ok()?.is_compressed));
            let sampled = self.place.local.as_ref().and_then(|_| sampled());
            (entry.mark, entry.is_compressed) = sampled.unwrap_or((Mark::without_sums(file.size), false));
            (entry.rest, entry.live.is_dirty) = (Rest::Nothing, true);
        }
        if skipped > 0 && self.ledger.head.window.is_none() {
            let base = self.place.local.as_ref().map(|files| files.base()).unwrap_or_default();
            self.report.remember(
                &base,
                &format!(
                    "had {skipped} files before the first start, which are skipped because `existing_files` was off"
                ),
            );
        }
    }

    /// Takes files up to the limits, and returns the partitions.
    fn take(&mut self, request: &PlanRequest) -> Vec<Vec<Part>> {
        let (until_ms, settings) = (self.until_ms(request), &self.settings);
        let mut taking = Taking {
            probe: Probe { place: &self.place, format: &self.format },
            writing: Writing::new(&self.place, &self.arrivals, settings.quiet, self.clock.now_ms()),
            parked: &self.parked,
            task: settings.task.as_ref().filter(|task| task.count > 1 && !self.ledger.head.shares_names),
            limits: Limits {
                bytes: settings.batch_bytes,
                records: request.max_records.unwrap_or(u64::MAX),
                plan_bytes: self.part_bytes,
                partition_bytes: settings.partition_bytes,
                is_empty: true,
            },
            content_bytes: settings.content_bytes.min(self.part_bytes),
            partitions: Partitions::default(),
        };
        let mut left = Vec::new();
        self.has_backlog = self.is_away;
        while !self.has_backlog
            && let Some(number) = self.queue.pop_front()
        {
            let (is_full, has_room) = (self.ledger.is_full(), self.ledger.changed_bytes() < self.part_bytes);
            let (entry, report) = (&mut self.ledger.entries[number], &mut self.report);
            entry.live.is_refused = false;
            let due_ms = if entry.is_begun() || settings.future { 0 } else { entry.live.due_ns / 1_000_000 };
            if due_ms > until_ms {
                if due_ms > self.clock.wall_ms().saturating_add(AHEAD_MS) {
                    let reason = format!(
                        "it waits for its mtime, {}. Touch it, or turn on `future_files`",
                        BatchTime::from_ms(due_ms)
                    );
                    report.pass_over(&entry.file.path, Concern::Warning, reason);
                }
            } else if is_full && entry.live.name.is_none() {
                let reason = format!(
                    "the record of files has reached {} MiB. Delete files that were read",
                    ledger::LIMIT_BYTES >> 20
                );
                entry.live.is_refused = true;
                report.pass_over(&entry.file.path, Concern::Warning, reason);
            } else if entry.rest != Rest::Unfinished || taking.writing.is_finished(entry) {
                match (has_room && !taking.limits.are_reached()).then(|| taking.take(entry)) {
                    None => self.has_backlog = true,
                    Some(Ok(has_left_out)) => {
                        if has_left_out {
                            let what = "continues a last line that was already read as a record, and the rest of that line is lost";
                            report.loss(&entry.file.path, &format!("{what}. Write whole lines, or raise `quiet_time`"));
                        }
                        if entry.rest == Rest::Nothing && entry.cursor.is_in_array() {
                            report.incident(
                                &entry.file.path,
                                "ends inside a JSON array. If it was cut off, append the rest",
                            );
                        }
                        self.has_backlog = entry.rest == Rest::Backlog;
                        self.ledger.store(number);
                    }
                    Some(Err(Obstacle::Changed)) => {}
                    Some(Err(Obstacle::Failed(error))) if is_outage(&self.place, &error) => {
                        report.events.error(error);
                        (self.has_backlog, self.is_away) = (true, true);
                    }
                    Some(Err(Obstacle::Failed(error))) => {
                        entry.live.is_refused = true;
                        report.pass_over(&entry.file.path, Concern::Warning, error);
                    }
                }
            }
            let entry = &self.ledger.entries[number];
            if entry.rest == Rest::Unfinished {
                report.pass_over(
                    &entry.file.path,
                    Concern::Waiting,
                    "its end is incomplete, and waits until the file is closed and quiet",
                );
            }
            left.extend((entry.rest != Rest::Nothing).then_some(number));
        }
        left.into_iter().rev().for_each(|number| self.queue.push_front(number));
        if taking.limits.is_empty && !self.has_backlog {
            self.parked.close();
        }
        taking.partitions.done
    }
}

fn is_due(entry: &Entry) -> bool {
    entry.rest != Rest::Nothing && entry.absence.is_none() && entry.reach != Reach::Excluded
}

fn strays(ledger: &Ledger) -> Vec<PathBuf> {
    let strays = ledger.entries.iter().filter(|entry| entry.reach != Reach::Listed && entry.absence.is_none());
    strays.map(|entry| entry.file.path.clone()).collect()
}

/// Returns whether a remote store is unavailable. Batches then continue without its files.
fn is_outage(place: &Place, error: &Error) -> bool {
    place.local.is_none() && error.kind() == ErrorKind::Retry
}
