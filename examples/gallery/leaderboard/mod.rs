//! Adds up the points of players, ranks them for each game, and answers requests from the pipeline's own state.

mod input;

use millpond::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::runner::Io;

const PLACES: usize = 5;

#[derive(Deserialize)]
struct Score {
    game: String,
    player: String,
    points: u32,
}

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    player: String,
    points: u64,
}

/// Reads `scores`. Writes `boards`.
pub fn pipeline(graph: &Graph, io: &Io) {
    graph
        .source("scores", io.source::<Score>("scores", input::score))
        .map(|score| ((score.game, score.player), u64::from(score.points)))
        .fold_state("totals", 0, |total: u64, points| total + points)
        .served()
        // `rank` takes out the total that a new one replaces.
        .as_events()
        .map(|((game, player), points)| (game, Entry { player, points }))
        .fold_state("top", Vec::new(), rank)
        .served()
        .sink("boards", io.sink("boards"));
}

/// Totals only grow, so a player can enter the board only by scoring. The board needs no other players.
fn rank(mut board: Vec<Entry>, new: Entry) -> Vec<Entry> {
    board.retain(|entry| entry.player != new.player);
    board.push(new);
    board.sort_by(|a, b| b.points.cmp(&a.points).then_with(|| a.player.cmp(&b.player)));
    board.truncate(PLACES);
    board
}

/// Answers `/api/GAME/top` and `/api/GAME/players/PLAYER` from committed state. Fails if the pipeline has stopped or
/// recovers for too long.
pub fn api(running: &Running, path: &str) -> millpond::Result<Option<Value>> {
    Ok(match path.split('/').collect::<Vec<_>>()[..] {
        ["", "api", game, "top"] => running.state::<String, Vec<Entry>>("top")?.get(game)?.map(|board| json!(board)),
        ["", "api", game, "players", player] => {
            let totals = running.state::<(String, String), u64>("totals")?;
            totals.get(&(game.to_owned(), player.to_owned()))?.map(|points| json!({ "points": points }))
        }
        _ => None,
    })
}
