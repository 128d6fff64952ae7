//! Converts values from Postgres's text format. The Rust type decides how, so domains and types of extensions work too.

use std::borrow::Cow;

use millpond_connector::json::Documents;
use millpond_connector::source::WrongSetting;
use millpond_connector::{BoxError, Legacy};
use serde::de::value::{MapAccessDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::Value as Json;
use tokio_postgres::types::{Kind, Type};

use super::interval::seconds_and_nanos;
use super::record::{Field, Value};

type Error = millpond_connector::json::Failure<serde_json::Error>;
type Result<T> = std::result::Result<T, Error>;

/// The server's own limit for an array.
const DIMENSION_LIMIT: u32 = 6;

const BITS: &str = "a number would take its bits as decimal digits. Read them into a String, and call from_str_radix";
const MONEY: &str = "money is a text in the locale of the server. Read it into a String, or make the column a numeric";

/// Conversions that otherwise fail, and that the replay of a committed batch must repeat.
#[derive(Clone, Copy, Default)]
pub(super) struct Leniency {
    /// The bits `0101` are the number 101.
    bits_as_digits: bool,
    rounds_numbers: bool,
}

impl Leniency {
    /// For the key and the patch of a row that has been decoded before.
    pub(super) const DECODED: Leniency = Leniency { bits_as_digits: true, rounds_numbers: false };

    pub(super) fn of(legacy: &Legacy) -> Leniency {
        Leniency { bits_as_digits: legacy.is_committed, rounds_numbers: legacy.records.json_has_doubles }
    }
}

/// Converts a row, with its omitted values from `before`. Returns `None` if `R` needs one that `before` lacks.
pub(super) fn row<R: DeserializeOwned>(
    mut fields: Vec<Field<'_>>,
    before: &Json,
    leniency: Leniency,
) -> std::result::Result<Option<R>, BoxError> {
    // The conversion ends at an omitted value, and must have checked the others by then.
    fields.sort_by_key(|field| field.value == Value::Omitted);
    let convert = |documents: &Documents<'_>| {
        let mut row = Row { fields: &fields, before, documents, leniency, is_incomplete: false };
        match R::deserialize(MapAccessDeserializer::new(&mut row)) {
            Err(_) if row.is_incomplete => Ok(None),
            outcome => outcome.map(Some),
        }
    };
    let row = if leniency.rounds_numbers { Documents::read_with_doubles(convert) } else { Documents::read(convert) };
    // An error of serde is only a text.
    row.map_err(|error| match error.to_string() {
        text if text.ends_with(BITS) => WrongSetting(text).into(),
        _ => error.into(),
    })
}

/// Converts the value of one column.
pub(super) fn value<T: DeserializeOwned>(field: Field<'_>) -> Result<T> {
    Documents::read(|documents| T::deserialize(Reader(field, documents, Leniency::default())))
}

/// Converts a primary key: its value if it has one column, otherwise a tuple.
pub(super) fn key<K: DeserializeOwned>(fields: Vec<Field<'_>>) -> Result<K> {
    Documents::read(|documents| match fields[..] {
        [field] => K::deserialize(Reader(field, documents, Leniency::DECODED)),
        _ => K::deserialize(SeqDeserializer::new(
            fields.iter().map(|field| Reader(*field, documents, Leniency::DECODED)),
        )),
    })
}

struct Row<'a> {
    fields: &'a [Field<'a>],
    before: &'a Json,
    documents: &'a Documents<'a>,
    is_incomplete: bool,
    leniency: Leniency,
}

impl<'de> MapAccess<'de> for Row<'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        self.fields.first().map(|field| seed.deserialize(field.name.into_deserializer())).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        let field = *self.fields.split_off_first().ok_or_else(|| Error::custom("the row has no more columns"))?;
        let reader = Reader(field, self.documents, self.leniency);
        let value = match (field.value, self.before.get(field.name)) {
            (Value::Omitted, Some(before)) => seed.deserialize(before).map_err(Error::custom),
            (Value::Omitted, None) => seed.deserialize(reader).inspect_err(|_| self.is_incomplete = true),
            _ => seed.deserialize(reader),
        };
        value.map_err(|error| Error::custom(format_args!("column {}: {error}", field.name)))
    }
}

impl<'a> Field<'a> {
    fn text(&self) -> Result<&'a str> {
        match self.value {
            Value::Text(text) => Ok(text),
            Value::Null => Err(Error::custom("it is NULL, so its field must be an Option")),
            Value::Omitted => Err(Error::custom("Postgres has omitted it")),
        }
    }

    pub(super) fn is(&self, types: &[Type]) -> bool {
        types.iter().any(|candidate| candidate.oid() == self.type_id)
    }

    fn is_json(&self) -> bool {
        self.is(&[Type::JSON, Type::JSONB])
    }

    /// Returns the seconds and nanoseconds of an interval, as `TimeDelta` and `Duration` read them.
    fn interval(&self) -> Result<SeqDeserializer<std::array::IntoIter<i64, 2>, Error>> {
        let parts = seconds_and_nanos(self.text()?).map(|parts| SeqDeserializer::new(parts.into_iter()));
        parts.ok_or_else(|| Error::custom("it is no interval of a fixed length. Read months and years into a String"))
    }

    /// Returns the text, with timestamps as in RFC 3339.
    fn string(&self) -> Result<Cow<'a, str>> {
        let text = self.text()?;
        let is_timestamp = self.is(&[Type::TIMESTAMP, Type::TIMESTAMPTZ]);
        Ok(if is_timestamp { text.replacen(' ', "T", 1).replace("+00", "Z").into() } else { text.into() })
    }

    /// Returns the text for a field that is a number.
    fn digits(&self, leniency: Leniency) -> Result<&'a str> {
        match self.text()? {
            text if text.len() > 1 && self.is(&[Type::BIT, Type::VARBIT]) && !leniency.bits_as_digits => {
                Err(Error::custom(BITS))
            }
            _ if self.is(&[Type::MONEY]) => Err(Error::custom(MONEY)),
            text => Ok(text),
        }
    }

    /// Returns the ranges of a multirange such as `{[1,3),[5,7)}`. An array would have them in quotes.
    fn ranges(&self) -> Option<Vec<Option<String>>> {
        let inner = self.text().ok()?.strip_prefix('{')?.strip_suffix('}')?;
        let is_array = || Type::from_oid(self.type_id).is_some_and(|of| matches!(of.kind(), Kind::Array(_)));
        if !inner.starts_with(['[', '(']) || is_array() {
            return None;
        }
        let mut in_quotes = false;
        let ends_range = |letter| {
            in_quotes ^= letter == '"';
            !in_quotes && matches!(letter, ']' | ')')
        };
        let ranges = inner.split_inclusive(ends_range).map(|range| range.trim_start_matches(','));
        let is_range = |text: &str| text.starts_with(['[', '(']) && text.ends_with([']', ')']) && text.contains(',');
        ranges.map(|range| is_range(range).then(|| Some(range.into()))).collect()
    }

    fn bytes(&self) -> Result<Vec<u8>> {
        bytes_of(self.text()?).ok_or_else(|| Error::custom("it is not a bytea"))
    }
}

pub(super) fn bytes_of(text: &str) -> Option<Vec<u8>> {
    let digits = text.strip_prefix("\\x")?;
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}

/// Divides an array or a multirange into its elements.
pub fn elements_of(type_id: u32, text: &str) -> Option<Vec<Option<String>>> {
    let ranges = Field { name: "", type_id, value: Value::Text(text) }.ranges();
    ranges.or_else(|| elements(text, if type_id == Type::BOX_ARRAY.oid() { ';' } else { ',' }))
}

/// Divides an array such as `{1,NULL,"a b"}` into its elements. Inner arrays stay as they are.
fn elements(array: &str, delimiter: char) -> Option<Vec<Option<String>>> {
    // Bounds other than the default come first: `[0:1]={1,2}`.
    let array = if array.starts_with('[') { array.split_once('=')?.1 } else { array };
    let inner = array.strip_prefix('{')?.strip_suffix('}')?;
    let (mut elements, mut element) = (Vec::new(), String::new());
    let (mut depth, mut in_quotes, mut was_quoted) = (0_u32, false, false);
    let mut characters = inner.chars().chain((!inner.is_empty()).then_some(delimiter));
    while let Some(character) = characters.next() {
        match character {
            '\\' => element.extend((depth > 0).then_some('\\').into_iter().chain(characters.next())),
            '"' => {
                (in_quotes, was_quoted) = (!in_quotes, true);
                element.extend((depth > 0).then_some('"'));
            }
            _ if character == delimiter && !in_quotes && depth == 0 => {
                elements.push(Some(std::mem::take(&mut element)).filter(|text| was_quoted || text != "NULL"));
                was_quoted = false;
            }
            '{' if !in_quotes && depth + 1 == DIMENSION_LIMIT => return None,
            '{' | '}' if !in_quotes => {
                depth = if character == '{' { depth + 1 } else { depth.checked_sub(1)? };
                element.push(character);
            }
            _ => element.push(character),
        }
    }
    element.is_empty().then_some(elements)
}

/// Deserializes a field, with all digits of the numbers in its JSON.
struct Reader<'a>(Field<'a>, &'a Documents<'a>, Leniency);

/// Passes a call on to a parser of the field's JSON.
macro_rules! json {
    ($reader:ident.$method:ident($($argument:ident),*)) => {{
        let text = $reader.0.text()?;
        let mut parser = serde_json::Deserializer::from_reader(text.as_bytes());
        let watched = $reader.1.watch(text, &mut parser);
        watched.$method($($argument),*).and_then(|value| parser.end().map(|()| value).map_err(Error::custom))
    }};
}

macro_rules! numbers {
    ($($method:ident $visit:ident $type:ident $(unless $overflows:ident)?),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            let invalid = |error| Error::custom(format_args!("it does not fit {}: {error}", stringify!($type)));
            let digits = self.0.digits(self.2)?;
            let number = digits.parse::<$type>().map_err(invalid)?;
            $(if number.$overflows() && digits.contains(char::is_numeric) && !self.2.rounds_numbers {
                return Err(Error::custom(concat!("it is too large for ", stringify!($type), ". Read it into a String")));
            })?
            visitor.$visit(number)
        }
    )*};
}

impl<'de> Deserializer<'de> for Reader<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match Type::from_oid(self.0.type_id).unwrap_or(Type::TEXT) {
            _ if self.0.value == Value::Null => visitor.visit_unit(),
            Type::BOOL => self.deserialize_bool(visitor),
            Type::INT2 | Type::INT4 | Type::INT8 => self.deserialize_i64(visitor),
            Type::FLOAT4 | Type::FLOAT8 => self.deserialize_f64(visitor),
            Type::JSON | Type::JSONB => json!(self.deserialize_any(visitor)),
            other if matches!(other.kind(), Kind::Array(_)) => self.deserialize_seq(visitor),
            _ => self.deserialize_str(visitor),
        }
    }

    numbers! {
        deserialize_i8 visit_i8 i8, deserialize_i16 visit_i16 i16, deserialize_i32 visit_i32 i32, deserialize_i64 visit_i64 i64,
        deserialize_u8 visit_u8 u8, deserialize_u16 visit_u16 u16, deserialize_u32 visit_u32 u32, deserialize_u64 visit_u64 u64,
        deserialize_i128 visit_i128 i128, deserialize_u128 visit_u128 u128,
        deserialize_f32 visit_f32 f32 unless is_infinite, deserialize_f64 visit_f64 f64 unless is_infinite
    }

    forward_to_deserialize_any! { char unit unit_struct identifier }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.0.text()? {
            "t" | "true" => visitor.visit_bool(true),
            "f" | "false" => visitor.visit_bool(false),
            _ => Err(Error::custom("it is not a boolean")),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let value = visitor.visit_str(&self.0.string()?);
        value.map_err(|error| if self.0.is(&[Type::MONEY]) { Error::custom(MONEY) } else { error })
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_byte_buf(self.0.bytes()?)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.0.value == Value::Null { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let text = self.0.text()?;
        if text.starts_with("\\x") {
            return SeqDeserializer::new(self.0.bytes()?.into_iter()).deserialize_any(visitor);
        }
        if self.0.is_json() || text.ends_with(']') {
            return json!(self.deserialize_seq(visitor));
        }
        let elements = elements_of(self.0.type_id, text).ok_or_else(|| Error::custom("it is not an array"))?;
        let is_nested = text.ends_with("}}");
        let type_id = match Type::from_oid(self.0.type_id).as_ref().map(Type::kind) {
            Some(Kind::Array(element)) if !is_nested => element.oid(),
            _ => self.0.type_id,
        };
        let values = elements.iter().map(|element| element.as_deref().map_or(Value::Null, Value::Text));
        SeqDeserializer::new(values.map(|value| Reader(Field { name: self.0.name, type_id, value }, self.1, self.2)))
            .deserialize_any(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value> {
        if length == 2 && self.0.text()?.starts_with('P') {
            return self.0.interval()?.deserialize_any(visitor);
        }
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &'static str, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        json!(self.deserialize_map(visitor))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        if fields == ["secs", "nanos"] && self.0.text()?.starts_with('P') {
            return self.0.interval()?.deserialize_any(visitor);
        }
        json!(self.deserialize_struct(name, fields, visitor))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        match self.0.is_json() {
            true => json!(self.deserialize_enum(name, variants, visitor)),
            false => visitor.visit_enum(self.0.text()?.into_deserializer()),
        }
    }

    /// A column without a field may be omitted.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_unit()
    }
}

impl IntoDeserializer<'_, Error> for Reader<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn semicolons_divide_an_array_of_boxes() {
        let field = Field { name: "all", type_id: Type::BOX_ARRAY.oid(), value: Value::Text("{(1,1),(0,0);NULL}") };
        assert_eq!(value::<Vec<Option<String>>>(field).unwrap(), [Some("(1,1),(0,0)".into()), None]);
    }

    fn read<T: DeserializeOwned>(of: &Type, text: &str) -> Option<T> {
        value(Field { name: "v", type_id: of.oid(), value: Value::Text(text) }).ok()
    }

    #[test]
    fn bits_are_no_number_except_in_a_stored_key() {
        let field = Field { name: "id", type_id: Type::BIT.oid(), value: Value::Text("0101") };
        assert_eq!((key::<u8>(vec![field]).unwrap(), read::<[f64; 1]>(&Type::VARBIT_ARRAY, "{11}")), (101, None));
    }

    #[test]
    fn a_multirange_is_a_list_of_ranges() {
        assert_eq!(read::<Vec<String>>(&Type::INT4MULTI_RANGE, "{[1,3),(5,)}").unwrap(), ["[1,3)", "(5,)"]);
        assert_eq!(read::<Vec<String>>(&Type::TEXT_ARRAY, "{[1,3)}").unwrap(), ["[1", "3)"]);
        let of_own_type = Field { name: "v", type_id: 70_000, value: Value::Text("{(a,b}") };
        assert_eq!(value::<Vec<String>>(of_own_type).unwrap(), ["(a", "b"]);
    }

    #[test]
    fn a_list_has_no_bounds_and_a_float_gets_the_nearest_value() {
        assert_eq!(read(&Type::INT4_ARRAY, "[0:1]={7,8}"), Some([7, 8]));
        assert_eq!(read(&Type::INT8, "9007199254740993"), Some(9_007_199_254_740_992.0));
        assert_eq!(read(&Type::NUMERIC, "0.50000000000000000000000000000000001"), Some(0.5));
    }

    #[test]
    fn a_number_does_not_become_infinite() {
        assert_eq!(["1e+300", "Infinity"].map(|text| read(&Type::FLOAT8, text)), [None, Some(f32::INFINITY)]);
    }
}
