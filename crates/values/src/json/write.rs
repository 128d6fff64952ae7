//! Writes a record so that its text does not depend on the order of its hash maps.
//!
//! A layer between the type and `serde_json` notes where the entries of unordered collections are. They are then sorted
//! in place by their text.

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::{fmt, io};

use serde::ser::{self, Serialize, SerializeMap, SerializeSeq, Serializer};

use crate::codec::is_unordered;
use crate::error::{Error, ErrorKind, Result};

/// Serializes a value as JSON that is the same in every process. It sorts hash maps, hash sets, and maps whose type serde
/// does not reveal, such as flattened ones. Fields keep their order.
///
/// ```
/// use std::collections::HashMap;
///
/// let fees = HashMap::from([("wire", 30), ("card", 2)]);
/// assert_eq!(millpond_connector::json::to_vec(&fees)?, br#"{"card":2,"wire":30}"#);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
///
/// # Errors
/// The value has no JSON form.
pub fn to_vec<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>> {
    Written::of(value).map(Written::into_sorted)
}

/// A record as JSON.
pub struct Written {
    /// Has sorted hash maps and hash sets.
    pub text: Vec<u8>,
    /// The same with sorted maps of unknown types, if it has any. Their order may have a meaning, or be random.
    pub sorted: Option<Vec<u8>>,
}

impl Written {
    /// Writes a value as JSON.
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Result<Written> {
        let notes = Notes::default();
        let mut out = serde_json::Serializer::new(Noted(Vec::with_capacity(128), &notes));
        let outcome = value.serialize(Noted(&mut out, &notes));
        Written::finish(outcome, out.into_inner().0, &notes)
    }

    fn finish(outcome: serde_json::Result<()>, mut text: Vec<u8>, notes: &Notes) -> Result<Written> {
        let runs = &notes.runs.take();
        outcome.map_err(|error| Error::new(ErrorKind::Program, "cannot encode a record as JSON").with_source(error))?;
        let mut sorted = runs.iter().any(|run| !run.is_hashed).then(|| text.clone());
        for run in runs {
            sorted.iter_mut().chain(run.is_hashed.then_some(&mut text)).for_each(|text| run.sort(text));
        }
        Ok(Written { text, sorted })
    }

    /// Returns the text with the entries of all maps sorted.
    pub fn into_sorted(self) -> Vec<u8> {
        self.sorted.unwrap_or(self.text)
    }
}

/// Consecutive entries of a collection.
#[derive(Default)]
struct Run {
    /// Where each entry begins, with its comma, and then where the last one ends.
    bounds: Vec<usize>,
    is_hashed: bool,
}

impl Run {
    fn sort(&self, text: &mut [u8]) {
        let entries = self.bounds.windows(2).map(|bounds| &text[bounds[0]..bounds[1]]);
        let mut entries: Vec<_> = entries.map(|entry| entry.strip_prefix(b",").unwrap_or(entry)).collect();
        entries.sort_unstable();
        let (sorted, end) = (entries.join(&b','), self.bounds[entries.len()]);
        text[end - sorted.len()..end].copy_from_slice(&sorted);
    }
}

#[derive(Default)]
struct Notes {
    /// Number of bytes written.
    length: Cell<usize>,
    /// Inner ones come first, so that they are sorted before they move.
    runs: RefCell<Vec<Run>>,
}

impl Notes {
    fn mark(&self, run: &mut Run) {
        run.bounds.push(self.length.get());
    }

    #[inline]
    fn end(&self, run: &mut Run) {
        if run.bounds.len() > 1 {
            self.mark(run);
            self.runs.borrow_mut().push(std::mem::take(run));
        }
        run.bounds.clear();
    }
}

/// Returns whether a type has this name in any crate.
fn is_named(full_name: &str, name: &str) -> bool {
    full_name.as_bytes().split(|byte| *byte == b'<').next().is_some_and(|path| path.ends_with(name.as_bytes()))
}

/// A buffer, a value, a serializer or an open collection.
struct Noted<'a, T>(T, &'a Notes);

impl io::Write for Noted<'_, Vec<u8>> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend_from_slice(bytes);
        self.1.length.set(self.0.len());
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<T: Serialize + ?Sized> Serialize for Noted<'_, &T> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(Noted(serializer, self.1))
    }
}

type Name = &'static str;

macro_rules! forward {
    (scalars $($method:ident($($name:ident: $type:ty),*))*) => {$(
        #[inline]
        fn $method(self, $($name: $type),*) -> Result<S::Ok, S::Error> {
            self.0.$method($($name),*)
        }
    )*};
    (wrappers $($method:ident($($name:ident: $type:ty),*))*) => {$(
        fn $method<T: Serialize + ?Sized>(self, $($name: $type,)* value: &T) -> Result<S::Ok, S::Error> {
            self.0.$method($($name,)* &Noted(value, self.1))
        }
    )*};
    (collections $($method:ident($($name:ident: $type:ty),*) -> $open:ident)*) => {$(
        type $open = Noted<'a, S::$open>;

        #[inline]
        fn $method(self, $($name: $type),*) -> Result<Self::$open, S::Error> {
            Ok(Noted(self.0.$method($($name),*)?, self.1))
        }
    )*};
    (elements $($open:ident::$method:ident($($key:ident)?))*) => {$(
        impl<S: ser::$open> ser::$open for Noted<'_, S> {
            type Ok = S::Ok;
            type Error = S::Error;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, $($key: Name,)? value: &T) -> Result<(), S::Error> {
                self.0.$method($($key,)? &Noted(value, self.1))
            }

            #[inline]
            fn end(self) -> Result<S::Ok, S::Error> {
                self.0.end()
            }
        }
    )*};
}

impl<'a, S: Serializer> Serializer for Noted<'a, S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeMap = Entries<'a, S::SerializeMap>;

    forward! { scalars
        serialize_i8(value: i8) serialize_i16(value: i16) serialize_i32(value: i32) serialize_i64(value: i64)
        serialize_u8(value: u8) serialize_u16(value: u16) serialize_u32(value: u32) serialize_u64(value: u64)
        serialize_i128(value: i128) serialize_u128(value: u128) serialize_f32(value: f32) serialize_f64(value: f64)
        serialize_bool(value: bool) serialize_char(value: char) serialize_str(value: &str) serialize_bytes(value: &[u8])
        serialize_none() serialize_unit() serialize_unit_struct(name: Name)
        serialize_unit_variant(name: Name, index: u32, variant: Name)
    }
    forward! { wrappers
        serialize_some() serialize_newtype_struct(name: Name)
        serialize_newtype_variant(name: Name, index: u32, variant: Name)
    }
    forward! { collections
        serialize_seq(len: Option<usize>) -> SerializeSeq
        serialize_tuple(len: usize) -> SerializeTuple
        serialize_tuple_struct(name: Name, len: usize) -> SerializeTupleStruct
        serialize_tuple_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeTupleVariant
        serialize_struct(name: Name, len: usize) -> SerializeStruct
        serialize_struct_variant(name: Name, index: u32, variant: Name, len: usize) -> SerializeStructVariant
    }

    fn collect_str<T: fmt::Display + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.0.collect_str(value)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Self::SerializeMap, S::Error> {
        Ok(Entries { map: self.0.serialize_map(len)?, notes: self.1, run: Run::default(), is_ordered: false })
    }

    fn collect_map<K: Serialize, V: Serialize, I: IntoIterator<Item = (K, V)>>(
        self,
        all: I,
    ) -> Result<S::Ok, S::Error> {
        let mut map = self.serialize_map(None)?;
        map.run.is_hashed = is_unordered(type_name::<I>());
        map.is_ordered = is_named(type_name::<I>(), "::BTreeMap") || is_named(type_name::<I>(), "::IndexMap");
        for (key, value) in all {
            map.serialize_entry(&key, &value)?;
        }
        map.end()
    }

    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, all: I) -> Result<S::Ok, S::Error> {
        let mut list = self.serialize_seq(None)?;
        let mut run = Run { bounds: Vec::new(), is_hashed: is_unordered(type_name::<I>()) };
        for element in all {
            if run.is_hashed {
                list.1.mark(&mut run);
            }
            list.serialize_element(&element)?;
        }
        list.1.end(&mut run);
        list.end()
    }
}

forward! { elements
    SerializeSeq::serialize_element() SerializeTuple::serialize_element()
    SerializeTupleStruct::serialize_field() SerializeTupleVariant::serialize_field()
    SerializeStruct::serialize_field(key) SerializeStructVariant::serialize_field(key)
}

/// An open map, or a struct with flattened fields.
struct Entries<'a, M> {
    map: M,
    notes: &'a Notes,
    run: Run,
    is_ordered: bool,
}

impl<M: SerializeMap> SerializeMap for Entries<'_, M> {
    type Ok = M::Ok;
    type Error = M::Error;

    fn serialize_key<K: Serialize + ?Sized>(&mut self, key: &K) -> Result<(), M::Error> {
        self.notes.mark(&mut self.run);
        self.map.serialize_key(key)
    }

    fn serialize_value<V: Serialize + ?Sized>(&mut self, value: &V) -> Result<(), M::Error> {
        self.map.serialize_value(&Noted(value, self.notes))
    }

    fn serialize_entry<K: Serialize + ?Sized, V: Serialize + ?Sized>(
        &mut self,
        key: &K,
        value: &V,
    ) -> Result<(), M::Error> {
        // Other maps pass references, so these types mean a field of a struct and an entry of a JSON object.
        if self.is_ordered || type_name::<K>() == "str" || type_name::<V>() == type_name::<serde_json::Value>() {
            self.notes.end(&mut self.run);
        } else {
            self.notes.mark(&mut self.run);
        }
        self.map.serialize_entry(key, &Noted(value, self.notes))
    }

    fn end(mut self) -> Result<M::Ok, M::Error> {
        self.notes.end(&mut self.run);
        self.map.end()
    }
}
