//! Holds the sources of joined streams back until their tables are loaded. They get empty plans, so a replay needs nothing else.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::end_offsets::TableSurveys;
use crate::graph::source::AnySource;
use crate::operators::tables::loads::{TableJoins, Waiting};
use crate::protocol::settings::Settings;
use crate::runtime::state::pieces::Pieces;
use millpond_connector::log::{BatchPlan, Budget};

/// A task counts as down if its rows are not confirmed for this time and [`SILENT_BATCHES`] batch intervals.
const SILENT_MS: u64 = 10_000;
const SILENT_BATCHES: u64 = 5;
/// Interval between warnings while a source waits.
const WARN_MS: u64 = 30_000;

impl super::Inputs {
    /// Returns how the batch of a plan is divided, if it is. One that has records for a join with its rows is not.
    pub(crate) fn pieces(&self, plan: &BatchPlan) -> Option<Pieces> {
        let number = |name: &str| self.sources.iter().position(|source| **source.name() == *name);
        self.division.pieces(plan, |source, other| {
            number(other).is_some_and(|other| other != source && self.holds.depend_on(&[source].into(), other))
        })
    }
}

/// The tables that sources wait for.
pub(crate) struct Holds {
    tables: Vec<(TableJoins, Progress)>,
    /// The sources of all tables, also of those that nothing waits for.
    pub(crate) of_rows: BTreeSet<usize>,
    silent_ms: u64,
    pub(crate) surveys: TableSurveys,
}

/// How far a table has come since the sources were started. All times are those of batches.
#[derive(Default)]
struct Progress {
    loaded_sources: BTreeSet<usize>,
    loaded_ms: Option<u64>,
    /// What the tasks have confirmed, and when that last rose.
    confirmed_ms: u64,
    rose_ms: u64,
    /// Set while streams wait: the beginning, or the last warning.
    waits_ms: Option<u64>,
}

/// The plan that is being made.
#[derive(Clone, Copy)]
pub(crate) struct Moment {
    pub(crate) batch_ms: u64,
    /// The newest batch that is due.
    pub(crate) now_ms: u64,
}

impl Holds {
    pub(crate) fn new(tables: Vec<TableJoins>, settings: &Settings) -> Self {
        let silent_ms = SILENT_MS + SILENT_BATCHES * settings.interval_ms();
        let mut holds = Holds {
            tables: Vec::new(),
            of_rows: tables.iter().flat_map(|table| table.of_rows.iter().copied()).collect(),
            silent_ms,
            surveys: TableSurveys::default(),
        };
        for mut table in tables {
            // A source cannot wait for itself, not even through other tables.
            table
                .of_streams
                .retain(|stream| table.waiting != Waiting::Never && !holds.depend_on(&table.of_rows, *stream));
            if !table.of_streams.is_empty() || table.is_joined_by_time {
                holds.tables.push((table, Progress::default()));
            }
        }
        holds
    }

    fn awaited_by(&self, source: usize) -> impl Iterator<Item = &(TableJoins, Progress)> {
        self.tables.iter().filter(move |(table, _)| table.of_streams.contains(&source))
    }

    pub(super) fn depend_on(&self, sources: &BTreeSet<usize>, other: usize) -> bool {
        let mut tables = sources.iter().flat_map(|source| self.awaited_by(*source));
        sources.contains(&other) || tables.any(|(table, _)| self.depend_on(&table.of_rows, other))
    }

    /// Forgets what was loaded, because the sources start.
    pub(crate) fn reset(&mut self) {
        for (table, progress) in &mut self.tables {
            table.load.restart(table.is_joined_by_time);
            *progress = Progress::default();
        }
        let by_time = self.tables.iter().filter(|(table, _)| table.is_joined_by_time);
        self.surveys = TableSurveys::of(by_time.flat_map(|(table, _)| table.of_rows.iter().copied()));
    }

    /// Returns up to which moment each table that is joined by time has all its changes, after the plan of this batch.
    pub(crate) fn complete(&mut self, sources: &mut [AnySource], batch_ms: u64) -> Vec<(String, u64)> {
        let complete = |(table, _): &(TableJoins, _)| {
            let own_ms =
                table.of_rows.iter().map(|number| self.surveys.complete_ms(sources, *number)).min().unwrap_or(0);
            table.load.set_complete(batch_ms, own_ms);
            (table.name.to_string(), table.load.confirmed_ms().unwrap_or(own_ms))
        };
        self.tables.iter().filter(|(table, _)| table.is_joined_by_time).map(complete).collect()
    }

    pub(crate) fn are_loaded(&self) -> bool {
        self.tables.iter().all(|(_, progress)| progress.loaded_ms.is_some())
    }

    pub(crate) fn feeds_table(&self, source: usize) -> bool {
        self.tables.iter().any(|(table, _)| table.of_rows.contains(&source))
    }

    pub(crate) fn is_held(&self, source: usize) -> bool {
        self.awaited_by(source).any(|(_, progress)| progress.waits_ms.is_some())
    }

    /// Asks the sources of tables how far their plans have come.
    pub(crate) fn update(&mut self, sources: &mut [AnySource], moment: Moment) {
        let Moment { batch_ms, now_ms } = moment;
        for (TableJoins { name, of_rows, load, waiting, first_load, .. }, progress) in &mut self.tables {
            for number in &*of_rows - &progress.loaded_sources {
                if sources[number].is_loaded() {
                    progress.loaded_sources.insert(number);
                }
            }
            if progress.loaded_ms.is_none() && progress.loaded_sources == *of_rows {
                progress.loaded_ms = Some(now_ms);
                load.set_loaded(batch_ms);
            }
            let confirmed_ms = load.confirmed_ms();
            if let Some(confirmed_ms) = confirmed_ms.filter(|confirmed_ms| *confirmed_ms > progress.confirmed_ms) {
                (progress.confirmed_ms, progress.rose_ms) = (confirmed_ms, now_ms);
            }
            let is_silent = now_ms > progress.rose_ms + self.silent_ms;
            let was_loaded = *waiting == Waiting::Once && first_load.as_ref().is_some_and(|load| load.is_done());
            let waits_for = match (progress.loaded_ms, confirmed_ms) {
                (None, _) if !was_loaded => "its source",
                (Some(loaded_ms), Some(confirmed_ms)) if !was_loaded && (confirmed_ms < loaded_ms || is_silent) => {
                    "other tasks"
                }
                _ => {
                    first_load.iter().for_each(|load| load.ends_with(batch_ms));
                    progress.waits_ms = None;
                    continue;
                }
            };
            if now_ms >= *progress.waits_ms.get_or_insert(now_ms) + WARN_MS {
                progress.waits_ms = Some(now_ms);
                tracing::warn!(table = %name, waits_for, "joined streams wait until their table is loaded. To join with the rows so far, call without_waiting() on the table");
            }
        }
    }

    /// Divides the memory for received records among this many sources.
    pub(crate) fn budgets(&self, sources: usize, bytes: u64) -> Budgets {
        let waiting: Vec<usize> = (0..sources).filter(|source| self.awaited_by(*source).next().is_some()).collect();
        let budgets = Budgets { all: (0..=waiting.len()).map(|_| Budget::new(0)).collect(), waiting };
        budgets.set_limit(bytes);
        budgets
    }
}

/// Each source that can wait has its own budget, so that its records leave room for the rows. The others share the last one.
pub(crate) struct Budgets {
    pub(crate) all: Vec<Arc<Budget>>,
    waiting: Vec<usize>,
}

impl Budgets {
    pub(crate) fn of(&self, source: usize) -> &Arc<Budget> {
        &self.all[self.waiting.binary_search(&source).unwrap_or(self.waiting.len())]
    }

    pub(crate) fn set_limit(&self, bytes: u64) {
        self.all.iter().for_each(|budget| budget.set_limit(bytes / self.all.len() as u64));
    }
}
