//! The four types of keys. Three are encoded and recorded like Rust's `String`, `i64` and `Vec<u8>`, and one takes any value.

use millpond::datum::{Token, Writer};
use millpond::extend::codec::{self, KeyCodec};
use millpond::rdd::Key;
use millpond::{DStream, Datum, Error, ErrorKind, Result};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::details::{self, DETAILED};

pub(crate) type Pairs<'g, K> = DStream<'g, (K, Datum)>;

pub(crate) trait KeyType: Key + Clone {
    /// Checks a key.
    fn of(key: Datum) -> Result<Self>;

    /// Like `of`, for a value without parts.
    #[inline]
    fn of_token(key: Token<'_>) -> Result<Self> {
        Self::of(key.into())
    }

    fn datum(&self) -> Datum;

    fn wrap(pairs: Pairs<'_, Self>) -> Keyed<'_>;

    fn unwrap(keyed: Keyed<'_>) -> Option<Pairs<'_, Self>>;
}

/// A stream of pairs with one of the types.
#[derive(Clone)]
pub(crate) enum Keyed<'g> {
    Text(Pairs<'g, Text>),
    Int(Pairs<'g, i64>),
    Bytes(Pairs<'g, Vec<u8>>),
    Any(Pairs<'g, Datum>),
}

/// Evaluates an expression with `K` as the type that Python has named.
macro_rules! with_key_type {
    ($name:expr, $K:ident => $body:expr) => {
        match $name {
            "str" => with_key_type!(@ $K = $crate::keys::Text, $body),
            "int" => with_key_type!(@ $K = i64, $body),
            "bytes" => with_key_type!(@ $K = Vec<u8>, $body),
            _ => with_key_type!(@ $K = millpond::Datum, $body),
        }
    };
    (@ $K:ident = $type:ty, $body:expr) => {{
        type $K = $type;
        $body
    }};
}

/// Evaluates an expression with the pairs of a [`Keyed`].
macro_rules! with_pairs {
    ($keyed:expr, $pairs:ident => $body:expr) => {
        match $keyed {
            Keyed::Text($pairs) => $body,
            Keyed::Int($pairs) => $body,
            Keyed::Bytes($pairs) => $body,
            Keyed::Any($pairs) => $body,
        }
    };
}

pub(crate) use {with_key_type, with_pairs};

macro_rules! variant {
    ($variant:ident) => {
        fn wrap(pairs: Pairs<'_, Self>) -> Keyed<'_> {
            Keyed::$variant(pairs)
        }

        fn unwrap(keyed: Keyed<'_>) -> Option<Pairs<'_, Self>> {
            if let Keyed::$variant(pairs) = keyed { Some(pairs) } else { None }
        }
    };
}

/// A `String` for serde. Short ones need no allocation.
#[derive(Clone)]
pub(crate) struct Text(Datum);

impl Serialize for Text {
    #[inline]
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from).map(|text| Text(text.as_str().into()))
    }
}

impl KeyType for Text {
    #[inline]
    fn of(key: Datum) -> Result<Self> {
        if key.as_bytes().is_ascii() || key.as_str().is_some() { Ok(Text(key)) } else { of_subclass(&key, "str") }
    }

    #[inline]
    fn datum(&self) -> Datum {
        self.0.clone()
    }

    variant!(Text);
}

impl KeyType for i64 {
    #[inline]
    fn of(key: Datum) -> Result<Self> {
        key.as_i64().map_or_else(|| of_subclass(&key, "int of 64 bits"), Ok)
    }

    #[inline]
    fn of_token(key: Token<'_>) -> Result<Self> {
        if let Token::Int(key) = key { Ok(key) } else { Self::of(key.into()) }
    }

    #[inline]
    fn datum(&self) -> Datum {
        (*self).into()
    }

    variant!(Int);
}

impl KeyType for Vec<u8> {
    fn of(key: Datum) -> Result<Self> {
        match key.reader().token()? {
            Token::Bytes(bytes) => Ok(bytes.to_vec()),
            _ => of_subclass(&key, "bytes"),
        }
    }

    fn datum(&self) -> Datum {
        Token::Bytes(self).into()
    }

    variant!(Bytes);
}

impl KeyType for Datum {
    /// Keys are equal if their bytes are, so values that Python calls equal must not have two encodings.
    #[inline]
    fn of(key: Datum) -> Result<Self> {
        if key.as_bytes().is_ascii() {
            return Ok(key);
        }
        let (mut reader, mut values, mut has_minus_zero) = (key.reader(), 1, false);
        while values > 0 {
            let token = reader.token()?;
            values += token.parts();
            values -= 1;
            match token {
                _ if token == DETAILED => return Self::of(details::without(&key).into_owned()),
                Token::List(_) | Token::Map(_) => return Err(no_key(&key, "a list or a dict. Use a tuple")),
                Token::Float(number) if number.is_nan() => return Err(no_key(&key, "NaN, which equals nothing")),
                Token::Float(number) => has_minus_zero |= number == 0.0 && number.is_sign_negative(),
                _ => {}
            }
        }
        Ok(if has_minus_zero { without_minus_zero(&key) } else { key })
    }

    #[inline]
    fn datum(&self) -> Datum {
        self.clone()
    }

    variant!(Any);
}

fn without_minus_zero(key: &Datum) -> Datum {
    let (mut reader, mut writer) = (key.reader(), Writer::default());
    while let Ok(token) = reader.token() {
        writer.token(if token == Token::Float(0.0) { Token::Float(0.0) } else { token });
    }
    writer.finish()
}

/// Returns a function that gives equal decimals one form. The engine does that only for a datum that is a whole key.
pub(crate) fn normalizer() -> impl Fn(&Datum) -> Result<Datum> {
    let keys = KeyCodec::of::<Datum>();
    move |key| {
        let mut bytes = Vec::new();
        keys.encode(key, &mut bytes)?;
        codec::decode(&bytes)
    }
}

/// Divides a record into key and value.
#[inline]
pub(crate) fn split<K: KeyType>(record: &Datum) -> Result<(K, Datum)> {
    let (key, value) = record.as_pair().or_else(|| details::inner(record)?.as_pair()).ok_or_else(|| {
        program(format!(
            "a record of the type {} is not a tuple of a key and a value. Call key_by or map first",
            type_of(record)
        ))
    })?;
    Ok((K::of(key)?, value))
}

/// Refuses a key unless its class derives from the wanted one.
#[cold]
fn of_subclass<K: KeyType>(key: &Datum, wanted: &str) -> Result<K> {
    let refusal = || program(format!("a key of the type {} is no {wanted}, which key_type demands", type_of(key)));
    K::of(details::inner(key).ok_or_else(refusal)?)
}

#[cold]
fn no_key(key: &Datum, has: &str) -> Error {
    program(format!("a value of the type {} cannot be a key, because it has {has}", type_of(key)))
}

/// Returns the Python type of a value, for messages, which must not show the value.
pub(crate) fn type_of(value: &Datum) -> &str {
    let mut reader = value.reader();
    let mut token = reader.token();
    if token.as_ref().is_ok_and(|token| *token == DETAILED) {
        token = reader.datum().and_then(|_| reader.token());
    }
    match token {
        Ok(Token::Null) | Err(_) => "None",
        Ok(Token::Bool(_)) => "bool",
        Ok(Token::Int(_)) => "int",
        Ok(Token::Float(_)) => "float",
        Ok(Token::Text(_)) => "str",
        Ok(Token::Bytes(_)) => "bytes",
        Ok(Token::Tuple(_)) => "tuple",
        Ok(Token::List(_)) => "list",
        Ok(Token::Set(_)) => "set",
        Ok(Token::Map(_)) => "dict",
        Ok(Token::Record(names)) => names.split('\0').next().and_then(|name| name.rsplit(':').next()).unwrap_or(names),
    }
}

fn program(message: String) -> Error {
    Error::new(ErrorKind::Program, message)
}
