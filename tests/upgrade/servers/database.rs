//! A Postgres server whose tables are saved in a fixture as SQL.
//!
//! A data directory would take megabytes, and only one major version could open it. Instead, each server gets the same
//! system identifier, object ids and start of its log, which the position of a change source refers to.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use millpond_chaos::PostgresServer;
use millpond_upgrade::Fixture;

use crate::output_of;
use crate::pipeline::sorted_lines;

const SYSTEM_IDENTIFIER: u64 = 7_000_000_000_000_000_000;
const DUMP: &str = "tables.sql";

pub(crate) struct Database {
    server: PostgresServer,
    programs: PathBuf,
}

impl Database {
    /// Has the empty tables `input` and `output`.
    pub(crate) fn empty() -> Database {
        let database = Database::start();
        database.query("CREATE TABLE output (line text)");
        database
    }

    /// Has the empty table `input`, and the output and the cursors of the sinks.
    pub(crate) fn restore(fixture: &Fixture) -> Database {
        let database = Database::start();
        database.query(&fs::read_to_string(fixture.path(DUMP)).unwrap());
        database
    }

    fn start() -> Database {
        let server = PostgresServer::start(&["wal_level=logical", "autovacuum=off", "fsync=off"]).unwrap();
        let programs = server.query("postgres", "SELECT setting FROM pg_config WHERE name = 'BINDIR'").unwrap();
        let (programs, data) = (PathBuf::from(programs.trim()), server.directory().join("data"));
        let run_on_data = |program: &str, arguments: &[&str]| {
            let mut command = Command::new(programs.join(program));
            command.uid(data.metadata().unwrap().uid()).current_dir("/");
            output_of(command.arg("-D").arg(&data).args(arguments));
        };
        run_on_data("pg_ctl", &["stop"]);
        // The identifier is the first field. `pg_resetwal` corrects the checksum, and writes a log that matches.
        let mut control = OpenOptions::new().write(true).open(data.join("global/pg_control")).unwrap();
        control.write_all(&SYSTEM_IDENTIFIER.to_ne_bytes()).unwrap();
        run_on_data("pg_resetwal", &["-f", "-o", "100000", "-x", "10000", "-l", "000000010000000000000010"]);
        server.restart().unwrap();

        let database = Database { server, programs };
        // The column comes last, because versions differ in how many object ids its constraints take.
        database.query(
            "CREATE TABLE input (); CREATE PUBLICATION millpond_postgres_input FOR TABLE ONLY input; \
             ALTER TABLE input ADD number bigint PRIMARY KEY",
        );
        database
    }

    pub(crate) fn save(&self, fixture: &Fixture) {
        let options = ["--inserts", "--no-owner", "--no-publications", "--exclude-table=input"];
        let dump = output_of(Command::new(self.programs.join("pg_dump")).args(options).arg(self.connection()));
        // Settings and commands of psql depend on the version.
        let is_portable = |line: &&str| !["--", "\\", "SET ", "\n"].iter().any(|start| line.starts_with(start));
        fs::write(fixture.path(DUMP), dump.split_inclusive('\n').filter(is_portable).collect::<String>()).unwrap();
    }

    pub(crate) fn connection(&self) -> String {
        self.server.connection("postgres")
    }

    pub(crate) fn query(&self, sql: &str) -> String {
        self.server.query("postgres", sql).unwrap()
    }

    pub(crate) fn output(&self) -> Vec<String> {
        sorted_lines(&self.query("SELECT line FROM output"))
    }
}
