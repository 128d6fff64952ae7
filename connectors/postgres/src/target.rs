//! [`Target`]: what one sink writes to, and what it checks before its first row.

use millpond_connector::sink::SinkStart;
use millpond_connector::{Error, Result};

use crate::copies;
use crate::options::Options;
use crate::schema::Schema;
use crate::session::Session;
use crate::table::Table;

pub(crate) enum Target {
    Table(Box<Table>),
    Schema(Box<Schema>),
}

impl Target {
    /// `known` is the target before a recovery. At the first start of a mirror, this also returns the error for rows that are there.
    pub(crate) fn open(
        session: &Session,
        options: &Options,
        start: &SinkStart,
        known: Option<&Target>,
        has_cursor: bool,
    ) -> Result<(Target, Option<Error>)> {
        let is_first = options.is_mirror && known.is_none() && !has_cursor && start.remembered.is_empty();
        // Another kind of sink may have had this name.
        let remembered = if start.accepts_change() { &[][..] } else { &start.remembered };
        if let Some(origin) = options.all_of.clone() {
            let written = match known {
                Some(Target::Schema(known)) => known.written.clone(),
                _ => serde_json::from_slice(remembered).unwrap_or_default(),
            };
            let schema = Schema::new(options, origin, written);
            let rows = if is_first { schema.prepare_all(session)? } else { None };
            return Ok((Target::Schema(Box::new(schema)), rows));
        }
        let source = options.origin.as_ref().filter(|_| is_first).map_or(Ok(None), |table| table.describe())?;
        source.iter().try_for_each(|source| copies::create(session, &options.table, source))?;
        let mut table = Table::find(session, options)?;
        source.iter().try_for_each(|source| copies::check_generated(&table, source))?;
        match (known, serde_json::from_slice(remembered)) {
            (Some(Target::Table(known)), _) => table.continue_from(known),
            (_, Ok(used)) => table.used = used,
            _ => {}
        }
        let rows = if is_first && !options.is_shared { copies::find_rows(session, &table)? } else { None };
        Ok((Target::Table(Box::new(table)), rows))
    }

    pub(crate) fn remember(&self) -> Option<Vec<u8>> {
        match self {
            Target::Table(table) => serde_json::to_vec(&table.used).ok(),
            Target::Schema(schema) => serde_json::to_vec(&schema.written).ok(),
        }
    }

    pub(crate) fn single(&self) -> Option<&Table> {
        if let Target::Table(table) = self { Some(table) } else { None }
    }

    pub(crate) fn tables(&mut self) -> Vec<&mut Table> {
        match self {
            Target::Table(table) => vec![table],
            Target::Schema(schema) => schema.tables().collect(),
        }
    }

    pub(crate) fn committed(&mut self) {
        self.tables().into_iter().for_each(Table::committed);
        if let Target::Schema(schema) = self {
            schema.committed();
        }
    }

    /// Forgets the transaction, the rows that wait, and the statements.
    pub(crate) fn reset(&mut self) {
        match self {
            Target::Table(table) => table.reset(),
            Target::Schema(schema) => schema.reset(),
        }
    }
}
