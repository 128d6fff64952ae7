//! Writes a datum.

use apache_avro::schema::{RecordSchema, Schema as Type, UuidSchema};
use millpond_connector::{BoxError, ErrorKind};
use serde_json::Value as Json;
use uuid::Uuid;

use super::names::substitute;
use super::{Avro, DEFAULT, DURATION, MEANING, size_of, time_of};
use crate::debezium::counted;
use crate::value::{Mismatch, Outcome, Time, Value, decimal, deeper};
use crate::zigzag;

impl crate::schema::Writer for Avro {
    fn name(&self) -> Option<String> {
        self.root
            .name()
            .map(|name| Vec::from_iter(name.fullname(None).split('.').map(|word| self.names.real(word))).join("."))
    }

    fn append(&self, value: &Value<'_>, out: &mut Vec<u8>) -> Result<(), BoxError> {
        Ok(Writer { avro: self, out, evolves: false, ignores_names: false }.root(value)?)
    }
}

impl Avro {
    /// Writes what another version of the schema has read. It may have further fields and symbols.
    pub(crate) fn evolve(&self, value: &Value<'_>, ignores_names: bool) -> Outcome<Vec<u8>> {
        let mut out = Vec::new();
        Writer { avro: self, out: &mut out, evolves: true, ignores_names }.root(value).map(|()| out)
    }

    /// Returns the value of a default, which has bytes as the characters of a text.
    fn default_value<'a>(&self, of: &Type, json: &'a Json) -> Outcome<Value<'a>> {
        let bytes = |text: &str| Vec::from_iter(text.chars().map(|one| one as u8));
        Ok(match (self.resolved(of), json) {
            (Type::Union(union), _) => {
                let branch = union.variants().iter().find(|branch| !matches!(branch, Type::Null));
                self.default_value(branch.unwrap_or(&Type::Null), json)?
            }
            (Type::Bytes | Type::Fixed(_), Json::String(text)) => Value::Bytes(bytes(text).into()),
            (Type::Decimal(digits), Json::String(text)) => decimal::read(&bytes(text), digits.scale as i64)?,
            (Type::Array(array), Json::Array(parts)) => {
                Value::List(parts.iter().map(|part| self.default_value(&array.items, part)).collect::<Outcome<_>>()?)
            }
            (of, Json::Object(parts)) => {
                let type_of = |name: &String| match of {
                    Type::Map(map) => &*map.types,
                    Type::Record(record) => {
                        record.lookup.get(&*substitute(name)).map_or(of, |at| &record.fields[*at].schema)
                    }
                    _ => of,
                };
                let parts =
                    parts.iter().map(|(name, part)| Ok((name.into(), self.default_value(type_of(name), part)?)));
                Value::Map(parts.collect::<Outcome<_>>()?)
            }
            _ => Value::of(json)?,
        })
    }
}

struct Writer<'a> {
    avro: &'a Avro,
    out: &'a mut Vec<u8>,
    evolves: bool,
    /// A record that evolves may have another name than its type.
    ignores_names: bool,
}

impl Writer<'_> {
    fn root(&mut self, value: &Value<'_>) -> Outcome<()> {
        let Type::Bytes = self.avro.root else { return self.value(&self.avro.root, value, 0) };
        value.bytes().map(|bytes| self.out.extend(&*bytes)).ok_or_else(|| value.is_no("bytes"))
    }

    fn long(&mut self, number: i64) {
        zigzag::write(number, self.out);
    }

    /// Without a size, that comes first.
    fn bytes(&mut self, bytes: &[u8], size: Option<usize>) -> Option<()> {
        if size.is_none() {
            self.long(bytes.len() as i64);
        }
        size.is_none_or(|size| size == bytes.len()).then(|| self.out.extend(bytes))
    }

    fn block<T>(&mut self, parts: &[T], mut write: impl FnMut(&mut Self, &T) -> Outcome<()>) -> Outcome<()> {
        self.long(parts.len() as i64);
        parts.iter().try_for_each(|part| write(self, part))?;
        self.out.extend((!parts.is_empty()).then_some(0));
        Ok(())
    }

    fn value(&mut self, of: &Type, value: &Value<'_>, depth: usize) -> Outcome<()> {
        let of = self.avro.resolved(of);
        match (of, value) {
            (_, Value::Twofold(_)) if self.evolves => self.value(of, value.plain(), depth),
            (_, Value::Twofold(forms)) if value.duration_ns().is_none() => {
                let start = self.out.len();
                self.value(of, &forms[0], depth).or_else(|error| {
                    self.out.truncate(start);
                    self.value(of, &forms[1], depth).or(Err(error))
                })
            }
            (Type::Union(union), _) => self.union(union.variants(), value, depth),
            (Type::Int | Type::Long | Type::Float | Type::Double, Value::Twofold(forms)) => {
                value.check_unit().and_then(|()| self.value(of, &forms[0], depth))
            }
            (_, Value::Twofold(forms)) => {
                self.value(of, &forms[usize::from(time_of(of).is_some() || matches!(of, Type::Duration(_)))], depth)
            }
            (_, Value::Variant(name, inner)) if is_named(of, name) => self.value(of, inner, depth),
            (Type::Record(_), Value::Record(name, _)) if self.evolves && !is_named(of, name) && !self.ignores_names => {
                Err(value.is_no(format!(
                    "the record {} of the reader's schema. If it was renamed, add its name to the `aliases` there",
                    name_of(of)
                )))
            }
            (Type::Record(record), Value::Map(_) | Value::Record(..)) => self.record(record, value, deeper(depth)?),
            (Type::Array(array), Value::List(parts)) => {
                self.block(parts, |writer, part| writer.value(&array.items, part, depth))
            }
            (Type::Map(map), Value::Map(entries) | Value::Record(_, entries)) => {
                self.block(entries, |writer, (key, part)| {
                    writer.bytes(key.as_bytes(), None);
                    writer.value(&map.types, part, depth)
                })
            }
            _ => self.leaf(of, value)?.ok_or_else(|| value.is_no(format!("the type {}", name_of(of)))),
        }
    }

    fn leaf(&mut self, of: &Type, value: &Value<'_>) -> Outcome<Option<()>> {
        let id = || value.text()?.parse::<Uuid>().ok();
        Ok(match (of, value) {
            (Type::Null, Value::Null) => Some(()),
            (Type::Boolean, Value::Bool(value)) => self.bytes(&[(*value).into()], Some(1)),
            (Type::Int | Type::Long, Value::Time(time)) if self.evolves => self.leaf(of, &Value::Int(time.count))?,
            (Type::String, Value::Bytes(bytes)) if self.evolves => self.bytes(bytes, None),
            (Type::Bytes, Value::Text(text)) if self.evolves => self.bytes(text.as_bytes(), None),
            (Type::Int, _) => value.int::<i32>().map(|number| self.long(number.into())),
            (Type::Long, _) => value.int().map(|number| self.long(number)),
            (Type::Float, _) => value.float32().map(|number| self.out.extend(number.to_le_bytes())),
            (Type::Double, _) => value.float().map(|number| self.out.extend(number.to_le_bytes())),
            (Type::String, _) => value.text().and_then(|text| self.bytes(text.as_bytes(), None)),
            (Type::Bytes | Type::Fixed(_), _) => value.bytes().and_then(|bytes| self.bytes(&bytes, size_of(of))),
            (Type::Enum(symbols), Value::Text(text)) => {
                let index = |wanted: &str| symbols.symbols.iter().position(|symbol| symbol == wanted);
                let default = symbols.default.as_deref().filter(|_| self.evolves);
                index(&substitute(text)).or_else(|| index(default?)).map(|index| self.long(index as i64))
            }
            (Type::Decimal(digits), _) => {
                decimal::check_limit(size_of(of).unwrap_or(0), digits.scale as u64)?;
                let (bytes, _) = decimal::write(value, Some((digits.precision.get(), digits.scale)))?;
                let sign =
                    vec![if bytes[0] < 0x80 { 0 } else { 0xff }; size_of(of).unwrap_or(0).saturating_sub(bytes.len())];
                self.bytes(&[sign, bytes].concat(), size_of(of))
            }
            (Type::BigDecimal, _) => {
                let ((bytes, scale), mut both) = (decimal::write(value, None)?, Vec::new());
                let mut inner = Writer { out: &mut both, ..*self };
                inner.bytes(&bytes, None);
                inner.long(scale);
                self.bytes(&both, None)
            }
            (Type::Uuid(UuidSchema::String), _) => id().and_then(|id| self.bytes(id.to_string().as_bytes(), None)),
            (Type::Uuid(_), _) => id().and_then(|id| self.bytes(id.as_bytes(), size_of(of))),
            (Type::Duration(_), Value::Duration(ns @ 0..)) => {
                let parts = [0, ns / i128::from(Time::DAY), ns % i128::from(Time::DAY) / i128::from(Time::MILLISECOND)];
                parts
                    .into_iter()
                    .try_for_each(|part| u32::try_from(part).ok().map(|part| self.out.extend(part.to_le_bytes())))
            }
            (Type::Duration(_), _) => DURATION
                .iter()
                .try_for_each(|name| value.field(name)?.int::<u32>().map(|part| self.out.extend(part.to_le_bytes()))),
            _ => {
                let Some(time) = time_of(of) else { return Ok(None) };
                let number = if matches!(of, Type::Date | Type::TimeMillis) { &Type::Int } else { &Type::Long };
                let time = Time::of(value, time)?;
                if matches!(value, Value::Int(_)) && !self.evolves {
                    time.check_unit()?;
                }
                self.leaf(number, &Value::Int(time.count))?
            }
        })
    }

    fn record(&mut self, record: &RecordSchema, value: &Value<'_>, depth: usize) -> Outcome<()> {
        let mut names = value.fields().into_iter().flatten().map(|(name, _)| name).filter(|_| !self.evolves);
        if let Some(name) =
            names.find(|name| !record.lookup.contains_key(&***name) && !record.lookup.contains_key(&*substitute(name)))
        {
            return Err(Mismatch::new(format!("{} has no such field", record.name)).within(name));
        }
        record.fields.iter().try_for_each(|field| {
            let found = [&field.name]
                .into_iter()
                .chain(&field.aliases)
                .find_map(|name| value.field(self.avro.names.real(name)));
            let written = match (found, field.custom_attributes.get(DEFAULT)) {
                (Some(part), _) => match field.custom_attributes.get(MEANING).and_then(Json::as_str) {
                    Some(meaning) if !self.evolves => self.value(&field.schema, &counted(meaning, part), depth),
                    _ => self.value(&field.schema, part, depth),
                },
                (None, Some(default)) => {
                    self.value(&field.schema, &self.avro.default_value(&field.schema, default)?, depth)
                }
                (None, None) => self.value(&field.schema, &Value::Null, depth),
            };
            written.map_err(|error| error.within(self.avro.names.real(&field.name)))
        })
    }

    /// Takes the branch with the name of the value, else one of its own type, else the first one that it fits.
    fn union(&mut self, branches: &[Type], value: &Value<'_>, depth: usize) -> Outcome<()> {
        let rank = |branch: &Type| match (branch, value.plain()) {
            (_, Value::Record(name, _) | Value::Variant(name, _)) if is_named(branch, name) => 0,
            (Type::Null, Value::Null)
            | (Type::Int | Type::Long, Value::Int(_))
            | (Type::Double, Value::Float(_))
            | (Type::String, Value::Text(_))
            | (Type::Decimal(_), Value::Decimal(_))
            | (Type::Bytes, Value::Bytes(_))
            | (Type::Array(_), Value::List(_)) => 1,
            (_, Value::Time(time)) if time_of(branch).is_some_and(|(kind, _)| kind == time.kind) => 1,
            (Type::Null, _) | (Type::String, Value::Uuid(_) | Value::Formatted(_)) => 3,
            _ => 2,
        };
        let mut order = Vec::from_iter(branches.iter().map(|branch| self.avro.resolved(branch)).enumerate());
        order.sort_by_key(|(_, branch)| rank(branch));
        let (start, mut first_error) = (self.out.len(), None);
        for (tried, (index, branch)) in order.iter().enumerate() {
            self.long(*index as i64);
            match self.value(branch, value, depth) {
                Ok(()) if rank(branch) > 0 && matches!(branch, Type::Record(_)) => {
                    let mut others = order[tried + 1..].iter().filter(|(_, other)| matches!(other, Type::Record(_)));
                    let fits = |other| Writer { out: &mut Vec::new(), ..*self }.value(other, value, depth).is_ok();
                    let Some((_, other)) = others.find(|(_, other)| fits(other)) else {
                        return if self.evolves { Ok(()) } else { check_name(value, branch, &order) };
                    };
                    let (one, other) = (name_of(branch), name_of(other));
                    return Err(Mismatch::new(format!(
                        "it fits both {one} and {other}. Give it a type with one of these names"
                    )));
                }
                Err(error) if rank(branch) > 0 => match first_error {
                    // A fault of the type says more than a branch that does not fit.
                    Some(_) if error.kind() == ErrorKind::Program => {}
                    _ => first_error = Some(error),
                },
                outcome => return outcome,
            }
            self.out.truncate(start);
        }
        Err(first_error.unwrap_or_else(|| value.is_no("an empty union")))
    }
}

fn is_named(of: &Type, name: &str) -> bool {
    let name = &*substitute(name);
    of.name().is_some_and(|own| own.name() == name)
        || of.aliases().into_iter().flatten().any(|alias| alias.name() == name)
}

fn name_of(of: &Type) -> String {
    of.name().map_or_else(|| of.to_string().to_lowercase(), ToString::to_string)
}

/// Among several records, the name is part of the value.
fn check_name(value: &Value<'_>, branch: &Type, all: &[(usize, &Type)]) -> Outcome<()> {
    match value {
        Value::Record(name, _) if all.iter().filter(|(_, one)| matches!(one, Type::Record(_))).count() > 1 => {
            Err(Mismatch::of_type(format!(
                "no branch of the union is named {name}. If {} is meant, give the type that name, or add {name} to the branch's `aliases`",
                name_of(branch)
            )))
        }
        _ => Ok(()),
    }
}
