//! The texts in manifests of version 1. Their tracer showed only the first variant of an enum inside a list, a map or
//! an option. It showed nothing of types with two enums, or with values that require a specific format. To open older
//! checkpoints, their texts are compared with those of this tracer.

use millpond_connector::codec::Shape;
use serde::de::DeserializeOwned;
use serde_reflection::{
    ContainerFormat, Deserializer, Error, Format, FormatHolder, Registry, Samples, Tracer, TracerConfig, VariantFormat,
};
use std::collections::BTreeSet;

/// Maximum number of times that a type is traced to find all variants of its enums. Each trace finds one.
const TRACE_LIMIT: usize = 4096;

/// Deserializes a type, and returns whether that has succeeded.
type Read = fn(Deserializer<'_, '_>) -> bool;

/// Returns the text of `T`: its name if it cannot be traced.
pub(crate) fn describe<T: DeserializeOwned>() -> String {
    describe_any(std::any::type_name::<T>(), |deserializer| T::deserialize(deserializer).is_ok())
}

fn describe_any(name: &str, read: Read) -> String {
    match millpond_connector::guard::caught(|| trace(read)) {
        Ok(Some((root, registry))) => Shape::shortened(describe_format(&root, &registry)),
        _ => Shape::name_only(name),
    }
}

fn trace(read: Read) -> Option<(Format, Registry)> {
    let samples = Samples::new();
    let mut missing: Vec<String> = Vec::new();
    let mut rounds = 1;
    loop {
        let mut tracer = Tracer::new(TracerConfig::default());
        let mut root = None;
        for _ in 0..rounds {
            // For an enum reported as incomplete, the tracer visits the next variant.
            for name in &missing {
                let _ = tracer.check_incomplete_enum(name);
            }
            root = Some(trace_root(read, &mut tracer, &samples)?);
        }
        let mut root = root?;
        root.normalize().ok()?;
        match tracer.registry() {
            Ok(registry) => return Some((root, registry)),
            Err(Error::MissingVariants(names)) => {
                if rounds >= TRACE_LIMIT {
                    return None;
                }
                missing = names;
                rounds *= 2;
            }
            Err(_) => return None,
        }
    }
}

/// Does the same as [`Tracer::trace_type`], which would be compiled for each type.
fn trace_root(read: Read, tracer: &mut Tracer, samples: &Samples) -> Option<Format> {
    loop {
        let mut format = Format::unknown();
        if !read(Deserializer::new(tracer, samples, &mut format)) {
            return None;
        }
        format.reduce();
        if !matches!(&format, Format::TypeName(name) if tracer.check_incomplete_enum(name).is_some()) {
            return Some(format);
        }
    }
}

fn describe_format(root: &Format, registry: &Registry) -> String {
    let mut text = String::new();
    let mut todo = Vec::new();
    let mut done = BTreeSet::new();
    match root {
        // The root type is shown inline.
        Format::TypeName(name) => {
            done.insert(name.clone());
            write_container(name, registry, &mut text, &mut todo);
        }
        _ => write_format(root, &mut text, &mut todo),
    }
    let mut next = 0;
    while next < todo.len() {
        let name = todo[next].clone();
        next += 1;
        if done.insert(name.clone()) {
            text.push_str("; ");
            write_container(&name, registry, &mut text, &mut todo);
        }
    }
    text
}

fn write_container(name: &str, registry: &Registry, text: &mut String, todo: &mut Vec<String>) {
    text.push_str(name);
    match registry.get(name) {
        None => text.push_str(" (not traced)"),
        Some(ContainerFormat::UnitStruct) => {}
        Some(ContainerFormat::NewTypeStruct(inner)) => write_tuple([&**inner], text, todo),
        Some(ContainerFormat::TupleStruct(fields)) => write_tuple(fields, text, todo),
        Some(ContainerFormat::Struct(fields)) => {
            write_fields(fields.iter().map(|field| (&field.name, &field.value)), text, todo);
        }
        Some(ContainerFormat::Enum(variants)) => {
            text.push_str(" = ");
            for (position, (index, variant)) in variants.iter().enumerate() {
                if position > 0 {
                    text.push_str(" | ");
                }
                if *index as usize != position {
                    text.push_str(&format!("{index}:"));
                }
                text.push_str(&variant.name);
                match &variant.value {
                    VariantFormat::Unit => {}
                    VariantFormat::Variable(_) => text.push_str("(..)"),
                    VariantFormat::NewType(inner) => write_tuple([&**inner], text, todo),
                    VariantFormat::Tuple(fields) => write_tuple(fields, text, todo),
                    VariantFormat::Struct(fields) => {
                        write_fields(fields.iter().map(|field| (&field.name, &field.value)), text, todo);
                    }
                }
            }
        }
    }
}

fn write_tuple<'a>(parts: impl IntoIterator<Item = &'a Format>, text: &mut String, todo: &mut Vec<String>) {
    text.push('(');
    for (position, part) in parts.into_iter().enumerate() {
        if position > 0 {
            text.push_str(", ");
        }
        write_format(part, text, todo);
    }
    text.push(')');
}

fn write_fields<'a>(fields: impl Iterator<Item = (&'a String, &'a Format)>, text: &mut String, todo: &mut Vec<String>) {
    text.push_str(" { ");
    for (position, (name, format)) in fields.enumerate() {
        if position > 0 {
            text.push_str(", ");
        }
        text.push_str(name);
        text.push_str(": ");
        write_format(format, text, todo);
    }
    text.push_str(" }");
}

fn write_format(format: &Format, text: &mut String, todo: &mut Vec<String>) {
    let mut wrapped = |before: &str, inner: &Format, after: &str| {
        text.push_str(before);
        write_format(inner, text, todo);
        text.push_str(after);
    };
    match format {
        Format::Variable(_) => text.push_str(".."),
        Format::TypeName(name) => {
            text.push_str(name);
            todo.push(name.clone());
        }
        Format::Unit => text.push_str("()"),
        Format::Bool => text.push_str("bool"),
        Format::I8 => text.push_str("i8"),
        Format::I16 => text.push_str("i16"),
        Format::I32 => text.push_str("i32"),
        Format::I64 => text.push_str("i64"),
        Format::I128 => text.push_str("i128"),
        Format::U8 => text.push_str("u8"),
        Format::U16 => text.push_str("u16"),
        Format::U32 => text.push_str("u32"),
        Format::U64 => text.push_str("u64"),
        Format::U128 => text.push_str("u128"),
        Format::F32 => text.push_str("f32"),
        Format::F64 => text.push_str("f64"),
        Format::Char => text.push_str("char"),
        Format::Str => text.push_str("String"),
        Format::Bytes => text.push_str("bytes"),
        Format::Option(inner) => wrapped("Option<", inner, ">"),
        Format::Seq(inner) => wrapped("Vec<", inner, ">"),
        Format::Map { key, value } => {
            wrapped("Map<", key, ", ");
            write_format(value, text, todo);
            text.push('>');
        }
        Format::Tuple(parts) => write_tuple(parts, text, todo),
        Format::TupleArray { content, size } => wrapped("[", content, &format!("; {size}]")),
    }
}
