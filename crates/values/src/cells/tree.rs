//! Makes a [`Value`] from the program's types. It does not depend on the order of a hash map or a hash set.

use std::any::type_name;

use serde::Serialize;

use super::{Outcome, Time, Value, deeper};
use crate::walk::{About, Group, Kind, Label, Scalar, Visit, names, walk};

type Made = Outcome<Value<'static>>;

/// Returns the value of a skipped field, from the names of its struct and of the field.
pub type Skipped<'f> = &'f dyn Fn(&str, &str) -> Option<Value<'static>>;

impl Value<'static> {
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Made {
        Level::new(0, None).make(value)
    }

    /// Like `of`, with the fields and entries in the order of their keys, where numbers are compared as numbers.
    pub fn for_columns<T: Serialize + ?Sized>(value: &T, skipped: Skipped<'_>) -> Made {
        Level::new(0, Some(skipped)).make(value)
    }
}

struct Level<'f> {
    depth: usize,
    /// It is set for columns.
    skipped: Option<Skipped<'f>>,
    /// A map is a list of keys and values until it ends.
    value: Value<'static>,
    group: Option<(Group, About)>,
    /// The types of the parts that must still come, if this may be a duration.
    rest_of_delta: Option<&'static [&'static str]>,
}

impl<'f> Level<'f> {
    fn new(depth: usize, skipped: Option<Skipped<'f>>) -> Self {
        Level { depth, skipped, value: Value::Null, group: None, rest_of_delta: None }
    }

    #[inline]
    fn make<T: Serialize + ?Sized>(mut self, value: &T) -> Made {
        walk(value, &mut self)?;
        match self.group {
            None => Ok(self.value),
            Some((group, about)) => self.finish(group, about),
        }
    }

    fn add(&mut self, label: Label, part: Made, of: &'static str) -> Outcome<()> {
        self.rest_of_delta = self.rest_of_delta.and_then(|rest| rest.strip_prefix(&[of]));
        match (&mut self.value, label) {
            (Value::Record(_, fields), Label::Field(name)) => {
                fields.push((name.into(), part.map_err(|error| error.within(name))?))
            }
            (Value::List(parts), _) => parts.push(part?),
            _ => unreachable!("only a struct has fields"),
        }
        Ok(())
    }

    fn finish(self, group: Group, about: About) -> Made {
        let for_columns = self.skipped.is_some();
        let ns = |[secs, nanos]: [&Value<'_>; 2]| {
            Some(secs.int::<i128>()? * i128::from(Time::SECOND) + nanos.int::<i128>()?)
        };
        let duration_ns = match &self.value {
            Value::List(parts) if self.rest_of_delta == Some(&[]) => ns([&parts[0], &parts[1]]),
            Value::Record("Duration", fields) if about.of.ends_with("core::time::Duration") && fields.len() == 2 => {
                ns([&fields[0].1, &fields[1].1])
            }
            _ => None,
        };
        let value = match (group, self.value) {
            (Group::Content, Value::List(mut parts)) => parts.remove(0),
            // Every build has to replay the same order, so the key has no `Debug` in it.
            (Group::Set { is_hashed: true }, Value::List(mut parts)) => {
                parts.sort_by_cached_key(order);
                Value::List(parts)
            }
            (Group::Map, Value::List(parts)) => {
                let (mut parts, mut entries) = (parts.into_iter(), Vec::new());
                while let Some((key, value)) = parts.next().zip(parts.next()) {
                    entries.push((
                        (key.plain().int().filter(|_| for_columns).unwrap_or(i128::MAX), key.into_name()?),
                        value,
                    ));
                }
                entries.sort_by(|one, other| one.0.cmp(&other.0));
                Value::Map(entries.into_iter().map(|((_, name), value)| (name, value)).collect())
            }
            (_, Value::Record(name, mut fields)) if for_columns => {
                fields.sort_by(|one, other| one.0.cmp(&other.0));
                Value::Record(name, fields)
            }
            (_, value) => value,
        };
        Ok(match (about.kind, duration_ns) {
            (Kind::Variant(name), _) => Value::Variant(name, value.into()),
            (_, Some(ns)) => value.lasting(ns),
            _ => value,
        })
    }
}

impl Visit for Level<'_> {
    #[inline]
    fn scalar(&mut self, scalar: Scalar<'_>, about: About) -> Outcome<()> {
        self.value = match (scalar, about.kind) {
            (_, Kind::Unit(name)) if self.skipped.is_none() => Value::Record(name, Vec::new()),
            (Scalar::Text(_), Kind::Variant(name)) => Value::Text(name.into()),
            (Scalar::Null, _) => Value::Null,
            (Scalar::Bool(value), _) => Value::Bool(value),
            (Scalar::Unsigned(number), _) => {
                number.try_into().map_or_else(|_| Value::Decimal(number.to_string()), Value::Int)
            }
            (Scalar::Negative(number), _) => Value::Int(number),
            (Scalar::F32(number), _) if self.skipped.is_some() => Value::Float32(number),
            (Scalar::F32(number), _) => Value::Float(number.into()),
            (Scalar::F64(number), _) => Value::Float(number),
            (Scalar::Text(text), _) => Value::Text(text.to_owned().into()),
            (Scalar::Bytes(bytes), _) => Value::Bytes(bytes.to_vec().into()),
        };
        if let (&Value::Int(us), Kind::Microseconds) = (&self.value, about.kind) {
            self.value = Value::Int(us).lasting(us.saturating_mul(1000));
        }
        Ok(())
    }

    fn open(&mut self, group: Group, about: About) -> Outcome<()> {
        // JSON in a column is as deep as its record.
        self.depth = if self.skipped.is_some() { 0 } else { deeper(self.depth)? };
        self.value =
            if let Group::Record(name) = group { Value::Record(name, Vec::new()) } else { Value::List(Vec::new()) };
        (self.group, self.rest_of_delta) =
            (Some((group, about)), (about.kind == Kind::LikeDelta).then_some(names::DELTA));
        Ok(())
    }

    fn part<T: Serialize + ?Sized>(&mut self, label: Label, value: &T) -> Outcome<()> {
        self.add(label, Level::new(self.depth, self.skipped).make(value), type_name::<T>())
    }

    fn skipped(&mut self, field: &'static str) -> Outcome<()> {
        if let (Some(find), Value::Record(name, fields)) = (self.skipped, &mut self.value) {
            fields.extend(find(name, field).map(|value| (field.into(), Value::Null.meaning(value))));
        }
        Ok(())
    }
}

fn order(value: &Value<'_>) -> String {
    <serde_json::Value as serde::Deserialize>::deserialize(value)
        .map_or_else(|error| error.to_string(), |json| json.to_string())
}
