//! Topic filters, as section 4.7 of MQTT 3.1.1 defines them.

/// Returns whether a subscription to `filter` can bring messages of `topic`.
///
/// The function of `rumqttc` matches no topic that begins with `$`, and panics unless the first character is ASCII.
pub(super) fn matches(filter: &str, topic: &str) -> bool {
    let filter = match filter.split_once('/') {
        Some(("$share", rest)) => rest.split_once('/').map_or(rest, |(_group, filter)| filter),
        // Only the broker knows what other prefixes mean, such as `$queue`.
        Some((prefix, _)) if prefix.starts_with('$') && prefix != "$SYS" => return true,
        _ => filter,
    };
    if topic.starts_with('$') && filter.starts_with(['+', '#']) {
        return false;
    }
    let mut levels = topic.split('/');
    for wanted in filter.split('/') {
        if wanted == "#" {
            return true;
        }
        if !levels.next().is_some_and(|level| wanted == "+" || wanted == level) {
            return false;
        }
    }
    levels.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_match_by_levels() {
        for (filter, matching, other) in [
            ("a/#", "a", "ab"),
            ("a/#", "a/b/c", "b/a"),
            ("a/+", "a/", "a"),
            ("+/+", "/a", "a/b/c"),
            ("#", "über", "$SYS/load"),
            ("$SYS/#", "$SYS/load", "load"),
            ("$share/group/a/+", "a/b", "group/a/b"),
        ] {
            assert!(matches(filter, matching) && !matches(filter, other), "{filter}");
        }
        assert!(matches("$queue/a", "a"));
    }
}
