//! The types within keys that are datums. A program declares none, so only its keys show that they have changed.

use std::collections::{BTreeMap, BTreeSet};

use millpond_connector::datum::Token;
use millpond_connector::{Datum, codec};

/// Returns the types in a key, unless a part hides its type. Keys with different ones are never equal.
pub fn form_of_datum(key: &Datum) -> Option<String> {
    Form::of(key, true, &mut BTreeSet::new()).whole_text()
}

/// The types in a key.
#[derive(Clone, Default)]
pub(crate) struct Form {
    /// By the positions that lead to a part: its type, and how many parts it has.
    types: BTreeMap<Vec<usize>, (String, usize)>,
    /// It has a null or an empty collection.
    has_gaps: bool,
}

impl Form {
    /// With `merges`, integers and floats have one type, and so have all times with a zone.
    pub(crate) fn of_key(key: &[u8], merges: bool) -> Form {
        Form::with_members(key, merges, &mut BTreeSet::new())
    }

    /// Also adds the members of enums to `members`.
    pub(crate) fn with_members(mut key: &[u8], merges: bool, members: &mut BTreeSet<String>) -> Form {
        Form::of(&codec::take::<Datum>(&mut key).unwrap_or_default(), merges, members)
    }

    fn of(key: &Datum, merges: bool, members: &mut BTreeSet<String>) -> Form {
        let (mut form, mut left) = (Form::default(), vec![(Vec::new(), key.clone())]);
        while let Some((place, part)) = left.pop() {
            let mut reader = part.reader();
            let token = reader.token().unwrap_or(Token::Null);
            let mut parts = (0..token.parts()).map_while(|_| reader.datum().ok());
            let mut name = match token {
                Token::Null => {
                    form.has_gaps = true;
                    continue;
                }
                Token::Bool(_) => "bool",
                Token::Int(_) | Token::Float(_) | Token::Record("int") if merges => "number",
                Token::Int(_) => "int",
                Token::Float(_) => "float",
                Token::Text(_) => "str",
                Token::Bytes(_) => "bytes",
                Token::Tuple(_) => "tuple of",
                Token::Record(names) => names.split('\0').next().unwrap_or_default(),
                _ => "collection of",
            }
            .to_owned();
            let (opened, count) = match token {
                Token::Record("frozenset") => (1, 0),
                Token::Record(names) if !names.contains(':') || !names.contains('\0') => {
                    if let Some(text) = parts.next().as_ref().and_then(Datum::as_str) {
                        members.extend(name.contains(':').then(|| format!("{name}\0\0{text}")));
                        name.extend((name == "datetime").then(|| format!(" {}", zone_of(text, merges))));
                    }
                    (0, 0)
                }
                // A set is sorted, so equal ones begin alike.
                Token::List(_) | Token::Set(_) | Token::Map(_) => {
                    form.has_gaps |= token.parts() == 0;
                    (1, 0)
                }
                _ => (token.parts(), token.parts()),
            };
            left.extend(parts.take(opened).enumerate().map(|(at, part)| ([&place[..], &[at]].concat(), part)));
            form.types.insert(place, (name, count));
        }
        form
    }

    pub(crate) fn text(&self) -> String {
        Vec::from_iter(self.types.values().map(|(name, _)| &**name)).join(" ")
    }

    pub(crate) fn whole_text(&self) -> Option<String> {
        (!self.has_gaps).then(|| self.text())
    }

    /// Returns whether a part has another type in the other key.
    pub(crate) fn contradicts(&self, other: &Form) -> bool {
        self.types.iter().any(|(place, of)| other.types.get(place).is_some_and(|theirs| theirs != of))
    }

    /// Returns whether it shows all types of the other key.
    pub(crate) fn covers(&self, other: &Form) -> bool {
        other.types.iter().all(|(place, of)| self.types.get(place) == Some(of))
    }

    /// Returns the types of both, if they agree.
    pub(crate) fn merged(mut self, other: Form) -> Option<Form> {
        (!self.contradicts(&other)).then(|| {
            self.types.extend(other.types);
            self
        })
    }
}

fn zone_of(datetime: &str, merges: bool) -> &'static str {
    match datetime.split_once('T') {
        _ if !merges && datetime.ends_with(']') => "in a named zone",
        Some((_, time)) if time.contains(['+', '-']) => "with an offset",
        _ => "without a zone",
    }
}
