//! Writes and reads the bytes of a [`Datum`], one token at a time.

use super::Datum;
use crate::error::{Error, ErrorKind, Result};

/// Maximum number of collections inside each other. Readers that call themselves stop there. `serde_json` reads at most 127,
/// which leaves room for pairs and lists around a document.
pub const DEPTH_LIMIT: usize = 200;

// Tags are continuation bytes of UTF-8, so a datum that is only a text needs none.
pub(super) const NULL: u8 = 0x80;
const FALSE: u8 = 0x81;
const TRUE: u8 = 0x82;
const INT: u8 = 0x83;
const FLOAT: u8 = 0x84;
const TEXT: u8 = 0x85;
const BYTES: u8 = 0x86;
const TUPLE: u8 = 0x87;
const LIST: u8 = 0x88;
const SET: u8 = 0x89;
const MAP: u8 = 0x8a;
pub(super) const RECORD: u8 = 0x8b;
const TAGS: std::ops::RangeInclusive<u8> = 0x80..=0xbf;

/// The beginning of a tuple of two.
pub(super) const PAIR: [u8; 2] = [TUPLE, 2];

/// A value without parts, or the beginning of one whose parts follow.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Token<'a> {
    /// The missing value.
    Null,
    /// A boolean.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number. All NaNs are written as the same one.
    Float(f64),
    /// A text.
    Text(&'a str),
    /// Bytes.
    Bytes(&'a [u8]),
    /// A tuple of this many values.
    Tuple(usize),
    /// A list of this many values.
    List(usize),
    /// A set of this many values, which are sorted by their bytes.
    Set(usize),
    /// A map of this many entries, each a key and a value.
    Map(usize),
    /// A value of a named type. The text is that name, followed by a zero byte and a name for each field. Without fields, a single
    /// value follows, which stands for the whole: the text of a date, for example.
    Record(&'a str),
}

impl Token<'_> {
    /// Returns the number of values that follow as parts of this one.
    #[inline]
    pub fn parts(self) -> usize {
        match self {
            Token::Tuple(count) | Token::List(count) | Token::Set(count) => count,
            Token::Map(entries) => entries.saturating_mul(2),
            Token::Record(names) => names.bytes().filter(|byte| *byte == 0).count().max(1),
            _ => 0,
        }
    }
}

/// A tag with its number.
#[derive(Default)]
pub(super) struct Head {
    bytes: [u8; 11],
    length: usize,
}

impl Head {
    #[inline]
    fn of(tag: u8) -> Head {
        let mut head = Head::default();
        head.push(tag);
        head
    }

    #[inline]
    fn numbered(tag: u8, mut number: u64) -> Head {
        let mut head = Head::of(tag);
        while number >= 0x80 {
            head.push(number as u8 | 0x80);
            number >>= 7;
        }
        head.push(number as u8);
        head
    }

    #[inline]
    fn push(&mut self, byte: u8) {
        self.bytes[self.length] = byte;
        self.length += 1;
    }

    #[inline]
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// Returns the bytes of a token that is part of another value.
#[inline]
pub(super) fn encode(token: Token<'_>) -> (Head, &[u8]) {
    let counted = |tag, count: usize| Head::numbered(tag, count as u64);
    let head = match token {
        Token::Text(text) => return (counted(TEXT, text.len()), text.as_bytes()),
        Token::Bytes(bytes) => return (counted(BYTES, bytes.len()), bytes),
        Token::Record(names) => return (counted(RECORD, names.len()), names.as_bytes()),
        Token::Null => Head::of(NULL),
        Token::Bool(value) => Head::of(if value { TRUE } else { FALSE }),
        Token::Int(number) => Head::numbered(INT, ((number << 1) ^ (number >> 63)) as u64),
        Token::Float(number) => {
            let bits = if number.is_nan() { 0x7ff8 << 48 } else { number.to_bits() };
            let mut head = Head::of(FLOAT);
            bits.to_le_bytes().into_iter().for_each(|byte| head.push(byte));
            head
        }
        Token::Tuple(count) => counted(TUPLE, count),
        Token::List(count) => counted(LIST, count),
        Token::Set(count) => counted(SET, count),
        Token::Map(entries) => counted(MAP, entries),
    };
    (head, &[])
}

#[inline]
fn is_bare_text(bytes: &[u8]) -> bool {
    !bytes.first().is_some_and(|first| TAGS.contains(first))
}

/// Returns what precedes the bytes of a datum when it becomes part of another.
#[inline]
pub(super) fn head_as_part(datum: &Datum) -> Head {
    let bytes = datum.as_bytes();
    if is_bare_text(bytes) { Head::numbered(TEXT, bytes.len() as u64) } else { Head::default() }
}

/// Builds data from tokens. After a token with parts, the caller must write exactly that many values.
///
/// ```
/// use millpond::datum::{Token, Writer};
///
/// let mut writer = Writer::with_capacity(64);
/// writer.token(Token::Record("Order\0card\0cents"));
/// writer.token(Token::Text("a"));
/// writer.datum(&120.into());
/// let order = writer.finish();
/// assert_eq!(order.to_string(), r#"{"card":"a","cents":120}"#);
///
/// let mut reader = order.reader();
/// assert_eq!(reader.token()?.parts(), 2);
/// assert_eq!(reader.clone().skip(1)?, b"\x85\x01a");
/// assert_eq!((reader.datum()?, reader.token()?), ("a".into(), Token::Int(120)));
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Debug, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// Returns a writer with room for this many bytes.
    #[inline]
    pub fn with_capacity(bytes: usize) -> Self {
        Writer(Vec::with_capacity(bytes))
    }

    /// Returns where the next token will be.
    pub(super) fn position(&self) -> usize {
        self.0.len()
    }

    /// Replaces the token of an empty collection at a position, once its parts have been counted.
    pub(super) fn set_count(&mut self, position: usize, token: Token<'_>) {
        match *encode(token).0.as_bytes() {
            [_, count] => self.0[position + 1] = count,
            ref head => drop(self.0.splice(position..position + 2, head.iter().copied())),
        }
    }

    /// Appends a token.
    #[inline]
    pub fn token(&mut self, token: Token<'_>) {
        let (head, body) = encode(token);
        if !(self.0.is_empty() && matches!(token, Token::Text(_))) {
            self.0.extend_from_slice(head.as_bytes());
        }
        self.0.extend_from_slice(body);
    }

    /// Appends a whole value.
    #[inline]
    pub fn datum(&mut self, datum: &Datum) {
        if !self.0.is_empty() {
            self.0.extend_from_slice(head_as_part(datum).as_bytes());
        }
        self.0.extend_from_slice(datum.as_bytes());
    }

    /// Returns the datum. The writer can then build the next one.
    #[inline]
    pub fn finish(&mut self) -> Datum {
        let datum = Datum::from_bytes(&self.0);
        self.0.clear();
        datum
    }
}

/// Reads the tokens of a datum: see [`Writer`].
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    /// Whether the rest is a text without a tag.
    is_bare_text: bool,
}

impl<'a> Reader<'a> {
    #[inline]
    pub(super) fn new(datum: &'a [u8]) -> Self {
        Reader { rest: datum, is_bare_text: is_bare_text(datum) }
    }

    #[inline]
    pub(super) fn of_parts(parts: &'a [u8]) -> Self {
        Reader { rest: parts, is_bare_text: false }
    }

    /// Reads the next token. A collection never has more values than there are bytes left.
    ///
    /// # Errors
    /// If the bytes are damaged, have ended, or are in a newer format.
    #[inline]
    pub fn token(&mut self) -> Result<Token<'a>> {
        let before = self.rest;
        self.try_token().ok_or_else(|| unreadable(before))
    }

    /// Reads the next value with all its parts.
    ///
    /// # Errors
    /// As [`token`](Self::token).
    #[inline]
    pub fn datum(&mut self) -> Result<Datum> {
        let before = self.rest;
        match self.token()? {
            Token::Text(text) => return Ok(text.into()),
            token => self.skip(token.parts())?,
        };
        Ok(Datum::from_bytes(&before[..before.len() - self.rest.len()]))
    }

    /// Moves past this many values, and returns their bytes.
    ///
    /// # Errors
    /// As [`token`](Self::token). A text is not checked.
    pub fn skip(&mut self, mut values: usize) -> Result<&'a [u8]> {
        let before = self.rest;
        while values > 0 {
            let parts = match self.rest {
                [TEXT, length @ ..0x80, rest @ ..] if rest.len() >= usize::from(*length) && !self.is_bare_text => {
                    self.rest = &rest[usize::from(*length)..];
                    0
                }
                _ => self.token()?.parts(),
            };
            values = (values - 1).saturating_add(parts);
        }
        Ok(&before[..before.len() - self.rest.len()])
    }

    #[inline]
    fn try_token(&mut self) -> Option<Token<'a>> {
        if std::mem::take(&mut self.is_bare_text) {
            return std::str::from_utf8(std::mem::take(&mut self.rest)).ok().map(Token::Text);
        }
        Some(match *self.rest.split_off_first()? {
            NULL => Token::Null,
            FALSE => Token::Bool(false),
            TRUE => Token::Bool(true),
            INT => self.number().map(|number| Token::Int((number >> 1) as i64 ^ -((number & 1) as i64)))?,
            FLOAT => Token::Float(f64::from_le_bytes(self.rest.split_off(..8)?.try_into().ok()?)),
            TEXT => Token::Text(std::str::from_utf8(self.bytes()?).ok()?),
            BYTES => Token::Bytes(self.bytes()?),
            TUPLE => Token::Tuple(self.count()?),
            LIST => Token::List(self.count()?),
            SET => Token::Set(self.count()?),
            MAP => Token::Map(self.count()?),
            RECORD => Token::Record(std::str::from_utf8(self.bytes()?).ok()?),
            _ => return None,
        })
    }

    #[inline]
    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.rest.split_off_first()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    #[inline]
    fn count(&mut self) -> Option<usize> {
        usize::try_from(self.number()?).ok().filter(|count| *count <= self.rest.len())
    }

    #[inline]
    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.count()?;
        self.rest.split_off(..length)
    }
}

#[cold]
fn unreadable(token: &[u8]) -> Error {
    match token.first() {
        Some(tag) if TAGS.contains(tag) && *tag > RECORD => {
            Error::newer_format("a datum", format_args!("tag {tag:#x}"))
        }
        _ => Error::new(ErrorKind::Program, "the bytes of a datum are damaged"),
    }
}
