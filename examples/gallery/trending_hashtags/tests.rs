//! Tests the ranking and the sliding window.

use millpond_gallery::trending_hashtags::pipeline;
use serde_json::{Value, json};

use crate::{process_and_crash, start};

fn post(language: &str, text: &str, second: u64) -> Value {
    json!({ "language": language, "text": text, "at_ms": second * 1000 })
}

#[test]
fn each_language_has_three_places_and_a_post_counts_once_per_tag() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "posts", [post("en", "#Sun #sun! # #c #b #a", 101), post("es", "#sol", 102)]);
    process_and_crash(&mut pond, "posts", [post("en", "more #SUN, please", 103), post("en", "no tag", 113)]);
    let trends = |top| json!({ "until_ms": 110_000, "top": top });
    let expected = [("en", trends(json!([["sun", 2], ["a", 1], ["b", 1]]))), ("es", trends(json!([["sol", 1]])))];
    assert_eq!(pond.output("trends"), expected);
}

#[test]
fn a_post_leaves_the_ranking_after_a_minute() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "posts", [post("en", "#rain", 101), post("en", "#sun", 155)]);
    let trends = |second: u64, top| ("en", json!({ "until_ms": second * 1000, "top": top }));
    assert_eq!(pond.output("trends"), [110, 120, 130, 140, 150].map(|end| trends(end, json!([["rain", 1]]))));
    process_and_crash(&mut pond, "posts", [post("en", "no tag", 173)]);
    let expected = [trends(160, json!([["rain", 1], ["sun", 1]])), trends(170, json!([["sun", 1]]))];
    assert_eq!(pond.new_output("trends"), expected);
}
