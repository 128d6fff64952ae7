//! Removes the details that only Python needs from a value: its subclass, or its private attributes.
//!
//! `millpond._details` makes them. Keys, aggregations, columns and sinks see values without them.

use std::borrow::Cow;

use millpond::Datum;
use millpond::datum::{Reader, Token, Writer};
use millpond_connector::doubt::Doubt;

use crate::doubts;

pub(crate) const DETAILED: Token<'_> = Token::Record("detailed\0details\0value");

/// Removes the details of a value and of all its parts.
#[inline]
pub(crate) fn without(value: &Datum) -> Cow<'_, Datum> {
    if !value.records().any(|names| Token::Record(names) == DETAILED) {
        return Cow::Borrowed(value);
    }
    let (mut reader, mut writer) = (value.reader(), Writer::default());
    while let Ok(token) = reader.token() {
        if token == DETAILED { skip(&mut reader) } else { writer.token(token) }
    }
    Cow::Owned(writer.finish())
}

/// Returns the value inside the details, if there are any. Its parts keep theirs.
#[cold]
pub(crate) fn inner(value: &Datum) -> Option<Datum> {
    let mut reader = value.reader();
    reader.token().ok().filter(|token| *token == DETAILED)?;
    skip(&mut reader);
    reader.datum().ok()
}

/// Skips details. A time of NumPy means nothing without them, because they have its unit.
fn skip(reader: &mut Reader<'_>) {
    let mut ahead = reader.clone();
    if let (Ok(Token::Map(1)), Ok(Token::Text("dtype")), Ok(Token::Text(dtype))) =
        (ahead.token(), ahead.token(), ahead.token())
    {
        doubts::here().note(Doubt::NUMPY_TIME_AS_NUMBER, 1, format_args!("a {dtype} becomes a number"));
    }
    drop(reader.datum());
}
