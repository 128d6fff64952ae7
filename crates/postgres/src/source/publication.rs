//! The publication of the table: creates and checks it, and keeps it from blocking the application's writes.
//!
//! The server refuses `UPDATE` and `DELETE` of a published table that has no replica identity. Since version 18, it also does if
//! the identity has a generated column that is not published. Stored ones can be published, and virtual ones cannot.

use millpond_connector::Result;
use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::catalog::{Server, Table};

const PUBLISH_STORED: &str = "(publish_generated_columns = stored)";
/// Begins the comment on a publication that a source has created or corrected.
const MARK: &str = "Managed by Millpond.";

struct Publication {
    /// The version of the catalog entries that publish the table. Another version means that changes may be missing.
    version: String,
    /// Whether it has all rows, columns and kinds of changes of the table.
    is_complete: bool,
    /// Whether it has updates or deletes of the table.
    needs_identity: bool,
    has_stored_columns: bool,
    /// Whether the source may alter and drop it.
    is_own: bool,
}

/// Why a publication with default options would block writes to a table.
#[derive(Clone, Copy, PartialEq)]
enum Obstacle {
    NoIdentity,
    VirtualColumn,
    StoredColumn,
}

/// Returns the comment on a corrected publication, up to the version that it had before. It holds until `xmin` changes.
fn correction(xmin: &str) -> String {
    format!("{MARK} Transaction {xmin} continues version ")
}

impl Server<'_> {
    /// Ensures that all changes of the table are published. Returns the version of the catalog entries that publish them.
    pub(super) fn publish(&self, table: &Table) -> Result<String> {
        let publication = match self.find_publication(table.id)? {
            Some(publication) => Some(publication),
            None => {
                let created = self.create_publication(table);
                // Another source, or the session of a killed process, may have created it meanwhile.
                match self.find_publication(table.id)? {
                    None => created.map(|()| None)?,
                    found => found,
                }
            }
        };
        publication.filter(|found| found.is_complete).map(|found| found.version).ok_or_else(|| {
            self.refusal(&format!(
                "is not in publication {} with all its rows, columns and kinds of changes. Correct the publication, or drop it",
                self.publication
            ))
        })
    }

    fn create_publication(&self, table: &Table) -> Result<()> {
        match self.obstacle(table.id)? {
            Some(Obstacle::NoIdentity) => Err("has no replica identity. Give it a valid primary key"),
            Some(Obstacle::VirtualColumn) => Err(
                "has a virtual generated column and REPLICA IDENTITY FULL, with which a publication blocks its updates and \
                 deletes. Set its REPLICA IDENTITY to DEFAULT, or replace the column with a stored one",
            ),
            Some(Obstacle::StoredColumn) | None => Ok(()),
        }
        .map_err(|why| self.refusal(why))?;
        let name = escape_identifier(&self.publication);
        let mut create = format!("CREATE PUBLICATION {name} FOR TABLE ONLY {}", table.name);
        // Also without such a column, because the table can gain one while the pipeline is down.
        if self.can_publish_generated {
            create += &format!(" WITH {PUBLISH_STORED}");
        }
        let what = format!("cannot run `{create}`. Ask the table's owner to run it");
        self.session.execute(&what, &format!("{create}; COMMENT ON PUBLICATION {name} IS '{MARK}'"))
    }

    /// Corrects or drops the source's own publication if it blocks writes to the table. Returns what the user has to know.
    pub(super) fn unblock_writes(&self, table_id: u32) -> Result<Option<String>> {
        let Some(obstacle) = self.obstacle(table_id)? else { return Ok(None) };
        let Some(publication) = self.find_publication(table_id)?.filter(|found| found.needs_identity) else {
            return Ok(None);
        };
        let name = escape_identifier(&self.publication);
        let alter = format!("ALTER PUBLICATION {name} SET {PUBLISH_STORED}");
        let blocks = format!(
            "publication {} makes the server refuse UPDATE and DELETE of table {}",
            self.publication, self.source.options.table
        );
        let cannot = |sql: &str| format!("{blocks}, and the source cannot run `{sql}`");
        Ok(match (obstacle, publication.is_own) {
            (Obstacle::StoredColumn, _) if publication.has_stored_columns => None,
            (Obstacle::StoredColumn, true) => {
                // This loses no change, so it must not count as a gap. The comment commits with it, which is safe against a kill.
                let what = cannot(&alter);
                self.session.execute(&what, &format!("BEGIN; {alter}"))?;
                let xmin = self.query_one(&what, "SELECT pg_current_xact_id()::xid::text")?;
                let comment = escape_literal(&(correction(xmin.get(0)) + &publication.version));
                self.session.execute(&what, &format!("COMMENT ON PUBLICATION {name} IS {comment}; COMMIT"))?;
                tracing::warn!("{blocks}, so the source has run `{alter}`");
                None
            }
            (Obstacle::StoredColumn, false) => Some(format!("{blocks}. Ask its owner to run `{alter}`")),
            (_, true) => {
                let drop = format!("DROP PUBLICATION IF EXISTS {name}");
                self.session.execute(&cannot(&drop), &drop)?;
                Some(format!("{blocks}, so the source has dropped it. The next start finds a gap"))
            }
            (_, false) => Some(format!(
                "{blocks}. Use a primary key with REPLICA IDENTITY DEFAULT, or take the table out of the publication"
            )),
        })
    }

    fn obstacle(&self, table_id: u32) -> Result<Option<Obstacle>> {
        let sql = format!(
            "SELECT relreplident = 'f' OR indexrelid IS NOT NULL, array(SELECT attgenerated::text FROM pg_attribute WHERE attrelid = \
             c.oid AND NOT attisdropped AND (relreplident = 'f' OR attnum = ANY (indkey[0:indnkeyatts - 1]))) \
             FROM pg_class c LEFT JOIN pg_index ON indrelid = c.oid AND indisvalid AND indimmediate AND \
             CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END WHERE c.oid = {table_id} AND relkind = 'r'"
        );
        let Some(row) = self.query("cannot read the replica identity of the table", &sql)?.pop() else {
            return Ok(None);
        };
        let has_generated = |kind| self.can_publish_generated && row.get::<_, Vec<&str>>(1).contains(&kind);
        Ok(match row.get(0) {
            false => Some(Obstacle::NoIdentity),
            true if has_generated("v") => Some(Obstacle::VirtualColumn),
            true => has_generated("s").then_some(Obstacle::StoredColumn),
        })
    }

    fn find_publication(&self, table_id: u32) -> Result<Option<Publication>> {
        // JSON, because older servers lack the columns for filters and generated columns.
        let sql = format!(
            "SELECT concat_ws(' ', p.oid, p.xmin, r.oid) AS version, p.xmin::text, \
             coalesce(obj_description(p.oid, 'pg_publication'), '') AS comment, \
             {table_id} = ANY (tables) AND pubinsert AND pubupdate AND pubdelete AND pubtruncate \
             AND to_jsonb(r) ->> 'prqual' IS NULL AND to_jsonb(r) ->> 'prattrs' IS NULL AS is_complete, \
             {table_id} = ANY (tables) AND (pubupdate OR pubdelete) AS needs_identity, \
             (to_jsonb(p) ->> 'pubgencols' = 's') IS TRUE AS has_stored_columns, \
             r.oid IS NOT NULL AND cardinality(tables) = 1 AND pg_has_role(pubowner, 'USAGE') AS is_exclusive \
             FROM pg_publication p LEFT JOIN pg_publication_rel r ON prpubid = p.oid AND prrelid = {table_id}, \
             LATERAL (SELECT array(SELECT relid::int8 FROM pg_get_publication_tables(pubname::text)) AS tables) t WHERE pubname = {}",
            escape_literal(&self.publication)
        );
        let row = self.query(&format!("cannot read publication {}", self.publication), &sql)?.pop();
        Ok(row.map(|row| {
            let (comment, version): (&str, &str) = (row.get("comment"), row.get("version"));
            // A table that is taken out and added again gets a new entry, but leaves `xmin` as it is.
            let has_same_entry = |earlier: &&str| earlier.split(' ').nth(2) == version.split(' ').nth(2);
            let earlier = comment.strip_prefix(&correction(row.get("xmin"))).filter(has_same_entry);
            Publication {
                version: earlier.unwrap_or(version).to_owned(),
                is_complete: row.get("is_complete"),
                needs_identity: row.get("needs_identity"),
                has_stored_columns: row.get("has_stored_columns"),
                // Earlier releases wrote no comment.
                is_own: row.get("is_exclusive") && (comment.starts_with(MARK) || self.source.publication.is_none()),
            }
        }))
    }
}
