//! Ranks the hashtags of the last minute for each language, every ten seconds.

mod input;

use std::collections::BTreeSet;

use millpond::event::Watermarks;
use millpond::prelude::*;
use serde::{Deserialize, Serialize};

use crate::runner::Io;

const LENGTH: Duration = Duration::from_secs(60);
const SLIDE: Duration = Duration::from_secs(10);
const PLACES: usize = 3;

#[derive(Deserialize)]
struct Post {
    language: String,
    text: String,
    at_ms: u64,
}

/// Hashtags with their numbers of posts, most frequent first.
type Ranking = Vec<(String, u64)>;

#[derive(Serialize)]
struct Trends {
    until_ms: u64,
    top: Ranking,
}

/// Reads `posts`. Writes `trends`.
pub fn pipeline(graph: &Graph, io: &Io) {
    graph
        .source("posts", io.source::<Post>("posts", input::post))
        .event_time("post-time", |post| post.at_ms, Watermarks::bounded_out_of_orderness(seconds(2)))
        .flat_map(|post| hashtags(&post.text).into_iter().map(move |tag| ((post.language.clone(), tag), 1_u64)))
        .sliding(LENGTH, SLIDE)
        .reduce("counts", |a, b| a + b)
        .map(|(((language, tag), _), posts)| (language, vec![(tag, posts)]))
        // All counts of a window have the same time, so a window of one slide collects exactly these.
        .tumbling(SLIDE)
        .reduce("rankings", merge)
        .map(|((language, window), top)| (language, Trends { until_ms: window.end_ms, top }))
        .sink("trends", io.sink("trends"));
}

/// Returns the distinct hashtags in lower case. A `HashSet` would iterate in a different order in a replay.
fn hashtags(text: &str) -> BTreeSet<String> {
    let tags = text.split_whitespace().filter_map(|word| word.strip_prefix('#'));
    let tags = tags.filter_map(|tag| tag.split(|c: char| c.is_ascii_punctuation() && c != '_').next());
    tags.filter(|tag| !tag.is_empty()).map(str::to_lowercase).collect()
}

/// Breaks ties by name, so the order of merging does not matter.
fn merge(mut ranking: Ranking, other: Ranking) -> Ranking {
    ranking.extend(other);
    ranking.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
    ranking.truncate(PLACES);
    ranking
}
