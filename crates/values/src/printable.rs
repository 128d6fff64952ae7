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

/// Returns only the first line of a text. The further ones of an error may quote a record.
pub fn first_line(text: impl Display) -> String {
    text.to_string().lines().take(1).collect()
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
