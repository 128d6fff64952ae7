//! Reads a datum with the schema that it was written with.

use apache_avro::schema::{Schema as Type, UuidSchema};
use uuid::Uuid;

use super::{Avro, DURATION, MEANING, size_of, time_of};
use crate::debezium::with_meaning;
use crate::value::{Mismatch, Outcome, Time, Value, decimal, deeper};
use crate::zigzag;

/// Maximum number of values in a datum beyond four for each byte. Some types take no bytes.
const EMPTY_VALUES: usize = 100_000;

impl Avro {
    #[inline]
    pub(crate) fn read<'a>(&'a self, bytes: &'a [u8]) -> Outcome<Value<'a>> {
        // Confluent's clients write these without their length.
        if matches!(self.root, Type::Bytes) {
            return Ok(Value::Bytes(bytes.into()));
        }
        let mut reader = Reader { avro: self, bytes, values_left: 4 * bytes.len() + EMPTY_VALUES };
        let value = reader.value(&self.root, 0)?;
        if reader.bytes.is_empty() { Ok(value) } else { Err(Mismatch::new("it is longer than its schema says")) }
    }
}

struct Reader<'a> {
    avro: &'a Avro,
    bytes: &'a [u8],
    values_left: usize,
}

impl<'a> Reader<'a> {
    #[inline]
    fn long(&mut self) -> Outcome<i64> {
        zigzag::read(&mut self.bytes)
    }

    /// Without a size, that comes first.
    #[inline]
    fn bytes(&mut self, size: Option<usize>) -> Outcome<&'a [u8]> {
        let size = size.map_or_else(|| self.long().map(|size| size as usize), Ok)?;
        self.bytes.split_off(..size).ok_or_else(|| Mismatch::new("it ends too early"))
    }

    fn array<const N: usize>(&mut self) -> Outcome<[u8; N]> {
        self.bytes(Some(N))?.try_into().map_err(Mismatch::new)
    }

    #[inline]
    fn text(&mut self) -> Outcome<&'a str> {
        str::from_utf8(self.bytes(None)?).map_err(Mismatch::new)
    }

    fn one_of<T>(&mut self, choices: &'a [T]) -> Outcome<&'a T> {
        choices.get(self.long()? as usize).ok_or_else(|| Mismatch::new("its schema has no such branch or symbol"))
    }

    fn count(&mut self, values: usize) -> Outcome<usize> {
        let left = self.values_left.checked_sub(values);
        self.values_left = left.ok_or_else(|| Mismatch::new("it claims more values than its bytes can hold"))?;
        Ok(values)
    }

    fn blocks<T>(&mut self, mut read: impl FnMut(&mut Self) -> Outcome<T>) -> Outcome<Vec<T>> {
        let mut parts = Vec::new();
        while let count @ (..=-1 | 1..) = self.long()? {
            if count < 0 {
                // The size of the block.
                self.long()?;
            }
            for _ in 0..self.count(count.unsigned_abs() as usize)? {
                parts.push(read(self)?);
            }
        }
        Ok(parts)
    }

    /// The usual fields need no call.
    #[inline(always)]
    fn value(&mut self, of: &'a Type, depth: usize) -> Outcome<Value<'a>> {
        Ok(match if let Type::Union(union) = of { self.one_of(union.variants())? } else { of } {
            Type::Null => Value::Null,
            Type::Boolean => Value::Bool(self.array()? != [0]),
            Type::Int | Type::Long => Value::Int(self.long()?.into()),
            Type::Double => Value::Float(f64::from_le_bytes(self.array()?)),
            Type::String => Value::Text(self.text()?.into()),
            other => return self.other(self.avro.resolved(other), deeper(depth)?),
        })
    }

    fn other(&mut self, of: &'a Type, depth: usize) -> Outcome<Value<'a>> {
        Ok(match of {
            Type::Record(record) => {
                let mut fields = Vec::with_capacity(self.count(record.fields.len())?);
                for field in &record.fields {
                    let name = self.avro.names.real(&field.name);
                    let value = self.value(&field.schema, depth).map_err(|error| error.within(name))?;
                    fields.push((name.into(), value));
                }
                for ((_, value), field) in fields.iter_mut().zip(&record.fields).take_while(|_| self.avro.has_meanings)
                {
                    if let Some(name) = field.custom_attributes.get(MEANING).and_then(|name| name.as_str()) {
                        *value = with_meaning(name, std::mem::replace(value, Value::Null));
                    }
                }
                Value::Record(self.avro.names.real(record.name.name()), fields)
            }
            Type::Array(array) => Value::List(self.blocks(|reader| reader.value(&array.items, depth))?),
            Type::Map(map) => {
                Value::Map(self.blocks(|reader| Ok((reader.text()?.into(), reader.value(&map.types, depth)?)))?)
            }
            leaf => return self.leaf(leaf),
        })
    }

    fn leaf(&mut self, of: &'a Type) -> Outcome<Value<'a>> {
        Ok(match of {
            Type::Float => Value::Float(f32::from_le_bytes(self.array()?).into()),
            Type::Bytes | Type::Fixed(_) => Value::Bytes(self.bytes(size_of(of))?.into()),
            Type::Enum(symbols) => Value::Text(self.avro.names.real(self.one_of::<String>(&symbols.symbols)?).into()),
            Type::Decimal(digits) => decimal::read(self.bytes(size_of(of))?, digits.scale as i64)?,
            Type::BigDecimal => {
                let mut inner = Reader { bytes: self.bytes(None)?, ..*self };
                decimal::read(inner.bytes(None)?, inner.long()?)?
            }
            Type::Uuid(UuidSchema::String) => {
                let text = self.text()?;
                text.parse().map_or(Value::Text(text.into()), Value::Uuid)
            }
            Type::Uuid(_) => Value::Uuid(Uuid::from_slice(self.bytes(size_of(of))?).map_err(Mismatch::new)?),
            Type::Duration(_) => {
                let parts =
                    [self.array()?, self.array()?, self.array()?].map(|part| i128::from(u32::from_le_bytes(part)));
                let plain = Value::Record(
                    "Duration",
                    DURATION.map(Into::into).into_iter().zip(parts.map(Value::Int)).collect(),
                );
                let [0, days, ms] = parts else { return Ok(plain) };
                plain.lasting(days * i128::from(Time::DAY) + ms * i128::from(Time::MILLISECOND))
            }
            _ => {
                let (kind, unit_ns) = time_of(of).ok_or_else(|| Mismatch::new(format!("the type {of} is unknown")))?;
                Value::Time(Time { kind, count: self.long()?.into(), unit_ns })
            }
        })
    }
}
