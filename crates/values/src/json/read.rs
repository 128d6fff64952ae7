//! Reads a record without losing digits.
//!
//! `serde_json` hands over every fraction and every integer beyond 64 bits as a double, unless the field asks for a
//! primitive type. If that has happened and the record has long numbers, it is read again, and each of them is treated
//! as its field requires. A field is recognized by what it says that it expects.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use serde::de::{DeserializeOwned, Error as _, Expected};
use serde_json::{Error, Result};

use super::numbers::Number;
use super::watch::{Failure, Watched};
use crate::error::BoxError;

/// Maximum of a record's length times the number of its long numbers that serde buffers. Each of them costs a pass.
const PROBE_LIMIT_BYTES: usize = 64 << 20;
/// If more buffered numbers than this are long, printed doubles under the same name share a probe.
const MANY_DOUBLES: usize = 64;
/// Replaces a buffered number. The field that receives it fails, and says what it expects.
pub(super) const PROBE: &[u8] = b"\xff";

thread_local! {
    /// The fields that have refused the probe. An untagged enum tries several, and drops their errors.
    static PROBED: RefCell<Vec<Field>> = const { RefCell::new(Vec::new()) };
}

/// Deserializes JSON as the JSON sources do. A decimal type gets all digits of a number.
///
/// ```
/// use millpond_connector::json;
///
/// assert_eq!(json::from_slice::<u128>(b"89490200001234567891")?, 89_490_200_001_234_567_891);
/// assert!(json::from_slice::<serde_json::Value>(b"89490200001234567891").is_err());
/// # Ok::<(), millpond_connector::BoxError>(())
/// ```
///
/// # Errors
/// The text is not a `T`, or a field other than `f32` or `f64` would lose digits.
pub fn from_slice<T: DeserializeOwned>(json: &[u8]) -> std::result::Result<T, BoxError> {
    let mut value = None;
    read_document(json, &mut |pass| {
        // One check of the whole text is faster than one of each name and value. A field that is ignored may have any bytes.
        value = Some(match std::str::from_utf8(json) {
            Ok(text) => whole(serde_json::Deserializer::from_str(text), pass)?,
            Err(_) => whole(serde_json::Deserializer::from_slice(json), pass)?,
        });
        Ok(())
    })?;
    Ok(value.expect("the last pass has succeeded"))
}

/// Like [`read`]. The error names the field that has refused its value.
fn read_document(json: &[u8], run: &mut dyn FnMut(&Pass<'_>) -> Result<()>) -> std::result::Result<(), BoxError> {
    let mut fields = Vec::new();
    let outcome =
        read(json, |number| number.is_long(), &mut |pass| run(pass).inspect_err(|_| fields = pass.failed.take()));
    outcome.map_err(|error| match super::path::of(&error, json, &fields) {
        Some(path) => format!("{error}, in field `{path}`").into(),
        None => error.into(),
    })
}

fn whole<'a, T: DeserializeOwned>(
    mut parser: serde_json::Deserializer<impl serde_json::de::Read<'a>>,
    pass: &Pass<'_>,
) -> Result<T> {
    let value = T::deserialize(Watched(&mut parser, pass)).map_err(Failure::into_inner)?;
    parser.end().map(|()| value)
}

pub(super) fn read(
    json: &[u8],
    is_long: fn(Number<'_>) -> bool,
    run: &mut dyn FnMut(&Pass<'_>) -> Result<()>,
) -> Result<()> {
    let first = Pass::default();
    let outcome = run(&first);
    if !first.saw_double.get() || !Number::all_in(json).any(is_long) {
        return outcome;
    }
    let place = |number: Number<'_>| Cell::new(if is_long(number) { None } else { Some(Field::Float) });
    let numbers: Vec<_> = Number::all_in(json).map(|number| (number, place(number))).collect();
    let mut again = || run(&Pass { numbers: &numbers, ..Pass::default() });
    let outcome = again();

    let buffered: Vec<_> = numbers.iter().filter(|(_, field)| field.get() == Some(Field::Buffer)).collect();
    if buffered.is_empty() {
        return outcome;
    }
    // A probe that follows an error would reach no field.
    outcome?;
    let (mut by_name, mut name, mut from, mut probes) = (HashMap::new(), &json[..0], 0, 0);
    for (number, field) in &buffered {
        let at = number.0.as_ptr().addr() - json.as_ptr().addr();
        name = json[std::mem::replace(&mut from, at)..at].rsplit(|byte| *byte == b'"').nth(1).unwrap_or(name);
        let known = by_name.get(name).filter(|_| buffered.len() > MANY_DOUBLES && number.is_printed_double());
        let found = match known {
            Some(known @ (Field::Float | Field::Untyped)) => *known,
            _ if probes == PROBE_LIMIT_BYTES / json.len() => {
                return Err(Error::custom(format_args!(
                    "{} numbers in enums or flattened fields have more digits than a double. The limit for a record of \
                     this size is {probes}. Send them as strings, or read them into a plain struct",
                    buffered.len()
                )));
            }
            _ => {
                probes += 1;
                field.set(Some(Field::Probed));
                PROBED.take();
                let otherwise = if again().is_ok() { Field::Float } else { Field::Untyped };
                PROBED.take().into_iter().reduce(Field::or).unwrap_or(otherwise)
            }
        };
        found.offer(*number).map_err(Error::custom)?;
        field.set(Some(found));
        by_name.insert(name, found);
    }
    again()
}

/// Notes a field that has refused [`PROBE`].
pub(super) fn probed(expected: &dyn Expected) {
    PROBED.with_borrow_mut(|fields| fields.push(Field::of(expected)));
}

/// What receives a number.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    /// Asks for a rounded number, or ignores it.
    Float,
    /// Parses the digits from a string.
    Decimal,
    /// Like `Decimal`, but rounds what does not fit.
    FixedPoint,
    /// Keeps the double, like `serde_json::Value`.
    Untyped,
    /// A string, a boolean, an integer or a collection.
    NoDouble,
    /// Variants of an untagged enum, of which only some are decimals. A string could select another variant.
    Ambiguous,
    /// Serde keeps the number for a tagged enum or a flattened field.
    Buffer,
    /// A buffer that gets the probe in this pass.
    Probed,
}

impl Field {
    fn of(expected: &dyn Expected) -> Field {
        match &*expected.to_string().to_lowercase() {
            "f32" | "f64" | "anything at all" => Field::Float,
            "any value" => Field::Buffer,
            "a string" | "a boolean" | "a sequence" | "a map" | "i32" | "i64" | "u32" | "u64" => Field::NoDouble,
            text if text.contains("fixed-point") => Field::FixedPoint,
            text if text.contains("decimal") => Field::Decimal,
            _ => Field::Untyped,
        }
    }

    /// Combines two variants of an untagged enum.
    fn or(self, other: Field) -> Field {
        match (self, other) {
            _ if self == other => self,
            (Field::Float, Field::NoDouble) | (Field::NoDouble, Field::Float) => Field::Float,
            (Field::Float | Field::NoDouble | Field::Untyped, Field::Float | Field::NoDouble | Field::Untyped) => {
                Field::Untyped
            }
            _ => Field::Ambiguous,
        }
    }

    fn offer(self, number: Number<'_>) -> std::result::Result<Offer<'_>, String> {
        let advice = match self {
            Field::Float | Field::Buffer | Field::NoDouble => return Ok(Offer::Double),
            Field::Probed => return Ok(Offer::Probe),
            Field::Decimal => return Ok(Offer::Digits(number.0)),
            Field::FixedPoint if number.fits_fixed_point() => return Ok(Offer::Digits(number.0)),
            Field::Untyped if number.names_a_double() => return Ok(Offer::Double),
            Field::FixedPoint => "in a `Decimal`, which keeps 28. Use a wider decimal type, or `f64` to round it",
            Field::Ambiguous => "in an untagged enum. Send it as a string, or give the enum a tag",
            Field::Untyped => {
                "in a field like `serde_json::Value`. Give the field a type (`Decimal`, `i128`, or `f64` to round it), or \
                 enable the feature `arbitrary_precision` of serde_json"
            }
        };
        Err(format!("a number would lose digits {advice}"))
    }
}

/// What a field gets for a number that was parsed as a double.
pub(super) enum Offer<'a> {
    Double,
    Digits(&'a str),
    Probe,
}

/// One pass over a record.
#[derive(Default)]
pub(super) struct Pass<'a> {
    /// All numbers of the record, with their fields as far as they are known. Empty in the first pass.
    numbers: &'a [(Number<'a>, Cell<Option<Field>>)],
    /// How many numbers have been read.
    count: Cell<usize>,
    /// The count lacks the numbers in a `RawValue`.
    has_gap: Cell<bool>,
    saw_double: Cell<bool>,
    /// The fields of the structs that could not be read.
    pub(super) failed: RefCell<Vec<&'static str>>,
}

impl<'a> Pass<'a> {
    #[inline]
    pub(super) fn is_first(&self) -> bool {
        self.numbers.is_empty()
    }

    #[inline]
    pub(super) fn count_number(&self) {
        self.count.set(self.count.get() + 1);
    }

    pub(super) fn lose_count(&self) {
        self.has_gap.set(true);
    }

    /// Decides about the next number. `target` is the name of the type that its field produces.
    pub(super) fn offer(
        &self,
        double: f64,
        expected: &dyn Expected,
        target: &str,
    ) -> std::result::Result<Offer<'a>, String> {
        self.saw_double.set(true);
        let rest = self.numbers.iter().enumerate().skip(self.count.get());
        let mut same = rest.filter(|(_, (number, _))| number.double() == double);
        let Some((at, (number, field))) = same.next() else { return Ok(Offer::Double) };
        self.count.set(at + 1);
        let is_float = matches!(target, "f32" | "f64" | "core::option::Option<f32>" | "core::option::Option<f64>");
        if self.has_gap.get() && same.any(|(_, (other, _))| other.is_long() || number.is_long()) {
            return Err("a number could lose digits after a `RawValue`. Send it as a string".into());
        }
        let found = field.get().unwrap_or_else(|| if is_float { Field::Float } else { Field::of(expected) });
        field.set(Some(found));
        found.offer(*number)
    }
}
