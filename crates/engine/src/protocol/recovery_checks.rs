//! The rules of recovery: checks that the log, the checkpoint and the sinks belong together.
//!
//! These are pure functions. Each error names both sides and a way out (H2, H3, H12). See "Recovery, step by step" in
//! docs/design.md.

use crate::graph::fingerprint::{Fingerprint, of_view};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::BatchPlan;
use millpond_connector::remedy::ON_THE_BUILDER;
use millpond_connector::sink::Cursor;
use millpond_connector::time::BatchTime;

use super::manifest::{MAX_RUNS, Manifest};

/// The contents of the directory.
pub(crate) struct Stored<'a> {
    pub(crate) directory: &'a str,
    pub(crate) manifest: &'a Manifest,
    /// Plans after S, oldest first.
    pub(crate) plans: &'a [BatchPlan],
    /// All runs known to the checkpoint and the log.
    pub(crate) runs: &'a [[u8; 16]],
}

impl Stored<'_> {
    /// S.
    fn snapshot(&self) -> BatchTime {
        self.manifest.batch
    }

    /// P.
    pub(crate) fn planned(&self) -> BatchTime {
        self.plans.last().map_or(self.snapshot(), |plan| plan.last)
    }

    /// Returns the hash over all plans up to `batch`, if a plan ends there.
    fn plans_at(&self, batch: BatchTime) -> Option<u64> {
        if batch == self.snapshot() {
            return Some(self.manifest.plans);
        }
        self.plans.iter().find(|plan| plan.last == batch).map(|plan| plan.chain)
    }

    /// Returns the oldest batch that the cursor of a sink may name.
    fn written(&self, sink: &str) -> BatchTime {
        let kept = self.manifest.sink(sink).filter(|kept| kept.introduced && !kept.absent);
        kept.map_or(self.snapshot(), |kept| kept.written)
    }

    /// Returns whether a cursor can come from a start of this directory. The oldest starts are forgotten.
    fn knows_run(&self, cursor: &Cursor) -> bool {
        self.runs.contains(&cursor.run) || self.runs.len() >= MAX_RUNS && cursor.batch < self.snapshot()
    }

    /// Checks that a sink's cursor belongs to this directory and not to a newer copy of it (H2). Used before fencing
    /// and again after it.
    pub(crate) fn check_cursor(&self, sink: &str, cursor: &Cursor) -> Result<()> {
        let Stored { directory, manifest, .. } = self;
        let refuse = |message: String| Err(Error::new(ErrorKind::Restore, message));
        if cursor.deployment != manifest.deployment {
            return refuse(format!(
                "sink `{sink}` has committed batch {} for another directory than {directory}: application `{}` ran before in a \
                 directory that is not this one. Restore that directory, or start with a new application id and a new directory. \
                 If you are restoring a savepoint, call take_over_sink(\"{sink}\")",
                cursor.batch, manifest.application
            ));
        }
        if cursor.batch > self.planned() {
            return refuse(format!(
                "sink `{sink}` has committed batch {}, but the log in {directory} ends at {}. The directory is older than the \
                 sink's output (restored from a backup, or copied?). Restore the newer directory, or start with a new application id and a new directory",
                cursor.batch,
                self.planned()
            ));
        }
        if !self.knows_run(cursor) {
            return refuse(format!(
                "sink `{sink}` has committed batch {} from a start of the application that {directory} knows nothing of: another \
                 process runs from a copy of this directory, or this is the older copy. Stop the other one, or start this one with a \
                 new application id and a new directory",
                cursor.batch
            ));
        }
        if cursor.batch < self.written(sink) {
            return refuse(format!(
                "sink `{sink}` has committed batch {} only, but the checkpoint in {directory} is of batch {}: the sink has lost \
                 output that it had committed. Restore the sink's data, or start with a new application id and a new directory",
                cursor.batch,
                self.snapshot()
            ));
        }
        match self.plans_at(cursor.batch) {
            Some(plans) if plans == cursor.plans => Ok(()),
            // The sink has had no output since.
            None if cursor.batch < self.snapshot() => Ok(()),
            _ => refuse(format!(
                "sink `{sink}` has committed batch {} of another plan than the log in {directory} holds: the directory and a copy \
                 of it have both run. Go back to the directory that has run last, or start with a new application id and a new directory",
                cursor.batch
            )),
        }
    }

    /// Like [`check_cursor`](Self::check_cursor), for a cursor read before fencing. A read can lag behind the commit
    /// while transaction markers are being written, especially after a broker failure. A missing or old cursor is
    /// therefore only checked after fencing.
    pub(crate) fn check_peeked(&self, sink: &str, cursor: Option<&Cursor>) -> Result<()> {
        match cursor {
            Some(cursor) if cursor.batch >= self.written(sink) || !self.knows_run(cursor) => {
                self.check_cursor(sink, cursor)
            }
            _ => Ok(()),
        }
    }

    /// Checks a sink without a cursor: it must be new, otherwise its cursor was lost (H3).
    pub(crate) fn check_no_cursor(&self, sink: &str, introduced: bool) -> Result<()> {
        if !introduced {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::Restore,
            format!(
                "sink `{sink}` has committed before, but has no cursor any more: what it wrote to was deleted or emptied. Restore \
                 it, or start with a new application id and a new directory instead of {}",
                self.directory
            ),
        ))
    }

    /// Checks whether the program's graph may use this directory (H12). Returns `true` if the graph has changed and may
    /// be used.
    pub(crate) fn check_fingerprint(&self, now: &Fingerprint, committed: BatchTime, accepted: bool) -> Result<bool> {
        let difference = now.difference(&self.manifest.fingerprint);
        if difference.is_empty() {
            return Ok(false);
        }
        if committed == self.snapshot() || accepted {
            return Ok(true);
        }
        Err(Error::new(
            ErrorKind::Configuration,
            format!(
                "the program was changed while batches {} to {committed} have to be replayed from {}: {}. Go back to the program that ran \
                 before and stop it gracefully; or accept the change by name: accept_changed_program(). State is then recomputed by the \
                 new program, and output up to {committed} stays as it is",
                self.snapshot(),
                self.directory,
                difference.join("; ")
            ),
        ))
    }
}

/// What a start knows about its directory, against which the cursor of a trailing sink is checked whenever that can be reached.
pub(crate) struct Origin {
    pub(crate) directory: String,
    pub(crate) deployment: [u8; 16],
    pub(crate) run: [u8; 16],
    pub(crate) runs: Vec<[u8; 16]>,
    pub(crate) zero: BatchTime,
    /// P at the start.
    pub(crate) planned: BatchTime,
    /// The sink may have the cursor of another deployment (H25).
    pub(crate) may_take_over: bool,
}

impl Origin {
    /// Returns the batch of a cursor that belongs to this directory (H2). `known` is the newest one that the sink has had.
    pub(crate) fn check_peeked(
        &self,
        sink: &str,
        cursor: Option<Cursor>,
        known: Option<BatchTime>,
    ) -> Result<Option<BatchTime>> {
        let Some(cursor) = cursor else { return Ok(None) };
        let is_earlier =
            cursor.batch <= self.planned && (self.runs.contains(&cursor.run) || self.runs.len() >= MAX_RUNS);
        let whose = match cursor.deployment == self.deployment {
            true if cursor.run == self.run || is_earlier => return Ok(Some(cursor.batch)),
            false if self.may_take_over && known.is_none() => return Ok(None),
            true => "a newer copy of",
            false => "another directory than",
        };
        let what = format!(
            "sink `{sink}` has committed batch {} for {whose} {}. Go back to the directory that has run last, or start with a new \
             application id and a new directory",
            cursor.batch, self.directory
        );
        Err(Error::new(ErrorKind::Restore, what))
    }

    /// Like [`check_peeked`](Self::check_peeked), after the fence. The sink must not have lost anything (H3).
    pub(crate) fn check_fenced(
        &self,
        sink: &str,
        cursor: Option<Cursor>,
        known: Option<BatchTime>,
    ) -> Result<Option<BatchTime>> {
        let found = self.check_peeked(sink, cursor, known)?;
        let Some(known) = known.filter(|known| found < Some(*known)) else { return Ok(found) };
        let what = format!(
            "sink `{sink}` has lost output: it had committed batch {known}, and its cursor is older or gone. Restore the sink's data, or \
             start with a new application id and a new directory instead of {}",
            self.directory
        );
        Err(Error::new(ErrorKind::Restore, what))
    }
}

/// Checks that the manifest belongs to this application.
pub(crate) fn check_manifest(directory: &str, manifest: &Manifest, application: &str, interval_ms: u64) -> Result<()> {
    if manifest.application != application {
        return Err(Error::configuration(format!(
            "{directory} belongs to application `{}`, not to `{application}`. Choose another directory, or the old name",
            manifest.application
        )));
    }
    if manifest.interval_ms != interval_ms {
        tracing::info!(from_ms = manifest.interval_ms, to_ms = interval_ms, "the batch interval was changed");
    }
    Ok(())
}

/// Checks that the plans in the log continue from the checkpoint. Each plan's hash covers all earlier ones. If they do
/// not, the beginning of the log is missing, which the log cannot detect itself, and a replay would skip batches.
pub(crate) fn check_plans<'p>(
    directory: &str,
    manifest: &Manifest,
    plans: impl Iterator<Item = &'p BatchPlan>,
) -> Result<()> {
    let mut chain = manifest.plans;
    for plan in plans {
        if plan.chain != plan.chain_from(chain) {
            return Err(Error::new(
                ErrorKind::Restore,
                format!(
                    "the log in {directory} does not go on from the checkpoint of {}: plans before that of {} are missing. Is a file in \
                     its folder `log` gone? Restore the directory, or start with a new one and a new application id",
                    manifest.batch, plan.first
                ),
            ));
        }
        chain = plan.chain;
    }
    Ok(())
}

/// Refuses other settings of an operator over event time (ET20) or of a table, and a top of more values than were kept.
pub(crate) fn check_settings(earlier: &Fingerprint, now: &Fingerprint) -> Result<()> {
    for name in earlier.0.keys() {
        let settings = earlier.settings_of(name).zip(now.settings_of(name)).filter(|(was, is)| was != is);
        let tops = earlier.top_of(name).zip(now.top_of(name)).filter(|(was, is)| was < is);
        let tops = tops.map(|(was, is)| [was, is].map(|n| format!("a top {n}")));
        if let Some([was, is]) = tops.or(settings.map(|(was, is)| [was, is].map(str::to_owned))) {
            if let Some((view, _)) = of_view(name) {
                return Err(Error::configuration(format!(
                    "view `{view}` has another query, which its state does not fit. To begin it anew: 1. Give it another name, and call \
                     .removed(\"{view}\") {ON_THE_BUILDER}. 2. Give its mirrors new names and empty targets, and call removed for the old \
                     ones. 3. To read the earlier records of a stream again, do the same with its source and its event_time. To go on \
                     without them, call accept_changed_program() for one start. All other operators keep their state"
                )));
            }
            return Err(Error::configuration(format!(
                "`{name}` had {was}, and has {is} now, which its state does not fit. To begin it anew, give it another name, and call \
                 .removed(\"{name}\") {ON_THE_BUILDER}. All other operators keep their state"
            )));
        }
    }
    Ok(())
}

/// Refuses a changed batch interval if the program has windows, because their slides depend on it (H18), or if
/// `stretches` is not empty: ranges of missed batches that must each be computed at their own time.
pub(crate) fn check_interval<'p>(
    windows: &[std::sync::Arc<str>],
    mut stretches: impl Iterator<Item = &'p BatchPlan>,
    was_ms: u64,
    is_ms: u64,
) -> Result<()> {
    if was_ms == is_ms {
        return Ok(());
    }
    let what = format!("the batch interval was {was_ms} ms and is now {is_ms} ms");
    match (windows.first(), stretches.next()) {
        (Some(window), _) => Err(Error::configuration(format!(
            "{what}, and window `{window}` stands on it. Keep the old interval, or start with a new directory"
        ))),
        (None, Some(plan)) => Err(Error::configuration(format!(
            "{what}, but the missed batches {} to {} were planned together and have to be computed, each at its time. Start once with the old \
             interval and stop gracefully, then change it",
            plan.first, plan.last
        ))),
        (None, None) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::manifest::SinkState;
    use millpond_connector::source::BlockId;

    const T: fn(u64) -> BatchTime = BatchTime::from_ms;

    fn manifest() -> Manifest {
        Manifest {
            application: "app".into(),
            deployment: [1; 16],
            batch: T(1000),
            zero: T(0),
            interval_ms: 1000,
            fingerprint: Fingerprint([("counts".into(), "update_state_by_key".into())].into()),
            plans: 10,
            log: BlockId([0; 16]),
            runs: vec![[2; 16]],
            sinks: Vec::new(),
            sources: Vec::new(),
            accumulators: Default::default(),
            routes: None,
            additions: None,
            parser: None,
            has_older_rows: None,
            erased: None,
        }
    }

    fn plans() -> Vec<BatchPlan> {
        let plan = |ms, chain| BatchPlan { first: T(ms), last: T(ms), chain, ..BatchPlan::default() };
        vec![plan(2000, 20), plan(3000, 30)]
    }

    fn cursor() -> Cursor {
        Cursor { deployment: [1; 16], run: [2; 16], batch: T(2000), plans: 20, digest: 5, records: 1 }
    }

    /// Returns the error for a cursor, or `ok`.
    fn said(cursor: Cursor) -> String {
        let (manifest, plans) = (manifest(), plans());
        let stored = Stored { directory: "dir", manifest: &manifest, plans: &plans, runs: &manifest.runs };
        stored.check_cursor("out", &cursor).map_or_else(|error| error.to_string(), |()| "ok".into())
    }

    #[test]
    fn a_cursor_between_s_and_p_of_a_known_run_and_plan_is_accepted() {
        assert_eq!(said(cursor()), "ok");
        assert_eq!(said(Cursor { batch: T(1000), plans: 10, ..cursor() }), "ok");
        assert_eq!(said(Cursor { batch: T(3000), plans: 30, ..cursor() }), "ok");
    }

    #[test]
    fn h2_a_cursor_of_another_deployment_run_or_plan_or_outside_of_s_and_p_is_refused() {
        let cases = [
            (Cursor { deployment: [9; 16], ..cursor() }, "another directory"),
            (Cursor { run: [9; 16], ..cursor() }, "knows nothing of"),
            (Cursor { plans: 21, ..cursor() }, "another plan"),
            (Cursor { batch: T(4000), plans: 40, ..cursor() }, "ends at 3000 ms"),
            (Cursor { batch: T(500), ..cursor() }, "lost output"),
        ];
        for (cursor, expected) in cases {
            let said = said(cursor);
            assert!(said.contains(expected) && said.contains("`out`"), "{said}");
        }
    }

    #[test]
    fn h2_a_cursor_that_was_peeked_may_be_behind_what_is_committed_and_is_judged_for_its_owner_only() {
        let (manifest, plans) = (manifest(), plans());
        let stored = Stored { directory: "dir", manifest: &manifest, plans: &plans, runs: &manifest.runs };
        let peeked = |cursor| stored.check_peeked("out", Some(&cursor));
        assert!(stored.check_peeked("out", None).is_ok());
        assert!(peeked(Cursor { batch: T(500), ..cursor() }).is_ok());
        assert!(peeked(cursor()).is_ok());
        assert!(peeked(Cursor { plans: 21, ..cursor() }).is_err());
        assert!(peeked(Cursor { batch: T(500), run: [9; 16], ..cursor() }).is_err());
        assert!(peeked(Cursor { deployment: [9; 16], ..cursor() }).is_err());
        assert!(peeked(Cursor { batch: T(4000), plans: 40, ..cursor() }).is_err());
    }

    #[test]
    fn h3_a_sink_that_was_introduced_and_has_no_cursor_is_refused() {
        let (manifest, plans) = (manifest(), plans());
        let stored = Stored { directory: "dir", manifest: &manifest, plans: &plans, runs: &[] };
        assert!(stored.check_no_cursor("out", false).is_ok());
        assert!(stored.check_no_cursor("out", true).is_err());
    }

    #[test]
    fn h12_a_changed_graph_is_accepted_when_nothing_is_to_be_replayed_or_by_name() {
        let (manifest, plans) = (manifest(), plans());
        let stored = Stored { directory: "dir", manifest: &manifest, plans: &plans, runs: &[] };
        let changed = Fingerprint::default();
        assert_eq!(stored.check_fingerprint(&manifest.fingerprint, T(3000), false).ok(), Some(false));
        assert_eq!(stored.check_fingerprint(&changed, T(1000), false).ok(), Some(true));
        assert_eq!(stored.check_fingerprint(&changed, T(3000), true).ok(), Some(true));
        let said = stored.check_fingerprint(&changed, T(3000), false).expect_err("refused").to_string();
        assert!(said.contains("`counts`") && said.contains("3000"), "{said}");
    }

    #[test]
    fn a_cursor_before_s_is_accepted_if_its_sink_has_had_no_output_since() {
        let kept =
            SinkState { name: "out".into(), written: T(500), introduced: true, absent: false, remembered: Vec::new() };
        let manifest = Manifest { sinks: vec![kept], ..manifest() };
        let stored = Stored { directory: "dir", manifest: &manifest, plans: &[], runs: &manifest.runs };
        let is_accepted = |ms, run| stored.check_cursor("out", &Cursor { batch: T(ms), run, ..cursor() }).is_ok();
        assert_eq!(
            [is_accepted(500, [2; 16]), is_accepted(499, [2; 16]), is_accepted(500, [9; 16])],
            [true, false, false]
        );
        let stored = Stored { runs: &[[2; 16]; MAX_RUNS], ..stored };
        assert!(stored.check_cursor("out", &Cursor { batch: T(500), run: [9; 16], ..cursor() }).is_ok());
    }
}
