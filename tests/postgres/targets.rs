//! Tables that `COPY` or a plain `INSERT` cannot fill. Each works, or is refused at the start.

use millpond::postgres::PostgresSink;

use crate::{Database, Writer, write};

/// Creates the table `t`, and returns a connection of a role that is written as `@` in the SQL.
fn with_role(sql: &str) -> (Database, String) {
    let database =
        Database::with("CREATE TABLE t (id bigint PRIMARY KEY, v text); GRANT ALL ON SCHEMA public TO PUBLIC");
    database.query(&format!("CREATE ROLE @ LOGIN; GRANT ALL ON t TO @; {sql}").replace('@', &database.name));
    let connection = format!("{} user={}", database.connection(), database.name);
    (database, connection)
}

const SECURED: &str = "ALTER TABLE t ENABLE ROW LEVEL SECURITY";

#[test]
fn row_security_views_and_identity_keys_take_rows() {
    for (sql, table, is_upsert) in [
        (&format!("{SECURED}; CREATE POLICY everything ON t USING (true)")[..], "t", false),
        ("CREATE VIEW seen AS TABLE t; GRANT INSERT ON seen TO @", "seen", false),
        ("INSERT INTO t VALUES (7, 'old'); ALTER TABLE t ALTER id ADD GENERATED ALWAYS AS IDENTITY", "t", true),
    ] {
        let (database, connection) = with_role(sql);
        let sink = PostgresSink::to(connection, table);
        write(if is_upsert { sink.upsert(["id"]) } else { sink }, vec![(7, 'a'), (8, 'b')]).unwrap();
        assert_eq!(database.query("TABLE t ORDER BY id"), "7\ta\n8\tb\n", "{sql}");
    }
}

#[test]
fn a_table_that_would_refuse_every_row_is_refused_at_the_start() {
    for (sql, is_upsert, expected) in [
        ("REVOKE INSERT ON t FROM @", false, "permission denied for table t"),
        ("REVOKE UPDATE ON t FROM @; ALTER TABLE t ALTER v SET NOT NULL", true, "Grant it UPDATE"),
        ("REVOKE TEMPORARY ON DATABASE @ FROM PUBLIC", true, "Grant it TEMPORARY"),
        (SECURED, false, "no policy"),
        ("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id) DEFERRABLE", true, "deferrable"),
        ("ALTER TABLE t DROP id, ADD id int GENERATED ALWAYS AS (length(v)) STORED PRIMARY KEY", true, "computes"),
        ("DROP TABLE t; CREATE MATERIALIZED VIEW t AS SELECT 1; GRANT ALL ON t TO @", false, "materialized view"),
    ] {
        let sink = PostgresSink::to(with_role(sql).1, "t");
        let error = Writer::<u8>::start(if is_upsert { sink.upsert(["id"]) } else { sink }).err().expect(sql);
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn an_upsert_of_keys_alone_needs_no_right_to_update() {
    let (database, connection) = with_role("REVOKE UPDATE ON t FROM @; INSERT INTO t VALUES (7, 'old')");
    let sink = || PostgresSink::to(&connection, "t").upsert(["id"]);
    write(sink(), vec![7, 8]).unwrap();
    let error = write(sink().cursor_table("other_cursors"), vec![(7, 'a')]).unwrap_err().to_string();
    assert!(error.contains("permission denied for table t"), "{error}");
    assert_eq!(database.query("TABLE t ORDER BY id"), "7\told\n8\t\n");
}
