//! Matches limit orders, publishes the trades, and serves the depth of each book. `book` has the matching rules.

mod book;
mod input;

use book::{Book, Order, Trade};
use millpond::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::runner::Io;

/// Number of price levels per side in an answer.
const LEVELS: usize = 5;

#[derive(Deserialize)]
struct Message {
    symbol: String,
    command: Command,
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Command {
    Place(Order),
    Cancel { id: u64 },
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Market {
    book: Book,
    /// Trades of the last batch that had commands for this symbol.
    new_trades: Vec<Trade>,
}

/// Reads `orders`. Writes `trades`.
pub fn pipeline(graph: &Graph, io: &Io) {
    graph
        .source("orders", io.source::<Message>("orders", input::message))
        .map(|message| (message.symbol, message.command))
        // One call per symbol and batch. With `map_with_state`, each command would copy the book.
        .update_active_by_key("books", |commands, market: Option<Market>| {
            let (mut book, mut new_trades) = (market.unwrap_or_default().book, Vec::new());
            for command in commands {
                match command {
                    Command::Place(order) => book.place(order, &mut new_trades),
                    Command::Cancel { id } => book.cancel(id),
                }
            }
            Some(Market { book, new_trades })
        })
        .served()
        .flat_map(|(symbol, market)| market.new_trades.into_iter().map(move |trade| (symbol.clone(), trade)))
        .sink("trades", io.sink("trades"));
}

/// Answers `/api/books/SYMBOL` from committed state. Fails if the pipeline has stopped or recovers for too long.
pub fn api(running: &Running, path: &str) -> millpond::Result<Option<Value>> {
    let Some(symbol) = path.strip_prefix("/api/books/") else { return Ok(None) };
    let market = running.state::<String, Market>("books")?.get(symbol)?;
    Ok(market.map(|market| json!(market.book.depth(LEVELS))))
}
