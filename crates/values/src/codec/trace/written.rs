//! Finds the fields with which structs are written, because an encoder cannot ask a `None` for them.
//!
//! They can differ from those that are read, so this module serializes the values that a trace generates.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError, RwLock};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Shape;
use super::names::inside;
use super::tracer::{self, Read};
use crate::walk::{About, Group, Kind, Label, Outcome, Scalar, Visit, walk};

/// Stored types that have not been looked at. Most programs never ask for fields.
static WAITING: Mutex<Vec<(&str, Read)>> = Mutex::new(Vec::new());
static FIELDS: RwLock<BTreeMap<&str, &[&str]>> = RwLock::new(BTreeMap::new());

/// Makes the structs in `T`, which has this shape, known to [`traced_fields`].
pub(in crate::codec) fn register<T: Serialize + DeserializeOwned>(shape: &Shape) {
    register_once(shape, |reader| T::deserialize(reader).map(|value| _ = visit(&value)));
}

fn register_once(shape: &Shape, read: Read) {
    shape.registration.call_once(|| WAITING.lock().unwrap_or_else(PoisonError::into_inner).push((shape.name, read)));
}

/// Returns the fields that a struct can write, if it is part of a stored type for which a value can be generated.
pub fn traced_fields(name: &str) -> Option<&'static [&'static str]> {
    let find = || FIELDS.read().unwrap_or_else(PoisonError::into_inner).get(name).copied();
    find().or_else(|| {
        // The lock makes other threads wait for the answer.
        for (name, read) in WAITING.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            tracer::trace(name, read, Shape::TRACER);
        }
        find()
    })
}

fn visit<T: Serialize + ?Sized>(value: &T) -> Outcome<()> {
    let mut collector = Collector::default();
    let walked = walk(value, &mut collector);
    collector.finish(walked)
}

#[derive(Default)]
struct Collector {
    /// The type, and the newtypes around it, which have the same fields.
    types: Vec<&'static str>,
    /// `None` unless it is a struct.
    fields: Option<Vec<&'static str>>,
}

impl Collector {
    fn finish(self, walked: Outcome<()>) -> Outcome<()> {
        walked?;
        let Some(fields) = self.fields else { return Ok(()) };
        for name in self.types.iter().map(|name| name.trim_start_matches('&')) {
            let of = ["alloc::boxed::Box<", "alloc::sync::Arc<"].iter().find_map(|pointer| inside(pointer, name));
            let mut known = FIELDS.write().unwrap_or_else(PoisonError::into_inner);
            known.entry(of.unwrap_or(name)).or_insert_with(|| fields.clone().leak());
        }
        Ok(())
    }
}

impl Visit for Collector {
    fn scalar(&mut self, _: Scalar<'_>, _: About) -> Outcome<()> {
        Ok(())
    }

    fn wrapper(&mut self, about: About) {
        self.types.push(about.of);
    }

    fn open(&mut self, group: Group, about: About) -> Outcome<()> {
        self.types.push(about.of);
        self.fields = matches!((group, about.kind), (Group::Record(_), Kind::Plain)).then(Vec::new);
        Ok(())
    }

    fn part<T: Serialize + ?Sized>(&mut self, label: Label, value: &T) -> Outcome<()> {
        if let (Label::Field(name), Some(fields)) = (label, &mut self.fields) {
            fields.push(name);
        }
        visit(value)
    }

    fn skipped(&mut self, field: &'static str) -> Outcome<()> {
        self.part(Label::Field(field), &())
    }
}
