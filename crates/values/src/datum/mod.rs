//! [`Datum`]: a value whose type is known only at run time, such as a Python object or a JSON document.
//!
//! A datum is its canonical bytes. `tokens` writes and reads them, and `forms` connects them to serde. crates/engine/FORMAT.md has the layout.

pub(crate) mod equal;
mod forms;
#[cfg(test)]
mod tests;
mod tokens;

use std::fmt;
use std::hash::{Hash, Hasher};

pub use tokens::{DEPTH_LIMIT, Reader, Token, Writer};

/// The name under which serde, and therefore a checkpoint, knows the type.
pub const TYPE_NAME: &str = "millpond datum";

/// Number of bytes that need no allocation. With them, a datum is as large as a `String`.
const INLINE_BYTES: usize = 22;

/// A value of any type: nothing, a boolean, a number, text, bytes, or a collection or record of such values.
///
/// It can be a record, a key or a state. Two data are equal if their bytes are, so `1` and `1.0` differ. A text is encoded like a
/// `String`, and has the same partition as a key. Formats for people, such as JSON, show the plain value, and so do `millpond state`,
/// SQL and the console.
///
/// ```
/// use millpond::Datum;
///
/// let order: Datum = serde_json::from_str(r#"{"card": "a", "cents": [120, 80]}"#)?;
/// assert_eq!(order.to_string(), r#"{"card":"a","cents":[120,80]}"#);
///
/// let (word, count) = Datum::pair(&"pond".into(), &3.into()).as_pair().expect("a pair");
/// assert_eq!((word.as_str(), count.as_i64(), Datum::from(0.5).as_f64()), (Some("pond"), Some(3), Some(0.5)));
/// assert_eq!(Datum::from_bytes(word.as_bytes()), word);
/// assert!(Datum::default().is_null());
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone)]
pub struct Datum(Bytes);

#[derive(Clone)]
enum Bytes {
    Inline(u8, [u8; INLINE_BYTES]),
    Heap(Box<[u8]>),
}

impl Datum {
    /// Wraps the bytes that [`as_bytes`](Self::as_bytes) has returned. Other bytes cause errors when the datum is read.
    #[inline]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Datum::of_parts(&[bytes])
    }

    #[inline]
    fn of_parts(parts: &[&[u8]]) -> Self {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        if length > INLINE_BYTES {
            return Datum(Bytes::Heap(parts.concat().into()));
        }
        let (mut inline, mut at) = ([0; INLINE_BYTES], 0);
        for part in parts {
            inline[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        Datum(Bytes::Inline(length as u8, inline))
    }

    /// Returns the canonical bytes.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Bytes::Inline(length, bytes) => &bytes[..usize::from(*length)],
            Bytes::Heap(bytes) => bytes,
        }
    }

    /// Returns a reader of the parts.
    #[inline]
    pub fn reader(&self) -> Reader<'_> {
        Reader::new(self.as_bytes())
    }

    /// Returns the names of all [records](Token::Record) in the value.
    ///
    /// ```
    /// assert_eq!(millpond_connector::Datum::from("text").records().next(), None);
    /// ```
    #[inline]
    pub fn records(&self) -> impl Iterator<Item = &str> {
        let (mut reader, mut left) = (self.reader(), usize::from(self.as_bytes().contains(&tokens::RECORD)));
        std::iter::from_fn(move || {
            while left > 0 {
                let token = reader.token().ok()?;
                left = (left - 1).saturating_add(token.parts());
                if let Token::Record(names) = token {
                    return Some(names);
                }
            }
            None
        })
    }

    /// Creates a tuple of two.
    #[inline]
    pub fn pair(first: &Datum, second: &Datum) -> Self {
        let heads = [tokens::head_as_part(first), tokens::head_as_part(second)];
        Datum::of_parts(&[&tokens::PAIR, heads[0].as_bytes(), first.as_bytes(), heads[1].as_bytes(), second.as_bytes()])
    }

    /// Returns the parts of a tuple of two.
    #[inline]
    pub fn as_pair(&self) -> Option<(Datum, Datum)> {
        let mut reader = Reader::of_parts(self.as_bytes().strip_prefix(&tokens::PAIR)?);
        Some((reader.datum().ok()?, reader.datum().ok()?))
    }

    /// Returns whether this is the missing value.
    #[inline]
    pub fn is_null(&self) -> bool {
        self.as_bytes() == [tokens::NULL]
    }

    /// Returns the text, if this is one.
    #[inline]
    pub fn as_str(&self) -> Option<&str> {
        // No UTF-8 begins with a tag.
        std::str::from_utf8(self.as_bytes()).ok()
    }

    /// Returns the integer, if this is one.
    #[inline]
    pub fn as_i64(&self) -> Option<i64> {
        match self.reader().token() {
            Ok(Token::Int(number)) => Some(number),
            _ => None,
        }
    }

    /// Returns a number of either kind. Large integers are rounded.
    #[inline]
    pub fn as_f64(&self) -> Option<f64> {
        match self.reader().token() {
            Ok(Token::Int(number)) => Some(number as f64),
            Ok(Token::Float(number)) => Some(number),
            _ => None,
        }
    }
}

/// The missing value.
impl Default for Datum {
    fn default() -> Self {
        Token::Null.into()
    }
}

/// Meant for values without parts. A collection must be empty.
impl From<Token<'_>> for Datum {
    #[inline]
    fn from(token: Token<'_>) -> Self {
        match token {
            Token::Text(text) => text.into(),
            _ => {
                let (head, body) = tokens::encode(token);
                Datum::of_parts(&[head.as_bytes(), body])
            }
        }
    }
}

impl From<&str> for Datum {
    #[inline]
    fn from(text: &str) -> Self {
        Datum::from_bytes(text.as_bytes())
    }
}

impl From<i64> for Datum {
    #[inline]
    fn from(number: i64) -> Self {
        Token::Int(number).into()
    }
}

impl From<f64> for Datum {
    #[inline]
    fn from(number: f64) -> Self {
        Token::Float(number).into()
    }
}

impl PartialEq for Datum {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Datum {}

impl Hash for Datum {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

/// Shows a text as it is, and everything else as JSON.
impl fmt::Display for Datum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.as_str() {
            Some(text) => f.write_str(text),
            None => fmt::Debug::fmt(self, f),
        }
    }
}

impl fmt::Debug for Datum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).unwrap_or_else(|error| format!("<{error}>")))
    }
}
