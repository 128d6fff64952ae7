//! Compares the types that a program has declared for its states.
//!
//! Two texts must be equal, unless the newer one lists its defaults, as Python's do:
//! `Card(spent: int, tags: list[str] | None) with defaults for [Card.tags]`. It may then have more alternatives, and more
//! fields if these have a default.

use std::collections::BTreeMap;

const DEFAULTS: &str = " with defaults for [";
/// Types with more levels must be equal.
const DEPTH_LIMIT: usize = 100;

/// Returns whether a program that declares `new` reads what was stored as `old`.
pub(super) fn reads(new: &str, old: &str) -> bool {
    let old = old.rsplit_once(DEFAULTS).map_or(old, |(old, _)| old);
    match new.rsplit_once(DEFAULTS) {
        Some((new, defaults)) => includes(new, old, &split(defaults.trim_end_matches(']'), ", "), 0),
        None => new == old,
    }
}

fn includes(new: &str, old: &str, defaults: &[&str], depth: usize) -> bool {
    let has = |old: &str| split(new, " | ").into_iter().any(|new| new == old || extends(new, old, defaults, depth + 1));
    new == old || depth < DEPTH_LIMIT && split(old, " | ").into_iter().all(has)
}

fn extends(new: &str, old: &str, defaults: &[&str], depth: usize) -> bool {
    let (Some((head, new)), Some((old_head, old))) = (parts(new), parts(old)) else { return false };
    let includes = |new, old| includes(new, old, defaults, depth);
    match head.strip_suffix('(') {
        _ if head != old_head => false,
        Some(class) => {
            let [new, old] = [new, old].map(|fields| {
                fields
                    .into_iter()
                    .map(|field| field.split_once(": ").unwrap_or((field, "")))
                    .collect::<BTreeMap<_, _>>()
            });
            old.iter().all(|(name, old)| new.get(name).is_some_and(|new| includes(new, old)))
                && new
                    .keys()
                    .all(|name| old.contains_key(name) || defaults.contains(&format!("{class}.{name}").as_str()))
        }
        None if head == "Literal[" => old.iter().all(|value| new.contains(value)),
        None => new.len() == old.len() && new.iter().zip(old).all(|(new, old)| includes(new, old)),
    }
}

/// Divides `Card(a: int, b: str)` into `Card(` and its fields, and `list[int]` likewise.
fn parts(text: &str) -> Option<(&str, Vec<&str>)> {
    let (head, rest) = text.split_at(text.find(if text.ends_with(')') { '(' } else { '[' })? + 1);
    Some((head, split(rest.strip_suffix([')', ']'])?, ", ")))
}

/// Splits at the separators that are outside of all brackets.
fn split<'a>(text: &'a str, separator: &str) -> Vec<&'a str> {
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, letter) in text.char_indices() {
        depth += i32::from("([".contains(letter)) - i32::from(")]".contains(letter));
        if depth == 0 && at >= start && text[at..].starts_with(separator) {
            parts.push(&text[start..at]);
            start = at + separator.len();
        }
    }
    parts.extend((!text.is_empty()).then(|| &text[start..]));
    parts
}

#[cfg(test)]
mod tests {
    use super::reads;

    #[test]
    fn a_type_may_gain_alternatives_and_fields_with_defaults() {
        let old = "A(x: dict[str, B()], y: Literal[on])";
        for (new, is_read) in [
            (old, true),
            ("A(y: Literal[off, on], x: None | dict[str, B(z: int)]) | C()", true),
            ("A(x: dict[str, B()], y: Literal[on], z: int)", false),
            ("A(x: dict[int, B()], y: Literal[on])", false),
            ("A(x: dict[str, B()], y: Literal[off])", false),
            ("A(x: dict[str, B()])", false),
            ("C(x: dict[str, B()], y: Literal[on])", false),
        ] {
            assert_eq!(reads(&format!("{new} with defaults for [A.y, B.z]"), old), is_read, "{new}");
            assert_eq!(reads(new, old), new == old, "{new}");
        }
    }
}
