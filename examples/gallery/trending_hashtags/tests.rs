//! Tests the ranking and the sliding window.

use millpond_gallery::trending_hashtags::{PAGE, pipeline};
use serde_json::{Value, json};

use crate::{page_data, process_and_crash, start};

fn post(language: &str, text: &str, second: u64) -> Value {
    json!({ "author": "ann", "language": language, "text": text, "at_ms": second * 1000 })
}

#[test]
fn each_language_has_three_places_and_a_post_counts_once_per_tag() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "posts", [post("en", "#Sun #sun! # #c #b #a", 101), post("es", "#sol", 102)]);
    process_and_crash(&mut pond, "posts", [post("en", "more #SUN, please", 103), post("en", "no tag", 113)]);
    let trends = |top| json!({ "until_ms": 110_000, "top": top, "authors": 1 });
    let expected = [("en", trends(json!([["sun", 2], ["a", 1], ["b", 1]]))), ("es", trends(json!([["sol", 1]])))];
    assert_eq!(pond.output("trends"), expected);
}

#[test]
fn a_post_leaves_the_ranking_after_a_minute() {
    let mut pond = start(pipeline);
    process_and_crash(&mut pond, "posts", [post("en", "#rain", 101), post("en", "#sun", 155)]);
    let trends = |second: u64, top| ("en", json!({ "until_ms": second * 1000, "top": top, "authors": 1 }));
    assert_eq!(pond.output("trends"), [110, 120, 130, 140, 150].map(|end| trends(end, json!([["rain", 1]]))));
    process_and_crash(&mut pond, "posts", [post("en", "no tag", 173)]);
    let expected = [trends(160, json!([["rain", 1], ["sun", 1]])), trends(170, json!([["sun", 1]]))];
    assert_eq!(pond.new_output("trends"), expected);
}

#[test]
fn a_frequent_tag_leads_among_more_tags_than_counters() {
    let mut pond = start(pipeline);
    let posts = (0..2000).map(|n| {
        json!({ "author": (n % 50).to_string(), "language": "en", "text": format!("#sun #t{n}"), "at_ms": 101_000 })
    });
    process_and_crash(&mut pond, "posts", posts.chain([post("en", "no tag", 113)]));
    let trends = &page_data(&mut pond, PAGE)[0][1];
    assert_eq!((&trends["top"][0][0], &trends["authors"]), (&json!("sun"), &json!(50)));
    assert!((1986..=2000).contains(&trends["top"][0][1].as_u64().unwrap()), "{trends}");
}
