//! The metadata of Delta and Iceberg tables, the URLs of objects, and the answers of Kinesis.

#![allow(clippy::duplicate_mod, reason = "the modules of a format are private to their parent")]

mod checkpoint;
mod delta;
mod iceberg;
mod input;
mod kinesis;
#[path = "../../../../../connectors/objects/src/urls.rs"]
mod urls;

use crate::table::transform::Transform;

/// Memory that the plan for a table may use. A schema is copied a few times, and each JSON object takes 600 bytes.
const PLAN_LIMIT_BYTES: usize = 4 << 20;

pub(super) fn run(input: &[u8]) {
    let Some((&which, bytes)) = input.split_first() else { return };
    let text = String::from_utf8_lossy(bytes);
    match which % 8 {
        0 => delta::run(bytes),
        1 => iceberg::run(bytes),
        2 => iceberg::snapshots(bytes),
        3 => checkpoint::run(bytes),
        4 => transform(&text),
        5 => url(&text),
        6 => kinesis::arn(&text),
        _ => kinesis::run(bytes),
    }
}

fn transform(text: &str) {
    for transform in Transform::parse(text).into_iter().chain(Transform::parse_call(text).map(|call| call.0)) {
        assert!(!matches!(transform, Transform::Bucket(..=0) | Transform::Truncate(..=0)));
        assert_eq!(Transform::parse(&transform.to_string()), Some(transform));
        if transform != Transform::Identity {
            assert_eq!(Transform::parse_call(&transform.call("a")), Some((transform, "a")));
        }
    }
}

fn url(text: &str) {
    if let Some((scheme, place, path)) = urls::split(text) {
        assert!(!place.is_empty() && !place.contains('/'));
        assert_eq!(format!("{scheme}://{place}/{path}").trim_end_matches('/'), text.trim_end_matches('/'));
    }
    let shown = urls::without_secrets(text.into());
    assert!(shown == text || shown.contains(urls::HIDDEN), "{shown} would be opened instead");
    // `§` marks the secrets.
    let text = text.replace('§', "");
    let (user, secret) = text.split_once(' ').unwrap_or_default();
    let (user, secret) = (user.replace('/', ""), format!("§{secret}§"));
    for url in [
        format!("s3://{user}:{secret}@shop/in"),
        format!("az://shop?sig={secret}"),
        format!("az://{user}:{secret}@shop/in?sig={secret}"),
    ] {
        let shown = urls::without_secrets(url);
        assert!(!shown.contains('§'), "{shown} has a secret");
    }
}
