//! A service that counts the words of the files in `in/`, and shows its state to clients of PostgreSQL.
//!
//! It takes the port as its argument, 5433 by default. Then: `psql -h localhost -p 5433 -c 'select * from counts'`.

mod queries;
mod server;

use std::net::{Ipv4Addr, TcpListener};

use millpond::prelude::*;
use millpond_sql::{Sql, StateTables};

const DIRECTORY: &str = "words.pond";

fn main() -> Result<(), millpond::BoxError> {
    let port = std::env::args().nth(1).map_or(Ok(5433), |port| port.parse())?;
    std::fs::create_dir_all("in")?;
    let context = StreamingContext::builder("words")
        .directory(DIRECTORY)
        .batch_interval(milliseconds(100))
        // Queries read the newest checkpoint.
        .checkpoint_interval(seconds(1))
        .open(|graph| {
            graph
                .source("lines", FileSource::directory("in"))
                .flat_map(|line| line.split_whitespace().map(String::from).collect::<Vec<_>>())
                .sql::<(String, u64)>("select value, count(*) from batch group by value")?
                .update_active_by_key("counts", |new, total: Option<u64>| Some(total.unwrap_or(0) + new.sum()))
                .sink("out", FileSink::json("out"));
            Ok(())
        })?;

    // There is no password, so only this machine may connect.
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let address = listener.local_addr()?;
    let server = server::start(listener, StateTables::new(DIRECTORY)?)?;
    let outcome = context.run_until_signal_with(|_| println!("listening on {address}"));
    server.shutdown_background();
    Ok(outcome?)
}
