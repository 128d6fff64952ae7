//! Divides a stream into events: server-sent events as section 9.2 of the HTML standard defines them, or one for each line.
//!
//! Unlike in a browser, data that is not UTF-8 stays as it is, for the decoder to judge.

use std::mem::take;
use std::time::Duration;

/// Maximum length of an id. Servers refuse longer headers.
const ID_LIMIT_BYTES: usize = 8 << 10;
/// More than a line has besides its value.
const NAME_BYTES: usize = 16;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

#[derive(Debug, PartialEq)]
pub(super) enum Item {
    /// The type is empty if the server has not named one.
    Event { kind: String, data: Vec<u8> },
    /// A block without data has changed the id.
    Id,
    /// An event over the limit. Its id counts nevertheless.
    TooLarge,
    /// An id that no header can carry. It is ignored.
    UnusableId,
}

#[derive(Default)]
pub(super) struct Parser {
    has_fields: bool,
    limit_bytes: usize,
    /// The line so far. One that is too long is cut off above the limit.
    line: Vec<u8>,
    has_begun: bool,
    is_after_return: bool,
    /// The event so far.
    kind: String,
    data: Vec<u8>,
    next_id: Option<String>,
    is_too_large: bool,
    /// The id of the last complete block that had one. It holds for the following ones.
    pub(super) id: Option<String>,
    /// How long the server wants clients to wait before they connect again.
    pub(super) retry: Option<Duration>,
}

impl Parser {
    /// Creates a parser for server-sent events, or for a stream of lines. `id` is that of an earlier connection.
    pub(super) fn new(has_fields: bool, id: Option<String>, limit_bytes: usize) -> Self {
        Parser { has_fields, id, limit_bytes, ..Parser::default() }
    }

    /// Consumes input up to the next item, or all of it.
    pub(super) fn next(&mut self, input: &mut &[u8]) -> Option<Item> {
        while !input.is_empty() {
            if take(&mut self.is_after_return) {
                *input = input.strip_prefix(b"\n").unwrap_or(input);
            }
            let end = input.iter().position(|byte| *byte == b'\n' || (self.has_fields && *byte == b'\r'));
            let (part, rest) = input.split_at(end.unwrap_or(input.len()));
            let room = self.limit_bytes.max(ID_LIMIT_BYTES).saturating_add(NAME_BYTES) - self.line.len();
            self.line.extend_from_slice(&part[..part.len().min(room)]);
            *input = rest.get(1..).unwrap_or_default();
            self.is_after_return = *rest.first()? == b'\r';
            if let Some(item) = self.end_line() {
                return Some(item);
            }
        }
        None
    }

    /// Returns the last line of a stream of lines, if it has no end. An incomplete server-sent event is discarded.
    pub(super) fn rest(&mut self) -> Option<Item> {
        if self.has_fields { None } else { self.end_line() }
    }

    fn end_line(&mut self) -> Option<Item> {
        let mut line = take(&mut self.line);
        if !std::mem::replace(&mut self.has_begun, true) && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        if self.has_fields {
            return if line.is_empty() { self.dispatch() } else { self.field(&line) };
        }
        line.pop_if(|byte| *byte == b'\r');
        match line.len() {
            0 => None, // keeps the connection open
            length if length > self.limit_bytes => Some(Item::TooLarge),
            _ => Some(Item::Event { kind: String::new(), data: line }),
        }
    }

    fn field(&mut self, line: &[u8]) -> Option<Item> {
        let colon = line.iter().position(|byte| *byte == b':').unwrap_or(line.len());
        let (name, value) = (&line[..colon], line.get(colon + 1..).unwrap_or_default());
        let value = value.strip_prefix(b" ").unwrap_or(value);
        let text = || String::from_utf8_lossy(value).into_owned();
        match name {
            b"data" if self.data.len() + value.len() > self.limit_bytes => self.is_too_large = true,
            b"data" => {
                self.data.extend_from_slice(value);
                self.data.push(b'\n');
            }
            b"id" if !value.contains(&0) => {
                if value.len() > ID_LIMIT_BYTES || value.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') {
                    return Some(Item::UnusableId);
                }
                self.next_id = Some(text());
            }
            b"event" => self.kind = text(),
            b"retry" if !value.is_empty() && value.iter().all(u8::is_ascii_digit) => {
                self.retry = Some(Duration::from_millis(text().parse().unwrap_or(u64::MAX)));
            }
            // Others, and comments, which have no name.
            _ => {}
        }
        None
    }

    fn dispatch(&mut self) -> Option<Item> {
        let new_id = self.next_id.take().map(|id| Some(id).filter(|id| !id.is_empty())).filter(|id| *id != self.id);
        let has_new_id = new_id.is_some();
        self.id = new_id.unwrap_or_else(|| self.id.take());
        let (kind, mut data) = (take(&mut self.kind), take(&mut self.data));
        let has_data = data.pop().is_some(); // the newline after the last line of data
        if take(&mut self.is_too_large) || (has_data && kind.len() + data.len() > self.limit_bytes) {
            return Some(Item::TooLarge);
        }
        if has_data { Some(Item::Event { kind, data }) } else { has_new_id.then_some(Item::Id) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the items, each after its id, for input that arrives in pieces of several sizes.
    fn check(has_fields: bool, text: &str, expected: &[&str]) {
        for size in [1, 2, 3, 7, text.len()] {
            let (mut parser, mut found) = (Parser::new(has_fields, Some("0".into()), 10), Vec::new());
            let mut note = |item, parser: &Parser| {
                let id = parser.id.as_deref().unwrap_or("none");
                found.push(match item {
                    Item::Event { kind, data } => format!("{id} {kind}={}", String::from_utf8(data).unwrap()),
                    other => format!("{id} {other:?}"),
                });
            };
            for mut piece in text.as_bytes().chunks(size) {
                while let Some(item) = parser.next(&mut piece) {
                    note(item, &parser);
                }
            }
            parser.rest().into_iter().for_each(|item| note(item, &parser));
            assert_eq!(found, expected, "{text:?} in pieces of {size}");
        }
    }

    #[test]
    fn lines_end_in_three_ways_after_one_byte_order_mark() {
        check(true, "data:a\rdata:b\r\ndata:c\n\rdata:d\r\r", &["0 =a\nb\nc", "0 =d"]);
        check(true, "\u{feff}data:a\n\n\u{feff}data:b\n\n", &["0 =a"]);
        check(true, "\u{feff}\u{feff}data:a\n\n", &[]);
    }

    #[test]
    fn server_sent_events_have_fields() {
        check(true, ": hello\nData:x\ndata :x\n data:x\ndata:  a:b\n\n", &["0 = a:b"]);
        check(true, "data\n\ndata\ndata\n\ndata:cut\n", &["0 =", "0 =\n"]);
        check(true, "event:x\nevent:y\ndata:a\n\nevent:z\n\ndata:b\n\n", &["0 y=a", "0 =b"]);
    }

    #[test]
    fn an_id_counts_from_the_end_of_its_block() {
        check(true, "data:a\nid:ü\t1\n\ndata:b\n\nid\ndata:c\n\n", &["ü\t1 =a", "ü\t1 =b", "none =c"]);
        check(true, "id:7\n\nid:7\n\nid:8\n", &["7 Id"]);
        check(true, "id:1\nid:2\0\nid:\x01\ndata:a\n\n", &["0 UnusableId", "1 =a"]);
    }

    #[test]
    fn a_retry_has_only_digits() {
        for (value, ms) in [("015", 15), ("+2", 1), ("2x", 1), ("", 1), ("99999999999999999999", u64::MAX)] {
            let mut parser = Parser::new(true, None, 10);
            assert_eq!(parser.next(&mut format!("retry:1\nretry:{value}\n").as_bytes()), None);
            assert_eq!(parser.retry, Some(Duration::from_millis(ms)), "{value}");
        }
    }

    #[test]
    fn a_skipped_event_leaves_its_id() {
        let long = "x".repeat(2 * ID_LIMIT_BYTES);
        check(true, "data:12345\ndata:12345\nid:7\n\ndata:1234567890\n\n", &["7 TooLarge", "7 =1234567890"]);
        check(
            true,
            &format!("event:{long}\ndata\n\n:{long}\nid:{long}\ndata:a\n\n"),
            &["0 TooLarge", "0 UnusableId", "0 =a"],
        );
    }

    #[test]
    fn other_streams_have_an_event_for_each_line() {
        check(false, "\u{feff}[1,\r2]\r\n\r\n\n12345678901\ndata: x", &["0 =[1,\r2]", "0 TooLarge", "0 =data: x"]);
    }
}
