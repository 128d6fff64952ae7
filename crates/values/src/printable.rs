//! Escapes control characters, so that the name of a file or a server's answer cannot steer a terminal or forge a log line.

use std::fmt::Display;

/// Returns a text as one line.
pub fn line(text: impl Display) -> String {
    escape(&text.to_string(), &[])
}

/// Returns a text with its line breaks and tabs.
pub fn lines(text: impl Display) -> String {
    escape(&text.to_string(), &['\n', '\t'])
}

fn escape(text: &str, kept: &[char]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter.is_control() && !kept.contains(&letter) {
            true => escaped.extend(letter.escape_default()),
            false => escaped.push(letter),
        }
    }
    escaped
}
