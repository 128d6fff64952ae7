//! Tests the ranking and live reads.

use millpond_gallery::leaderboard::{api, pipeline};
use serde_json::{Value, json};

use crate::{process_and_crash, start};

fn score((player, points): (&str, u32)) -> Value {
    json!({ "game": "darts", "player": player, "points": points })
}

fn board(entries: [(&str, u32); 5]) -> Value {
    json!(entries.map(|(player, points)| json!({ "player": player, "points": points })))
}

#[test]
fn a_player_enters_the_board_with_all_earlier_points() {
    let mut pond = start(pipeline);
    let first = [("ann", 60), ("bob", 50), ("cy", 40), ("dee", 30), ("eve", 20)];
    process_and_crash(&mut pond, "scores", first.into_iter().chain([("fay", 10)]).map(score));
    assert_eq!(pond.output("boards"), [("darts", board(first))]);
    process_and_crash(&mut pond, "scores", [("fay", 40), ("ann", 1)].map(score));
    let second = board([("ann", 61), ("bob", 50), ("fay", 50), ("cy", 40), ("dee", 30)]);
    assert_eq!(pond.new_output("boards"), [("darts", &second)]);
    assert_eq!(api(pond.running().unwrap(), "/api/darts/top").unwrap(), Some(second));
}

#[test]
fn a_read_after_a_crash_counts_each_score_once() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "scores", [("ann", 3), ("ann", 4)].map(score));
    let get = |path| api(pond.running().unwrap(), path).unwrap();
    assert_eq!(get("/api/darts/players/ann"), Some(json!({ "points": 7 })));
    assert_eq!(get("/api/pinball/players/ann"), None);
}
