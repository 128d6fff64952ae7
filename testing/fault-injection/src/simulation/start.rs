//! Starts the application, possibly after long downtime.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millpond::{Result, Running, StateBackend, StreamingContext};
use millpond_engine::simulation::{self, Simulator};
use millpond_engine::testing::TestHooks;
use millpond_wal::{LocalBatchLog, LogOptions};

use super::copies::Home;
use super::kafka::APPLICATION;
use super::log::WatchedLog;
use super::scheduler::SimulatedClock;
use super::world::{World, snapshot_ms};
use crate::broken::BrokenLog;

/// Maximum number of missed batches if every batch must be computed, because each takes real time. With batches of an
/// hour, this is more than a week.
const MISSED_BATCHES: u64 = 170;

impl World {
    pub(super) fn start(&mut self) -> Result<(), String> {
        if self.outcome.starts > 0 && self.plan.downtime && self.scheduler.one_in(5) {
            let downtime = self.long_time();
            self.scheduler.note(|| format!("downtime of {downtime:?}"));
            self.scheduler.pause(downtime);
        }
        if let Some(ended_ms) = self.ended_ms.take() {
            self.feed_backlog(ended_ms);
        }
        self.choose_program()?;
        self.outcome.starts += 1;
        let process = self.outcome.starts as u32;
        self.scheduler.begin_process(process);
        self.scheduler.note(|| format!("process {process} starts"));
        if !self.healed && self.scheduler.one_in(4) {
            // It may die during its recovery too.
            self.scheduler.dies_after(process, 1 + self.scheduler.below(40));
        }
        match self.open(&self.home) {
            Ok(running) => {
                self.process = Some((process, running));
                self.zero_ms = self.zero_ms.or_else(|| snapshot_ms(&self.home.pond));
                self.begin_awaiting();
                Ok(())
            }
            Err(error) if self.was_to_be_refused(&error) => {
                self.scheduler.bury(Some(process));
                Ok(())
            }
            Err(error) => Err(format!("cannot open: {error}")),
        }
    }

    /// Returns a random duration of minutes to weeks.
    pub(super) fn long_time(&self) -> Duration {
        let time = Duration::from_secs(60 << self.scheduler.below(15));
        let every_batch = !self.plan.operators.is_empty();
        if every_batch { time.min(Duration::from_millis(MISSED_BATCHES * self.plan.interval_ms)) } else { time }
    }

    /// Returns the batch interval of the first program.
    pub(super) fn first_interval_ms(&self) -> u64 {
        self.plan.interval_ms
    }

    pub(super) fn open(&self, home: &Home) -> Result<Running> {
        let pond = home.pond.clone();
        let log = WatchedLog {
            log: LocalBatchLog::on(Arc::new(home.disk.clone()), Path::new("/log"), log_options()),
            scheduler: Arc::clone(&self.scheduler),
            acknowledged: Arc::clone(&home.acknowledged),
            snapshot_ms: Box::new(move || snapshot_ms(&pond).unwrap_or_default()),
        };
        let log = BrokenLog::new(Arc::new(log));
        let hooks = TestHooks {
            log: Some(Box::new(|_| Arc::new(log))),
            unsaved_limit: self.plan.saves_changes.then_some(Duration::ZERO),
            ..TestHooks::default()
        };
        let interval = Duration::from_millis(self.program.interval_ms);
        let mut builder = StreamingContext::builder(APPLICATION)
            .directory(&home.pond)
            .batch_interval(interval)
            .checkpoint_interval(self.plan.checkpoint_every * interval)
            .retained_checkpoints(self.plan.retained)
            .task_attempts(self.plan.task_attempts)
            .partitions(self.program.partitions)
            .clock(Arc::new(SimulatedClock::new(&self.scheduler)))
            .test_hooks(hooks);
        let simulator: Arc<dyn Simulator> = self.scheduler.clone();
        let backend = if self.plan.rocksdb { StateBackend::RocksDb } else { StateBackend::Memory };
        if let Some(attempts) = self.plan.recovery_attempts {
            builder = builder.recovery_attempts(attempts);
        }
        for name in &self.program.removed {
            builder = builder.removed(*name);
        }
        for (old, new) in &self.program.renamed {
            builder = builder.renamed(*old, *new);
        }
        if self.program.accepted {
            builder = builder.accept_changed_program();
        }
        let context = simulation::simulate(builder, simulator).state_backend(backend);
        let context = context.open(|graph| self.describe(graph))?;
        simulation::begin(context)
    }
}

/// Returns settings for a log with small segments, so that segments are created and released.
pub(super) fn log_options() -> LogOptions {
    LogOptions {
        segment_bytes: 16 << 10,
        preallocate_bytes: 4 << 10,
        max_payload_bytes: 4 << 10,
        ..LogOptions::default()
    }
}
