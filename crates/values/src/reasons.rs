//! Takes the values of a record out of the reason why it is malformed, before that reaches an error or the log.

/// How the messages of serde begin that quote a value.
const QUOTING: [&str; 3] = ["invalid type: ", "invalid value: ", "unknown variant "];
/// What follows the value in those messages.
const ENDS: [&str; 2] = [", expected ", ", there are no variants"];

/// Returns `invalid type: string, expected u64` for `invalid type: string "4111", expected u64`.
///
/// This works on the text, because each format makes these messages with an error type of its own.
pub fn without_values(reason: &str) -> String {
    let quoted = || {
        let start = QUOTING.iter().filter_map(|words| reason.find(words)).min()?;
        let from = start + reason[start..].find(['"', '`'])?;
        // The value can contain these words too.
        let to = ENDS.iter().filter_map(|words| reason.rfind(words)).max().unwrap_or(reason.len());
        (from < to).then_some((from, to))
    };
    quoted().map_or_else(|| reason.to_owned(), |(from, to)| [reason[..from].trim_end(), &reason[to..]].concat())
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[derive(Debug, serde::Deserialize)]
    enum Status {
        Paid,
    }

    #[derive(Debug, Default, serde::Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Order {
        cents: u8,
        status: Option<Status>,
        by_card: HashMap<String, Vec<Order>>,
    }

    fn reason(json: &str) -> String {
        let reason = without_values(&crate::json::from_slice::<Order>(json.as_bytes()).unwrap_err().to_string());
        let (before, after) = reason.split_once(" at line ").unwrap();
        format!("{before}{}", after.find(',').map_or("", |at| &after[at..]))
    }

    #[test]
    fn a_reason_has_the_field_and_the_types_but_no_value() {
        assert_eq!(
            reason(r#"{"cents": "4111, expected \"1\""}"#),
            "invalid type: string, expected u8, in field `cents`"
        );
        assert_eq!(reason("{\n\"cents\":\n4111}"), "invalid value: integer, expected u8, in field `cents`");
        assert_eq!(reason(r#"{"cents": 1, "status": "4111"}"#), "unknown variant, expected `Paid`, in field `status`");
        assert_eq!(reason(r#"{"cents": {}}"#), "invalid type: map, expected u8, in field `cents`");
        assert!(reason(r#"{"cents": 1, "other": 1}"#).ends_with("`by_card`"));
        assert!(!reason(r#"{"cents": 1, "other": 1}"#).contains("in field"));
    }

    #[test]
    fn the_key_of_a_map_is_no_field() {
        let json = r#"{"by_card": {"4111": [{"cents": 1}, {"cents": true}]}}"#;
        assert_eq!(reason(json), "invalid type: boolean, expected u8, in field `by_card.cents`");
    }
}
