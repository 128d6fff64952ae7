//! One sentence that says whether an application keeps up, and if not, what the cause is.
//!
//! The rules are tried in order, from what stops all results to what only slows them down. Page, title and terminal show
//! the same verdict.

use serde::{Deserialize, Serialize};

use crate::status::{Phase, ProblemKind, Role, Status};
use crate::summary::Summary;
use crate::words::{count, duration};

/// From this load on, there is little room left.
const LITTLE_ROOM: f64 = 0.7;
/// Number of recoveries within [`FAILING_MS`] that mean that the application keeps failing.
const FAILING: usize = 2;
const FAILING_MS: u64 = 5 * 60 * 1000;
/// How long a source's error counts as current. Sources repeat the same error every 30 s.
const CURRENT_MS: u64 = 45 * 1000;
/// Number of batches due from which on they are a backlog. One or two are on their way.
const BACKLOG_BATCHES: u64 = 5;
/// Input piles up if it grows, and if at least this many records have waited for this long.
const PILE_RECORDS: u64 = 100;
const PILE_MS: u64 = 5000;
/// With results this new, a shorter interval that is exceeded or left out says nothing.
const PROMPT_MS: u64 = 50;

/// The state of an application in words.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    /// How good or bad it is.
    pub level: Level,
    /// A few words for the title of a window: `counts is slow`.
    pub title: String,
    /// One sentence, which names the cause if there is one.
    pub sentence: String,
}

impl Verdict {
    pub(crate) fn with_lead(self, lead_ms: Option<u64>) -> Verdict {
        let Some(lead) = lead_ms.map(duration) else { return self };
        self.with_warning(
            "ahead of the clock",
            &format!("Batch time is {lead} ahead of the clock, and is returning to it."),
        )
    }

    fn with_warning(self, title: &str, warning: &str) -> Verdict {
        match self.level {
            Level::Good => verdict(Level::Warning, title, format!("{warning} {}", self.sentence)),
            _ => Verdict { sentence: format!("{}. {warning}", self.sentence.trim_end_matches('.')), ..self },
        }
    }
}

/// How good or bad the state of an application is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Nothing to do.
    #[default]
    Good,
    /// Worth a look soon.
    Warning,
    /// Results are late or missing.
    Bad,
}

fn verdict(level: Level, title: impl Into<String>, sentence: impl Into<String>) -> Verdict {
    Verdict { level, title: title.into(), sentence: sentence.into() }
}

/// Returns the verdict of the first rule that applies.
pub(crate) fn judge(status: &Status, summary: &Summary) -> Verdict {
    stopped(status)
        .or_else(|| waits(status))
        .or_else(|| keeps_failing(status))
        .or_else(|| starts(status))
        .or_else(|| source_fails(status))
        .or_else(|| piles_up(status, summary))
        .or_else(|| backlog(status, summary))
        .or_else(|| old_input(status, summary))
        .unwrap_or_else(|| load(status, summary))
}

fn stopped(status: &Status) -> Option<Verdict> {
    match (status.phase, &status.failure) {
        (Phase::Stopped, Some(failure)) => {
            Some(verdict(Level::Bad, "stopped by an error", format!("Stopped by an error: {failure}")))
        }
        (Phase::Stopped, None) => Some(verdict(Level::Warning, "stopped", "Stopped.")),
        (Phase::Stopping, _) => Some(verdict(Level::Warning, "stopping", "Stopping: finishing what was received.")),
        _ => None,
    }
}

fn keeps_failing(status: &Status) -> Option<Verdict> {
    let since_ms = status.now_ms.saturating_sub(FAILING_MS);
    // The first entry of a process is its start, which is not a failure.
    let mut recoveries = status.starts.iter().filter(|start| start.at_ms >= since_ms && start.recovered);
    let (newest, others) = (recoveries.next()?, recoveries.count());
    let times = others + 1;
    (times >= FAILING).then(|| {
        let sentence = format!("Keeps failing: {times} recoveries in 5 minutes, the last because {}", newest.why);
        verdict(Level::Bad, "keeps failing", sentence)
    })
}

fn waits(status: &Status) -> Option<Verdict> {
    let wait = status.waits.iter().min_by_key(|wait| wait.since_ms)?;
    let waited_ms = status.now_ms.saturating_sub(wait.since_ms);
    // Short waits are part of the normal course.
    (waited_ms >= status.batch_interval_ms).then(|| {
        let who = if wait.stage.is_empty() { "Waiting".into() } else { format!("`{}` is waiting", wait.stage) };
        let sentence = format!("{who} for {}, for {} now.", wait.what, duration(waited_ms));
        // Details such as the system's error follow after a colon.
        let title = format!("waiting for {}", wait.what.split(':').next().unwrap_or_default());
        verdict(Level::Bad, title, sentence)
    })
}

fn starts(status: &Status) -> Option<Verdict> {
    let sentence = match status.missed_batches {
        0..=1 => "Starting.".to_owned(),
        missed => format!("Starting: {} batches are due since the last commit.", count(missed)),
    };
    (status.phase == Phase::Starting).then(|| verdict(Level::Warning, "starting", sentence))
}

fn source_fails(status: &Status) -> Option<Verdict> {
    let is_source = |name: &str| status.stages.iter().any(|stage| stage.name == name && stage.role == Role::Source);
    let since_ms = status.now_ms.saturating_sub(CURRENT_MS);
    let is_current = |last_ms| last_ms >= since_ms;
    let errors = status.problems.iter().filter(|problem| problem.kind == ProblemKind::Error);
    let problem = errors.into_iter().find(|problem| is_current(problem.last_ms) && is_source(&problem.stage))?;
    let sentence = format!("Source `{}` reports an error: {}", problem.stage, problem.text);
    Some(verdict(Level::Bad, format!("{} reports an error", problem.stage), sentence))
}

/// A backlog that grows although batches end in time, because a limit keeps them small.
fn piles_up(status: &Status, summary: &Summary) -> Option<Verdict> {
    let (newest, oldest) = (status.batches.last()?, status.batches.len().checked_sub(1 + BACKLOG_BATCHES as usize)?);
    let first =
        status.batches[..=oldest].iter().rposition(|batch| batch.end_ms + PILE_MS <= newest.end_ms).unwrap_or(0);
    let (then, now) = (status.batches[first].records_behind?, newest.records_behind?);
    let taken: u64 = status.batches[first..].iter().map(|batch| batch.records).sum();
    (summary.load < 1.0 && now > then && then >= taken + PILE_RECORDS).then(|| {
        let cause = match summary.slowest.as_ref().filter(|_| summary.load >= LITTLE_ROOM) {
            Some(slowest) => format!("Slowest: `{}`.", slowest.name),
            None => "A rate limit, open calls, a table or another source holds them back.".into(),
        };
        let sentence = format!("Falling behind: {} records are waiting, and their number grows. {cause}", count(now));
        verdict(Level::Bad, "falling behind", sentence)
    })
}

/// A backlog that shrinks. If it grows, the slowest stage is the cause.
fn backlog(status: &Status, summary: &Summary) -> Option<Verdict> {
    let newest = status.batches.last()?;
    let before = &status.batches[status.batches.len().saturating_sub(3)];
    let waiting = match (newest.records_behind, before.records_behind) {
        (Some(now), Some(then)) if now < then && now > 2 * newest.records => format!("{} records", count(now)),
        _ => {
            let computed_ms = newest.time_ms.saturating_sub(before.time_ms);
            let took_ms = newest.end_ms.saturating_sub(before.end_ms);
            // While the application falls behind, both are the same but for noise.
            let shrinks = status.missed_batches > BACKLOG_BATCHES && computed_ms * 5 > took_ms * 6;
            shrinks.then(|| format!("{} batches", count(status.missed_batches)))?
        }
    };
    let sentence =
        format!("Working off a backlog: {waiting} are waiting, results are {} old.", duration(summary.result_age_ms));
    Some(verdict(Level::Warning, "working off a backlog", sentence))
}

/// Input that waits although batches end in time, in a source that knows its age but not its size.
fn old_input(status: &Status, summary: &Summary) -> Option<Verdict> {
    let uncounted = status.partitions.iter().filter(|partition| partition.records_behind == Some(0));
    let (age_ms, source) = uncounted.filter_map(|partition| Some((partition.behind_ms?, &partition.source))).max()?;
    (summary.load < 1.0 && age_ms >= PILE_MS + BACKLOG_BATCHES * status.batch_interval_ms).then(|| {
        let sentence = format!("Behind its input: the oldest that waits in `{source}` is {} old.", duration(age_ms));
        verdict(Level::Warning, "behind its input", sentence)
    })
}

fn load(status: &Status, summary: &Summary) -> Verdict {
    let percent = (summary.load * 100.0).round();
    let slowest = summary.slowest.as_ref().map(|slowest| (&slowest.name, (slowest.share * 100.0).round()));
    let named = slowest.map_or(String::new(), |(name, share)| format!(" Slowest: `{name}` ({share} %)."));
    let takes = format!("a batch takes {percent} % of its interval.");
    let is_prompt = status.batch_interval_ms < PROMPT_MS && status.now_ms < status.cursors.committed_ms + PROMPT_MS;
    if status.batches.is_empty() {
        verdict(Level::Good, "running", "Running. No batch has been completed yet.")
    } else if is_prompt && (status.is_idle() || summary.load >= LITTLE_ROOM) {
        verdict(Level::Good, "keeping up", format!("Keeping up: results are less than {PROMPT_MS} ms old."))
    } else if status.is_idle() {
        verdict(Level::Good, "keeping up", "Keeping up: there is no input, so no batch is due.")
    } else if summary.load < LITTLE_ROOM {
        verdict(Level::Good, "keeping up", format!("Keeping up: {takes}"))
    } else if summary.load < 1.0 {
        verdict(Level::Warning, "little room", format!("Keeping up, with little room: {takes}{named}"))
    } else {
        let title = slowest.map_or("falling behind".to_owned(), |(name, _)| format!("{name} is slow"));
        verdict(Level::Bad, title, format!("Falling behind: {takes}{named}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{Batch, Busy, Partition, Problem, Stage, Start, Wait};

    /// An application with batches of 1 s that runs for a minute, and needs `busy_ms` for `counts` and `out`.
    fn running(busy_ms: [u64; 2]) -> Status {
        let batch = |n: u64| Batch {
            time_ms: n * 1000,
            end_ms: n * 1000 + 100,
            records: 100,
            computed_ms: busy_ms[0],
            committed_in_ms: busy_ms[1],
            busy: [("lines", 5), ("counts", busy_ms[0]), ("out", busy_ms[1])]
                .map(|(name, ms)| Busy { name: name.into(), busy_ms: ms as f64, records: 100 })
                .into(),
            ..Batch::default()
        };
        let stage = |(name, role): (&str, Role)| Stage { name: name.into(), role, ..Stage::default() };
        Status {
            phase: Phase::Running,
            now_ms: 60_200,
            batch_interval_ms: 1000,
            missed_batches: 1,
            stages: [("lines", Role::Source), ("counts", Role::Operator), ("out", Role::Sink)].map(stage).into(),
            batches: (1..=60).map(batch).collect(),
            ..Status::default()
        }
    }

    fn sentence(status: &Status) -> String {
        Summary::of(status).verdict.sentence
    }

    #[test]
    fn a_pipeline_that_keeps_up_is_good() {
        let verdict = Summary::of(&running([300, 20])).verdict;
        assert_eq!(
            (verdict.level, &*verdict.sentence),
            (Level::Good, "Keeping up: a batch takes 30 % of its interval.")
        );
    }

    #[test]
    fn the_slow_operator_or_sink_has_a_name() {
        assert!(sentence(&running([1500, 20])).ends_with("Slowest: `counts` (98 %)."));
        let verdict = Summary::of(&running([20, 1500])).verdict;
        assert_eq!((verdict.level, &*verdict.title), (Level::Bad, "out is slow"));
    }

    #[test]
    fn a_wait_longer_than_a_batch_comes_first() {
        let wait = |since_ms| Wait { stage: "out".into(), what: "broker a:9092".into(), since_ms };
        let slow = Status { waits: vec![wait(50_200)], ..running([1500, 20]) };
        assert_eq!(sentence(&slow), "`out` is waiting for broker a:9092, for 10 s now.");
        let short = Status { waits: vec![wait(60_100)], ..running([300, 20]) };
        assert!(sentence(&short).starts_with("Keeping up"));
    }

    #[test]
    fn two_recoveries_in_five_minutes_are_one_too_many() {
        let start = |at_ms, recovered| Start { at_ms, recovered, why: "`counts` panicked".into(), ..Start::default() };
        let once = Status { starts: vec![start(50_000, true), start(100, false)], ..running([300, 20]) };
        assert!(sentence(&once).starts_with("Keeping up"));
        let twice = Status { starts: vec![start(55_000, true), start(50_000, true)], ..running([300, 20]) };
        assert_eq!(sentence(&twice), "Keeps failing: 2 recoveries in 5 minutes, the last because `counts` panicked");
    }

    #[test]
    fn an_error_of_a_source_matters_while_it_is_current() {
        let problem =
            |last_ms| Problem { stage: "lines".into(), text: "no topic".into(), last_ms, ..Problem::default() };
        let current = Status { problems: vec![problem(59_000)], ..running([300, 20]) };
        assert_eq!(sentence(&current), "Source `lines` reports an error: no topic");
        let old = Status { problems: vec![problem(1_000)], ..running([300, 20]) };
        assert!(sentence(&old).starts_with("Keeping up"));
    }

    #[test]
    fn a_backlog_is_one_only_while_it_shrinks() {
        let mut status = running([990, 20]);
        for (n, batch) in status.batches.iter_mut().enumerate() {
            batch.records_behind = Some(100_000 - n as u64);
        }
        assert!(sentence(&status).starts_with("Working off a backlog: 99,941 records are waiting"));
        status.batches.iter_mut().for_each(|batch| batch.records_behind = batch.records_behind.map(|n| 200_000 - n));
        assert_eq!(
            sentence(&status),
            "Falling behind: 100,059 records are waiting, and their number grows. Slowest: `counts`."
        );
        // The next batches take that many.
        status.batches.iter_mut().for_each(|batch| batch.records_behind = batch.records_behind.map(|n| n - 99_900));
        assert!(sentence(&status).starts_with("Keeping up, with little room"));
    }

    #[test]
    fn files_that_wait_are_judged_by_their_age() {
        let with_age = |age_ms| {
            let (records_behind, behind_ms) = (Some(0), Some(age_ms));
            let files = Partition { source: "lines".into(), records_behind, behind_ms, ..Partition::default() };
            sentence(&Status { partitions: vec![files], ..running([300, 20]) })
        };
        assert!(with_age(2000).starts_with("Keeping up"));
        assert!(with_age(17_000).starts_with("Behind its input: the oldest that waits in `lines` is 17"));
    }

    #[test]
    fn with_a_tiny_interval_the_age_of_the_results_decides() {
        for active_ms in [0, 60_200] {
            let mut status = Status { batch_interval_ms: 1, missed_batches: 0, active_ms, ..running([3, 2]) };
            status.cursors.committed_ms = 60_190;
            assert_eq!(sentence(&status), "Keeping up: results are less than 50 ms old.");
        }
    }

    #[test]
    fn what_stopped_the_application_is_said() {
        let stopped = Status { phase: Phase::Stopped, failure: Some("no disk".into()), ..running([300, 20]) };
        assert_eq!(sentence(&stopped), "Stopped by an error: no disk");
    }
}
