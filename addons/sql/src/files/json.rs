//! Tables of JSON objects, whose types follow from all rows.

use std::collections::HashMap;
use std::iter;
use std::path::Path;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Fields, Schema};
use datafusion::arrow::json::ReaderBuilder;
use datafusion::arrow::json::reader::infer_json_schema_from_iterator;
use millpond::extend::FileRecords;
use millpond::source::{DecodeWith, RecordRef, Utf8};
use millpond::{BoxError, Result};
use serde_json::{Map, Value};

use super::{Listing, Provider, place, type_of_fractions, unfit};
use crate::digits::Digits;
use crate::engine::CHUNK_ROWS;

type Object = Map<String, Value>;
/// How a record writes its numbers, by the bits of their floats. A [`Value`] has lost that.
type Written = HashMap<u64, Option<Digits>>;

pub(crate) fn table(files: Listing) -> Result<Provider> {
    let (mut failure, mut last_place) = (None, String::new());
    let mut numbers = Numbers::default();
    let chunks = files.paths().into_iter().flat_map(|path| {
        let mut file = FileRecords::json::<Object>(&path, DecodeWith::new(sample));
        iter::from_fn(move || file.as_mut().map_err(unfit).and_then(|file| file.next_chunk(CHUNK_ROWS)).transpose())
    });
    let samples = chunks.map_while(|chunk| chunk.map_err(|error| failure = Some(error)).ok()).flatten();
    let schema = infer_json_schema_from_iterator(samples.map(|(place, mut value, written)| {
        numbers.keep_exact(&mut value, &written);
        last_place = place;
        Ok(value)
    }));
    failure.map_or(Ok(()), Err)?;
    let schema = schema.map_err(|error| unfit(error).context(last_place))?;
    let schema = Arc::new(Schema::new(numbers.fields_of(schema.fields())));
    let open = |path: &Path| FileRecords::json::<Object>(path, Utf8);
    super::table(schema.clone(), files, open, move |rows, _| {
        let (builder, text) = (ReaderBuilder::new(schema.clone()), rows.concat());
        let reader = builder.with_batch_size(CHUNK_ROWS).with_coerce_primitive(true).build(text.as_bytes());
        reader.and_then(Iterator::collect).map_err(unfit)
    })
}

/// Returns the place of a record, and a value with its types.
fn sample(record: &RecordRef<'_>) -> Result<(String, Value, Written), BoxError> {
    let text = record.text()?;
    let mut value = Value::Object(serde_json::from_str(text)?);
    keep_digits(&mut value, text);
    let mut written = Written::new();
    // Every second piece between quotes is a string.
    let unescaped = text.replace(r"\\", "").replace("\\\"", "");
    for word in
        unescaped.split('"').step_by(2).flat_map(|piece| piece.split([',', ':', '[', ']', '{', '}'])).map(str::trim)
    {
        if let Ok(number) = word.parse::<f64>() {
            let known = written.entry(number.to_bits()).or_insert(Some(Digits::default()));
            *known = known.zip(Digits::of_plain(word)).map(|(one, other)| one.widen(other));
        }
    }
    Ok((place(record), value, written))
}

/// Makes a text of each integer that `bigint` cannot hold, because a double would round it.
fn keep_digits(value: &mut Value, text: &str) {
    match value {
        Value::Array(parts) => parts.iter_mut().for_each(|part| keep_digits(part, text)),
        Value::Object(parts) => parts.values_mut().for_each(|part| keep_digits(part, text)),
        Value::Number(number) if !number.is_i64() => {
            let size = number.as_f64().unwrap_or_default().abs();
            let mut integers = text.split(|one: char| !one.is_ascii_digit());
            if size >= i64::MAX as f64 && integers.any(|digits| digits.parse() == Ok(size)) {
                *value = Value::String(String::new());
            }
        }
        _ => {}
    }
}

/// Which numbers a column, and each field in it, has had so far.
#[derive(Default)]
struct Numbers {
    has_fraction: bool,
    has_long_integer: bool,
    has_exponent: bool,
    digits: Digits,
    fields: HashMap<String, Numbers>,
}

impl Numbers {
    /// Decides for each column of doubles whether it has decimals.
    fn fields_of(&self, fields: &Fields) -> Fields {
        let typed = |field: &Field| Some(self.fields.get(field.name())?.field(field).into());
        fields.iter().map(|field| typed(field).unwrap_or_else(|| field.clone())).collect()
    }

    fn field(&self, field: &Field) -> Field {
        field.clone().with_data_type(match field.data_type() {
            DataType::Float64 => type_of_fractions((!self.has_exponent).then_some(self.digits)),
            DataType::List(element) => DataType::List(self.field(element).into()),
            DataType::Struct(fields) => DataType::Struct(self.fields_of(fields)),
            other => other.clone(),
        })
    }

    /// Makes a text of a sample if its column would be one of doubles, and round an integer.
    fn keep_exact(&mut self, value: &mut Value, written: &Written) {
        match value {
            Value::Array(parts) => parts.iter_mut().for_each(|part| self.keep_exact(part, written)),
            Value::Object(parts) => {
                parts
                    .iter_mut()
                    .for_each(|(name, part)| self.fields.entry(name.clone()).or_default().keep_exact(part, written));
            }
            Value::Number(number) => {
                match number.as_f64().and_then(|number| *written.get(&number.to_bits())?) {
                    Some(digits) => self.digits = self.digits.widen(digits),
                    None => self.has_exponent = true,
                }
                self.has_fraction |= !number.is_i64();
                self.has_long_integer |= number.as_i64().is_some_and(|whole| whole as f64 as i128 != i128::from(whole));
                if self.has_fraction && self.has_long_integer {
                    *value = Value::String(String::new());
                }
            }
            _ => {}
        }
    }
}
