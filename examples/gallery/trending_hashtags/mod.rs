//! Ranks the hashtags of the last minute for each language, every ten seconds.

mod input;

use std::collections::BTreeSet;

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond_ml::sketch::{Distinct, HeavyHitters, Sketch};
use serde::Deserialize;
use serde_json::json;

use crate::runner::{Io, Page, keep_newest, newest};

const LENGTH: Duration = Duration::from_secs(60);
const SLIDE: Duration = Duration::from_secs(10);
const PLACES: usize = 3;

/// Draws the recent rankings.
pub const PAGE: Page = Page {
    title: "Trending hashtags",
    script: include_str!("page.js"),
    data: |running| newest(running, "recent-trends"),
};

#[derive(Deserialize)]
struct Post {
    author: String,
    language: String,
    text: String,
    at_ms: u64,
}

/// The hashtags and the authors of a window. Its size is bounded, however many there are.
type Summary = (HeavyHitters, Distinct);

/// Reads `posts`. Writes `trends`.
pub fn pipeline(graph: &Graph, io: &Io) {
    let trends = graph
        .source("posts", io.source::<Post>("posts", input::post))
        .event_time("post-time", |post| post.at_ms, Watermarks::bounded_out_of_orderness(seconds(2)).stand_still())
        .map(|post| (post.language, (hashtags(&post.text), post.author)))
        .filter(|(_, (tags, _))| !tags.is_empty())
        .sliding(LENGTH, SLIDE)
        .fold("sketches", Summary::default(), add, Sketch::merge)
        .into_stream()
        .map(|((language, window), (tags, authors))| {
            let top: Vec<_> = tags.top(PLACES).into_iter().map(|tag| (tag.item, tag.at_least)).collect();
            (language, json!({ "until_ms": window.end_ms, "top": top, "authors": authors.estimate() }))
        });
    keep_newest(trends.clone().map(|trends| json!(trends)), "recent-trends", 200);
    trends.sink("trends", io.sink("trends"));
}

fn add((mut counts, mut authors): Summary, (tags, author): (BTreeSet<String>, String)) -> Summary {
    tags.into_iter().for_each(|tag| counts.add(tag));
    authors.add(&author);
    (counts, authors)
}

/// Returns the distinct hashtags in lower case. A `HashSet` would iterate in a different order in
/// each run.
fn hashtags(text: &str) -> BTreeSet<String> {
    let tags = text.split_whitespace().filter_map(|word| word.strip_prefix('#'));
    let tags = tags.filter_map(|tag| tag.split(|c: char| c.is_ascii_punctuation() && c != '_').next());
    tags.filter(|tag| !tag.is_empty()).map(str::to_lowercase).collect()
}
