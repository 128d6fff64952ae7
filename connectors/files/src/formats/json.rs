//! Distinguishes JSON Lines, indented values and an array of records.

use millpond_connector::walk::Outline;

use super::ends::{Search, line_end_length};

/// Whether `text`, which begins with `[`, is an array of records with this outline. `None`: more text is needed.
pub(super) fn is_array(record: Outline, text: &[u8], is_all: bool) -> Option<bool> {
    let Some(next) = text[1..].trim_ascii_start().first() else { return is_all.then_some(true) };
    let line_end = Search::Line.end(text, None);
    let line = &text[..line_end.unwrap_or(text.len())];
    match (record, next) {
        (Outline::Scalar, _) | (Outline::Object, b'{' | b']') => Some(true),
        _ if line.trim_ascii_end() == b"[" => Some(record != Outline::List || matches!(next, b'[' | b']')),
        // An array that ends in its line is a valid record of JSON Lines.
        (Outline::Any, b'{') if is_open(line) => (is_all || line_end.is_some()).then_some(true),
        _ => Some(false),
    }
}

/// Whether the value at the start of `text` continues after its first line, which has `length` bytes. `None`: more text
/// is needed. A line of JSON Lines that was cut off must not swallow the next one.
pub(super) fn continues(text: &[u8], length: usize, is_all: bool) -> Option<bool> {
    let (line, rest) = text.split_at(length);
    match line.trim_ascii_end() {
        b"{" | b"[" => Some(true),
        [b'{' | b'[', .., b'{' | b'[' | b',' | b':'] if is_open(line) => match rest.get(line_end_length(rest)) {
            Some(next) => Some(b" \t\"]}".contains(next)),
            None => is_all.then_some(false),
        },
        _ => Some(false),
    }
}

/// Whether the value that begins in a line does not end there.
fn is_open(line: &[u8]) -> bool {
    let mut search = Search::VALUE;
    search.end(line, None).is_none()
}
