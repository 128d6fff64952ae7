//! The narrowest type that keeps every value of a column.

use datafusion::arrow::datatypes::{DataType, Field};
use millpond::Datum;
use millpond::datum::Token;
use millpond::extend::codec::{Leaf, Type};

use super::Opened;
use crate::digits::Digits;
use crate::engine::types;

/// Deeper parts are JSON text.
const MAX_DEPTH: usize = 8;
/// A tuple with more elements is a list, and classes with more fields are JSON text.
const MAX_FIELDS: usize = 1000;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Kind {
    /// There is no value but `None`. It has the declared type.
    Unseen(DataType),
    Plain(DataType),
    /// Has the one that is farthest from zero.
    Integer(i64),
    Decimal(Digits),
    Uuid,
    List(Box<Kind>),
    Fields(Form, Vec<(String, Kind)>),
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Form {
    Tuple,
    Class,
    /// A class that the checkpoint names. Its values can be maps, if it is a `TypedDict`.
    Declared,
}

const UNSEEN: Kind = Kind::Unseen(DataType::Null);
const FLOAT: Kind = Kind::Plain(DataType::Float64);
const TEXT: Kind = Kind::Plain(DataType::Utf8);

impl Kind {
    /// Returns what is known without a value. `declared` is a text such as `Card(spent: int, last: None | datetime)`.
    pub(crate) fn expected(of: &Type, declared: Option<&str>) -> Kind {
        match of {
            Type::Option(of) => Kind::expected(of, declared),
            Type::Seq(of) => Kind::List(Kind::expected(of, None).into()),
            Type::Tuple(types) => {
                let field = |(number, of)| (format!("_{number}"), Kind::expected(of, None));
                Kind::Fields(Form::Tuple, (1..).zip(types).map(field).collect())
            }
            Type::Leaf(Leaf::Text) => TEXT,
            Type::Leaf(_) => Kind::Integer(0),
            _ => declared
                .and_then(|text| text.split(" with defaults for [").next())
                .map_or(UNSEEN, |text| Kind::declared(text, 0)),
        }
    }

    fn declared(text: &str, depth: usize) -> Kind {
        let [text] = split(text, '|').filter(|one| *one != "None").collect::<Vec<_>>()[..] else { return UNSEEN };
        if depth >= MAX_DEPTH {
            return UNSEEN;
        }
        if let Some((_, fields)) = text.strip_suffix(')').and_then(|text| text.split_once('(')) {
            let fields = split(fields, ',').filter_map(|field| field.split_once(": "));
            let fields = Vec::from_iter(fields.map(|(name, of)| (name.to_owned(), Kind::declared(of, depth + 1))));
            return if fields.is_empty() { UNSEEN } else { Kind::Fields(Form::Declared, fields) };
        }
        match text.strip_suffix(']').and_then(|text| text.split_once('[')) {
            Some(("list" | "set" | "frozenset" | "deque", of)) => Kind::List(Kind::declared(of, depth + 1).into()),
            _ => Kind::Unseen(type_of(text)),
        }
    }

    /// Widens the kind so that it keeps a value.
    pub(crate) fn see(&mut self, value: &Datum) {
        if *self != Kind::Json {
            self.widen(self.of(value, 0).unwrap_or(Kind::Json));
        }
    }

    /// Returns the kind of one value in the place of this kind.
    fn of(&self, value: &Datum, depth: usize) -> Option<Kind> {
        let value = Opened::new(value)?;
        let form = match (value.class, value.token) {
            (_, Token::Null) => return Some(UNSEEN),
            (_, Token::Bool(_)) => return Some(Kind::Plain(DataType::Boolean)),
            ("timedelta", Token::Int(_)) => return Some(Kind::Plain(type_of(value.class))),
            (_, Token::Int(number)) => return Some(Kind::Integer(number)),
            (_, Token::Float(_)) => return Some(FLOAT),
            (_, Token::Bytes(_)) => return Some(Kind::Plain(DataType::Binary)),
            (class, Token::Text(text)) => return Some(Kind::of_text(class, text)),
            _ if depth >= MAX_DEPTH => return Some(Kind::Json),
            (_, Token::Map(_)) if !matches!(self, Kind::Fields(Form::Declared, _)) => return Some(Kind::Json),
            (_, Token::Record(_) | Token::Map(_)) => Form::Class,
            (_, Token::Tuple(1..=MAX_FIELDS)) => Form::Tuple,
            _ => {
                let (known, mut all) = (if let Kind::List(known) = self { known } else { &UNSEEN }, UNSEEN);
                for part in value.parts()? {
                    all.widen(known.of(&part, depth + 1)?);
                }
                return Some(Kind::List(all.into()));
            }
        };
        let known = if let Kind::Fields(_, known) = self { &known[..] } else { &[] };
        let fields = value.fields()?.into_iter().map(|(name, part)| {
            let known = known.iter().find(|(own, _)| *own == name).map_or(&UNSEEN, |(_, kind)| kind);
            Some((name, known.of(&part, depth + 1)?))
        });
        Some(Kind::Fields(form, fields.collect::<Option<_>>()?))
    }

    fn of_text(class: &str, text: &str) -> Kind {
        let has_offset = || text.split_once(':').is_some_and(|(_, time)| time.contains(['+', '-']));
        match class {
            "int" | "decimal" => Digits::of(text).map_or(TEXT, Kind::Decimal),
            "datetime" if has_offset() => Kind::Plain(types::instant()),
            "datetime" | "date" | "time" if !has_offset() => Kind::Plain(type_of(class)),
            "uuid" => Kind::Uuid,
            _ => TEXT,
        }
    }

    fn widen(&mut self, other: Kind) {
        use Kind::*;
        *self = match (std::mem::replace(self, Json), other) {
            (kind, Unseen(_)) | (Unseen(_), kind) => kind,
            (one, other) if one == other => one,
            (Integer(one), Integer(other)) => Integer(std::cmp::max_by_key(one, other, |number| number.unsigned_abs())),
            (Decimal(one), Decimal(other)) => Decimal(one.widen(other)),
            (Integer(number), Decimal(digits)) | (Decimal(digits), Integer(number)) => {
                Decimal(digits.widen(Digits::of_integer(number)))
            }
            (Integer(number), kind) | (kind, Integer(number))
                if kind == FLOAT && number.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS =>
            {
                FLOAT
            }
            (Fields(form, mut fields), Fields(other_form, others))
                if ![form, other_form].contains(&Form::Tuple) || form == other_form && fields.len() == others.len() =>
            {
                for (name, other) in others {
                    match fields.iter_mut().find(|(own, _)| *own == name) {
                        Some((_, kind)) => kind.widen(other),
                        None => fields.push((name, other)),
                    }
                }
                if fields.len() > MAX_FIELDS { Json } else { Fields(form, fields) }
            }
            (one @ (List(_) | Fields(Form::Tuple, _)), other @ (List(_) | Fields(Form::Tuple, _))) => {
                let mut all = UNSEEN;
                [one, other].into_iter().flat_map(Kind::into_parts).for_each(|kind| all.widen(kind));
                List(all.into())
            }
            (List(_) | Fields(..) | Json, _) | (_, List(_) | Fields(..) | Json) => Json,
            _ => TEXT,
        };
    }

    fn into_parts(self) -> Vec<Kind> {
        match self {
            Kind::List(kind) => vec![*kind],
            Kind::Fields(_, fields) => fields.into_iter().map(|(_, kind)| kind).collect(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn field(&self, name: &str) -> Field {
        let of = match self {
            Kind::Unseen(of) | Kind::Plain(of) => of.clone(),
            Kind::Integer(_) => DataType::Int64,
            Kind::Decimal(digits) => digits.data_type().unwrap_or(DataType::Utf8),
            Kind::Uuid => return types::uuid(name),
            Kind::List(kind) => DataType::List(kind.field("element").into()),
            Kind::Fields(_, fields) => DataType::Struct(fields.iter().map(|(name, kind)| kind.field(name)).collect()),
            Kind::Json => DataType::Utf8,
        };
        Field::new(name, of, true)
    }
}

fn type_of(class: &str) -> DataType {
    match class {
        "bool" => DataType::Boolean,
        "int" => DataType::Int64,
        "float" => DataType::Float64,
        "Decimal" => DataType::Decimal128(18, 0),
        "str" | "UUID" => DataType::Utf8,
        "datetime" => types::LOCAL,
        "date" => DataType::Date32,
        "time" => types::TIME,
        "timedelta" => types::DURATION,
        _ => DataType::Null,
    }
}

/// Splits at the separators that are outside of all brackets.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let is_separator = move |letter| {
        depth += i32::from("([".contains(letter)) - i32::from(")]".contains(letter));
        depth == 0 && letter == separator
    };
    text.split(is_separator).map(str::trim)
}
