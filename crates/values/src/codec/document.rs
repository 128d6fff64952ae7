//! An encoded value as a tree, for code that does not have its type.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

use super::structure::{Body, Fields, Leaf, Structure, Type};
use super::tokens::{DEPTH_LIMIT, Failure, Input, MARK, Scalar, Sign, after_mark, wrap_in_some};
use super::{decimals, take};
use crate::error::{Error, ErrorKind, Result};

/// A value of either codec, with the names of its fields and variants. It serializes as JSON would show the value, with
/// bytes in hexadecimal, and with a list of pairs for a map whose keys are neither texts nor whole numbers.
///
/// ```
/// use millpond_connector::codec::{self, Document, Scalar, Shape};
///
/// let mut bytes = Vec::new();
/// codec::encode(&(3_u32..7), &mut bytes)?;
/// let document = Document::read(&bytes, Shape::of::<std::ops::Range<u32>>().structure())?;
/// assert_eq!(document.get("end").unwrap().bare(), &Document::Scalar(Scalar::Unsigned(7)));
/// assert_eq!(codec::decode::<std::ops::Range<i64>>(&document.encode())?, 3..7);
/// assert_eq!(Document::read_with_notes(&document.encode(), &codec::Structure::unknown())?, document);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Document<'a> {
    /// A value without parts.
    Scalar(Scalar<'a>),
    /// A list, a set or a tuple.
    List(Vec<Document<'a>>),
    /// A map, a struct, or the name of a variant with its content. A skipped field is absent.
    Map(Vec<(Document<'a>, Document<'a>)>),
    /// The value of an `Option`. It can also stand without this, unless it is null.
    Some(Box<Document<'a>>),
    /// A value in the form that its type chooses for JSON. Elsewhere it has its compact form, such as the bytes of a UUID.
    Readable(Box<Document<'a>>),
    /// The value of a skipped field, or null if it is unknown. Only [`read_with_notes`](Self::read_with_notes) returns this.
    Note(Box<Document<'a>>),
}

type Read<'a> = Result<Document<'a>, Failure>;

fn unreadable(failure: Failure) -> Error {
    Error::new(ErrorKind::Program, format!("cannot read a value: {failure}"))
}

impl<'a> Document<'a> {
    /// Reads an encoded value. Only bincode needs the structure.
    ///
    /// # Errors
    /// [`ErrorKind::Program`] if the bytes do not have this structure, or more than [`DEPTH_LIMIT`] levels.
    pub fn read(bytes: &'a [u8], structure: &'a Structure) -> Result<Self> {
        Document::of(bytes, structure).map_err(unreadable)
    }

    /// Like [`read`](Self::read), with a [`Note`](Self::Note) for each field that `skip_serializing_if` has left out, unless it
    /// was `None`. Keys only have notes for a skipped `Some`.
    ///
    /// # Errors
    /// Like `read`.
    pub fn read_with_notes(bytes: &'a [u8], structure: &'a Structure) -> Result<Self> {
        Document::parse(bytes, structure, true).map_err(unreadable)
    }

    pub(super) fn of(bytes: &'a [u8], structure: &'a Structure) -> Read<'a> {
        Document::parse(bytes, structure, false)
    }

    fn parse(bytes: &'a [u8], structure: &'a Structure, has_notes: bool) -> Read<'a> {
        let mut input = Input(after_mark(bytes).unwrap_or(bytes));
        let document = match after_mark(bytes) {
            Some(_) => named(&mut input, 0, has_notes)?,
            None => Positional { rest: &mut input.0, structure }.value(structure.root(), 0)?,
        };
        if input.0.is_empty() { Ok(document) } else { Err(Failure::new("it is longer than its structure")) }
    }

    /// Returns the value in the second codec.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = MARK.to_vec();
        self.write(&mut out);
        out
    }

    /// Returns the value inside of `Some`, `Readable` and `Note`.
    pub fn bare(&self) -> &Self {
        match self {
            Document::Some(inner) | Document::Readable(inner) | Document::Note(inner) => inner.bare(),
            _ => self,
        }
    }

    /// Returns a field of a struct, or the content of a variant.
    pub fn get(&self, name: &str) -> Option<&Self> {
        let Document::Map(entries) = self.bare() else { return None };
        entries.iter().find(|(key, _)| key.text() == Some(name)).map(|(_, value)| value)
    }

    pub(super) fn text(&self) -> Option<&'a str> {
        let Document::Scalar(Scalar::Text(text)) = self.bare() else { return None };
        Some(text)
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        match self {
            Document::Scalar(scalar) => scalar.write(out),
            Document::Note(inner) => inner.write(out),
            Document::List(elements) => {
                out.push(Sign::List as u8);
                elements.iter().for_each(|element| element.write(out));
                out.push(Sign::End as u8);
            }
            Document::Map(entries) => {
                out.push(Sign::Map as u8);
                entries.iter().flat_map(|(key, value)| [key, value]).for_each(|part| part.write(out));
                out.push(Sign::End as u8);
            }
            Document::Some(inner) => {
                let start = out.len();
                inner.write(out);
                wrap_in_some(out, start);
            }
            Document::Readable(inner) => {
                out.push(Sign::Readable as u8);
                inner.write(out);
            }
        }
    }

    /// Removes differences that do not make another value: the order of collections, and the sign of a decimal zero.
    pub(super) fn normalize(&mut self) {
        match self {
            Document::Scalar(Scalar::Text(text)) if decimals::shortest(text).as_deref() == Some("0") => *text = "0",
            Document::Scalar(_) => {}
            Document::Some(inner) | Document::Readable(inner) | Document::Note(inner) => inner.normalize(),
            Document::List(elements) => {
                elements.iter_mut().for_each(Document::normalize);
                elements.sort_by_cached_key(Document::encode);
            }
            Document::Map(entries) => {
                entries.iter_mut().flat_map(|(key, value)| [key, value]).for_each(Document::normalize);
                entries.sort_by_cached_key(|(key, _)| key.encode());
            }
        }
    }

    /// Fails with the first field in which two values differ.
    pub(super) fn compare(&self, other: &Self) -> Result<(), Failure> {
        if self.encode() == other.encode() {
            return Ok(());
        }
        let changed = || {
            Failure::new(
                "it comes back as another value, or in another order, which a BTreeMap or a BTreeSet would keep",
            )
        };
        match (self.bare(), other.bare()) {
            (Document::List(these), Document::List(those)) => {
                these.iter().zip(those).try_for_each(|(a, b)| a.compare(b))?
            }
            (Document::Map(entries), _) => {
                for (name, value) in entries.iter().filter_map(|(key, value)| Some((key.text()?, value))) {
                    let compared = other.get(name).map_or_else(|| Err(changed()), |other| value.compare(other));
                    compared.map_err(|failure| failure.inside(name))?;
                }
            }
            _ => {}
        }
        Err(changed())
    }

    /// Fails if a field has content, and `later` has neither the field nor its content under a new name.
    pub(super) fn check_kept_in(&self, later: &Self) -> Result<(), Failure> {
        let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
        self.fields(&mut Vec::new(), &mut before);
        later.fields(&mut Vec::new(), &mut after);
        let is_renamed = |value| after.iter().any(|(path, new)| *new == value && !before.contains_key(path));
        match before
            .iter()
            .find(|(path, value)| !value.is_blank() && !after.contains_key(*path) && !is_renamed(**value))
        {
            Some((path, _)) => {
                Err(Failure::new("the type does not have it, so it would be lost").inside(&path.join(".")))
            }
            None => Ok(()),
        }
    }

    /// Collects the paths of all fields, each with one of its values: one that is not blank, if there is any.
    fn fields<'d>(&'d self, path: &mut Vec<&'a str>, found: &mut BTreeMap<Vec<&'a str>, &'d Self>) {
        match self.bare() {
            Document::List(elements) => elements.iter().for_each(|element| element.fields(path, found)),
            Document::Map(entries) => entries.iter().for_each(|(key, value)| {
                path.push(key.text().unwrap_or("*"));
                if found.get(path).is_none_or(|known| known.is_blank()) {
                    found.insert(path.clone(), value.bare());
                }
                value.fields(path, found);
                path.pop();
            }),
            _ => {}
        }
    }

    pub(super) fn is_blank(&self) -> bool {
        match self.bare() {
            Document::List(elements) => elements.is_empty(),
            Document::Map(entries) => entries.is_empty(),
            other => matches!(
                other,
                Document::Scalar(Scalar::Null | Scalar::Bool(false) | Scalar::Unsigned(0) | Scalar::Text(""))
            ),
        }
    }
}

impl Serialize for Document<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let is_name = |key: &Self| {
            matches!(
                key.bare(),
                Document::Scalar(Scalar::Text(_) | Scalar::Bytes(_) | Scalar::Unsigned(_) | Scalar::Negative(_))
            )
        };
        match self {
            Document::Some(inner) | Document::Readable(inner) | Document::Note(inner) => inner.serialize(to),
            Document::List(elements) => to.collect_seq(elements),
            Document::Map(entries) if entries.iter().all(|(key, _)| is_name(key)) => {
                to.collect_map(entries.iter().map(|(key, value)| (key, value)))
            }
            Document::Map(entries) => to.collect_seq(entries),
            Document::Scalar(scalar) => match *scalar {
                Scalar::Null => to.serialize_none(),
                Scalar::Bool(value) => to.serialize_bool(value),
                Scalar::Unsigned(number) => to.serialize_u128(number),
                Scalar::Negative(number) => to.serialize_i128(number),
                Scalar::F32(number) => to.serialize_f32(number),
                Scalar::F64(number) => to.serialize_f64(number),
                Scalar::Text(text) => to.serialize_str(text),
                Scalar::Bytes(bytes) => {
                    to.serialize_str(&bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
                }
            },
        }
    }
}

/// Returns the CBOR of a field of a struct in the second codec. The struct may lack its [`MARK`], and the result does.
///
/// ```
/// assert_eq!(millpond_connector::codec::named_field(b"\xBF\x61a\x01\x61b\x02\xFF", "b"), Some(&[2][..]));
/// ```
pub fn named_field<'a>(bytes: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut input = Input(after_mark(bytes).unwrap_or(bytes));
    input.skip(Sign::Readable);
    input.skip(Sign::Map).then_some(())?;
    loop {
        skip_notes(&mut input).ok()?;
        let (known, value) = (input.text().ok()?, input.0);
        named(&mut input, 0, false).ok()?;
        if known == name {
            return Some(&value[..value.len() - input.0.len()]);
        }
    }
}

/// Like [`named_field`], for the elements of a list or a tuple, or for the content of an `Option`.
pub(crate) fn named_elements(bytes: &[u8], is_option: bool) -> Option<Vec<&[u8]>> {
    let (mut input, mut elements) = (Input(after_mark(bytes).unwrap_or(bytes)), Vec::new());
    input.skip(Sign::Readable);
    if is_option {
        let is_some = input.skip(Sign::Some) || !matches!(Input(input.0).scalar(), Ok(Scalar::Null));
        return Some(Vec::from_iter(is_some.then_some(input.0)));
    }
    input.skip(Sign::List).then_some(())?;
    while !input.skip(Sign::End) {
        let element = input.0;
        named(&mut input, 0, false).ok()?;
        elements.push(&element[..element.len() - input.0.len()]);
    }
    Some(elements)
}

/// Skips the notes before the next field.
#[inline]
pub(super) fn skip_notes(input: &mut Input<'_>) -> Result<(), Failure> {
    while input.skip(Sign::Note) {
        input.text()?;
        named(input, 0, false)?;
    }
    Ok(())
}

/// Reads CBOR.
fn named<'a>(input: &mut Input<'a>, depth: usize, has_notes: bool) -> Read<'a> {
    // The sign of a readable value is no level for the writer.
    if depth > DEPTH_LIMIT + 1 {
        return Err(Failure::too_deep());
    }
    let next = |input: &mut Input<'a>| named(input, depth + 1, has_notes);
    let (mut elements, mut entries) = (Vec::new(), Vec::new());
    if input.skip(Sign::List) {
        while !input.skip(Sign::End) {
            elements.push(next(input)?);
        }
        Ok(Document::List(elements))
    } else if input.skip(Sign::Map) {
        while !input.skip(Sign::End) {
            match (input.skip(Sign::Note), next(input)?, next(input)?) {
                (false, key, value) => entries.push((key, value)),
                (true, key, value) => entries.extend(has_notes.then(|| (key, Document::Note(value.into())))),
            }
        }
        Ok(Document::Map(entries))
    } else if input.skip(Sign::Some) {
        Ok(Document::Some(next(input)?.into()))
    } else if input.skip(Sign::Readable) {
        Ok(Document::Readable(next(input)?.into()))
    } else {
        input.scalar().map(Document::Scalar)
    }
}

/// Reads bincode.
struct Positional<'r, 'a> {
    rest: &'r mut &'a [u8],
    structure: &'a Structure,
}

/// Maximum number of elements of a list beyond its bytes. Only units take none.
pub(crate) const MOST_UNITS: usize = 1 << 16;

fn misfit() -> Failure {
    Failure::new("it does not have the recorded structure")
}

impl<'a> Positional<'_, 'a> {
    fn take<T: Deserialize<'a>>(&mut self) -> Result<T, Failure> {
        take(self.rest).ok_or_else(misfit)
    }

    fn count(&mut self) -> Result<usize, Failure> {
        Some(self.take()?)
            .filter(|count| *count <= self.rest.len() + MOST_UNITS)
            .ok_or_else(|| Failure::new("it is cut off"))
    }

    fn value(&mut self, of: &'a Type, depth: usize) -> Read<'a> {
        if depth > DEPTH_LIMIT {
            return Err(Failure::too_deep());
        }
        let depth = depth + 1;
        match of {
            _ if self.structure.is_opaque(of) => {
                Err(Failure::new("it was stored without the names and types that are needed to read it"))
            }
            Type::Leaf(leaf) => leaf.take(self.rest).map(Document::Scalar).ok_or_else(misfit),
            Type::Option(of) if self.take()? => Ok(Document::Some(self.value(of, depth)?.into())),
            Type::Option(_) => Ok(Document::Scalar(Scalar::Null)),
            Type::Seq(of) => {
                (0..self.count()?).map(|_| self.value(of, depth)).collect::<Result<_, _>>().map(Document::List)
            }
            Type::Map(of) => {
                let entries = (0..self.count()?).map(|_| Ok((self.value(&of.0, depth)?, self.value(&of.1, depth)?)));
                entries.collect::<Result<_, _>>().map(Document::Map)
            }
            Type::Tuple(types) => self.tuple(types, depth),
            Type::Named(number) => match self.structure.definition(*number) {
                Body::Struct(fields) => self.fields(fields, depth),
                Body::Enum(variants) => match variants.get(self.take::<usize>()?) {
                    Some((name, Fields::Unit)) => Ok(Document::Scalar(Scalar::Text(name))),
                    Some((name, fields)) => {
                        Ok(Document::Map(vec![(Document::Scalar(Scalar::Text(name)), self.fields(fields, depth)?)]))
                    }
                    None => Err(Failure::new("it is no variant of the recorded enum")),
                },
            },
        }
    }

    fn tuple(&mut self, types: &'a [Type], depth: usize) -> Read<'a> {
        types.iter().map(|of| self.value(of, depth)).collect::<Result<_, _>>().map(Document::List)
    }

    fn fields(&mut self, fields: &'a Fields, depth: usize) -> Read<'a> {
        match fields {
            Fields::Unit => Ok(Document::Scalar(Scalar::Null)),
            Fields::Tuple(types) if types.len() == 1 => self.value(&types[0], depth),
            Fields::Tuple(types) => self.tuple(types, depth),
            Fields::Named(fields) => {
                let entries = fields.iter().map(|(name, of)| {
                    let value = self.value(of, depth).map_err(|failure| failure.inside(name))?;
                    Ok((Document::Scalar(Scalar::Text(name)), value))
                });
                entries.collect::<Result<_, _>>().map(Document::Map)
            }
        }
    }
}

impl Leaf {
    /// Removes a value of this type from the beginning of some bincode. Returns `None` if there is none.
    ///
    /// ```
    /// use millpond_connector::codec::{Leaf, Scalar};
    /// assert_eq!(Leaf::I64.take(&mut &[3][..]), Some(Scalar::Negative(-2)));
    /// ```
    #[inline]
    pub fn take<'a>(self, rest: &mut &'a [u8]) -> Option<Scalar<'a>> {
        Some(match self {
            Leaf::Unit => Scalar::Null,
            Leaf::Bool => Scalar::Bool(take(rest)?),
            Leaf::I8 => Scalar::signed(take::<i8>(rest)?.into()),
            Leaf::U8 => Scalar::Unsigned(take::<u8>(rest)?.into()),
            Leaf::I16 | Leaf::I32 | Leaf::I64 | Leaf::I128 => Scalar::signed(take(rest)?),
            Leaf::U16 | Leaf::U32 | Leaf::U64 | Leaf::U128 => Scalar::Unsigned(take(rest)?),
            Leaf::F32 => Scalar::F32(take(rest)?),
            Leaf::F64 => Scalar::F64(take(rest)?),
            Leaf::Char => {
                let before = *rest;
                Scalar::Text(str::from_utf8(&before[..take::<char>(rest)?.len_utf8()]).ok()?)
            }
            Leaf::Text => Scalar::Text(take(rest)?),
            Leaf::Bytes => Scalar::Bytes(take(rest)?),
        })
    }
}
