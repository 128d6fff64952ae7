//! Reads a message.

use prost_reflect::{DynamicMessage, Kind, ReflectMessage, Value as Field};

use super::{DATE, DECIMAL, DURATION, JSON, Protobuf, TIME_OF_DAY, TIMESTAMP, is_wrapper};
use crate::value::{Fields, Mismatch, Outcome, Time, TimeKind, Value, decimal};

impl Protobuf {
    /// `path` is empty if it precedes the `body`. The fields get their names from the message of the same name in `reader`.
    pub(crate) fn read<'a, 'b>(
        &self,
        reader: &'a Protobuf,
        mut path: &'b [u8],
        mut body: &'b [u8],
        counts_entries: bool,
    ) -> Outcome<Value<'a>> {
        let written = self.message_at(if path.is_empty() { &mut body } else { &mut path }, counts_entries)?;
        let wanted = reader.file.parent_pool().get_message_by_name(written.full_name());
        let wanted = wanted
            .ok_or_else(|| Mismatch::new(format!("the reader's schema has no message {}", written.full_name())))?;
        reader.value_of(&DynamicMessage::decode(wanted, body).map_err(Mismatch::new)?)
    }

    fn value_of(&self, message: &DynamicMessage) -> Outcome<Value<'_>> {
        let (descriptor, mut fields) = (message.descriptor(), Fields::new());
        for field in descriptor.fields() {
            let has_default = !field.supports_presence() || field.field_descriptor_proto().default_value.is_some();
            let value = match has_default || message.has_field(&field) {
                true => {
                    self.part(&field.kind(), &message.get_field(&field)).map_err(|error| error.within(field.name()))?
                }
                false => Value::Null,
            };
            fields.push((field.name().to_owned().into(), value));
        }
        if JSON.contains(&descriptor.full_name()) {
            let set = fields.into_iter().find(|(name, value)| name != "null_value" && *value != Value::Null);
            return Ok(set.map_or(Value::Null, |(_, value)| value));
        }
        if is_wrapper(&descriptor) {
            return Ok(fields.swap_remove(0).1);
        }
        let record = Value::Record(self.names.get(descriptor.name()).map_or("", String::as_str), fields);
        let number = |name| record.field(name).and_then(Value::int::<i128>).unwrap_or_default();
        let time =
            |kind, seconds| Time { kind, count: seconds * i128::from(Time::SECOND) + number("nanos"), unit_ns: 1 };
        Ok(match descriptor.full_name() {
            DURATION => record.clone().lasting(time(TimeKind::Instant, number("seconds")).count),
            TIMESTAMP => Value::Time(time(TimeKind::Instant, number("seconds"))),
            TIME_OF_DAY => {
                Value::Time(time(TimeKind::OfDay, (number("hours") * 60 + number("minutes")) * 60 + number("seconds")))
            }
            // A date may lack its day or its month.
            DATE => {
                let text = format!("{:04}-{}-{}", number("year"), number("month"), number("day"));
                Time::of(&Value::Text(text.into()), (TimeKind::Date, Time::DAY)).map_or(record, Value::Time)
            }
            DECIMAL => decimal::read(
                &record.field("value").and_then(Value::bytes).unwrap_or_default(),
                number("scale") as i64,
            )?,
            _ => record,
        })
    }

    fn part(&self, kind: &Kind, field: &Field) -> Outcome<Value<'_>> {
        Ok(match field {
            Field::Bool(value) => Value::Bool(*value),
            Field::I32(number) => Value::Int((*number).into()),
            Field::I64(number) => Value::Int((*number).into()),
            Field::U32(number) => Value::Int((*number).into()),
            Field::U64(number) => Value::Int((*number).into()),
            Field::F32(number) => Value::Float((*number).into()),
            Field::F64(number) => Value::Float(*number),
            Field::String(text) => Value::Text(text.clone().into()),
            Field::Bytes(bytes) => Value::Bytes(bytes.to_vec().into()),
            Field::EnumNumber(number) => {
                let symbol = kind.as_enum().and_then(|symbols| symbols.get_value(*number));
                Value::Text(symbol.map_or_else(|| number.to_string(), |symbol| symbol.name().to_owned()).into())
            }
            Field::Message(message) => self.value_of(message)?,
            Field::List(parts) => Value::List(parts.iter().map(|part| self.part(kind, part)).collect::<Outcome<_>>()?),
            Field::Map(entries) => {
                let kind = kind.as_message().map_or(kind.clone(), |entry| entry.map_entry_value_field().kind());
                let entries = std::collections::BTreeMap::from_iter(entries).into_iter().map(|(key, part)| {
                    Ok((self.part(&kind, &key.clone().into())?.into_name()?, self.part(&kind, part)?))
                });
                Value::Map(entries.collect::<Outcome<_>>()?)
            }
        })
    }
}
