//! The structure of a type, parsed from its text in the manifest.

use serde::de::DeserializeOwned;

use super::trace::Shape;
use crate::datum;
use crate::walk::names::{MEANINGS, Meaning};

/// The characters that end a name, unless it is in quotes.
const PUNCTUATION: &str = ",;:<>()[]{}|=.";

/// Maximum number of levels of a type in a text, and of the types in all its arrays.
const MOST_LEVELS: usize = 100;
const MOST_ELEMENTS: usize = 1 << 20;

/// Definitions that stand for more than their bodies say. Each is a newtype of a text or of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Special {
    /// A [`Datum`](crate::Datum), whose bytes have a structure of their own.
    Datum,
    /// A decimal number, as text.
    Decimal,
    /// A value that says itself what it is, such as a JSON value, a tagged enum or a struct with a flattened field. Only the
    /// second codec can hold one.
    Any,
    /// A part that the tracer has not reached.
    Unknown,
}

fn special(name: &str) -> Option<Special> {
    Some(match name {
        datum::TYPE_NAME => Special::Datum,
        "decimal" => Special::Decimal,
        "any" => Special::Any,
        ".." => Special::Unknown,
        _ => return None,
    })
}

/// Puts a name into quotes if a text would be ambiguous otherwise.
pub(super) fn quoted(name: &str, is_type: bool) -> String {
    let is_reserved = is_type && (leaf(name).is_some() || ["decimal", "any"].contains(&name));
    let is_odd =
        name.contains(|c| PUNCTUATION.contains(c) || "\"#".contains(c)) || name.is_empty() || name.trim() != name;
    if is_reserved || is_odd { serde_json::Value::from(name).to_string() } else { name.to_owned() }
}

/// Returns a name without its quotes, and without the number that tells types of one name apart.
fn unquoted(word: &str) -> String {
    let name = word.rsplit_once('#').filter(|(_, number)| number.parse::<u32>().is_ok()).map_or(word, |(name, _)| name);
    serde_json::from_str(name).unwrap_or_else(|_| name.to_owned())
}

/// A type in a [`Structure`].
#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    /// A value without parts.
    Leaf(Leaf),
    /// A value that may be missing.
    Option(Box<Type>),
    /// A list.
    Seq(Box<Type>),
    /// A map with the types of its keys and values.
    Map(Box<(Type, Type)>),
    /// A tuple or an array.
    Tuple(Vec<Type>),
    /// A struct or an enum, by the number of its definition.
    Named(usize),
}

/// The types of values without parts. Each one is named like its type in Rust.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are Rust's types")]
pub enum Leaf {
    Unit,
    Bool,
    I8,
    I16,
    I32,
    I64,
    I128,
    U8,
    U16,
    U32,
    U64,
    U128,
    F32,
    F64,
    Char,
    Text,
    Bytes,
}

/// The fields of a struct or a variant.
#[derive(Clone, Debug, PartialEq)]
pub enum Fields {
    /// No fields.
    Unit,
    /// Fields without names.
    Tuple(Vec<Type>),
    /// Fields with names.
    Named(Vec<(String, Type)>),
}

/// The definition of a struct or an enum.
#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// A struct.
    Struct(Fields),
    /// An enum with the names and fields of its variants.
    Enum(Vec<(String, Fields)>),
}

/// The structure of a serializable type. With it, values that [`codec`](crate::codec) has encoded can be read
/// without their type.
///
/// ```
/// use millpond_connector::codec::{Leaf, Structure, Type};
///
/// let structure = Structure::of::<(String, u64)>().expect("all parts are known");
/// assert_eq!(*structure.root(), Type::Tuple(vec![Type::Leaf(Leaf::Text), Type::Leaf(Leaf::U64)]));
/// assert_eq!(Structure::parse("(String, u64)").as_ref(), Some(&structure));
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Structure {
    pub(super) root: Type,
    pub(super) definitions: Vec<Body>,
    /// The definitions whose values are [free in their form](Structure::is_free_form).
    pub(super) free_form: Vec<bool>,
    /// The names of the definitions, and what they stand for.
    pub(super) names: Vec<String>,
    pub(super) specials: Vec<Option<Special>>,
}

impl Structure {
    /// Traces the structure of `T`. Returns `None` if a part of it cannot be traced.
    pub fn of<T: DeserializeOwned>() -> Option<Self> {
        Structure::parse(Shape::of::<T>().text())
    }

    /// Returns the type itself.
    pub fn root(&self) -> &Type {
        &self.root
    }

    /// Returns the structure of a field; `None` if this is no struct with named fields, or if it has no such field.
    pub fn field(&self, name: &str) -> Option<Self> {
        let Type::Named(number) = self.root else { return None };
        let Body::Struct(Fields::Named(fields)) = &self.definitions[number] else { return None };
        let (_, root) = fields.iter().find(|(field, _)| field == name)?;
        Some(Structure { root: root.clone(), ..self.clone() })
    }

    /// Returns the definition of a struct or an enum.
    ///
    /// ```
    /// use millpond_connector::codec::{Body, Fields, Structure, Type};
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Payment {
    ///     cents: u64,
    /// }
    ///
    /// let structure = Structure::of::<Payment>().expect("all parts are known");
    /// let Type::Named(number) = structure.root() else { panic!("a struct has a definition") };
    /// assert!(matches!(structure.definition(*number), Body::Struct(Fields::Named(fields)) if fields[0].0 == "cents"));
    /// assert!(!structure.is_free_form(structure.root()));
    /// ```
    ///
    /// # Panics
    /// If `number` is not that of a [`Type::Named`] in this structure.
    pub fn definition(&self, number: usize) -> &Body {
        &self.definitions[number]
    }

    /// Parses a text, such as that of a [`Shape`]. Returns `None` if a part of the type was not traced, or if
    /// the text was shortened.
    pub fn parse(text: &str) -> Option<Self> {
        Structure::parse_partly(text).filter(|structure| !structure.has(Special::Unknown))
    }

    /// Returns what a type stands for, if it is special.
    #[inline]
    pub fn special(&self, of: &Type) -> Option<Special> {
        let Type::Named(number) = of else { return None };
        self.specials[*number]
    }

    /// Returns what the values of a type stand for. Most meanings are only in a [`Shape::meant_text`].
    pub fn meaning(&self, of: &Type) -> Option<Meaning> {
        let Type::Named(number) = of else {
            return matches!(of, Type::Leaf(Leaf::I128 | Leaf::U128)).then_some(Meaning::Integer);
        };
        let has = |seconds: &str, nanos: &str| {
            let fields = vec![(seconds.into(), Type::Leaf(Leaf::U64)), (nanos.into(), Type::Leaf(Leaf::U32))];
            self.definitions[*number] == Body::Struct(Fields::Named(fields))
        };
        match &*self.names[*number] {
            _ if self.specials[*number] == Some(Special::Decimal) => Some(Meaning::Decimal),
            "Duration" if has("secs", "nanos") => Some(Meaning::Duration),
            "SystemTime" if has("secs_since_epoch", "nanos_since_epoch") => Some(Meaning::Instant),
            name => MEANINGS.iter().find(|(_, shown, _)| *shown == name).map(|(meaning, ..)| *meaning),
        }
    }

    /// Returns whether the text has mentioned a special type.
    pub fn has(&self, special: Special) -> bool {
        self.specials.contains(&Some(special))
    }

    /// Returns whether the type has an enum with data, a recursive struct, or any value.
    pub fn has_free_form(&self) -> bool {
        self.free_form.contains(&true) || self.is_open()
    }

    /// Returns whether the type has parts that the structure does not show.
    pub fn is_open(&self) -> bool {
        self.has(Special::Any) || self.has(Special::Unknown)
    }

    pub(super) fn is_opaque(&self, of: &Type) -> bool {
        matches!(self.special(of), Some(Special::Any | Special::Unknown))
    }

    /// Returns a structure of which nothing is known.
    pub fn unknown() -> Self {
        Structure::parse_partly("..").expect("it is a text")
    }

    /// Like [`parse`](Self::parse), but accepts parts that were not traced.
    ///
    /// ```
    /// use millpond_connector::codec::{Special, Structure};
    ///
    /// assert!(Structure::parse_partly("Option<..>").is_some_and(|structure| structure.has(Special::Unknown)));
    /// let unknown = Structure::unknown();
    /// assert!(unknown.is_open());
    /// assert_eq!((unknown.special(unknown.root()), unknown.field("cents")), (Some(Special::Unknown), None));
    /// ```
    pub fn parse_partly(text: &str) -> Option<Self> {
        if text.ends_with(Shape::NAME_ONLY) {
            return None;
        }
        let rest = text.split(Shape::DECLARED).next()?;
        let mut parser = Parser { rest, definitions: Vec::new(), levels: 0, types: 0 };
        // The root type is shown inline if it has a definition.
        let root = match parser.word() {
            "decimal" | "any" | ".." => parser.of_type()?,
            word if !word.is_empty() && leaf(word).is_none() && !parser.rest[word.len()..].starts_with('<') => {
                let number = parser.number_of(word);
                parser.definition()?;
                Type::Named(number)
            }
            _ => parser.of_type()?,
        };
        while parser.skip("; ") {
            parser.definition()?;
        }
        let (names, specials) = parser.definitions.iter().map(|(name, _)| (unquoted(name), special(name))).unzip();
        let definitions: Vec<Body> = parser.definitions.into_iter().map(|(_, body)| body).collect::<Option<_>>()?;
        let free_form = free_form(&definitions);
        parser.rest.is_empty().then_some(Structure { root, definitions, free_form, names, specials })
    }
}

#[cfg_attr(not(debug_assertions), inline(always))]
pub(super) fn leaf(name: &str) -> Option<Leaf> {
    Some(match name {
        "bool" => Leaf::Bool,
        "i8" => Leaf::I8,
        "i16" => Leaf::I16,
        "i32" => Leaf::I32,
        "i64" => Leaf::I64,
        "i128" => Leaf::I128,
        "u8" => Leaf::U8,
        "u16" => Leaf::U16,
        "u32" => Leaf::U32,
        "u64" => Leaf::U64,
        "u128" => Leaf::U128,
        "f32" => Leaf::F32,
        "f64" => Leaf::F64,
        "char" => Leaf::Char,
        "String" => Leaf::Text,
        "bytes" => Leaf::Bytes,
        _ => return None,
    })
}

struct Parser<'a> {
    rest: &'a str,
    /// Definitions by name, in the order of their first mention. The body follows later.
    definitions: Vec<(&'a str, Option<Body>)>,
    /// The number of types that are being parsed, and of all types so far.
    levels: usize,
    types: usize,
}

impl<'a> Parser<'a> {
    fn skip(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).is_some_and(|rest| {
            self.rest = rest;
            true
        })
    }

    /// Returns the name at the current place, without skipping it. It ends before punctuation, but can contain spaces,
    /// because serde can rename a type to anything.
    fn word(&self) -> &'a str {
        if self.rest.starts_with("..") {
            return "..";
        }
        let mut in_quotes = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let is_quoted = self.rest.starts_with('"') && matches!(in_quotes.next(), Some(Ok(_)));
        let from = if is_quoted { in_quotes.byte_offset() } else { 0 };
        let end = self.rest[from..].find(|c| PUNCTUATION.contains(c)).map_or(self.rest.len(), |end| from + end);
        self.rest[..end].trim_end()
    }

    fn take_word(&mut self) -> Option<&'a str> {
        let word = self.word();
        self.rest = &self.rest[word.len()..];
        (!word.is_empty()).then_some(word)
    }

    fn number_of(&mut self, name: &'a str) -> usize {
        let known = self.definitions.iter().position(|(known, _)| *known == name);
        known.unwrap_or_else(|| {
            let leaf = special(name).map(|special| if special == Special::Decimal { Leaf::Text } else { Leaf::Bytes });
            self.definitions.push((name, leaf.map(|leaf| Body::Struct(Fields::Tuple(vec![Type::Leaf(leaf)])))));
            self.definitions.len() - 1
        })
    }

    /// Parses `Name`, `Name(..)`, `Name { .. }` or `Name = A | B(..)`.
    fn definition(&mut self) -> Option<()> {
        let name = self.take_word()?;
        let number = self.number_of(name);
        let body = if self.skip(" = ") {
            let mut variants = Vec::new();
            loop {
                // Aliases cause untraced variants, and shift the names.
                variants.push((unquoted(self.take_word()?), self.fields()?));
                if !self.skip(" | ") {
                    break Body::Enum(variants);
                }
            }
        } else {
            Body::Struct(self.fields()?)
        };
        self.definitions[number].1 = Some(body);
        Some(())
    }

    fn fields(&mut self) -> Option<Fields> {
        if self.skip("(") {
            return Some(Fields::Tuple(self.list(")")?));
        }
        if !self.skip(" { ") {
            return Some(Fields::Unit);
        }
        let mut fields = Vec::new();
        while !self.skip(" }") {
            if !fields.is_empty() && !self.skip(", ") {
                return None;
            }
            let name = unquoted(self.take_word()?);
            if !self.skip(": ") {
                return None;
            }
            fields.push((name, self.of_type()?));
        }
        Some(Fields::Named(fields))
    }

    /// Parses types up to `end`.
    fn list(&mut self, end: &str) -> Option<Vec<Type>> {
        let mut types = Vec::new();
        while !self.skip(end) {
            if !types.is_empty() && !self.skip(", ") {
                return None;
            }
            types.push(self.of_type()?);
        }
        Some(types)
    }

    fn of_type(&mut self) -> Option<Type> {
        (self.levels, self.types) = (self.levels + 1, self.types + 1);
        let of = if self.levels > MOST_LEVELS { None } else { self.type_within_limit() };
        self.levels -= 1;
        of
    }

    fn type_within_limit(&mut self) -> Option<Type> {
        if self.skip("(") {
            let types = self.list(")")?;
            return Some(if types.is_empty() { Type::Leaf(Leaf::Unit) } else { Type::Tuple(types) });
        }
        if self.skip("[") {
            let (before, of) = (self.types, self.of_type()?);
            let count = self.skip("; ").then(|| self.take_word()).flatten()?.parse().ok()?;
            self.types = before
                + (self.types - before)
                    .checked_mul(count)
                    .filter(|types| *types <= MOST_ELEMENTS.saturating_sub(before))?;
            return self.skip("]").then(|| Type::Tuple(vec![of; count]));
        }
        let name = self.take_word()?;
        if !self.skip("<") {
            return Some(leaf(name).map_or_else(|| Type::Named(self.number_of(name)), Type::Leaf));
        }
        let mut parts = self.list(">")?.into_iter();
        match (name, parts.next()?, parts.next()) {
            ("Option", of, None) => Some(Type::Option(Box::new(of))),
            ("Vec", of, None) => Some(Type::Seq(Box::new(of))),
            ("Map", key, Some(value)) => Some(Type::Map(Box::new((key, value)))),
            _ => None,
        }
    }
}

impl Structure {
    /// Whether values of a type have no fixed form: any value, enums with data, recursive types, and maps whose keys are neither texts nor
    /// whole numbers.
    #[inline]
    pub fn is_free_form(&self, of: &Type) -> bool {
        match of {
            Type::Map(map) if self.special(&map.0) == Some(Special::Decimal) => false,
            Type::Map(map) => {
                !matches!(map.0, Type::Leaf(_))
                    || matches!(map.0, Type::Leaf(Leaf::Unit | Leaf::Bool | Leaf::F32 | Leaf::F64 | Leaf::Bytes))
            }
            Type::Named(number) => {
                self.free_form[*number] || !matches!(self.specials[*number], None | Some(Special::Decimal))
            }
            _ => false,
        }
    }
}

/// Finds the enums with data and the recursive structs.
fn free_form(definitions: &[Body]) -> Vec<bool> {
    let is_free = |(number, body): (usize, &Body)| match body {
        Body::Enum(variants) => variants.iter().any(|(_, fields)| *fields != Fields::Unit),
        Body::Struct(_) => contains(definitions, number, number, &mut Vec::new()),
    };
    definitions.iter().enumerate().map(is_free).collect()
}

/// Whether a definition mentions another one, directly or not.
fn contains(definitions: &[Body], outer: usize, inner: usize, passed: &mut Vec<usize>) -> bool {
    if passed.contains(&outer) {
        return false;
    }
    passed.push(outer);
    let mut of_fields = |fields: &Fields| match fields {
        Fields::Unit => false,
        Fields::Tuple(types) => types.iter().any(|of| mentions(definitions, of, inner, passed)),
        Fields::Named(fields) => fields.iter().any(|(_, of)| mentions(definitions, of, inner, passed)),
    };
    match &definitions[outer] {
        Body::Struct(fields) => of_fields(fields),
        Body::Enum(variants) => variants.iter().any(|(_, fields)| of_fields(fields)),
    }
}

fn mentions(definitions: &[Body], of: &Type, inner: usize, passed: &mut Vec<usize>) -> bool {
    let mut mentions = |of: &Type| mentions(definitions, of, inner, passed);
    match of {
        Type::Leaf(_) => false,
        Type::Option(of) | Type::Seq(of) => mentions(of),
        Type::Map(of) => mentions(&of.0) || mentions(&of.1),
        Type::Tuple(types) => types.iter().any(mentions),
        Type::Named(number) => *number == inner || contains(definitions, *number, inner, passed),
    }
}
