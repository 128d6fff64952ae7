//! Keys as a user types them.

use millpond_connector::codec;
use serde_json::Value;

/// Returns whether a value has no number that may be a rounded integer.
pub(super) fn is_exact(value: &Value) -> bool {
    match value {
        Value::Array(elements) => elements.iter().all(is_exact),
        Value::Object(fields) => fields.values().all(is_exact),
        _ => !value.is_f64() || value.as_f64().is_some_and(|number| number.abs() < i64::MAX as f64),
    }
}

/// Removes the spaces of a JSON text, except for those in strings.
pub(super) fn without_spaces(json: &str) -> String {
    let (mut is_string, mut is_escaped) = (false, false);
    let is_kept = |c: &char| {
        is_string ^= *c == '"' && !is_escaped;
        is_escaped = is_string && *c == '\\' && !is_escaped;
        is_string || !c.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}

/// Encodes a key, if it is simple. `key_type` is its recorded structure. Numbers of more than eight bits have the same encoding
/// in all sizes.
pub(super) fn encoded(key: &str, key_type: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    match key_type {
        "String" => codec::encode(key, &mut bytes),
        "bool" => codec::encode(&key.parse::<bool>().ok()?, &mut bytes),
        "u8" => codec::encode(&key.parse::<u8>().ok()?, &mut bytes),
        "i8" => codec::encode(&key.parse::<i8>().ok()?, &mut bytes),
        "u16" | "u32" | "u64" | "u128" => codec::encode(&key.parse::<u128>().ok()?, &mut bytes),
        "i16" | "i32" | "i64" | "i128" => codec::encode(&key.parse::<i128>().ok()?, &mut bytes),
        _ => return None,
    }
    .ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use serde::Serialize;

    use super::*;

    #[test]
    fn simple_keys_are_encoded_as_their_types_are() {
        fn check<K: Serialize + std::fmt::Display>(key: K, key_type: &str) {
            let mut bytes = Vec::new();
            codec::encode(&key, &mut bytes).unwrap();
            assert_eq!(encoded(&key.to_string(), key_type), Some(bytes), "{key} as {key_type}");
        }
        check("apple", "String");
        check("7", "String");
        check(true, "bool");
        check(255_u8, "u8");
        check(-128_i8, "i8");
        for number in [0_u16, 250, 251, 65_535] {
            check(number, "u16");
        }
        check(u32::MAX, "u32");
        check(u64::MAX, "u64");
        check(u128::MAX, "u128");
        check(i16::MIN, "i16");
        check(-5_i32, "i32");
        check(i64::MIN, "i64");
        check(i128::MAX, "i128");
        assert_eq!(encoded("apple", "u64"), None);
        assert_eq!(encoded("[7]", "Vec<u64>"), None);
    }

    #[test]
    fn only_spaces_between_the_parts_of_json_are_removed() {
        assert_eq!(without_spaces(r#" [ 7, "a b\" c" ,{"x": [1 , 2]} ] "#), r#"[7,"a b\" c",{"x":[1,2]}]"#);
    }
}
