//! `POST /sql` and the query page on the port of the console.

use std::io::{self, Write};

use millpond::console::{Console, Request, Response};
use millpond::{Error, ErrorKind, Result};

use crate::{Format, StateTables, engine};

/// Maximum size of an answer, which the console holds in memory.
const MAX_ANSWER_BYTES: usize = 16 << 20;

/// Adds SQL over the application's state to its console, under the console's rules of access.
///
/// `GET /sql` is a page for queries. `POST /sql` runs its body as a query of [`StateTables`], and answers with a JSON object per
/// line, or in the [`Format`] that `?format=` names. The header `Millpond-Batch-Time` has the batch of the checkpoint. An
/// answer has at most 16 MiB. The status is 400 if the query fails, and 503 after its time limit.
///
/// ```
/// fn serve(context: millpond::StreamingContext) -> millpond::Result<()> {
///     let running = context.start()?;
///     millpond_sql::mount(&running.console())?;
///     running.await_termination()
/// }
/// ```
///
/// If you pass requests to [`Console::respond`] yourself, do so on a thread that may block.
///
/// # Errors
/// [`Configuration`](ErrorKind::Configuration) if the application has no directory, or runs in a cluster.
pub fn mount(console: &Console) -> Result<()> {
    mount_tables(console, StateTables::new(directory(console)?)?)
}

/// Like [`mount`], with your own limits and directories.
///
/// ```
/// fn add_sql(running: &millpond::Running) -> millpond::Result<()> {
///     let tables = millpond_sql::StateTables::new("shop.pond")?.memory_limit_bytes(millpond::mebibytes(64));
///     millpond_sql::mount_tables(&running.console(), tables)
/// }
/// ```
///
/// # Errors
/// The same as [`mount`].
pub fn mount_tables(console: &Console, tables: StateTables) -> Result<()> {
    directory(console)?;
    console.mount("/sql", move |request| match request.method.as_str() {
        "GET" => Response::page(include_str!("page.html"), include_str!("page.js")),
        // Writers recurse into nested values, and the console's threads have small stacks.
        "POST" => engine::on_large_stack(|| Ok(answer(&tables, request).unwrap_or_else(failure)))
            .unwrap_or_else(|error| Response::text(500, error.to_string())),
        _ => Response::text(405, "send the query with POST").with_header("Allow", "GET, POST"),
    });
    Ok(())
}

fn failure(error: Error) -> Response {
    let status = match error.kind() {
        ErrorKind::Configuration | ErrorKind::Program => 400,
        ErrorKind::Retry => 503,
        _ => 500,
    };
    Response::text(status, format!("{error}\n"))
}

fn directory(console: &Console) -> Result<&std::path::Path> {
    let missing = "SQL needs the console of an application that has a directory and does not run in a cluster. \
                   In a cluster, query StateTables::of_cluster in a route of your own";
    console.directory().ok_or_else(|| Error::configuration(missing))
}

fn answer(tables: &StateTables, request: &Request) -> Result<Response> {
    let format = request.query().split('&').find_map(|pair| pair.strip_prefix("format=")).unwrap_or("json").parse()?;
    let sql = std::str::from_utf8(&request.body).map_err(|_| Error::configuration("the query is not UTF-8"))?;
    let rows = tables.query(sql)?;
    let rows = if request.query().split('&').any(|pair| pair == "exact") { rows.exact() } else { rows };
    let (time, mut body) = (rows.as_of()[0], Body(Vec::new()));
    rows.write(format, &mut body)?;
    let content_type = match format {
        Format::Table => "text/plain; charset=utf-8",
        Format::Csv => "text/csv; charset=utf-8",
        Format::Json => "application/x-ndjson",
        Format::Parquet => "application/vnd.apache.parquet",
    };
    Ok(Response::new(200, content_type, body.0).with_header("Millpond-Batch-Time", time.as_ms().to_string()))
}

struct Body(Vec<u8>);

impl Write for Body {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > MAX_ANSWER_BYTES {
            let limit_mib = MAX_ANSWER_BYTES >> 20;
            return Err(io::Error::other(format!(
                "it has more than {limit_mib} MiB. Add `limit`, or use millpond-sql"
            )));
        }
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
