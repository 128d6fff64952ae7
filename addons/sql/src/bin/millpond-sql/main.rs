//! `millpond-sql`: SQL over the state in the directories of running or stopped applications.

mod shell;

use std::io::{self, BufWriter, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use millpond::BoxError;
use millpond::extend::clock::{Clock, SystemClock};
use millpond_sql::datafusion::arrow::temporal_conversions::timestamp_ms_to_datetime;
use millpond_sql::{Format, Rows, StateTables};

type Result<T = ()> = std::result::Result<T, BoxError>;

/// Runs SQL over the newest checkpoint of a Millpond application. Each stateful operator is a table. Changes nothing.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The application's directory, or a savepoint
    directory: PathBuf,
    /// The query. Without it, queries are read from the terminal or the standard input
    query: Option<String>,
    /// Adds another directory, whose tables are named NAME.OPERATOR
    #[arg(long, value_name = "NAME=DIRECTORY")]
    attach: Vec<String>,
    /// table, csv, json or parquet [default: the extension of --output, or table]
    #[arg(long)]
    format: Option<Format>,
    /// Writes the result to a file, which appears only when it is complete
    #[arg(long, value_name = "FILE", requires = "query")]
    output: Option<PathBuf>,
    /// Puts no apostrophe before formulas in CSV, and fails if a table would be cut
    #[arg(long)]
    exact: bool,
    /// Time limit of a query
    #[arg(long, value_name = "N", default_value_t = 60)]
    timeout_seconds: u64,
    /// Memory limit for the groups, joins and sorts of a query
    #[arg(long, value_name = "N", default_value_t = 512)]
    memory_mib: u32,
}

fn main() -> ExitCode {
    let Err(error) = run(Arguments::parse()) else { return ExitCode::SUCCESS };
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    // A reader such as `head` has seen enough.
    if cause.is_some_and(|cause| cause.kind() == io::ErrorKind::BrokenPipe) {
        return ExitCode::SUCCESS;
    }
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

fn run(arguments: Arguments) -> Result {
    let mut tables = StateTables::new(arguments.directory)?
        .timeout(Duration::from_secs(arguments.timeout_seconds))
        .memory_limit_bytes(millpond::mebibytes(arguments.memory_mib.into()));
    for attached in &arguments.attach {
        let (name, directory) = attached.split_once('=').ok_or("--attach needs NAME=DIRECTORY")?;
        tables = tables.attach(name, directory)?;
    }
    let (format, is_exact) = match (arguments.format, &arguments.output) {
        (None, Some(path)) => format_of(path).map(|format| (format, arguments.exact || format == Format::Table))?,
        (format, _) => (format.unwrap_or(Format::Table), arguments.exact),
    };
    match (arguments.query, arguments.output) {
        (None, _) => shell::run(tables, format, is_exact),
        (Some(sql), None) => print(&tables, &sql, format, is_exact),
        (Some(sql), Some(path)) => save(query(&tables, &sql, is_exact)?, format, &path)
            .map_err(|error| format!("{}: {error}", path.display()).into()),
    }
}

fn format_of(path: &Path) -> Result<Format> {
    let advice = "End the name with .csv, .jsonl or .parquet, or add --format";
    match path.extension().unwrap_or_default().to_string_lossy().to_lowercase().as_str() {
        "jsonl" | "ndjson" => Ok(Format::Json),
        "" | "txt" => Ok(Format::Table),
        other => {
            Ok(other.parse().map_err(|_| format!("{}: no format has this extension. {advice}", path.display()))?)
        }
    }
}

/// Starts a query, and reports on stderr what it reads.
fn query(tables: &StateTables, sql: &str, is_exact: bool) -> Result<Rows> {
    let rows = tables.query(sql)?;
    for time_ms in rows.as_of().iter().map(|time| time.as_ms()) {
        let time = timestamp_ms_to_datetime(time_ms.try_into()?).unwrap_or_default();
        eprintln!("-- as of {time} UTC, {} s ago", SystemClock::new().now_ms().saturating_sub(time_ms) / 1000);
    }
    for table in rows.opaque_tables().iter().filter(|table| sql.contains(*table)) {
        eprintln!("-- `{table}` shows encoded bytes, because the checkpoint does not describe all of its types");
    }
    Ok(if is_exact { rows.exact() } else { rows })
}

fn print(tables: &StateTables, sql: &str, format: Format, is_exact: bool) -> Result {
    if format == Format::Parquet && io::stdout().is_terminal() {
        return Err("Parquet is not text. Write it to a file with --output".into());
    }
    Ok(query(tables, sql, is_exact)?.write(format, &mut io::stdout())?)
}

fn save(rows: Rows, format: Format, path: &Path) -> Result {
    if path.exists() && !path.is_file() {
        return Err("this is not a regular file. Redirect the standard output instead".into());
    }
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    rows.write(format, &mut BufWriter::new(&mut file))?;
    file.persist(path)?;
    Ok(())
}
