//! Follows a value along the structure of its type. That shows whether bincode can represent the value, and it writes the
//! value in the second codec. `serializer` connects it to serde.

use super::decimals;
use super::skipped::Gap;
use super::structure::{Body, Fields, Leaf, Special, Type};
use super::tokens::{DEPTH_LIMIT, Failure, Scalar, Sign, wrap_in_some};
use super::trace::{Shape, names};

pub(super) type Done = Result<(), Failure>;

/// What the bytes are for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Purpose {
    Value,
    /// Equal values must give the same bytes.
    Stable,
    /// Like `Stable`, with the notes on skipped fields that a `Value` has.
    Columns,
    /// Equal values must have the same bytes.
    Key {
        merges_decimals: bool,
    },
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    /// Writes nothing, and ends when the structure does not explain the value.
    Look,
    /// Writes only what the structure leaves open: which fields are skipped, and the parts that are `any`.
    Outline,
    /// Parts have their compact forms, as in bincode, wherever the structure is known.
    Guided,
    /// Like `Guided`, with a null for each skipped field.
    WithSkipped,
    /// Like `Guided`, but lists where fields are skipped, and sorts nothing.
    Gaps,
    /// Like `Guided`, but faster to read: a known struct is a list, with blanks for its numbers and texts.
    /// Ends if such a struct skips a field.
    Brief,
    /// Keeps only what JSON keeps, for types that rely on that.
    LikeJson,
}

/// What a value has shown.
#[derive(Clone, Copy, Default)]
pub(super) struct Found {
    /// bincode cannot read its decimals.
    pub(super) has_asking_decimals: bool,
    /// Its bincode would not serve the purpose, because it has hash maps.
    pub(super) is_ambiguous: bool,
    /// It is a key with a decimal that has a shorter form.
    pub(super) has_needless_zeros: bool,
    pub(super) has_skipped_fields: bool,
    /// It is a key that skips an `Option`.
    pub(super) skips_option: bool,
    /// A function of the program writes a field, so the structure does not prove that it can be read.
    pub(super) has_own_code: bool,
    /// The value of a skipped field has not been searched yet.
    pub(super) lacks_notes: bool,
    /// It is not written as its type reads it. Only a trial can tell which form works.
    pub(super) is_doubtful: bool,
    /// A sum over the kinds of numbers and the names of structs, which CBOR leaves out.
    pub(super) kinds: u64,
}

/// What the type reads at a place.
#[derive(Clone, Copy)]
pub(super) enum Place {
    Known(&'static Type),
    /// The value has just left the structure.
    Lost,
    /// serde buffers such parts, and then always asks for their readable forms.
    Readable,
}

/// What the type reads as the parts of a place.
#[derive(Clone, Copy)]
pub(super) enum Expected {
    Each(Place),
    Entries(&'static (Type, Type)),
    Elements(&'static [Type]),
    Fields(&'static [(String, Type)]),
}

pub(super) struct Writer {
    pub(super) shape: &'static Shape,
    pub(super) purpose: Purpose,
    pub(super) mode: Mode,
    /// Whether the current part is written.
    pub(super) writes: bool,
    pub(super) out: Vec<u8>,
    pub(super) found: Found,
    /// The result of [`Mode::Gaps`]. For a key, the fields that get a note.
    pub(super) gaps: Vec<Gap>,
    pub(super) place: Place,
    /// The name of the Rust type at `place`.
    rust_type: &'static str,
    depth: usize,
    /// The number of sets, lists and maps around the current part. The program may compare their elements.
    collections: usize,
}

impl Writer {
    #[inline]
    pub(super) fn new(shape: &'static Shape, purpose: Purpose, mode: Mode, out: Vec<u8>) -> Self {
        let place = if mode == Mode::LikeJson { Place::Lost } else { Place::Known(shape.structure().root()) };
        Writer {
            shape,
            purpose,
            mode,
            writes: !matches!(mode, Mode::Look | Mode::Outline),
            out,
            found: Found::default(),
            gaps: Vec::new(),
            place,
            rust_type: "",
            depth: 0,
            collections: 0,
        }
    }

    #[inline]
    pub(super) fn sign(&mut self, sign: Sign) {
        if self.writes {
            self.out.push(sign as u8);
        }
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn put(&mut self, scalar: Scalar<'_>) {
        if self.writes {
            scalar.write(&mut self.out);
        }
    }

    #[inline]
    fn end_look(&self) -> Done {
        if self.mode == Mode::Look { Err(Failure::default()) } else { Ok(()) }
    }

    pub(super) fn doubt(&mut self) -> Done {
        self.found.is_doubtful = true;
        self.end_look()
    }

    /// Notes that the value is not what the current place has, and returns the place of its parts.
    pub(super) fn stray(&mut self) -> Result<Place, Failure> {
        match self.place {
            Place::Readable => Ok(Place::Readable),
            _ => self.doubt().map(|()| Place::Lost),
        }
    }

    #[inline]
    pub(super) fn special(&self) -> Option<Special> {
        let Place::Known(of) = self.place else { return None };
        self.shape.structure().special(of)
    }

    /// Begins a value.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn enter(&mut self, place: Place, rust_type: &'static str) -> Done {
        (self.place, self.rust_type) = (place, rust_type);
        match (place, self.special()) {
            (Place::Lost, _) | (_, Some(Special::Unknown | Special::Any)) => return self.leave_structure(),
            (Place::Known(_), _) => self.writes &= self.mode != Mode::Outline,
            (Place::Readable, _) => {}
        }
        Ok(())
    }

    /// Returns whether the current value is a decimal that need not be formatted, because nothing is written.
    #[inline]
    pub(super) fn passes_decimal(&mut self) -> bool {
        let passes = !self.writes && self.purpose == Purpose::Value && self.shape.has_asking_decimals;
        self.found.has_asking_decimals |= passes;
        passes
    }

    /// Tells the places in an outline apart.
    fn outline<T>(&mut self, place: *const T) {
        if self.mode == Mode::Outline {
            self.out.extend_from_slice(&place.addr().to_le_bytes());
        }
    }

    fn leave_structure(&mut self) -> Done {
        self.end_look()?;
        match self.place {
            Place::Known(of) if self.special() == Some(Special::Any) => self.outline(of),
            _ => self.doubt()?,
        }
        self.writes = true;
        self.place = Place::Readable;
        self.sign(Sign::Readable);
        Ok(())
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn leaf(&mut self, leaf: Leaf, scalar: Scalar<'_>) -> Done {
        if !matches!(self.place, Place::Known(Type::Leaf(known)) if *known == leaf) {
            self.stray()?;
            self.found.kinds = self.found.kinds.wrapping_add(1 << (2 * leaf as u32));
        }
        self.put(scalar);
        Ok(())
    }

    #[inline]
    pub(super) fn text(&mut self, text: &str) -> Done {
        let merges = self.purpose == Purpose::Key { merges_decimals: true };
        let is_readable = matches!(self.place, Place::Readable);
        if self.special() != Some(Special::Decimal) && !(merges && is_readable && names::is_decimal(self.rust_type)) {
            return self.leaf(Leaf::Text, Scalar::Text(text));
        }
        self.found.has_asking_decimals = self.shape.has_asking_decimals;
        let shortest = merges.then(|| decimals::shortest(text)).flatten().filter(|shortest| shortest != text);
        self.found.has_needless_zeros |= shortest.is_some();
        self.put(Scalar::Text(shortest.as_deref().unwrap_or(text)));
        Ok(())
    }

    /// Returns the place inside an `Option`.
    #[inline]
    pub(super) fn option(&mut self) -> Result<Place, Failure> {
        match self.place {
            Place::Known(Type::Option(of)) => Ok(Place::Known(of)),
            _ => self.stray(),
        }
    }

    #[inline]
    pub(super) fn descend(&mut self) -> Done {
        self.depth += 1;
        if self.depth > DEPTH_LIMIT && self.mode != Mode::Look { Err(Failure::too_deep()) } else { Ok(()) }
    }

    /// Ends a `Some` whose value begins at `start`.
    #[inline]
    pub(super) fn end_some(&mut self, start: usize) {
        self.depth -= 1;
        if self.writes && self.mode != Mode::LikeJson {
            self.found.is_doubtful |= wrap_in_some(&mut self.out, start);
        }
    }

    #[inline]
    pub(super) fn end(&mut self) {
        self.depth -= 1;
        self.sign(Sign::End);
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn definition(&mut self, name: &str) -> Option<&'static Body> {
        if let Place::Known(Type::Named(number)) = self.place
            && self.special() != Some(Special::Decimal)
        {
            return Some(self.shape.structure().definition(*number));
        }
        self.found.kinds = self.found.kinds.wrapping_add(xxhash_rust::xxh3::xxh3_64(name.as_bytes()));
        None
    }

    /// Returns the fields that the type reads for a struct.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn of_struct(&mut self, name: &str) -> Option<&'static Fields> {
        let Body::Struct(fields) = self.definition(name)? else { return None };
        Some(fields)
    }

    /// Writes the name of a variant, and returns the fields that the type reads for it.
    #[inline]
    pub(super) fn of_variant(&mut self, of: &str, number: u32, name: &str) -> Result<Option<&'static Fields>, Failure> {
        self.put(Scalar::Text(name));
        let Some(Body::Enum(variants)) = self.definition(of) else { return Ok(None) };
        if let Some((_, fields)) = variants.get(number as usize).filter(|(known, _)| known == name) {
            return Ok(Some(fields));
        }
        // Skipped variants shift the numbers, and aliases shift the names.
        self.doubt()?;
        Ok(variants.iter().find(|(known, _)| known == name).map(|(_, fields)| fields))
    }

    /// Like `of_variant`, for one with content.
    pub(super) fn begin_variant(
        &mut self,
        of: &str,
        number: u32,
        name: &str,
    ) -> Result<Option<&'static Fields>, Failure> {
        self.descend()?;
        self.sign(Sign::Map);
        self.of_variant(of, number, name)
    }

    pub(super) fn without_fields(&mut self, fields: Option<&Fields>) -> Done {
        if matches!(fields, Some(Fields::Unit)) { Ok(()) } else { self.stray().map(drop) }
    }

    /// Returns the place inside a newtype.
    #[inline]
    pub(super) fn inside_newtype(&mut self, name: &str) -> Result<Place, Failure> {
        match (self.of_struct(name), self.place) {
            (fields @ Some(_), _) => self.only(fields),
            // Neither codec writes anything for a newtype, so the type may read its content directly, as with `try_from`.
            (None, place) => Ok(place),
        }
    }

    /// Returns the place of the only field.
    #[inline]
    pub(super) fn only(&mut self, fields: Option<&'static Fields>) -> Result<Place, Failure> {
        match fields {
            Some(Fields::Tuple(types)) if types.len() == 1 => Ok(Place::Known(&types[0])),
            _ => self.stray(),
        }
    }

    /// Begins a list or a map.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn parts(&mut self, sign: Sign, expected: Option<Expected>) -> Result<Parts<'_>, Failure> {
        let expected = match expected {
            Some(expected) => expected,
            None => Expected::Each(self.stray()?),
        };
        self.descend()?;
        self.sign(sign);
        Ok(Parts { writer: self, expected, starts: None, is_variant: false, is_collection: false, has_names: true })
    }

    /// Begins the fields of a struct or a variant.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn fields(
        &mut self,
        sign: Sign,
        fields: Option<&'static Fields>,
        is_variant: bool,
    ) -> Result<Parts<'_>, Failure> {
        let expected = match (sign, fields) {
            (Sign::List, Some(Fields::Tuple(types))) => Some(Expected::Elements(types)),
            (Sign::Map, Some(Fields::Named(fields))) => Some(Expected::Fields(fields)),
            _ => None,
        };
        let has_names = self.mode != Mode::Brief || is_variant || expected.is_none();
        Ok(Parts { is_variant, has_names, ..self.parts(if has_names { sign } else { Sign::List }, expected)? })
    }

    /// Begins a collection of the Rust type `of`.
    pub(super) fn collection(&mut self, sign: Sign, length: Option<usize>, of: &str) -> Result<Parts<'_>, Failure> {
        let expected = match (sign, self.place) {
            (Sign::List, Place::Known(Type::Seq(of))) => Some(Expected::Each(Place::Known(of))),
            (Sign::Map, Place::Known(Type::Map(of))) => Some(Expected::Entries(of)),
            _ => None,
        };
        if length.is_none() {
            self.stray()?;
        }
        let (is_looking, is_value) = (!self.writes || self.mode == Mode::Gaps, self.purpose == Purpose::Value);
        // A flattened hash map does not show its type, and JSON objects are equal in any order.
        let is_object = sign == Sign::Map
            && (length.is_none() && !is_value || expected.is_none() && matches!(self.purpose, Purpose::Key { .. }));
        let sorts = !(is_looking && is_value)
            && length.is_none_or(|length| length > 1)
            && (is_object || names::is_unordered(of));
        self.found.is_ambiguous |= sorts && !is_value;
        self.collections += 1;
        Ok(Parts { is_collection: true, starts: (sorts && !is_looking).then(Vec::new), ..self.parts(sign, expected)? })
    }
}

/// The elements, entries or fields of a value.
pub(super) struct Parts<'w> {
    pub(super) writer: &'w mut Writer,
    expected: Expected,
    /// Where each one begins, if they are to be sorted.
    starts: Option<Vec<usize>>,
    is_variant: bool,
    is_collection: bool,
    has_names: bool,
}

impl Parts<'_> {
    /// Returns the place of the next element or key.
    #[inline]
    pub(super) fn element(&mut self) -> Place {
        if let Some(starts) = &mut self.starts {
            starts.push(self.writer.out.len());
        }
        match &mut self.expected {
            Expected::Each(place) => *place,
            Expected::Entries((key, _)) => Place::Known(key),
            Expected::Elements(types) => types.split_off_first().map_or(Place::Lost, Place::Known),
            Expected::Fields(_) => Place::Lost,
        }
    }

    /// Returns the place of the value of an entry.
    #[inline]
    pub(super) fn value(&self) -> Place {
        match self.expected {
            Expected::Entries((_, value)) => Place::Known(value),
            Expected::Each(place) => place,
            _ => Place::Lost,
        }
    }

    /// Writes a blank for the next field if the mode is [`Brief`](Mode::Brief), and the type reads this leaf there.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn blanks(&mut self, name: &str, leaf: Leaf, blank: Scalar<'_>) -> bool {
        match (self.has_names || self.writer.collections > 0, self.expected) {
            (false, Expected::Fields([(next, Type::Leaf(of)), rest @ ..])) if *of == leaf && name == next => {
                self.expected = Expected::Fields(rest);
                blank.write(&mut self.writer.out);
                true
            }
            _ => false,
        }
    }

    /// Writes the name of a field, and returns its place.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn field(&mut self, name: &str) -> Result<Place, Failure> {
        if self.has_names {
            self.writer.put(Scalar::Text(name));
        }
        self.find(name)
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    fn find(&mut self, name: &str) -> Result<Place, Failure> {
        match self.expected {
            Expected::Fields([(next, of), rest @ ..]) if name == next => {
                self.expected = Expected::Fields(rest);
                Ok(Place::Known(of))
            }
            Expected::Fields(fields) => Self::search(self.writer, fields, name),
            _ => Ok(self.value()),
        }
    }

    #[cold]
    fn search(writer: &mut Writer, fields: &'static [(String, Type)], name: &str) -> Result<Place, Failure> {
        writer.doubt()?;
        Ok(fields.iter().find(|(known, _)| known == name).map_or(Place::Lost, |(_, of)| Place::Known(of)))
    }

    pub(super) fn skip(&mut self, name: &str) -> Done {
        self.writer.end_look()?;
        if !self.has_names {
            return Err(Failure::default());
        }
        self.writer.found.has_skipped_fields = true;
        if let Expected::Fields(fields) = self.expected {
            self.writer.outline(fields.as_ptr());
        }
        let field = if let Place::Known(of) = self.find(name)? { Some(of) } else { None };
        self.writer.skipped(name, field);
        Ok(())
    }

    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn finish(self) -> Done {
        if matches!(self.expected, Expected::Elements([_, ..]) | Expected::Fields([_, ..])) {
            self.writer.doubt()?;
        }
        self.writer.collections -= usize::from(self.is_collection);
        if let Some(starts) = self.starts {
            sort(&mut self.writer.out, starts);
        }
        self.writer.end();
        if self.is_variant {
            self.writer.end();
        }
        Ok(())
    }
}

/// Sorts the pieces at the end of `out` by their bytes.
fn sort(out: &mut [u8], mut bounds: Vec<usize>) {
    bounds.push(out.len());
    let mut pieces: Vec<&[u8]> = bounds.windows(2).map(|piece| &out[piece[0]..piece[1]]).collect();
    pieces.sort_unstable();
    let sorted = pieces.concat();
    out[bounds[0]..].copy_from_slice(&sorted);
}
