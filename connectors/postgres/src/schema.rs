//! [`Schema`]: the mirror of all tables of a source. It finds the table of each row when that arrives.
//!
//! Its records are those of [`rows`](crate::rows), with two things before their note: a byte that is 1 for a new row, and the name of
//! the table in the source, followed by a zero byte. Their values are Postgres's own texts, and are written as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millpond_connector::sink::{Records, RowChange};
use millpond_connector::source::{Origin, TableDefinition, TextRow};
use millpond_connector::{Error, ErrorKind, Result};
use postgres_protocol::escape::escape_identifier;

use crate::copies;
use crate::options::Options;
use crate::rows::note::layout;
use crate::rows::{NULL, escape};
use crate::session::Session;
use crate::table::Table;

/// All tables send their rows when this many bytes wait.
const WAITING_BYTES: usize = 4 << 20;

pub(crate) fn encode(table: &str, row: &TextRow, change: RowChange, out: &mut Records) -> Result<()> {
    let (mut names, mut values, mut parts) = (Vec::with_capacity(128), Vec::with_capacity(256), vec![b'{']);
    for (name, text) in row.columns() {
        values.extend((!names.is_empty()).then_some(b'\t'));
        names.extend(name.bytes().chain([0]));
        parts.push(layout::VALUE);
        match text {
            Some(text) => {
                escape(text, &mut values).map_err(|error| Error::new(ErrorKind::Program, error.to_string()))?
            }
            None => values.extend_from_slice(NULL),
        }
    }
    let (is_new, removal) =
        (u8::from(change == RowChange::Inserted), (change == RowChange::Removed).then_some(layout::REMOVAL));
    out.push_noted(Some(&names), &values, &[&[is_new], table.as_bytes(), &[0], removal.as_slice(), &parts, b"}\0"]);
    Ok(())
}

pub(crate) struct Schema {
    options: Options,
    origin: Arc<dyn Origin>,
    /// By their names in the source, each with the names of the columns in its last row.
    open: BTreeMap<String, (Table, Vec<u8>)>,
    /// The tables that have got rows. One of them that is missing is not created again.
    pub(crate) written: BTreeSet<String>,
}

impl Schema {
    pub(crate) fn new(options: &Options, origin: Arc<dyn Origin>, written: BTreeSet<String>) -> Self {
        Schema { options: options.clone(), origin, open: BTreeMap::new(), written }
    }

    fn name_of(&self, table: &str) -> String {
        format!("{}.{}", self.options.table, escape_identifier(table))
    }

    fn find(&self, session: &Session, name: &str) -> Result<Table> {
        Table::find(session, &Options { table: name.to_owned(), ..self.options.clone() })
    }

    /// Creates and checks all tables at the first start. Returns the error for the first one that has rows.
    pub(crate) fn prepare_all(&self, session: &Session) -> Result<Option<Error>> {
        let (tables, mut rows) = (self.origin.describe_mirrored()?, None);
        copies::create_schema(session, &self.options.table)?;
        for source in &tables {
            let table = self.prepare(session, source)?;
            rows = rows.or(copies::find_rows(session, &table)?);
        }
        Ok(rows)
    }

    fn prepare(&self, session: &Session, source: &TableDefinition) -> Result<Table> {
        let name = self.name_of(&source.name);
        copies::create(session, &name, source)?;
        let table = self.find(session, &name)?;
        if BTreeSet::from_iter(table.key()) != BTreeSet::from_iter(&source.key) {
            let (own, theirs) = (table.key().join(", "), source.key.join(", "));
            let what = format!("table {name} has the key ({own}), and its source ({theirs}). Give both the same key");
            return Err(Error::configuration(what));
        }
        copies::check_generated(&table, source).map(|()| table)
    }

    /// Returns `None` for a table that has come and gone in the source.
    fn open(&self, session: &Session, label: &str) -> Result<Option<Table>> {
        let name = self.name_of(&self.origin.name_of(label));
        if self.written.contains(label) || copies::exists(session, &name)? {
            return self.find(session, &name).map(Some);
        }
        self.origin.describe(Some(label))?.pop().map(|source| self.prepare(session, &source)).transpose()
    }

    /// Makes sure that a table has these columns.
    fn widen(&self, session: &Session, label: &str, table: &mut Table, names: &[u8]) -> Result<()> {
        let (name, names) = (table.name().to_owned(), String::from_utf8_lossy(names));
        for column in names.split_terminator('\0') {
            if table.column(column).is_err() {
                table.send(session, true)?;
                *table = self.find(session, &name)?;
            }
            if table.column(column).is_err() {
                copies::add_column(session, &name, column, self.origin.describe(Some(label))?.first())?;
                *table = self.find(session, &name)?;
            }
        }
        Ok(())
    }

    pub(crate) fn write(&mut self, session: &Session, records: &Records) -> Result<()> {
        let mut gone = BTreeSet::new();
        for record in records.iter() {
            let mut parts = record.note().get(1..).unwrap_or_default().splitn(2, |byte| *byte == 0);
            let (label, note) =
                (String::from_utf8_lossy(parts.next().unwrap_or_default()), parts.next().unwrap_or_default());
            let names = record.key().unwrap_or_default();
            if self.open.get(&*label).is_none_or(|(_, known)| known != names) {
                let mut table = self.open.remove(&*label).map(|(table, _)| table);
                if table.is_none() && !gone.contains(&label) {
                    table = self.open(session, &label)?;
                }
                let Some(mut table) = table else {
                    gone.insert(label);
                    continue;
                };
                self.widen(session, &label, &mut table, names)?;
                self.open.insert(label.to_string(), (table, names.to_vec()));
            }
            if let Some((table, _)) = self.open.get_mut(&*label)
                && table.push(Some(names), record.value().unwrap_or_default(), note, record.note().first() == Some(&1))
            {
                table.send(session, false)?;
            }
        }
        if self.tables().map(|table| table.waiting_bytes()).sum::<usize>() < WAITING_BYTES {
            return Ok(());
        }
        self.tables().try_for_each(|table| table.send(session, false))
    }

    pub(crate) fn tables(&mut self) -> impl Iterator<Item = &mut Table> {
        self.open.values_mut().map(|(table, _)| table)
    }

    pub(crate) fn committed(&mut self) {
        self.written.extend(Vec::from_iter(self.open.keys().filter(|label| !self.written.contains(*label)).cloned()));
    }

    /// Forgets the tables, which a transaction that is rolled back may have created or altered.
    pub(crate) fn reset(&mut self) {
        self.open.clear();
    }
}
