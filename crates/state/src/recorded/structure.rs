//! The structure of a type, parsed from its text in the manifest.

use millpond_connector::datum;
use serde::de::DeserializeOwned;

use crate::schema::{NAME_ONLY, shape_of, split_declared};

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

/// The structure of a serializable type. With it, values that [`codec`](millpond_connector::codec) has encoded can be read
/// without their type.
///
/// ```
/// use millpond_state::{Leaf, Structure, Type};
///
/// let structure = Structure::of::<(String, u64)>().expect("all parts are known");
/// assert_eq!(*structure.root(), Type::Tuple(vec![Type::Leaf(Leaf::Text), Type::Leaf(Leaf::U64)]));
/// assert_eq!(Structure::parse("(String, u64)").as_ref(), Some(&structure));
/// ```
#[derive(Clone, Debug, PartialEq)]
pub struct Structure {
    pub(crate) root: Type,
    pub(crate) definitions: Vec<Body>,
    /// The definitions whose values are [free in their form](Structure::is_free_form).
    pub(super) free_form: Vec<bool>,
    /// The definition of [`Datum`](millpond_connector::Datum), whose bytes have a structure of their own.
    pub(super) datum: Option<usize>,
}

impl Structure {
    /// Traces the structure of `T`. Returns `None` if a part of it cannot be traced.
    pub fn of<T: DeserializeOwned>() -> Option<Self> {
        Structure::parse(&shape_of::<T>().text)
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
    /// use millpond_state::{Body, Fields, Structure, Type};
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

    /// Parses a text, such as that of a [`Schema`](crate::Schema). Returns `None` if a part of the type was not traced, or if
    /// the text was shortened.
    pub fn parse(text: &str) -> Option<Self> {
        if text.ends_with(NAME_ONLY) {
            return None;
        }
        let mut parser = Parser { rest: split_declared(text).0, definitions: Vec::new() };
        // The root type is shown inline if it has a definition.
        let root = match parser.word() {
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
        let datum = parser.definitions.iter().position(|(name, _)| *name == datum::TYPE_NAME);
        let definitions: Vec<Body> = parser.definitions.into_iter().map(|(_, body)| body).collect::<Option<_>>()?;
        let free_form = super::row::free_form(&definitions);
        parser.rest.is_empty().then_some(Structure { root, definitions, free_form, datum })
    }
}

fn leaf(name: &str) -> Option<Leaf> {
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
        let is_punctuation = |c: char| ",;:<>()[]{}|=.".contains(c);
        let end = self.rest.find(is_punctuation).unwrap_or(self.rest.len());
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
            self.definitions.push((name, None));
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
                // An untraced variant ends the parsing here. Aliases cause them, and shift the names.
                variants.push((self.take_word()?.to_owned(), self.fields()?));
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
            let name = self.take_word()?.to_owned();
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
        if self.skip("(") {
            let types = self.list(")")?;
            return Some(if types.is_empty() { Type::Leaf(Leaf::Unit) } else { Type::Tuple(types) });
        }
        if self.skip("[") {
            let of = self.of_type()?;
            let count = self.skip("; ").then(|| self.take_word()).flatten()?.parse().ok()?;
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
