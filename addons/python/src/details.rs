//! Removes the details that only Python needs from a value: its subclass, or its private attributes.
//!
//! `millpond._details` makes them. Keys, aggregations, columns and sinks see values without them.

use std::borrow::Cow;

use millpond::Datum;
use millpond::datum::{Token, Writer};

pub(crate) const DETAILED: Token<'_> = Token::Record("detailed\0details\0value");

/// Removes the details of a value and of all its parts.
#[inline]
pub(crate) fn without(value: &Datum) -> Cow<'_, Datum> {
    if !value.records().any(|names| Token::Record(names) == DETAILED) {
        return Cow::Borrowed(value);
    }
    let (mut reader, mut writer) = (value.reader(), Writer::default());
    while let Ok(token) = reader.token() {
        if token == DETAILED { drop(reader.datum()) } else { writer.token(token) }
    }
    Cow::Owned(writer.finish())
}

/// Returns the value inside the details, if there are any. Its parts keep theirs.
#[cold]
pub(crate) fn inner(value: &Datum) -> Option<Datum> {
    let mut reader = value.reader();
    reader.token().ok().filter(|token| *token == DETAILED)?;
    drop(reader.datum());
    reader.datum().ok()
}
