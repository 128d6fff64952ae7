//! The types within keys that are datums. A program declares none, so only its keys show that they have changed.

use std::collections::BTreeSet;

use millpond_connector::datum::Token;
use millpond_connector::{Datum, codec};

/// Returns the types in a key, and adds the members of enums to `members`. A key with a null does not show its types.
pub(crate) fn form_of(mut key: &[u8], members: &mut BTreeSet<String>) -> Option<String> {
    types_in(&codec::take::<Datum>(&mut key)?, members)
}

/// Returns the types in a key. Keys with different ones are never equal.
#[doc(hidden)]
pub fn form_of_datum(key: &Datum) -> Option<String> {
    types_in(key, &mut BTreeSet::new())
}

fn zone_of(datetime: &str) -> &'static str {
    match datetime.split_once('T') {
        _ if datetime.ends_with(']') => "in a named zone",
        Some((_, time)) if time.contains(['+', '-']) => "with an offset",
        _ => "without a zone",
    }
}

fn types_in(datum: &Datum, members: &mut BTreeSet<String>) -> Option<String> {
    let (mut reader, mut left, mut types) = (datum.reader(), 1_usize, Vec::new());
    while left > 0 {
        let token = reader.token().ok()?;
        let (name, is_opened) = match token {
            Token::Null => (None, false),
            Token::Bool(_) => (Some("bool"), false),
            Token::Int(_) => (Some("int"), false),
            Token::Float(_) => (Some("float"), false),
            Token::Text(_) => (Some("str"), false),
            Token::Bytes(_) => (Some("bytes"), false),
            Token::Tuple(_) => (Some("tuple of"), true),
            Token::Record(names) => (names.split('\0').next(), names.contains(':') && names.contains('\0')),
            _ => (Some("collection"), false),
        };
        types.push(name);
        left = (left - 1).saturating_add(if is_opened { token.parts() } else { 0 });
        for _ in 0..if is_opened { 0 } else { token.parts() } {
            let (class, part) = (name.filter(|name| name.contains(':')), reader.datum().ok()?);
            members.extend(class.zip(part.as_str()).map(|(class, member)| format!("{class}\0\0{member}")));
            types.extend(part.as_str().filter(|_| name == Some("datetime")).map(|text| Some(zone_of(text))));
        }
    }
    Some(types.into_iter().collect::<Option<Vec<_>>>()?.join(" "))
}
