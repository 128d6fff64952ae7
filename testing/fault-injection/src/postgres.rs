//! A world with a Postgres database: the input consists of files, the output of two tables in one transaction. The server's
//! own client reads them.

use millpond_chaos::oracle::{counts_follow_input, running_counts};
use millpond_chaos::{PostgresServer, Record, demand};

use crate::files::{Files, record_of_row};
use crate::victim::{Pipeline, Setup};
use crate::{Finding, Result, World};

const TABLES: &str = "CREATE TABLE changes (id bigserial, word text, total bigint, batch bigint); CREATE TABLE counts (word text \
                      PRIMARY KEY, total bigint)";

/// A database and a directory of input files, for one lineage.
pub struct Postgres {
    server: &'static PostgresServer,
    database: String,
    input: Files,
    /// All rows that readers have seen so far, in order.
    seen: Vec<String>,
    judged: u64,
}

impl Postgres {
    /// Creates a database with empty tables.
    pub fn new(seed: u64) -> Result<Self> {
        let server = PostgresServer::shared();
        let database = server.create_database()?;
        server.query(&database, TABLES)?;
        Ok(Postgres { server, database, input: Files::new(Pipeline::Postgres, seed)?, seen: Vec::new(), judged: 0 })
    }

    /// Returns the settings of a victim in this world.
    pub fn setup(&self) -> Setup {
        Setup { output: self.server.connection(&self.database), ..self.input.setup() }
    }

    fn changes(&self) -> Result<Vec<String>> {
        let rows = self.server.query(&self.database, "SELECT word, total, batch FROM changes ORDER BY id")?;
        Ok(rows.lines().map(str::to_owned).collect())
    }
}

impl World for Postgres {
    fn feed(&mut self) -> Result<()> {
        self.input.feed()
    }

    fn look(&mut self) -> Result<()> {
        let now = self.changes()?;
        if !now.starts_with(&self.seen) {
            return Err(Finding::new("rows that were seen have changed or disappeared"));
        }
        self.seen = now;
        Ok(())
    }

    fn is_complete(&mut self) -> Result<bool> {
        self.look()?;
        let total = self.server.query(&self.database, "SELECT coalesce(sum(total), 0) FROM counts")?;
        Ok(total.trim() == self.input.keys().count().to_string())
    }

    fn judge(&mut self) -> Result<()> {
        self.look()?;
        let records: Vec<Record> = self.seen.iter().enumerate().map(record_of_row).collect::<Result<_>>()?;
        demand(&running_counts(self.input.keys(), &records))?;
        demand(&counts_follow_input(self.input.keys(), &records))?;
        // Both tables are written in one transaction.
        let newest = "SELECT count(*) FROM counts FULL JOIN (SELECT word, max(total) AS total FROM changes GROUP BY word) AS newest \
                      USING (word) WHERE counts.total IS DISTINCT FROM newest.total";
        if self.server.query(&self.database, newest)? != "0\n" {
            return Err(Finding::new("the upserted counts differ from the appended ones"));
        }
        self.judged = records.len() as u64;
        self.input.judge()
    }

    fn judged(&self) -> u64 {
        self.judged
    }
}
