//! One sentence that says whether an application keeps up, and if not, what the cause is.
//!
//! The rules are tried in order, from what stops all results to what only slows them down. Page, probes and terminal show
//! the same verdict, which is a function of the status alone.

mod cluster;

use serde::{Deserialize, Serialize};

pub use self::cluster::ClusterHealth;
use crate::status::{EventTime, Phase, Problem, ProblemKind, Role, Status};
use crate::summary::{Slowest, Summary};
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
/// Results are overdue after two intervals, and no sooner than this.
const OVERDUE_MS: u64 = 2000;
/// Event time stands if records have come for this long, and five intervals, without advancing it.
const STANDING_MS: u64 = 10_000;
/// How long an application may do nothing, without saying what it waits for, until it counts as hung.
const HUNG_MS: u64 = 60_000;
/// Maximum length of what a sentence quotes from an error.
const QUOTED_CHARS: usize = 300;

const SPEED_UP: &str = "Make the marked step faster, or give the process more threads or tasks.";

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
    /// The name of the stage that is the cause.
    pub stage: Option<String>,
    /// Since when it has been so.
    pub since_ms: Option<u64>,
    /// The way out.
    pub advice: String,
    /// The whole error, if the sentence has only its beginning.
    pub detail: String,
}

impl Verdict {
    /// Creates a verdict without a cause.
    pub fn new(level: Level, title: impl Into<String>, sentence: impl Into<String>) -> Verdict {
        Verdict { level, title: title.into(), sentence: sentence.into(), ..Verdict::default() }
    }

    /// Creates the verdict of an application that an error has stopped.
    pub fn of_failure(error: &str) -> Verdict {
        Verdict::quoting("stopped by an error", "Stopped by an error: ", error, "")
    }

    /// Creates a bad verdict whose sentence has the beginning of an error between two texts.
    fn quoting(title: impl Into<String>, before: &str, error: &str, after: &str) -> Verdict {
        let brief: String = error.lines().next().unwrap_or_default().chars().take(QUOTED_CHARS).collect();
        let (more, detail) = if brief.len() < error.len() { (" …", error.into()) } else { ("", String::new()) };
        Verdict { detail, ..Verdict::new(Level::Bad, title, format!("{before}{brief}{more}{after}")) }
    }

    fn at(self, stage: Option<&str>) -> Verdict {
        Verdict { stage: stage.map(String::from), ..self }
    }

    fn since(self, since_ms: u64, advice: &str) -> Verdict {
        Verdict { since_ms: Some(since_ms), advice: advice.into(), ..self }
    }

    fn with_lead(self, lead_ms: Option<u64>) -> Verdict {
        let Some(lead) = lead_ms.map(duration) else { return self };
        let warning = format!("Batch time is {lead} ahead of the clock, and is returning to it.");
        match self.level {
            Level::Good => Verdict::new(Level::Warning, "ahead of the clock", format!("{warning} {}", self.sentence)),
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

/// Returns the verdict of the first rule that applies.
pub(crate) fn judge(status: &Status, summary: &Summary) -> Verdict {
    stopped(status)
        .or_else(|| hangs(status))
        .or_else(|| waits(status))
        .or_else(|| keeps_failing(status))
        .or_else(|| starts(status))
        .or_else(|| source_fails(status))
        .or_else(|| drops_late(status))
        .or_else(|| piles_up(status, summary))
        .or_else(|| backlog(status, summary))
        .or_else(|| too_slow(status, summary))
        .or_else(|| overdue(status))
        .or_else(|| old_input(status))
        .or_else(|| time_stands(status))
        .unwrap_or_else(|| keeps_up(status, summary))
        .with_lead(status.lead_ms)
}

fn stopped(status: &Status) -> Option<Verdict> {
    match (status.phase, &status.failure) {
        (_, Some(failure)) => {
            Some(Verdict::of_failure(failure).at(status.stage_in(failure)).since(status.active_ms, ""))
        }
        (Phase::Stopped, None) => Some(Verdict::new(Level::Warning, "stopped", "Stopped.")),
        (Phase::Stopping, _) => {
            Some(Verdict::new(Level::Warning, "stopping", "Stopping: finishing what was received."))
        }
        _ => None,
    }
}

/// Only a restart helps then. That is not so for a missing broker or a full disk.
pub(crate) fn hangs(status: &Status) -> Option<Verdict> {
    let silence_ms = status.now_ms.saturating_sub(status.active_ms);
    let is_silent = silence_ms > HUNG_MS && status.waits.is_empty() && status.phase != Phase::Starting;
    let silent =
        is_silent.then(|| format!("nothing has happened for {}, and no reason is known", duration(silence_ms)));
    let what = status.hang.clone().or(silent)?;
    let since_ms = status.waits.iter().map(|wait| wait.since_ms).min().unwrap_or(status.active_ms);
    let verdict = Verdict::quoting("hangs", "Hangs: ", &what, ".").at(status.stage_in(&what));
    Some(verdict.since(since_ms, "Restart the process. If it hangs again, give the calls in that step a time limit."))
}

fn waits(status: &Status) -> Option<Verdict> {
    let wait = status.waits.iter().min_by_key(|wait| wait.since_ms)?;
    let waited_ms = status.now_ms.saturating_sub(wait.since_ms);
    // Short waits are part of the normal course.
    (waited_ms >= status.batch_interval_ms).then(|| {
        let who =
            if wait.stage.is_empty() { "Waiting for ".into() } else { format!("`{}` is waiting for ", wait.stage) };
        // Details such as the system's error follow after a colon.
        let title = format!("waiting for {}", wait.what.split(": ").next().unwrap_or_default());
        let advice = if wait.what.starts_with("operator `") {
            "Look for a call without a time limit, or a loop, in the marked step."
        } else if wait.what.starts_with("the search for") {
            "Let it run, because a restart begins the search again. If records often fail, split them off in the program."
        } else {
            "Check its address, and whether it runs. The pipeline then continues by itself."
        };
        let stage = status.stage_in(&wait.what).or(Some(&*wait.stage).filter(|stage| !stage.is_empty()));
        Verdict::quoting(title, &who, wait.what.trim_end_matches('.'), ".").at(stage).since(wait.since_ms, advice)
    })
}

fn keeps_failing(status: &Status) -> Option<Verdict> {
    let since_ms = status.now_ms.saturating_sub(FAILING_MS);
    // The first entry of a process is its start, which is not a failure.
    let recoveries = Vec::from_iter(status.starts.iter().filter(|start| start.at_ms >= since_ms && start.recovered));
    let (newest, oldest) = recoveries.first().zip(recoveries.last()).filter(|_| recoveries.len() >= FAILING)?;
    let before = format!("Keeps failing: {} recoveries in 5 minutes, the last because ", recoveries.len());
    let verdict = Verdict::quoting("keeps failing", &before, &newest.why, "").at(status.stage_in(&newest.why));
    Some(verdict.since(oldest.at_ms, "Nothing is lost. The log has each error in full."))
}

fn starts(status: &Status) -> Option<Verdict> {
    let sentence = match status.missed_batches {
        0..=1 => "Starting.".to_owned(),
        missed => format!("Starting: {} batches are due since the last commit.", count(missed)),
    };
    (status.phase == Phase::Starting)
        .then(|| Verdict::new(Level::Warning, "starting", sentence).since(status.started_ms, ""))
}

fn source_fails(status: &Status) -> Option<Verdict> {
    let is_source = |name: &str| status.stages.iter().any(|stage| stage.name == name && stage.role == Role::Source);
    let since_ms = status.now_ms.saturating_sub(CURRENT_MS);
    let mut errors = status.problems.iter().filter(|problem| problem.kind == ProblemKind::Error);
    let Problem { stage, text, first_ms, .. } =
        errors.find(|problem| problem.last_ms >= since_ms && is_source(&problem.stage))?;
    let verdict = Verdict::quoting(
        format!("{stage} reports an error"),
        &format!("Source `{stage}` reports an error: "),
        text,
        "",
    );
    Some(verdict.at(Some(stage)).since(*first_ms, "Remove the cause. The source keeps trying."))
}

fn drops_late(status: &Status) -> Option<Verdict> {
    let time = status.event_times.iter().find(|time| 2 * time.recently_dropped > time.recent_records)?;
    let (operator, [dropped, all]) = (&time.operator, [time.recently_dropped, time.recent_records].map(count));
    let sentence = format!("`{operator}` has dropped {dropped} of its last {all} records as late.");
    Some(Verdict {
        since_ms: time.standing_ms.map(|[first_ms, _]| first_ms),
        advice: "Check the times of the records, let the watermark wait longer, or keep them with `split_late`.".into(),
        ..Verdict::new(Level::Bad, "drops late records", sentence).at(Some(operator))
    })
}

/// A backlog that grows although batches end in time, because a limit keeps them small.
fn piles_up(status: &Status, summary: &Summary) -> Option<Verdict> {
    let (newest, oldest) = (status.batches.last()?, status.batches.len().checked_sub(1 + BACKLOG_BATCHES as usize)?);
    let first =
        status.batches[..=oldest].iter().rposition(|batch| batch.end_ms + PILE_MS <= newest.end_ms).unwrap_or(0);
    let (then, now) = (status.batches[first].records_behind?, newest.records_behind?);
    let taken: u64 = status.batches[first..].iter().map(|batch| batch.records).sum();
    (summary.load < 1.0 && now > then && then >= taken + PILE_RECORDS).then(|| {
        let (cause, stage, advice) = match summary.slowest.as_ref().filter(|_| summary.load >= LITTLE_ROOM) {
            Some(slowest) => (format!("Slowest: `{}`.", slowest.name), slowest_stage(status, summary), SPEED_UP),
            None => (
                "A rate limit, open calls, a table or another source holds them back.".into(),
                furthest_behind(status).map(|(_, source)| source),
                "Raise the limits of the marked source, or of the calls after it.",
            ),
        };
        let sentence = format!("Falling behind: {} records are waiting, and their number grows. {cause}", count(now));
        Verdict::new(Level::Bad, "falling behind", sentence).at(stage).since(current_until_ms(status), advice)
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
    let age = duration(summary.result_age_ms.unwrap_or_default());
    let sentence = format!("Working off a backlog: {waiting} are waiting, results are {age} old.");
    Some(
        Verdict::new(Level::Warning, "working off a backlog", sentence)
            .since(current_until_ms(status), "It shrinks by itself."),
    )
}

fn too_slow(status: &Status, summary: &Summary) -> Option<Verdict> {
    (summary.load >= 1.0 && !is_prompt(status)).then(|| {
        let title =
            summary.slowest.as_ref().map_or("falling behind".into(), |slowest| format!("{} is slow", slowest.name));
        let verdict = Verdict::new(Level::Bad, title, format!("Falling behind: {}", load_with_slowest(summary)));
        verdict.at(slowest_stage(status, summary)).since(current_until_ms(status), SPEED_UP)
    })
}

fn overdue(status: &Status) -> Option<Verdict> {
    (status.overdue_ms() >= OVERDUE_MS.max(2 * status.batch_interval_ms)).then(|| {
        let running = status.running.as_ref().and_then(|name| status.stage_of(name)).map(|at| &*status.stages[at].name);
        let title = running.map_or("results are overdue".into(), |stage| format!("{stage} is slow"));
        let cause = running.map_or(String::new(), |stage| format!(" `{stage}` is running."));
        // At first, it may be one slow batch.
        let lasts = status.overdue_ms() >= PILE_MS.max(BACKLOG_BATCHES * status.batch_interval_ms);
        let level = if lasts { Level::Bad } else { Level::Warning };
        let verdict = Verdict::new(level, title, format!("Results are overdue.{cause}"));
        verdict.at(running).since(current_until_ms(status), if running.is_some() { SPEED_UP } else { "" })
    })
}

/// Input that waits although batches end in time.
fn old_input(status: &Status) -> Option<Verdict> {
    let (age_ms, source) = furthest_behind(status)?;
    (age_ms >= PILE_MS + BACKLOG_BATCHES * status.batch_interval_ms).then(|| {
        let sentence = format!("Behind its input: the oldest that waits in `{source}` is {} old.", duration(age_ms));
        let advice = "If that grows, raise the limits of the marked source.";
        Verdict::new(Level::Warning, "behind its input", sentence)
            .at(Some(source))
            .since(current_until_ms(status), advice)
    })
}

fn time_stands(status: &Status) -> Option<Verdict> {
    let limit_ms = STANDING_MS.max(BACKLOG_BATCHES * status.batch_interval_ms);
    status.event_times.iter().filter(|time| !time.held_back_by.is_empty()).find_map(|time| {
        let [first_ms, _] = time.standing_ms.filter(|[first_ms, last_ms]| *last_ms >= first_ms + limit_ms)?;
        let EventTime { operator, held_back_by, .. } = time;
        let sentence =
            format!("Event time stands in `{operator}`, although records arrive. It waits for `{held_back_by}`.");
        let stage = status.stages.iter().map(|stage| &*stage.name).filter(|name| held_back_by.starts_with(name));
        let verdict = Verdict::new(Level::Warning, format!("waiting for {held_back_by}"), sentence);
        let advice =
            "Check whether that input still gets newer records. If it is often silent, shorten its `idle_after`.";
        Some(verdict.at(stage.max_by_key(|name| name.len()).or(Some(operator))).since(first_ms, advice))
    })
}

fn keeps_up(status: &Status, summary: &Summary) -> Verdict {
    let good = |sentence: String| Verdict::new(Level::Good, "keeping up", sentence);
    if status.batches.is_empty() {
        Verdict::new(Level::Good, "running", "Running. No batch has been completed yet.")
    } else if is_prompt(status) && (status.is_idle() || summary.load >= LITTLE_ROOM) {
        good(format!("Keeping up: results are less than {PROMPT_MS} ms old."))
    } else if status.is_idle() && summary.records == 0 {
        good("Keeping up: there is no input, so no batch is due.".into())
    } else if status.is_idle() {
        good(format!("Keeping up: all input is processed. Records since the start: {}.", count(summary.records)))
    } else if summary.load < LITTLE_ROOM {
        good(format!("Keeping up: a batch takes {:.0} % of its interval.", summary.load * 100.0))
    } else {
        let sentence = format!("Keeping up, with little room: {}", load_with_slowest(summary));
        let verdict = Verdict::new(Level::Warning, "little room", sentence);
        Verdict { advice: SPEED_UP.into(), ..verdict.at(slowest_stage(status, summary)) }
    }
}

fn is_prompt(status: &Status) -> bool {
    status.batch_interval_ms < PROMPT_MS && status.now_ms < status.cursors.committed_ms + PROMPT_MS
}

fn load_with_slowest(summary: &Summary) -> String {
    let named = |slowest: &Slowest| format!(" Slowest: `{}` ({:.0} %).", slowest.name, slowest.share * 100.0);
    format!(
        "a batch takes {:.0} % of its interval.{}",
        summary.load * 100.0,
        summary.slowest.as_ref().map(named).unwrap_or_default()
    )
}

fn slowest_stage<'s>(status: &'s Status, summary: &Summary) -> Option<&'s str> {
    Some(&status.stages[summary.slowest.as_ref()?.stage?].name)
}

/// Returns the age of the oldest input that waits, and its source. A few offsets may be no records, and some sources count none.
fn furthest_behind(status: &Status) -> Option<(u64, &str)> {
    let waiting =
        status.partitions.iter().filter(|partition| !matches!(partition.records_behind, Some(1..PILE_RECORDS)));
    waiting.filter_map(|partition| Some((partition.behind_ms?, &*partition.source))).max()
}

/// Returns the time up to which all input is processed.
fn current_until_ms(status: &Status) -> u64 {
    status.now_ms.saturating_sub(status.overdue_ms().max(furthest_behind(status).map_or(0, |(age_ms, _)| age_ms)))
}

#[cfg(test)]
mod tests;
