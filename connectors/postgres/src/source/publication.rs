//! The publication of the tables: creates and checks it, and keeps it from blocking the application's writes.
//!
//! The server refuses `UPDATE` and `DELETE` of a published table that has no replica identity. Since version 18, it also does if
//! the identity has a generated column that is not published. Stored ones can be published, and virtual ones cannot.

use millpond_connector::Result;
use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::catalog::{Server, Table, tree};
use super::position::Revision;

const PUBLISH_STORED: &str = "(publish_generated_columns = stored)";
/// Begins the comment on a publication that a source has created or corrected.
const MARK: &str = "Managed by Millpond.";

/// The catalog entries that publish a table.
#[derive(Default)]
pub(super) struct Version {
    /// Of the publication, and of its entry for the table. Other ids mean that changes are missing.
    pub(super) ids: String,
    pub(super) revision: Revision,
    pub(super) has_stored_columns: bool,
    /// The places of the rows of all publications up to this one, ascending.
    places: Vec<i64>,
}

impl Version {
    /// Returns whether the publication has had the same kinds of changes since an earlier revision.
    ///
    /// The catalog keeps no history. But each update puts the row into the next place, so a second one leaves a place without a row.
    /// One update that has changed a harmless setting cannot have paused the publication and resumed it.
    pub(super) fn continues(&self, earlier: &Revision) -> bool {
        let new = &self.places[self.places.partition_point(|place| *place <= earlier.last_place)..];
        let is_one_update = new.last().is_some_and(|own| own - earlier.last_place == new.len() as i64);
        self.revision.xid == earlier.xid || self.revision.settings != earlier.settings && is_one_update
    }
}

struct Publication {
    version: Version,
    has_table: bool,
    is_via_root: bool,
    /// Whether it has all rows, columns and kinds of changes of the table.
    is_complete: bool,
    /// Whether it has updates or deletes of the table.
    needs_identity: bool,
    /// Whether the source may alter it, and drop it if it has a single table.
    is_own: bool,
}

/// Why a publication with default options would block writes to a table, worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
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
    pub(super) fn publish(&self, table: &Table) -> Result<Version> {
        let publication = match self.find_publication(table)? {
            Some(found) if found.has_table || !found.is_own => Some(found),
            found => {
                let added = self.add_table(table, found.is_some());
                // Another source, or the session of a killed process, may have added it meanwhile.
                match self.find_publication(table)?.filter(|found| found.has_table) {
                    None => added.map(|()| None)?,
                    found => found,
                }
            }
        };
        match publication {
            Some(found) if found.is_via_root && table.is_partitioned => Err(table.refusal(&format!(
                "needs a publication without publish_via_partition_root, which hides the TRUNCATE of a partition. Turn it off in \
                 publication {}, or choose another",
                self.publication
            ))),
            Some(found) if found.is_complete => Ok(found.version),
            _ => Err(table.refusal(&format!(
                "is not in publication {} with all its rows, columns and kinds of changes. Correct the publication, or drop it",
                self.publication
            ))),
        }
    }

    /// Refuses a table whose writes would be blocked if the source published it.
    pub(super) fn check_publishable(&self, table: &Table) -> Result<()> {
        match self.obstacle(table.id)? {
            Some(_) if self.find_publication(table)?.is_some_and(|found| found.has_table) => Ok(()),
            Some(Obstacle::NoIdentity) => Err("has no replica identity. Give it a valid primary key"),
            Some(Obstacle::VirtualColumn) => Err(
                "has a virtual generated column and REPLICA IDENTITY FULL, with which a publication blocks its updates and \
                 deletes. Set its REPLICA IDENTITY to DEFAULT, or replace the column with a stored one",
            ),
            Some(Obstacle::StoredColumn) | None => Ok(()),
        }
        .map_err(|why| table.refusal(why))
    }

    fn add_table(&self, table: &Table, has_publication: bool) -> Result<()> {
        let name = escape_identifier(&self.publication);
        let cannot = |sql: &str| format!("cannot run `{sql}`. Ask the table's owner to run it");
        if has_publication {
            let add = format!("ALTER PUBLICATION {name} ADD TABLE ONLY {}", table.name);
            return self.session.execute(&cannot(&add), &add).and_then(|()| self.unblock_writes(table)).map(drop);
        }
        let mut create = format!("CREATE PUBLICATION {name} FOR TABLE ONLY {}", table.name);
        // Also without such a column, because the table can gain one while the pipeline is down.
        if self.can_publish_generated {
            create += &format!(" WITH {PUBLISH_STORED}");
        }
        self.session.execute(&cannot(&create), &format!("{create}; COMMENT ON PUBLICATION {name} IS '{MARK}'"))
    }

    /// Corrects or drops the source's own publication if it blocks writes to the table. Returns what the user has to know.
    pub(super) fn unblock_writes(&self, table: &Table) -> Result<Option<String>> {
        let Some(obstacle) = self.obstacle(table.id)? else { return Ok(None) };
        let Some(publication) = self.find_publication(table)?.filter(|found| found.needs_identity) else {
            return Ok(None);
        };
        let name = escape_identifier(&self.publication);
        let alter = format!("ALTER PUBLICATION {name} SET {PUBLISH_STORED}");
        let blocks = format!(
            "publication {} makes the server refuse UPDATE and DELETE of table {}",
            self.publication, table.label
        );
        let cannot = |sql: &str| format!("{blocks}, and the source cannot run `{sql}`");
        Ok(match (obstacle, publication.is_own) {
            (Obstacle::StoredColumn, _) if publication.version.has_stored_columns => None,
            (Obstacle::StoredColumn, true) => {
                // This loses no change, so it must not count as a gap. The comment commits with it, which is safe against a kill.
                let what = cannot(&alter);
                self.session.execute(&what, &format!("BEGIN; {alter}"))?;
                let xmin = self.query_one(&what, "SELECT pg_current_xact_id()::xid::text")?;
                let comment = escape_literal(&(correction(xmin.get(0)) + &publication.version.revision.xid));
                self.session.execute(&what, &format!("COMMENT ON PUBLICATION {name} IS {comment}; COMMIT"))?;
                tracing::warn!("{blocks}, so the source has run `{alter}`");
                None
            }
            (Obstacle::StoredColumn, false) => Some(format!("{blocks}. Ask its owner to run `{alter}`")),
            (_, true) if self.source.is_list => {
                let drop = format!("ALTER PUBLICATION {name} DROP TABLE ONLY {}", table.name);
                self.session.execute(&cannot(&drop), &drop)?;
                Some(format!("{blocks}, so the source has taken the table out of it. The next start finds a gap"))
            }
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
            "{} SELECT relreplident = 'f' OR indexrelid IS NOT NULL, array(SELECT attgenerated::text FROM pg_attribute WHERE attrelid = \
             c.oid AND NOT attisdropped AND (relreplident = 'f' OR attnum = ANY (indkey[0:indnkeyatts - 1]))) \
             FROM pg_class c LEFT JOIN pg_index ON indrelid = c.oid AND indisvalid AND indimmediate AND \
             CASE relreplident WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident END WHERE c.oid IN (SELECT id FROM tree) \
             AND relkind = 'r'",
            tree(table_id)
        );
        let rows = self.query("cannot read the replica identity of the table", &sql)?;
        let obstacles = rows.iter().filter_map(|row| {
            let has_generated = |kind| self.can_publish_generated && row.get::<_, Vec<&str>>(1).contains(&kind);
            match row.get(0) {
                false => Some(Obstacle::NoIdentity),
                true if has_generated("v") => Some(Obstacle::VirtualColumn),
                true => has_generated("s").then_some(Obstacle::StoredColumn),
            }
        });
        Ok(obstacles.min())
    }

    fn find_publication(&self, table: &Table) -> Result<Option<Publication>> {
        let id = table.id;
        // The server's list has the partitions in place of their table.
        let has_table = match table.is_partitioned {
            true => {
                format!("puballtables OR r.oid IS NOT NULL OR {}", self.entries(id)?.is_some_and(|all| !all.is_empty()))
            }
            false => format!("{id} IN (SELECT relid FROM pg_get_publication_tables(pubname::text))"),
        };
        // JSON, because older servers lack the columns for filters and generated columns.
        let sql = format!(
            "{}, places AS (SELECT ctid AS at, ((ctid::text::point)[0] * 65536 + (ctid::text::point)[1])::int8 AS place FROM \
             pg_publication) SELECT concat_ws(' ', p.oid, r.oid) AS ids, p.xmin::text, \
             concat_ws(' ', pubowner, pubviaroot, to_jsonb(p) ->> 'pubgencols') AS settings, \
             array(SELECT place FROM places WHERE at <= p.ctid ORDER BY 1) AS places, (SELECT max(place) FROM places) AS last_place, \
             coalesce(obj_description(p.oid, 'pg_publication'), '') AS comment, {has_table} AS has_table, pubviaroot, \
             pubinsert AND pubupdate AND pubdelete AND pubtruncate AND NOT EXISTS (SELECT FROM pg_publication_rel f JOIN tree ON \
             f.prrelid = id WHERE f.prpubid = p.oid AND num_nonnulls(to_jsonb(f) ->> 'prqual', to_jsonb(f) ->> 'prattrs') > 0) \
             AS is_complete, pubupdate OR pubdelete AS needs_identity, \
             (to_jsonb(p) ->> 'pubgencols' = 's') IS TRUE AS has_stored_columns, r.oid IS NOT NULL AS is_named, \
             (SELECT count(*) = 1 FROM pg_depend WHERE refclassid = 'pg_publication'::regclass AND refobjid = p.oid) AS is_single, \
             pg_has_role(pubowner, 'USAGE') AS is_owner \
             FROM pg_publication p LEFT JOIN pg_publication_rel r ON prpubid = p.oid AND prrelid = {id} WHERE pubname = {}",
            tree(id),
            escape_literal(&self.publication)
        );
        Ok(self.query(&self.cannot_read(), &sql)?.pop().map(|row| {
            let (comment, xmin): (&str, &str) = (row.get("comment"), row.get("xmin"));
            let (has_table, is_named): (bool, bool) = (row.get("has_table"), row.get("is_named"));
            let xid = comment.strip_prefix(&correction(xmin)).unwrap_or(xmin).to_owned();
            let revision = Revision { xid, settings: row.get("settings"), last_place: row.get("last_place") };
            let is_plain = if self.source.is_list { is_named || !has_table } else { is_named && row.get("is_single") };
            Publication {
                version: Version {
                    ids: row.get("ids"),
                    revision,
                    has_stored_columns: row.get("has_stored_columns"),
                    places: row.get("places"),
                },
                has_table,
                is_via_root: row.get("pubviaroot"),
                is_complete: has_table && row.get("is_complete"),
                needs_identity: has_table && row.get("needs_identity"),
                // A publication with the default name need not have the comment.
                is_own: is_plain
                    && row.get("is_owner")
                    && (comment.starts_with(MARK) || self.source.publication.is_none()),
            }
        }))
    }

    /// Returns the versions of the catalog entries that lead to a table through its schema or a partitioned table above it.
    /// Returns `None` if the publication names the table.
    pub(super) fn entries(&self, id: u32) -> Result<Option<Vec<String>>> {
        // Through pg_depend, because older servers lack pg_publication_namespace.
        let sql = format!(
            "WITH tables AS (SELECT {id}::oid AS id UNION SELECT relid FROM pg_partition_ancestors({id})), \
             ways AS (SELECT id, 'pg_class'::regclass::oid AS class, id AS object, '' AS version FROM tables UNION \
             SELECT id, refclassid, refobjid, d.xmin::text FROM tables JOIN pg_depend d ON classid = 'pg_class'::regclass AND objid = id \
             AND refclassid = 'pg_namespace'::regclass) \
             SELECT array(SELECT concat_ws(' ', a.objid, version, (SELECT string_agg(i.xmin::text, ' ' ORDER BY inhrelid) FROM \
             pg_inherits i WHERE ways.id <> {id} AND inhrelid IN (TABLE tables))) \
             FROM pg_depend a JOIN pg_depend b USING (classid, objid) JOIN ways ON (b.refclassid, b.refobjid) = (class, object) \
             WHERE a.refclassid = 'pg_publication'::regclass AND a.refobjid = p.oid ORDER BY 1) FROM pg_publication p \
             WHERE pubname = {} AND NOT EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = {id})",
            escape_literal(&self.publication)
        );
        Ok(self.query(&self.cannot_read(), &sql)?.pop().map(|row| row.get(0)))
    }

    /// Returns a relation and the partitioned tables above it.
    pub(super) fn ancestors(&self, id: u32) -> Result<Vec<u32>> {
        let sql = format!("SELECT {id}::oid || array(SELECT relid::oid FROM pg_partition_ancestors({id}))");
        Ok(self.query_one("cannot find the table of a partition", &sql)?.get(0))
    }

    fn cannot_read(&self) -> String {
        format!("cannot read publication {}", self.publication)
    }
}
