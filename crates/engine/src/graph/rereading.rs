//! Refuses changes after which a new source, which may read old records, would spoil results.

use millpond_connector::error::Result;

use super::fingerprint::{Fingerprint, TABLE_JOIN, of_view};
use super::parts::GraphParts;

impl GraphParts {
    pub(crate) fn compare_sources(&self, earlier: &Fingerprint) -> Result<()> {
        let now = &self.fingerprint;
        now.0.keys().try_for_each(|name| match (earlier.0.contains_key(name), of_view(name)) {
            (false, view) if now.kind_of(name) == Some(TABLE_JOIN) => {
                self.check_new_join(earlier, name, view.map_or(name, |(view, _)| view))
            }
            (true, Some((view, _))) => self.check_kept_view(earlier, name, view),
            _ => Ok(()),
        })
    }

    fn check_new_join(&self, earlier: &Fingerprint, part: &str, shown: &str) -> Result<()> {
        let source = self.fingerprint.streams_before(part).into_iter().find(|source| !earlier.0.contains_key(*source));
        let table = self.fingerprint.tables_before(part).into_iter().find(|table| earlier.0.contains_key(table));
        let Some((source, table)) = source.zip(table) else { return Ok(()) };
        let problem = format!(
            "`{shown}` would join the old records of the new source `{source}` without their versions, because `{table}` has only its \
             newest rows"
        );
        self.refuse_change(&problem, "Give the table and its source new names too")
    }

    fn check_kept_view(&self, earlier: &Fingerprint, part: &str, view: &str) -> Result<()> {
        let (were, are) = (earlier.streams_before(part), self.fingerprint.streams_before(part));
        let source = are.iter().find(|source| !earlier.0.contains_key(**source));
        let Some((was, source)) = were.difference(&are).next().zip(source) else { return Ok(()) };
        let problem = format!(
            "view `{view}` has read `{was}`, and reads `{source}` now, so records that come again would count twice or be late"
        );
        self.refuse_change(&problem, "Give this view and its sinks new names too")
    }
}
