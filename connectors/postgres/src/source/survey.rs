//! Finds what queries see and the log does not show, by comparing the catalog with an earlier [`Survey`] of it.
//!
//! - A table can leave a publication that does not name it, and return. Most ways out and back renew an entry of the catalog.
//!   `SET UNLOGGED` and `SET LOGGED` leave a new TOAST table, and a new file in which all rows are new.
//! - Rows come and go with their partition.
//! - `ALTER TABLE` and `ALTER TYPE` change rows that exist.
//!
//! The catalog is ahead of the log, so a survey is judged when the source has read the log up to it.

use millpond_connector::Result;

use super::catalog::{Server, Table, key_index, tree};
use super::position::{Lsn, Part, Survey, Values};

const WHAT: &str = "cannot look for changes that the log does not show";

/// A survey with the evidence that is not stored.
pub(super) struct Findings {
    pub(super) survey: Survey,
    /// One for each part.
    origins: Vec<Origin>,
    facts: Vec<Fact>,
    /// The highest number of a column that may have been added with a value for the existing rows.
    last_filled: i16,
    /// The numbers of dropped columns that others follow, each with the transaction that has dropped it.
    dropped: Vec<(i16, u32)>,
}

struct Origin {
    /// Whether it was created as a partition and has its first file, so the log has all its rows.
    is_native: bool,
    /// The transaction that has made its file, and with it the index of its key.
    file_xid: u32,
}

/// Something that determines the text of a column: its name, a label of an enum, or a field of a composite type.
struct Fact {
    column: i16,
    /// The id of the label, or zero.
    label: u32,
    hash: i64,
    /// The type is one that can replace another without a new file, although its texts differ. Older digests lack these facts.
    is_type: bool,
}

pub(super) enum Verdict {
    Unchanged,
    /// Rows have changed outside the log, for this reason.
    Rewritten(&'static str),
    /// Changes are missing from the log. The text follows the name of the table.
    Gap(&'static str),
}

/// Compares the ids of two transactions, which wrap around.
fn is_not_after(xid: u32, other: u32) -> bool {
    other != 0 && xid.wrapping_sub(other) as i32 <= 0
}

/// Returns a digest of the facts about the columns and labels that `values` has seen.
fn digest(facts: &[Fact], values: &Values, with_types: bool) -> i64 {
    let known = facts
        .iter()
        .filter(|fact| with_types || !fact.is_type)
        .filter(|fact| fact.column <= values.last_column && fact.label <= values.last_label);
    known.fold(0, |sum, fact| sum.wrapping_add(fact.hash))
}

impl Findings {
    pub(super) fn differ_from(&self, seen: &Survey) -> bool {
        let (now, place) = (&self.survey, |part: &Part| (part.id, part.link, part.file, part.toast));
        (&now.entries, &now.values) != (&seen.entries, &seen.values)
            || now.parts.iter().map(place).ne(seen.parts.iter().map(place))
    }

    /// Replaces the earlier survey. Keeps each `TRUNCATE` that this one may not have seen.
    pub(super) fn replace(mut self, seen: &mut Survey) {
        for part in &mut self.survey.parts {
            let truncated = seen.part(part.id).map(|old| old.truncated);
            part.truncated = truncated.filter(|xid| is_not_after(self.survey.xid, *xid)).unwrap_or(0);
        }
        *seen = self.survey;
    }

    fn has_other_values(&self, seen: &Survey) -> bool {
        let Some(old) = &seen.values else { return false };
        [true, false].into_iter().all(|with_types| digest(&self.facts, old, with_types) != old.facts)
            || self.last_filled > old.last_column
            // It has come and gone since, and may have left its name to another.
            || self.dropped.iter().any(|(column, xid)| *column > old.last_column && is_not_after(seen.xid, *xid))
    }
}

impl Server<'_> {
    pub(super) fn survey(&self, table: &Table) -> Result<Findings> {
        let (id, tree) = (table.id, tree(table.id));
        // One snapshot, so that a new file comes together with the altered column.
        self.session.execute(WHAT, "BEGIN ISOLATION LEVEL REPEATABLE READ")?;
        // ATTACH and DETACH renew the entries of all columns except those of the system.
        let sql = format!(
            "{tree} SELECT id, link::text::oid, relfilenode, reltoastrelid, relfilenode IN (0, id) AND EXISTS (SELECT FROM \
             pg_attribute a JOIN pg_attribute s USING (attrelid) WHERE attrelid = id AND a.attnum > 0 AND s.attnum = -1 AND \
             a.xmin = s.xmin AND a.cmin = s.cmin), coalesce((SELECT k.xmin::text::oid FROM pg_class k JOIN ({}) i ON \
             indexrelid = k.oid), 0) FROM tree JOIN pg_class c ON c.oid = id ORDER BY id",
            key_index("id")
        );
        let rows = self.query(WHAT, &sql)?;
        let parts = rows
            .iter()
            .map(|row| Part { id: row.get(0), link: row.get(1), file: row.get(2), toast: row.get(3), truncated: 0 })
            .collect();
        let origins = rows.iter().map(|row| Origin { is_native: row.get(4), file_xid: row.get(5) }).collect();
        let columns = format!(
            "pg_attribute c WHERE attrelid = {id} AND attnum > 0 AND NOT attisdropped AND {} AND {}",
            table.is_logged(),
            table.is_kept("attname")
        );
        let sql = format!(
            "WITH RECURSIVE types (number, id, path) AS (SELECT attnum, atttypid, attname::text FROM {columns} UNION \
             SELECT number, inner_id, concat_ws(' ', path, field) FROM types JOIN pg_type t ON t.oid = id, LATERAL (VALUES \
             (typbasetype, 0), (typelem, 0) UNION SELECT rngsubtype, 0 FROM pg_range WHERE id IN (rngtypid, rngmultitypid) UNION \
             SELECT atttypid, attnum FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0) i (inner_id, field) \
             WHERE inner_id <> 0) SELECT number, 0::oid, hashtextextended(path, number), false FROM types UNION \
             SELECT number, 0::oid, hashtextextended(path, id::int8), true FROM types WHERE id::regtype = ANY \
             ('{{timestamp, timestamptz, cidr, inet, int4, oid}}'::regtype[]) UNION \
             SELECT number, e.oid, hashtextextended(enumlabel::text, e.oid::int8), false FROM types JOIN pg_enum e ON enumtypid = id"
        );
        let rows = self.query(WHAT, &sql)?;
        let facts: Vec<Fact> = rows
            .iter()
            .map(|row| Fact { column: row.get(0), label: row.get(1), hash: row.get(2), is_type: row.get(3) })
            .collect();
        let sql = format!(
            "{tree} SELECT coalesce(sum(hashtext(c.xmin::text)), 0), \
             coalesce(hashtext(string_agg(concat_ws(' ', attname, atttypid, atttypmod), ',' ORDER BY attnum)), 0), \
             coalesce(max(attnum) FILTER (WHERE attname IN (SELECT attname FROM pg_attribute JOIN tree ON attrelid = id WHERE \
             atthasmissing OR atthasdef OR attnotnull)), 0::int2), pg_snapshot_xmin(pg_current_snapshot())::xid::text::oid, \
             (SELECT max(attnum) FROM pg_attribute WHERE attrelid = {id} AND attgenerated <> '') FROM {columns}"
        );
        let row = self.query_one(WHAT, &sql)?;
        let sql = format!(
            "SELECT attnum, xmin::text::oid FROM pg_attribute WHERE attrelid = {id} AND attisdropped AND \
             attnum < (SELECT max(attnum) FROM {columns})"
        );
        let dropped = self.query(WHAT, &sql)?.iter().map(|row| (row.get(0), row.get(1))).collect();
        let entries = self.entries(id)?;
        self.session.execute(WHAT, "COMMIT")?;
        let mut values = Values {
            // A generated column can become an ordinary one, and keep its values.
            last_column: facts.iter().map(|fact| fact.column).chain(row.get::<_, Option<i16>>(4)).max().unwrap_or(0),
            last_label: facts.iter().map(|fact| fact.label).max().unwrap_or(0),
            facts: 0,
            versions: row.get(0),
            columns: row.get(1),
        };
        values.facts = digest(&facts, &values, true);
        let survey = Survey { entries, xid: row.get(3), parts, values: Some(values) };
        Ok(Findings { survey, origins, facts, last_filled: row.get(2), dropped })
    }

    pub(super) fn judge(&self, table: &Table, seen: &Survey, found: &Findings) -> Result<Verdict> {
        let now = &found.survey;
        if let (Some(old), Some(new)) = (&seen.entries, &now.entries)
            && !old.is_empty()
            && !old.iter().any(|entry| new.contains(entry))
        {
            return Ok(Verdict::Gap("has left its publication, and has returned"));
        }
        let is_altered = seen.values.zip(now.values).is_some_and(|(old, new)| old.versions != new.versions);
        let before_new = seen
            .values
            .zip(now.values)
            .filter(|(old, new)| old.last_column < new.last_column)
            .map(|(old, _)| old.last_column);
        let mut cause = found.has_other_values(seen).then_some("a column or its type was altered");
        if seen.parts.iter().any(|old| now.part(old.id).is_none_or(|part| old.link != 0 && old.link != part.link)) {
            cause = Some("a partition was detached or dropped");
        }
        // The server refuses SET UNLOGGED of a table that a publication names.
        let can_be_unlogged = table.is_partitioned || now.entries.is_some();
        for (part, origin) in now.parts.iter().zip(&found.origins) {
            let Some(old) = seen.part(part.id).filter(|old| old.link != 0 || old.id == table.id) else {
                if table.is_partitioned && !origin.is_native && !self.is_empty(part)? {
                    cause = Some("a partition was attached");
                }
                continue;
            };
            if old.file == part.file || !(is_altered || can_be_unlogged) {
                continue;
            }
            // TRUNCATE, VACUUM FULL and CLUSTER keep the TOAST table.
            let has_toast = old.toast != 0 && part.toast != 0;
            let is_maintenance = match has_toast {
                true => old.toast == part.toast,
                false => is_not_after(origin.file_xid, old.truncated) || self.has_rows_from(table, part, seen.xid)?,
            };
            // A new file also hides that a new column had a value for the existing rows.
            if let Some(last) = before_new.filter(|_| cause.is_none() && !is_not_after(origin.file_xid, old.truncated))
                && self.has_values_after(table, last)?
            {
                cause = Some("its rows were rewritten");
            }
            let is_repaired = self.source.follows_rewrites && (is_altered || table.is_partitioned && !has_toast);
            match is_maintenance {
                true => {}
                false if is_repaired || !can_be_unlogged => cause = Some("its rows were rewritten"),
                false => {
                    return Ok(Verdict::Gap(
                        "was rewritten, as by SET UNLOGGED, which takes it out of its publication",
                    ));
                }
            }
        }
        Ok(cause.map_or(Verdict::Unchanged, Verdict::Rewritten))
    }

    /// Returns whether any row has a value in a column after the one with this number.
    fn has_values_after(&self, table: &Table, column: i16) -> Result<bool> {
        let sql = format!(
            "SELECT coalesce(string_agg(quote_ident(attname), ', '), 'NULL') FROM pg_attribute WHERE attrelid = {} AND \
             attnum > {column} AND NOT attisdropped AND {} AND {}",
            table.id,
            table.is_logged(),
            table.is_kept("attname")
        );
        let columns: String = self.query_one(WHAT, &sql)?.get(0);
        let sql = format!("SELECT EXISTS (SELECT FROM {} WHERE num_nonnulls({columns}) > 0)", table.rows);
        Ok(self.query_one(WHAT, &sql)?.get(0))
    }

    fn is_empty(&self, part: &Part) -> Result<bool> {
        let sql = format!("{} SELECT bool_and(pg_relation_size(id) = 0) IS TRUE FROM tree", tree(part.id));
        Ok(self.query_one(WHAT, &sql)?.get(0))
    }

    /// Returns whether a part has a row from before a transaction. `VACUUM FULL` and `CLUSTER` keep such rows in their new file.
    fn has_rows_from(&self, table: &Table, part: &Part, xid: u32) -> Result<bool> {
        // Through the table, because the role may have no right to read its partitions.
        let (rows, id) = (&table.rows, part.id);
        let bounds = self.query_one(WHAT, &format!("SELECT coalesce(pg_get_partition_constraintdef({id}), 'true')"))?;
        let sql = format!(
            "SELECT EXISTS (SELECT FROM {rows} WHERE {} AND tableoid = {id} AND age(xmin) > age('{xid}'::xid))",
            bounds.get::<_, &str>(0)
        );
        Ok(self.query_one(WHAT, &sql)?.get(0))
    }

    /// Returns a position that the source reaches after all transactions that are visible now, even if the server is idle.
    pub(super) fn end_of_log(&self) -> Result<Lsn> {
        Lsn::parse(self.query_one(WHAT, "SELECT pg_logical_emit_message(true, 'millpond', ''::text)::text")?.get(0))
    }
}
