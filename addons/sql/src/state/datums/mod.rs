//! The values of Python as columns. They say themselves what they are, so `kinds` finds a type that holds all of them.

mod kinds;

use std::sync::Arc;

use datafusion::arrow::array::{
    ArrayRef, BinaryArray, BooleanArray, Float64Array, Int64Array, ListArray, StringArray, StructArray, new_null_array,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::DataType;
use datafusion::arrow::error::ArrowError;
use millpond::Datum;
use millpond::datum::{Reader, Token, Writer};
use millpond::extend::codec::{self, Leaf, Special, Structure, Type};
use millpond::inspect::StoredValue;

pub(super) use kinds::Kind;

/// Returns whether a type has datums, and around them only what the operators of Python put there.
pub(super) fn is_dynamic(structure: &Structure) -> bool {
    fn count(structure: &Structure, of: &Type) -> Option<usize> {
        match of {
            Type::Leaf(Leaf::Text | Leaf::I64 | Leaf::U64) => Some(0),
            Type::Option(of) | Type::Seq(of) => count(structure, of),
            Type::Tuple(types) => types.iter().map(|of| count(structure, of)).sum(),
            _ => (structure.special(of) == Some(Special::Datum)).then_some(1),
        }
    }
    count(structure, structure.root()) > Some(0)
}

/// Makes one datum of a value whose type [is dynamic](is_dynamic).
pub(super) fn read(value: StoredValue<'_>, of: &Type) -> Option<Datum> {
    let (types, head): (&[Type], fn(usize) -> Token<'static>) = match of {
        Type::Option(of) => return value.elements()?.pop().map_or(Some(Datum::default()), |value| read(value, of)),
        Type::Seq(of) => (std::slice::from_ref(&**of), Token::List),
        Type::Tuple(types) => (types, Token::Tuple),
        Type::Leaf(_) => return serde_json::to_value(value).and_then(serde_json::from_value).ok(),
        _ => return codec::decode(&value.to_encoded()).ok(),
    };
    let (elements, mut writer) = (value.elements()?, Writer::default());
    writer.token(head(elements.len()));
    for (element, of) in elements.into_iter().zip(types.iter().cycle()) {
        writer.datum(&read(element, of)?);
    }
    Some(writer.finish())
}

/// The outermost level of a datum.
struct Opened<'a> {
    /// The class that a single value stands for, such as `decimal`.
    class: &'a str,
    token: Token<'a>,
    rest: Reader<'a>,
}

impl<'a> Opened<'a> {
    /// Returns `None` if the datum is malformed.
    fn new(datum: &'a Datum) -> Option<Self> {
        let (mut class, mut rest) = ("", datum.reader());
        loop {
            match rest.token().ok()? {
                Token::Record("detailed\0details\0value") => drop(rest.datum().ok()?),
                Token::Record(name) if !name.contains('\0') => class = name,
                // The missing time of pandas.
                Token::Text("NaT") if class == "datetime" => return Some(Opened { class, token: Token::Null, rest }),
                token => return Some(Opened { class, token, rest }),
            }
        }
    }

    fn parts(&self) -> Option<Vec<Datum>> {
        let mut rest = self.rest.clone();
        (0..self.token.parts()).map(|_| rest.datum().ok()).collect()
    }

    /// Returns the parts of a record, a tuple or a map with their names.
    fn fields(&self) -> Option<Vec<(String, Datum)>> {
        let parts = self.parts()?;
        match self.token {
            Token::Record(names) => Some(names.split('\0').skip(1).map(String::from).zip(parts).collect()),
            Token::Map(_) => parts.chunks(2).map(|pair| Some((pair[0].as_str()?.into(), pair[1].clone()))).collect(),
            _ => Some((1..).map(|number| format!("_{number}")).zip(parts).collect()),
        }
    }
}

/// Returns the column of values that a kind has [seen](Kind::see).
pub(super) fn column(kind: &Kind, values: &[Datum]) -> Result<ArrayRef, ArrowError> {
    let malformed = || ArrowError::ParseError("a stored value of Python is malformed".into());
    let opened = values.iter().map(Opened::new).collect::<Option<Vec<_>>>().ok_or_else(malformed)?;
    let (tokens, field) = (opened.iter().map(|value| value.token), kind.field(""));
    let nulls = || Some(NullBuffer::from_iter(tokens.clone().map(|token| token != Token::Null)));
    macro_rules! collect {
        ($array:ty: $($token:pat => $value:expr),+) => {
            Arc::new(<$array>::from_iter(tokens.map(|token| match token { $($token => Some($value),)+ _ => None })))
        };
    }
    let plain: ArrayRef = match (kind, field.data_type()) {
        (Kind::Unseen(_), of) => new_null_array(of, values.len()),
        (Kind::List(kind), DataType::List(element)) => {
            let lists = opened.iter().map(Opened::parts).collect::<Option<Vec<_>>>().ok_or_else(malformed)?;
            let offsets = OffsetBuffer::from_lengths(lists.iter().map(Vec::len));
            Arc::new(ListArray::try_new(element.clone(), offsets, column(kind, &lists.concat())?, nulls())?)
        }
        (Kind::Fields(_, kinds), DataType::Struct(fields)) => {
            let rows = opened.iter().map(Opened::fields).collect::<Option<Vec<_>>>().ok_or_else(malformed)?;
            let columns = kinds.iter().map(|(name, kind)| {
                let found = rows.iter().map(|row| row.iter().find(|(own, _)| own == name));
                column(
                    kind,
                    &Vec::from_iter(found.map(|found| found.map(|(_, value)| value.clone()).unwrap_or_default())),
                )
            });
            Arc::new(StructArray::try_new(fields.clone(), columns.collect::<Result<_, _>>()?, nulls())?)
        }
        (_, DataType::Boolean) => collect!(BooleanArray: Token::Bool(value) => value),
        (_, DataType::Int64 | DataType::Duration(_)) => collect!(Int64Array: Token::Int(number) => number),
        (_, DataType::Float64) => {
            collect!(Float64Array: Token::Float(number) => number, Token::Int(number) => number as f64)
        }
        (_, DataType::Binary) => collect!(BinaryArray: Token::Bytes(bytes) => bytes),
        // The name of a zone can follow the offset.
        (_, DataType::Timestamp(..)) => collect!(StringArray: Token::Text(text) => text.split('[').next()?),
        (_, of) => {
            let texts = tokens.zip(values).map(|(token, value)| match token {
                Token::Null => Ok(None),
                Token::Text(text) if of.is_numeric() => Ok(Some(without_exponent(text))),
                Token::Text(text) if *kind != Kind::Json => Ok(Some(text.to_owned())),
                Token::Float(number) if *kind != Kind::Json => Ok(Some(format!("{number:?}"))),
                _ => serde_json::to_string(value).map(Some).map_err(|_| malformed()),
            });
            Arc::new(texts.collect::<Result<StringArray, _>>()?)
        }
    };
    cast_with_options(&plain, field.data_type(), &CastOptions { safe: false, ..CastOptions::default() })
}

/// Writes a decimal as Arrow's cast needs it.
fn without_exponent(text: &str) -> String {
    let number = text.contains(['e', 'E']).then(|| text.parse::<bigdecimal::BigDecimal>().ok()).flatten();
    number.map_or_else(|| text.to_owned(), |number| number.to_plain_string())
}
