//! Looks at the catalog from time to time, and acts on what the log does not show.

use millpond_connector::Result;

use super::Capture;
use crate::source::record::Kind;
use crate::source::survey::Verdict;
use crate::source::{retry, slot};

impl Capture<'_> {
    pub(super) fn check(&mut self) -> Result<()> {
        let tables = self.server.tables(self.handle)?;
        if tables.iter().map(|table| &table.label).ne(self.tables.iter().map(|table| &table.label)) {
            return Err(retry("the schema has gained or lost a table"));
        }
        for (at, now) in tables.iter().enumerate() {
            if now.identity != self.tables[at].identity || now.has_generated != self.tables[at].has_generated {
                return Err(retry(format!("the definition of table {} has changed", now.label)));
            }
            slot::check_publication(self.server, now, &mut self.group.position.tables[at], self.handle)?;
            if self.findings[at].is_none() {
                self.survey(at)?;
            }
        }
        if self.server.find_slot()?.is_some_and(|slot| slot.status == "unreserved") {
            self.handle.report_error(format_args!(
                "replication slot {} is behind by more than max_slot_wal_keep_size. The server's next checkpoint can remove the \
                 changes after {}",
                self.server.slot, self.group.stored.lsn
            ));
        }
        Ok(())
    }

    pub(super) fn survey(&mut self, at: usize) -> Result<()> {
        let (found, state) = (self.server.survey(&self.tables[at])?, &mut self.group.position.tables[at]);
        self.findings[at] = None;
        if found.differ_from(&state.survey) || state.stale.is_some() {
            self.findings[at] = Some((self.server.end_of_log()?, found));
        } else {
            found.replace(&mut state.survey);
        }
        Ok(())
    }

    /// Judges the surveys that the log has reached, and begins the copies that are due. No transaction is open.
    pub(super) fn settle(&mut self) -> Result<()> {
        let lsn = self.group.position.lsn;
        for (at, table) in self.tables.iter().enumerate() {
            let Some((_, found)) = self.findings[at].take_if(|(end, _)| *end <= lsn) else { continue };
            let seen = &self.group.position.tables[at].survey;
            let is_announced =
                seen.values.zip(found.survey.values).is_some_and(|(old, new)| old.columns != new.columns);
            match self.server.judge(table, seen, &found)? {
                Verdict::Gap(cause) => return self.gap(at, cause),
                Verdict::Rewritten(cause) => self.rewritten(at, cause, is_announced)?,
                Verdict::Unchanged => {}
            }
            let state = &mut self.group.position.tables[at];
            found.replace(&mut state.survey);
            // A copy that runs is finished first. Otherwise frequent rewrites would keep it from ending.
            if state.copied.is_none()
                && let Some(cause) = state.stale.take()
            {
                state.generation += 1;
                self.group.add(at, self.header(at, Kind::CopyStarted).record(Vec::new(), cause.as_bytes()))?;
                self.group.begin_refresh(at)?;
            }
            self.forget_detached(at);
        }
        Ok(())
    }

    /// Handles rows that have changed outside the log. `is_announced` if the next row brings a `SchemaChanged` of its own.
    pub(super) fn rewritten(&mut self, at: usize, cause: &str, is_announced: bool) -> Result<()> {
        if self.group.is_waiting(at) {
            return Ok(());
        }
        let table = &self.tables[at];
        let text = format!("rows of table {} have changed outside the log: {cause}", table.label);
        if self.server.source.follows_rewrites {
            tracing::warn!("{text}. The table is copied again");
            self.group.position.tables[at].stale.get_or_insert(text);
            return Ok(());
        }
        self.handle.report_error(format_args!(
            "{text}. The pipeline keeps their old values. To copy the table again, stop the pipeline and drop its slot. With \
             follow_rewrites, the source copies it by itself"
        ));
        match is_announced {
            true => Ok(()),
            false => self.group.add(at, self.header(at, Kind::SchemaChanged).record(Vec::new(), text.as_bytes())),
        }
    }

    /// Ends the connection. This part of the log stays unusable even if the table is corrected, so the next one has to see a gap.
    pub(super) fn gap(&mut self, at: usize, cause: &str) -> Result<()> {
        self.group.store_gap(at..at + 1)?;
        Err(retry(format!("table {} {cause}", self.tables[at].label)))
    }
}
