//! DuckDB, which reads what a pipeline has written as any other program would.

use std::process::Command;
use std::time::Duration;

use crate::broker::Result;
use crate::install::{finish_within, python_package};

const VERSION: &str = "2.0.1";
/// Maximum time of a query.
const LIMIT: Duration = Duration::from_secs(10 * 60);
/// Prints a row per line, with tabs between the columns.
const PROGRAM: &str = "import duckdb, sys
for row in duckdb.sql(sys.argv[1]).fetchall(): print(*row, sep='\\t')";

/// Runs SQL and returns the rows, with tabs between the columns. A file is a table: `FROM 'orders/*.parquet'`. The first call on
/// a machine downloads DuckDB from PyPI (about 25 MB).
///
/// ```no_run
/// let total = millpond_chaos::query_files("SELECT sum(cents) FROM 'out/*.parquet'")?;
/// assert_eq!(total, "1250\n");
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
///
/// # Errors
///
/// [`ErrorKind::Install`](crate::broker::ErrorKind::Install) if Python or pip is missing, and
/// [`ErrorKind::Failed`](crate::broker::ErrorKind::Failed) with the message of DuckDB.
pub fn query_files(sql: &str) -> Result<String> {
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", python_package("duckdb", VERSION)?).args(["-c", PROGRAM, sql]);
    Ok(finish_within(LIMIT, "Python (python3)", python)?.stdout)
}
