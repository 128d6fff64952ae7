//! What the child processes have in common: their settings, the running sums, and how they end.

use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};

use millpond::Builder;
use millpond::prelude::*;
use millpond_connector::clock::{Clock, SystemClock};
use millpond_engine::testing::TestHooks;
use millpond_upgrade::{Child, Ending, kill_self};
use serde::{Deserialize, Serialize};

use crate::pipeline::{KEYS, LAST_WRITTEN};

/// The file that tells a child to stop gracefully.
pub(crate) const STOP: &str = "stop";

/// An interval that does not pass in a test.
pub(crate) const NEVER: Duration = Duration::from_secs(3600);

/// The writer's clock is a year behind, so a new fixture is continued after a long downtime, just as an old one is.
pub(crate) const WRITER_SHIFT_MS: i64 = -365 * 86_400_000;

/// The system's clock, moved by some milliseconds.
pub(crate) struct ShiftedClock {
    system: SystemClock,
    shift_ms: i64,
    wall_shift_ms: i64,
}

impl ShiftedClock {
    pub(crate) fn by_ms(shift_ms: i64) -> Arc<dyn Clock> {
        Arc::new(ShiftedClock { system: SystemClock::new(), shift_ms, wall_shift_ms: shift_ms })
    }

    /// Moves only the batch times, because a cluster compares its wall clock with that of the brokers.
    pub(crate) fn batches_by_ms(shift_ms: i64) -> Arc<dyn Clock> {
        Arc::new(ShiftedClock { system: SystemClock::new(), shift_ms, wall_shift_ms: 0 })
    }
}

impl Clock for ShiftedClock {
    fn now_ms(&self) -> u64 {
        self.system.now_ms().saturating_add_signed(self.shift_ms)
    }

    fn wall_ms(&self) -> u64 {
        self.system.wall_ms().saturating_add_signed(self.wall_shift_ms)
    }

    fn until(&self, time_ms: u64) -> Option<Duration> {
        self.system.until(time_ms.saturating_add_signed(-self.shift_ms))
    }
}

/// A line of output, for sinks that need columns.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) line: String,
}

/// One start of a [`Pipeline`](crate::pipeline::Pipeline), as the child sees it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Program {
    /// The name of the application and of its directory.
    pub(crate) name: String,
    pub(crate) servers: Vec<String>,
    pub(crate) phase: Phase,
    #[serde(skip)]
    pub(crate) is_killed: bool,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// Stops gracefully, so that the fixture has a checkpoint with state and positions.
    First,
    /// Ends as the name of the fixture says.
    Second,
    /// Continues the fixture.
    Resumed,
}

impl Program {
    pub(crate) fn argument(name: &str, servers: &[String], phase: Phase) -> String {
        serde_json::to_string(&Program { name: name.into(), servers: servers.into(), phase, is_killed: false }).unwrap()
    }

    pub(crate) fn of(child: &Child) -> Program {
        Program { is_killed: child.ending == Ending::Killed, ..serde_json::from_str(&child.arguments[0]).unwrap() }
    }

    pub(crate) fn shift_ms(&self) -> i64 {
        if self.phase == Phase::Resumed { 0 } else { WRITER_SHIFT_MS }
    }

    /// Returns a builder whose only checkpoints are those of graceful stops.
    pub(crate) fn builder(&self) -> Builder {
        crate::api::builder(&self.name)
            .directory(&self.name)
            .clock(ShiftedClock::by_ms(self.shift_ms()))
            .batch_interval(milliseconds(250))
            .checkpoint_interval(NEVER)
            .test_hooks(TestHooks { unsaved_limit: Some(NEVER), ..TestHooks::default() })
            .graceful_stop_timeout(millpond_upgrade::LIMIT)
            .log_segment_bytes(1 << 20)
            .threads(1)
            .partitions(2)
    }

    /// Parses numbers and gives them their keys. A child that is to be killed dies before it commits the last one.
    pub(crate) fn keyed<'g>(&self, lines: DStream<'g, String>) -> DStream<'g, (u64, u64)> {
        let is_killed = self.is_killed;
        lines.map(move |line| {
            let number: u64 = line.parse().unwrap();
            if is_killed && number == LAST_WRITTEN {
                fail::cfg_callback("before-commit", || kill_self()).unwrap();
            }
            (number % KEYS, number)
        })
    }

    pub(crate) fn run(&self, describe: impl FnOnce(&Graph<'_>)) {
        let context = self.builder().open(|graph| {
            describe(graph);
            Ok(())
        });
        let running = context.and_then(StreamingContext::start).unwrap();
        wait_for_stop(|| assert!(!running.await_termination_for(Duration::ZERO).unwrap()));
        running.stop_gracefully().unwrap();
    }
}

/// Returns a line for each number, with the sum of its key so far.
pub(crate) fn sums(numbers: DStream<'_, (u64, u64)>) -> DStream<'_, String> {
    numbers.map_with_state("sums", |_, _, number: Option<u64>, state: &mut State<u64>| {
        let sum = state.get().unwrap_or(&0) + number?;
        state.update(sum);
        Some(format!("{:02} {sum}", number?))
    })
}

pub(crate) fn wait_for_stop(check_health: impl Fn()) {
    while fs::remove_file(STOP).is_err() {
        check_health();
        thread::sleep(milliseconds(20));
    }
}
