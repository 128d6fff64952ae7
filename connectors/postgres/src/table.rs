//! The table that a sink writes to: its columns, the rows that wait, and the statements that insert them.

mod statements;

use std::mem::take;

use millpond_connector::{Error, ErrorKind, Result};
use postgres_protocol::escape::escape_literal;
use tokio_postgres::Statement;

use crate::filled::Filled;
use crate::options::Options;
use crate::parts::{Target, position};
use crate::places::Places;
use crate::session::Session;
use crate::source::catalog::key_columns;
use crate::values::Form;
use crate::waiting::Waiting;

/// Rows are sent when this many bytes wait.
const CHUNK_BYTES: usize = 1 << 20;
/// Postgres gives the types that a database defines ids from this one on.
const FIRST_OWN_TYPE: u32 = 16384;
/// Lists the columns of a table. `types` has the type of a column, and those within its domains and arrays. Records bring the key
/// of an upsert, `$2`, even if it is an identity.
const COLUMNS: &str = "SELECT a.attname, b.types, b.is_array, a.attgenerated <> '' OR a.attidentity = 'a' AND a.attname::text <> ALL ($2), \
                       a.attnotnull, a.atthasdef \
                       OR a.attidentity <> '', \
                       EXISTS (SELECT FROM pg_range WHERE rngtypid = ANY (b.types)) AS is_range, \
                       a.attnum, a.attidentity = 'a' AS is_identity \
                       FROM pg_attribute a, LATERAL (WITH RECURSIVE nested (id, is_element) AS (SELECT \
                       a.atttypid, false UNION ALL SELECT coalesce(nullif(t.typbasetype, 0), t.typelem), \
                       t.typcategory = 'A' FROM \
                       nested JOIN pg_type t ON t.oid = id WHERE t.typbasetype <> 0 OR t.typcategory = 'A') SELECT array_agg(id) AS \
                       types, bool_or(is_element) AS is_array FROM nested) b \
                       WHERE a.attrelid = to_regclass($1) AND a.attnum > 0 \
                       AND NOT a.attisdropped ORDER BY a.attnum";
/// Describes a table. `COPY` works neither under row security, nor for a view without a trigger `INSTEAD OF INSERT`.
const TABLE: &str = "SELECT format('%I.%I', nspname, relname), row_security_active(c.oid) OR relkind = 'v' AND NOT EXISTS (SELECT FROM \
                     pg_trigger WHERE tgrelid = c.oid AND tgtype & 68 = 68) AS refuses_copy, \
                     row_security_active(c.oid) AND NOT EXISTS (SELECT FROM pg_policy, unnest(polroles) r WHERE polrelid = c.oid AND \
                     polpermissive AND polcmd IN ('a', '*') AND (r = 0 OR pg_has_role(r, 'USAGE'))) AS lacks_policy, \
                     NOT has_database_privilege(current_database(), 'TEMPORARY') AS lacks_temporary, \
                     NOT has_any_column_privilege(c.oid, 'UPDATE') AS lacks_update, \
                     EXISTS (SELECT FROM pg_constraint, LATERAL (SELECT array_agg(attname::text) AS names FROM pg_attribute WHERE \
                     attrelid = conrelid AND attnum = ANY (conkey)) k WHERE conrelid = c.oid AND contype IN ('p', 'u') AND \
                     condeferrable AND names @> $2 AND names <@ $2) AS is_deferrable, \
                     (SELECT count(*) > 1 FROM pg_index WHERE indrelid = c.oid AND (indisunique OR indisexclusion)) AS has_rivals, \
                     relhastriggers AND EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND (tgtype & 8 = 8 OR NOT tgisinternal)) \
                     OR relhasrules OR relkind <> 'r' OR NOT has_table_privilege(c.oid, 'DELETE') AS notices_deletion, \
                     relkind IN ('r', 'p') AND (relhasrules OR EXISTS (SELECT FROM pg_trigger WHERE tgenabled = 'O' AND tgrelid IN \
                     (SELECT c.oid UNION SELECT relid FROM pg_partition_tree(c.oid)))) AS has_triggers, \
                     quote_ident(current_user) AS role \
                     FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass($1)";

/// Returns a query whose result changes with the columns of a table, and with its indexes and triggers.
fn version_of(table: &str) -> String {
    format!(
        "SELECT concat(oid, relrowsecurity, relhastriggers, ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = c.oid ORDER BY 1), \
         ARRAY(SELECT oid FROM pg_trigger WHERE tgrelid = c.oid ORDER BY 1), \
         ARRAY(SELECT xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum)) FROM pg_class c WHERE oid = to_regclass({})",
        escape_literal(table)
    )
}

pub(crate) struct Table {
    options: Options,
    /// Schema and name, quoted.
    sql_name: String,
    /// The result of [`version_of`] from before the columns were read.
    version: Option<String>,
    /// The transaction has a lock that keeps the definition as it is.
    is_locked: bool,
    is_staged: bool,
    /// New rows of a mirror go straight into the table.
    takes_new: bool,
    /// Its temporary tables end with their transaction: a pool passes the session on, or they would keep a type from being dropped.
    drops_staging: bool,
    /// It is a mirror, and has foreign keys or triggers that must not act.
    is_replica: bool,
    /// The insert whose staged rows are not merged yet.
    unmerged: Option<usize>,
    /// Rows of an upsert can be in each other's way, because the table has a second unique index.
    has_rivals: bool,
    /// A row cannot be deleted and inserted again without other effects.
    notices_deletion: bool,
    columns: Vec<Column>,
    places: Places,
    /// The places of the last committed rows, or else those at the first start.
    pub(crate) used: Places,
    inserts: Vec<Insert>,
    waiting: Waiting,
}

pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) form: Form,
    pub(crate) is_array: bool,
    /// Postgres computes it.
    pub(crate) is_generated: bool,
    /// It takes the value of a new row, but cannot be updated.
    pub(crate) is_identity: bool,
    pub(crate) is_not_null: bool,
    pub(crate) has_default: bool,
    /// It is in the key of an upsert, and existing rows may have the local time of a value with an offset.
    pub(crate) has_local_keys: bool,
    /// The program has named it in `optional_columns`.
    pub(crate) is_optional: bool,
}

impl Column {
    pub(crate) fn is_computed(&self) -> bool {
        self.is_generated && !self.is_identity
    }
}

/// The statements for rows with certain columns.
struct Insert {
    target: Target,
    copy: Statement,
    staged: Option<Staged>,
}

/// Rows to upsert, and those for a table that refuses `COPY`, are copied to a temporary table first.
struct Staged {
    staging: String,
    /// Moves the rows from there.
    merge: Statement,
    /// Finds out whether a row to be replaced has a value in an [unclear](Target::unclear) column.
    has_unclear_values: Option<Statement>,
    /// Whether the transaction has copied rows already. The commit empties the table.
    is_used: bool,
}

impl Table {
    /// Looks up the table, and checks that it can take rows.
    pub(crate) fn find(session: &Session, options: &Options) -> Result<Table> {
        let name = &options.table;
        let what = format!("cannot look up table {name}");
        let version = session.value(&what, &version_of(name))?;
        let mut options = options.clone();
        let takes_primary_key = options.is_mirror && options.upsert.is_none();
        if takes_primary_key {
            let key = session.run(&what, session.client().query(&key_columns("to_regclass($1)"), &[name]))?;
            options.upsert = Some(Vec::from_iter(key.iter().map(|row| row.get(0)))).filter(|key| !key.is_empty());
        }
        let keys = options.upsert.as_deref().unwrap_or_default();
        let found = session.run(&what, session.client().query_opt(TABLE, &[name, &keys]))?;
        let Some(found) = found else {
            return Err(Error::new(
                ErrorKind::Configuration,
                format!("table {name} does not exist, or not in the search path: create it, or name its schema"),
            ));
        };
        let rows = session.run(&what, session.client().query(COLUMNS, &[name, &keys]))?;
        // The rows of a whole schema have Postgres's own texts.
        let is_exact = options.all_of.is_some();
        let column = |row: &tokio_postgres::Row| Column {
            name: row.get(0),
            form: match row.get("is_range") {
                _ if is_exact => Form::Plain,
                true => Form::Range,
                false => row.get::<_, Vec<u32>>(1).into_iter().find_map(Form::of).unwrap_or(Form::Plain),
            },
            is_array: row.get::<_, bool>(2) && !is_exact,
            is_generated: row.get(3),
            is_identity: row.get("is_identity"),
            is_not_null: row.get(4),
            has_default: row.get(5),
            has_local_keys: false,
            is_optional: options.optional_columns.contains(&row.get(0)),
        };
        let columns = Vec::from_iter(rows.iter().map(column));
        let place = |name: &String| {
            let row = rows.iter().find(|row| row.get::<_, &str>(0) == name)?;
            Some((name.clone(), row.get("attnum")))
        };
        let by_position = columns
            .iter()
            .filter(|column| options.columns.is_empty() && !column.is_generated && !column.is_optional)
            .filter(|column| !(options.is_mirror && keys.contains(&column.name)));
        let places = Places {
            table: name.clone(),
            values: by_position.filter_map(|column| place(&column.name)).collect(),
            key: keys.iter().filter(|_| takes_primary_key).filter_map(place).collect(),
        };
        let [refuses_copy, has_rivals, has_triggers] =
            ["refuses_copy", "has_rivals", "has_triggers"].map(|name| found.get::<_, bool>(name));
        let is_replica = options.is_mirror && has_triggers;
        let mut types = rows.iter().flat_map(|row| row.get::<_, Vec<u32>>(1));
        let table = Table {
            options: options.clone(),
            sql_name: found.get(0),
            version,
            is_locked: false,
            is_staged: options.upsert.is_some() || refuses_copy,
            takes_new: is_exact && !options.is_shared && !refuses_copy && !has_rivals,
            drops_staging: session.is_pooled() || types.any(|id| id >= FIRST_OWN_TYPE),
            is_replica,
            unmerged: None,
            has_rivals: options.upsert.is_some() && has_rivals,
            notices_deletion: !is_replica && found.get("notices_deletion"),
            columns,
            used: places.clone(),
            places,
            inserts: Vec::new(),
            waiting: Waiting::default(),
        };
        for name in options.columns.iter().chain(&options.optional_columns).chain(options.upsert.iter().flatten()) {
            table.column(name)?;
        }
        if let Some(keys) = &options.upsert {
            // For a unique index, two NULLs are different keys.
            if let Some(key) = keys.iter().find(|key| table.column(key).is_ok_and(|column| !column.is_not_null)) {
                let what = format!(
                    "cannot upsert into table {name}: column `{key}` of the key may be NULL. Declare it NOT NULL"
                );
                return Err(table.refuse(what));
            }
            // Planning it is enough to find out whether there is an index.
            let sql = format!(
                "EXPLAIN INSERT INTO {} DEFAULT VALUES ON CONFLICT ({}) DO NOTHING",
                table.sql_name,
                list(keys.iter().map(String::as_str))
            );
            session.execute(&format!("cannot upsert into table {name}"), &sql)?;
        } else {
            let sql = format!("EXPLAIN INSERT INTO {} DEFAULT VALUES", table.sql_name);
            session.execute(&format!("cannot write to table {name}"), &sql)?;
        }
        if options.is_mirror {
            session.execute(
                &format!("cannot delete from table {name}"),
                &format!("EXPLAIN DELETE FROM {}", table.sql_name),
            )?;
        }
        if is_replica {
            session.try_replica(&format!(
                "table {name} has foreign keys or triggers, which would change the rows of a mirror, and the role may not turn them \
                 off. From PostgreSQL 15 on, let a superuser run `GRANT SET ON PARAMETER session_replication_role TO {}`",
                found.get::<_, &str>("role")
            ))?;
        }
        match table.obstacle(&found, keys) {
            Some(why) => Err(table.refuse(format!("cannot write to table {name}: {why}"))),
            None => Ok(table),
        }
    }

    /// Returns why the first row would fail although its statement can be planned. `found` is the row of [`TABLE`].
    fn obstacle(&self, found: &tokio_postgres::Row, keys: &[String]) -> Option<&'static str> {
        let (of_key, others): (Vec<_>, Vec<_>) = self.columns.iter().partition(|column| keys.contains(&column.name));
        // Records that have only the key replace nothing.
        let is_filled = |column: &&Column| column.is_not_null && !column.has_default || column.is_optional;
        let updates = !keys.is_empty() && others.iter().any(is_filled);
        let obstacles = [
            (
                self.options.is_mirror && keys.is_empty(),
                "a mirror needs a primary key. Add one, or name a unique key with `upsert`",
            ),
            (found.get("lacks_policy"), "it has row security, and no policy lets this role insert. Create one"),
            (
                self.is_staged && found.get("lacks_temporary"),
                "the role needs a temporary table for the rows. Grant it TEMPORARY on the database",
            ),
            (updates && found.get("lacks_update"), "the role may not replace rows. Grant it UPDATE on the table"),
            (
                found.get("is_deferrable"),
                "the key of the upsert is deferrable. Create its constraint as NOT DEFERRABLE",
            ),
            (
                of_key.iter().any(|column| column.is_generated),
                "Postgres computes a column of the upsert's key. Choose a key that the records have",
            ),
        ];
        obstacles.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }

    pub(crate) fn name(&self) -> &str {
        &self.options.table
    }

    pub(crate) fn key(&self) -> &[String] {
        self.options.upsert.as_deref().unwrap_or_default()
    }

    pub(crate) fn is_mirror(&self) -> bool {
        self.options.is_mirror
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting.bytes
    }

    pub(crate) fn column(&self, name: &str) -> Result<&Column> {
        Ok(&self.columns[position(&self.columns, &self.options.table, name).map_err(Error::configuration)?])
    }

    fn refuse(&self, what: String) -> Error {
        Error::new(ErrorKind::Configuration, what)
    }

    /// Adds a row, and returns whether it is time to send. `is_new` says that the table lacks its key.
    pub(crate) fn push(&mut self, names: Option<&[u8]>, row: &[u8], note: &[u8], is_new: bool) -> bool {
        self.waiting.push(names, row, note);
        self.waiting.may_replace |= !is_new;
        self.waiting.bytes >= CHUNK_BYTES
    }

    /// Locks the table, and looks it up again if it was altered.
    fn follow_changes(&mut self, session: &Session, unnamed_values: usize) -> Result<()> {
        let what = format!("cannot write to table {}", self.options.table);
        // Unlike `LOCK`, this needs no right on the whole table.
        let sql = format!("EXPLAIN INSERT INTO {} DEFAULT VALUES; {}", self.sql_name, version_of(&self.sql_name));
        if session.value(&what, &sql)? != self.version {
            let mut now = Table::find(session, &self.options)?;
            if let Some(column) = now.places.shifted(&self.places, unnamed_values) {
                return Err(self.refuse(format!("{what}: it was altered, so column `{column}` would get another value of a tuple. Name their columns with `columns`")));
            }
            // A running mirror keeps its key.
            now.places.key = take(&mut self.places.key);
            *self = Table { waiting: take(&mut self.waiting), used: take(&mut self.used), ..now };
        }
        if let Some(column) = self.places.shifted(&self.used, unnamed_values) {
            return Err(self.refuse(format!(
                "{what}: it was altered, so column `{column}` would get the values of another. Name the columns of a tuple with \
                 `columns`, and the key of a mirror with `upsert`. If the new columns are right, call accept_changed_program() for one start"
            )));
        }
        self.is_locked = true;
        Ok(())
    }

    /// Sends all rows that wait. One row can make way for another only within a statement, so those of a table with rivals stay
    /// staged until `is_last`.
    pub(crate) fn send(&mut self, session: &Session, is_last: bool) -> Result<()> {
        let key_values = self.options.upsert.as_ref().filter(|_| self.options.is_mirror).map_or(0, Vec::len);
        if let Some(unnamed_values) = self.waiting.unnamed_values(key_values).filter(|_| !self.is_locked) {
            self.follow_changes(session, unnamed_values)?;
        }
        if self.options.inherited.has_older_rows() {
            let keys = self.options.upsert.as_deref().unwrap_or_default();
            self.columns.iter_mut().for_each(|column| column.has_local_keys = keys.contains(&column.name));
        }
        let (is_new, what) =
            (self.takes_new && !self.waiting.may_replace, format!("cannot write to table {}", self.name()));
        for (target, rows) in self.waiting.take(&self.columns, &self.options)? {
            let target = Target { is_new, ..target };
            let at = match self.inserts.iter().position(|insert| insert.target == target) {
                Some(at) => at,
                None => {
                    let insert = self.prepare(session, target)?;
                    self.inserts.push(insert);
                    self.inserts.len() - 1
                }
            };
            let is_removal = self.inserts[at].target.is_removal;
            if let Some(earlier) = self.unmerged.take_if(|earlier| *earlier != at && !is_removal) {
                self.merge(session, &what, earlier)?;
            }
            if let Some(staged) = &mut self.inserts[at].staged
                && std::mem::replace(&mut staged.is_used, true)
                && self.unmerged != Some(at)
            {
                session.execute(&what, &format!("TRUNCATE {}", staged.staging))?;
            }
            session.set_replica(&what, self.is_replica)?;
            session.copy(&what, &self.inserts[at].copy, rows)?;
            if self.has_rivals && !is_removal {
                self.unmerged = Some(at);
                continue;
            }
            let staging = |at: usize| Some(&self.inserts[at].staged.as_ref()?.staging);
            if let Some((rows, removed)) = self.unmerged.and_then(staging).zip(staging(at)) {
                let key = list(self.key().iter().map(String::as_str));
                session
                    .execute(&what, &format!("DELETE FROM {rows} WHERE ({key}) IN (SELECT {key} FROM {removed})"))?;
            }
            self.merge(session, &what, at)?;
        }
        self.unmerged.take_if(|_| is_last).map_or(Ok(()), |at| self.merge(session, &what, at))
    }

    /// Moves the staged rows of an insert into the table.
    fn merge(&self, session: &Session, what: &str, at: usize) -> Result<()> {
        let Insert { target, staged: Some(staged), .. } = &self.inserts[at] else { return Ok(()) };
        if let Some(check) = &staged.has_unclear_values
            && session.run(what, session.client().query_one(check, &[]))?.get(0)
        {
            let names = list(target.unclear.iter().map(|at| self.columns[*at].name.as_str()));
            return Err(Error::configuration(format!(
                "{what}: a record has a None that may or may not stand for {names}, where the row with its key has values. If it \
                 stands for named fields, list them in `optional_columns`. Otherwise name the columns of all values without a name \
                 with `columns`"
            )));
        }
        session.set_replica(what, self.is_replica)?;
        session.run(what, session.client().execute(&staged.merge, &[])).map(drop)
    }

    /// Returns the columns that an upsert has filled, including those of the open transaction.
    pub(crate) fn filled(&self) -> Option<&Filled> {
        self.options.upsert.as_ref().map(|_| &self.waiting.filled)
    }

    pub(crate) fn set_filled(&mut self, filled: Filled) {
        self.waiting.filled = filled;
    }

    /// Keeps what was known before a recovery.
    pub(crate) fn continue_from(&mut self, known: &Table) {
        (self.used, self.waiting.fitting) = (known.used.clone(), known.waiting.fitting.clone());
    }

    /// The transaction was committed.
    pub(crate) fn committed(&mut self) {
        if take(&mut self.is_locked) {
            self.used.clone_from(&self.places);
        }
        self.inserts.iter_mut().filter_map(|insert| insert.staged.as_mut()).for_each(|staged| staged.is_used = false);
    }

    /// Returns how many statements are prepared.
    pub(crate) fn statements(&self) -> usize {
        self.inserts.len()
    }

    /// Forgets the statements, if the commit drops their temporary tables.
    pub(crate) fn forget_dropped_statements(&mut self) {
        self.inserts.retain(|_| !self.drops_staging);
    }

    /// Forgets the transaction, the rows that wait, and the statements.
    pub(crate) fn reset(&mut self) {
        (self.is_locked, self.unmerged) = (false, None);
        self.waiting.clear();
        self.inserts.clear();
    }
}

/// Returns names as a list in SQL.
fn list<'n>(names: impl Iterator<Item = &'n str>) -> String {
    names.map(quoted).collect::<Vec<_>>().join(", ")
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_take_the_form_of_their_column() {
        let converted = |value: &str, form, is_array| {
            let [is_generated, is_not_null, has_default, is_optional] = [false; 4];
            let column = Column {
                has_local_keys: false,
                is_identity: false,
                name: String::new(),
                form,
                is_array,
                is_generated,
                is_not_null,
                has_default,
                is_optional,
            };
            let mut out = Vec::new();
            crate::values::write(value.as_bytes(), &[crate::rows::note::mark::LIST], &column, &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(converted("[1, null ,[2.50]] ", Form::Plain, true), r#"{"1",NULL,{"2.50"}}"#);
        assert_eq!(converted(r#"["a \\"b\\" \\\\","c\\n"]"#, Form::Plain, true), r#"{"a \\"b\\" \\\\","c\n"}"#);
        assert_eq!(converted("[1,254]", Form::Bytes, false), r"\\x01fe");
        assert_eq!(converted("[true]", Form::Bytes, false), "[true]");
        for other in ["[0:1]={1,2}", "[1,]", "[1", r#"["\\u0000"]"#] {
            assert_eq!(converted(other, Form::Plain, true), other);
        }
        assert_eq!(quoted(r#"a "b""#), r#""a ""b""""#);
    }
}
