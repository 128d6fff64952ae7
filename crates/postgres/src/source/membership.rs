//! Notices that a table has left a publication which does not name it, and has returned. The log has nothing of the time in between.
//!
//! Such a publication has all tables, the table's schema, or a partitioned table above it. Most ways out and back renew an entry of
//! the catalog. `SET UNLOGGED` and `SET LOGGED` leave only a new file in which all rows are new.

use millpond_connector::Result;
use postgres_protocol::escape::escape_literal;

use super::catalog::{Server, Table};
use super::position::{Lsn, Membership};

const WHAT: &str = "cannot check that the table has stayed in its publication";

impl Server<'_> {
    /// Returns `None` if the publication names the table. Its identity then has that entry, and the server refuses `SET UNLOGGED`.
    pub(super) fn membership(&self, table: &Table) -> Result<Option<Membership>> {
        // Through pg_depend, because older servers lack pg_publication_namespace.
        let sql = format!(
            "WITH tables AS (SELECT {id}::oid AS id UNION SELECT relid FROM pg_partition_ancestors({id})), \
             ways AS (SELECT id, 'pg_class'::regclass::oid AS class, id AS object, '' AS version FROM tables UNION \
             SELECT id, refclassid, refobjid, d.xmin::text FROM tables JOIN pg_depend d ON classid = 'pg_class'::regclass AND objid = id \
             AND refclassid = 'pg_namespace'::regclass) \
             SELECT array(SELECT concat_ws(' ', a.objid, version, (SELECT string_agg(i.xmin::text, ' ' ORDER BY inhrelid) FROM \
             pg_inherits i WHERE ways.id <> {id} AND inhrelid IN (TABLE tables))) \
             FROM pg_depend a JOIN pg_depend b USING (classid, objid) JOIN ways ON (b.refclassid, b.refobjid) = (class, object) \
             WHERE a.refclassid = 'pg_publication'::regclass AND a.refobjid = p.oid ORDER BY 1), \
             relfilenode, pg_snapshot_xmin(pg_current_snapshot())::xid::text FROM pg_publication p, pg_class c \
             WHERE pubname = {} AND c.oid = {id} AND NOT EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = {id})",
            escape_literal(&self.publication),
            id = table.id
        );
        Ok(self.query(WHAT, &sql)?.pop().map(|row| Membership {
            entries: row.get(0),
            file: row.get(1),
            xid: row.get(2),
        }))
    }

    /// Returns whether the table has a row from before a look at it. `VACUUM FULL` and `CLUSTER` keep such rows in their new file.
    pub(super) fn has_rows_from(&self, table: &Table, earlier: &Membership) -> Result<bool> {
        let (name, xid) = (&table.name, escape_literal(&earlier.xid));
        let sql = format!("SELECT EXISTS (SELECT FROM ONLY {name} WHERE age(xmin) > age({xid}::xid))");
        Ok(self.query_one(WHAT, &sql)?.get(0))
    }

    /// Returns whether the table has rows of the transaction that has made its file, and with it the index of its key.
    pub(super) fn began_with_rows(&self, table: &Table) -> Result<bool> {
        let sql = format!(
            "SELECT EXISTS (SELECT FROM ONLY {} WHERE xmin = (SELECT c.xmin FROM pg_class c JOIN pg_index ON indexrelid = c.oid \
             WHERE indrelid = {} AND indisprimary))",
            table.name, table.id
        );
        Ok(self.query_one(WHAT, &sql)?.get(0))
    }

    /// Returns a position that the source reaches after all transactions that are visible now, even if the server is idle.
    pub(super) fn end_of_log(&self) -> Result<Lsn> {
        Lsn::parse(self.query_one(WHAT, "SELECT pg_logical_emit_message(true, 'millpond', ''::text)::text")?.get(0))
    }
}
