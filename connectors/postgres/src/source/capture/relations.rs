//! Finds the table to which a relation of the log belongs: itself, or a partitioned table above it.

use millpond_connector::Result;

use super::Capture;
use crate::source::record::{Column, Layout};

pub(super) struct Relation {
    /// The index of its table.
    pub(super) table: usize,
    /// The columns of its rows in the log. `None` if they lack the primary key.
    pub(super) layout: Option<Layout>,
    /// Whether the columns were compared with those of the newest record, and of the current range.
    pub(super) is_noted: bool,
}

impl Capture<'_> {
    /// The server describes a relation again after each `ATTACH` and `DETACH`.
    pub(super) fn describe(&mut self, id: u32, columns: Vec<(Column, bool)>) -> Result<()> {
        self.relations.remove(&id);
        let Some(at) = self.table_of(id, &columns)? else { return Ok(()) };
        let table = &self.tables[at];
        let (columns, is_logged): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
        let layout = table
            .layout(self.server.types_of(&columns)?, columns)
            .filter(|layout| layout.key.iter().all(|at| is_logged[*at]));
        self.relations.insert(id, Relation { table: at, layout, is_noted: false });
        Ok(())
    }

    /// Forgets the partitions that have left a table. A wide publication still has their changes.
    pub(super) fn forget_detached(&mut self, at: usize) {
        let survey = &self.group.position.tables[at].survey;
        self.relations.retain(|id, relation| relation.table != at || survey.part(*id).is_some());
    }

    fn table_of(&mut self, id: u32, columns: &[(Column, bool)]) -> Result<Option<usize>> {
        let (tables, states) = (self.tables, &self.group.position.tables);
        let known = (0..tables.len()).find(|at| tables[*at].id == id || states[*at].survey.part(id).is_some());
        if !tables.iter().any(|table| table.is_partitioned) {
            return Ok(known);
        }
        self.server.wait_until_visible(&[self.transaction.xid])?;
        let ancestors = self.server.ancestors(id)?;
        match (known, tables.iter().position(|table| ancestors.contains(&table.id))) {
            (Some(old), Some(new)) if old != new => {
                // The log does not say to which of them this change belongs.
                self.group.store_gap(old..old + 1)?;
                self.gap(new, "has taken over a partition of another table")?;
            }
            (Some(at), _) => return Ok(Some(at)),
            (None, Some(at)) => {
                self.group.position.tables[at].survey.add_unsurveyed(id);
                self.survey(at)?;
                return Ok(Some(at));
            }
            (None, None) => {
                // Only its columns show where a partition belonged that has come and gone.
                let fits = |at: &usize| {
                    let has = |column| columns.iter().any(|(other, _)| other == column);
                    let is_named = states[*at].survey.entries.is_none();
                    tables[*at].is_partitioned && is_named && states[*at].columns.iter().all(has)
                };
                if let Some(at) = (0..tables.len()).filter(fits).find(|at| !self.group.is_waiting(*at))
                    && self.server.entries(id)?.is_some_and(|entries| entries.is_empty())
                {
                    self.gap(at, "may have had a partition that is gone before its changes were read")?;
                }
            }
        }
        Ok(None)
    }
}
