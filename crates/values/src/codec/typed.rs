//! The codecs of a type of values and of a type of keys.

use std::fmt;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::choice::{AnyType, AnyValue, Trial, with_buffer};
use super::structure::Special;
use super::trace::Shape;
use super::write::Purpose;
use super::{decimals, is_named, not_decoded};
use crate::error::Result;

/// Encodes every value of `T` that serde can read again: in bincode if that represents it faithfully, and otherwise in CBOR,
/// with the names of its fields. [`decode`](super::decode) reads both.
///
/// ```
/// use millpond_connector::codec::{self, Codec};
/// use serde_json::{Value, json};
///
/// let (codec, mut bytes) = (Codec::<Option<Value>>::new(), Vec::new());
/// assert_eq!(codec.shape().text(), "Option<any>");
/// let value = Some(json!({ "tags": ["new"] }));
/// codec.check(&value)?;
/// codec.encode(&value, &mut bytes)?;
/// assert!(codec::is_named(&bytes));
/// assert_eq!(codec.decode(&bytes)?, value);
///
/// bytes.clear();
/// codec.encode_checked(&None, &mut bytes)?;
/// codec.check_and_encode(&None, &mut bytes)?;
/// codec.encode_stable(&None, &mut bytes)?;
/// codec.encode_for_columns(&None, &mut bytes)?;
/// assert_eq!(bytes, [0, 0, 0, 0]);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
pub struct Codec<T> {
    pub(super) of: AnyType,
    values: PhantomData<fn(T) -> T>,
}

impl<T: Serialize + DeserializeOwned> Codec<T> {
    /// Returns the codec. Keep it for many values, because this looks up the type.
    pub fn new() -> Self {
        Codec { of: AnyType::of::<T>(), values: PhantomData }
    }

    /// Returns the shape of `T`.
    pub fn shape(&self) -> &'static Shape {
        self.of.shape
    }

    /// Returns whether `T` is made of standard types that bincode always represents. Its values need no check.
    #[inline]
    pub fn is_bincode(&self) -> bool {
        self.of.shape.is_simple
    }

    /// Makes sure that a value comes back as it is. It is only decoded if the structure of `T` does not prove that.
    ///
    /// # Errors
    /// [`Program`](crate::ErrorKind::Program), with the field that does not come back.
    #[inline]
    pub fn check(&self, value: &T) -> Result<()> {
        if self.of.shape.is_simple { Ok(()) } else { self.of.check(&value) }
    }

    /// Appends a value that has passed [`check`](Self::check).
    ///
    /// # Errors
    /// Like [`encode`](super::encode).
    #[inline]
    pub fn encode(&self, value: &T, out: &mut Vec<u8>) -> Result<()> {
        self.append(value, Purpose::Value, Trial::ToChoose, out)
    }

    /// Does [`check`](Self::check) and [`encode`](Self::encode), for most types in one step.
    ///
    /// # Errors
    /// Like both.
    #[inline]
    pub fn check_and_encode(&self, value: &T, out: &mut Vec<u8>) -> Result<()> {
        self.append(value, Purpose::Value, Trial::OfOutline, out)
    }

    /// Appends a value, and decodes it to see that it comes back.
    ///
    /// # Errors
    /// Like [`check`](Self::check) and [`encode`](super::encode).
    pub fn encode_checked(&self, value: &T, out: &mut Vec<u8>) -> Result<()> {
        self.append(value, Purpose::Value, Trial::Always, out)
    }

    /// Checks and appends a value. The bytes do not depend on the order of hash maps and hash sets.
    ///
    /// # Errors
    /// Like [`check`](Self::check) and [`encode`](super::encode).
    #[inline]
    pub fn encode_stable(&self, value: &T, out: &mut Vec<u8>) -> Result<()> {
        self.append(value, Purpose::Stable, Trial::UnlessProven, out)
    }

    /// Like [`encode_stable`](Self::encode_stable), for [`Document::read_with_notes`](super::Document::read_with_notes). A value
    /// that has the structure of its type need not come back.
    ///
    /// # Errors
    /// Like [`encode`](Self::encode).
    #[inline]
    pub fn encode_for_columns(&self, value: &T, out: &mut Vec<u8>) -> Result<()> {
        self.append(value, Purpose::Columns, Trial::ToChoose, out).or_else(|_| self.encode(value, out))
    }

    /// Returns the value that a field of a struct in `record` skips, in the second codec. It is empty for `None`, and null if it is unknown.
    pub fn skipped(&self, record: &T, of: &str, field: &str) -> Option<&'static [u8]> {
        self.of.note(of, field).or_else(|| self.of.find_notes(&record).ok().and(self.of.note(of, field)))
    }

    #[inline]
    fn append(&self, value: &T, purpose: Purpose, trial: Trial, out: &mut Vec<u8>) -> Result<()> {
        if self.of.shape.is_simple { super::encode(value, out) } else { self.of.encode(&value, purpose, trial, out) }
    }

    /// Like [`decode`](super::decode), but also notices a change that the shape does not show, such as one in a tagged enum.
    ///
    /// # Errors
    /// [`Program`](crate::ErrorKind::Program) if the bytes are not a `T`, or have a field that `T` would drop.
    #[inline]
    pub fn decode(&self, bytes: &[u8]) -> Result<T> {
        if self.of.shape.is_open() { self.decode_whole(bytes) } else { super::decode(bytes) }
    }

    pub(super) fn decode_whole(&self, bytes: &[u8]) -> Result<T> {
        let value = super::decode(bytes)?;
        if is_named(bytes)
            && let Err(failure) = self.of.check_whole(&&value, bytes)
        {
            return Err(not_decoded(self.of.shape.name, &failure));
        }
        Ok(value)
    }
}

/// A [`Codec`] for code that is compiled once for all types.
#[derive(Clone, Copy, Debug)]
pub struct AnyCodec(AnyType);

impl AnyCodec {
    /// Returns the codec of `T`.
    pub fn of<T: Serialize + DeserializeOwned>() -> Self {
        AnyCodec(AnyType::of::<T>())
    }

    /// Returns the shape of its type.
    pub fn shape(&self) -> &'static Shape {
        self.0.shape
    }

    /// Returns whether its values are stored in bincode's layout.
    pub fn is_bincode(&self) -> bool {
        self.0.shape.is_simple
    }

    /// Returns the codec of the type that this one was made for.
    #[inline]
    pub fn typed<T>(self) -> Codec<T> {
        debug_assert!(self.0.shape.name == std::any::type_name::<T>());
        Codec { of: self.0, values: PhantomData }
    }
}

impl<T: Serialize + DeserializeOwned> Default for Codec<T> {
    fn default() -> Self {
        Codec::new()
    }
}

impl<T> Clone for Codec<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Codec<T> {}

impl<T> fmt::Debug for Codec<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Codec").field(&self.of.shape.text()).finish()
    }
}

/// Encodes the keys of a type so that equal keys have equal bytes. Hash maps are sorted, and the decimals 10 and 10.0 are one
/// key. [`decode`](super::decode) reads them.
///
/// ```
/// use millpond_connector::codec::KeyCodec;
///
/// let (keys, mut bytes) = (KeyCodec::of::<String>(), Vec::new());
/// keys.check("tea")?;
/// keys.encode("tea", &mut bytes)?;
/// keys.check_encoded(&bytes)?;
/// keys.check_whole(&bytes)?;
/// assert!(keys.finds(&bytes));
/// assert_eq!((keys.shape().text(), &bytes[..]), ("String", &b"\x03tea"[..]));
/// assert!(keys.is_bincode() && keys.could_be_bincode() && !keys.with_exact_decimals().has_exact_decimals());
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct KeyCodec {
    of: AnyType,
    is_exact: bool,
    /// The keys are datums, whose decimals serde does not see.
    merges_in_datum: bool,
    merges_equal_values: bool,
    is_bincode: bool,
}

impl KeyCodec {
    /// Returns the codec for keys of type `K`. Keep it for many keys, because this looks up the type.
    pub fn of<K: Serialize + DeserializeOwned>() -> Self {
        KeyCodec::new(AnyType::of::<K>(), false)
    }

    fn new(of: AnyType, is_exact: bool) -> Self {
        let structure = of.shape.structure();
        let is_datum = structure.special(structure.root()) == Some(Special::Datum);
        let is_exact = is_exact && (is_datum || structure.has(Special::Decimal) || of.shape.is_open());
        let merges_in_datum = is_datum && !is_exact;
        KeyCodec {
            of,
            is_exact,
            merges_in_datum,
            merges_equal_values: false,
            is_bincode: of.shape.is_simple && !merges_in_datum,
        }
    }

    /// Keeps the trailing zeros of decimals, for state in which 10 and 10.0 are two keys already.
    #[must_use]
    pub fn with_exact_decimals(self) -> Self {
        KeyCodec::new(self.of, true)
    }

    /// For keys that are datums, also makes 19 and 19.0 one key, and so one instant in two offsets.
    #[must_use]
    pub fn with_equal_values(self) -> Self {
        KeyCodec { merges_equal_values: self.merges_in_datum, ..self }
    }

    /// Returns whether [`with_equal_values`](Self::with_equal_values) has had an effect.
    pub fn merges_equal_values(&self) -> bool {
        self.merges_equal_values
    }

    /// Returns whether the keys can have decimals, and keep their trailing zeros.
    pub fn has_exact_decimals(&self) -> bool {
        self.is_exact
    }

    /// Returns whether an encoded key can have a decimal. A datum tells by its content, and other keys by their type.
    pub fn has_decimal(&self, mut key: &[u8]) -> bool {
        let structure = self.of.shape.structure();
        let has_one = |datum: crate::Datum| datum.records().any(|name| name == decimals::IN_DATUM);
        structure.has(Special::Decimal)
            || structure.special(structure.root()) == Some(Special::Datum) && super::take(&mut key).is_some_and(has_one)
    }

    /// Appends a key in its own spelling, like [`Codec::encode_stable`]. Equal keys can have different bytes then.
    #[inline]
    pub fn encode_as_written<K: Serialize + ?Sized>(&self, key: &K, out: &mut Vec<u8>) -> Result<()> {
        if self.of.shape.is_simple {
            super::encode(key, out)
        } else {
            self.of.encode(&key, Purpose::Stable, Trial::UnlessProven, out)
        }
    }

    /// Returns the shape of the keys.
    pub fn shape(&self) -> &'static Shape {
        self.of.shape
    }

    /// Returns whether every key has the bytes that [`encode`](super::encode) gives it.
    #[inline]
    pub fn is_bincode(&self) -> bool {
        self.is_bincode
    }

    /// Returns whether the type has no part that bincode is known to fail on.
    pub fn could_be_bincode(&self) -> bool {
        !self.of.shape.has_asking_decimals && !self.of.shape.structure().has(Special::Any)
    }

    /// Appends a key, or a borrowed form of it.
    ///
    /// # Errors
    /// [`Program`](crate::ErrorKind::Program), with the field that cannot be part of a key.
    #[inline]
    pub fn encode<K: Serialize + ?Sized>(&self, key: &K, out: &mut Vec<u8>) -> Result<()> {
        if self.is_bincode { super::encode(key, out) } else { self.encode_any(&key, out) }
    }

    fn encode_any(&self, key: &dyn AnyValue, out: &mut Vec<u8>) -> Result<()> {
        if !self.merges_in_datum {
            return self.of.encode(key, self.purpose(), Trial::ToChoose, out);
        }
        let (start, name) = (out.len(), decimals::IN_DATUM.as_bytes());
        key.bincode(out)?;
        if out[start..].windows(name.len()).any(|bytes| bytes == name) {
            let shortest = decimals::shortest_in(&super::decode(&out[start..])?);
            out.truncate(start);
            super::encode(&shortest, out)?;
        }
        if self.merges_equal_values
            && let Some(canonical) = crate::datum::equal::canonical(&super::decode(&out[start..])?)?
        {
            out.truncate(start);
            super::encode(&canonical, out)?;
        }
        Ok(())
    }

    /// Decodes the encoding of a key to see that it comes back with the same bytes.
    ///
    /// # Errors
    /// Like [`encode`](Self::encode).
    pub fn check<K: Serialize + ?Sized>(&self, key: &K) -> Result<()> {
        if self.of.shape.is_simple {
            Ok(())
        } else {
            self.of.encode(&key, self.purpose(), Trial::Always, &mut Vec::new())
        }
    }

    /// Makes sure that an encoded key can be read.
    ///
    /// # Errors
    /// Like [`encode`](Self::encode).
    #[inline]
    pub fn check_encoded(&self, key: &[u8]) -> Result<()> {
        if self.of.shape.is_plain {
            return Ok(());
        }
        let mut checked = Ok(());
        let decoded = (self.of.decode)(key, &mut |decoded| {
            checked = with_buffer(|again| self.of.encode(decoded, self.purpose(), Trial::Always, again));
            Ok(())
        });
        decoded.map_err(|failure| self.of.unfit(self.purpose(), &failure)).and(checked)
    }

    /// Makes sure that the type has every field of a key that another program may have written.
    ///
    /// # Errors
    /// Like [`Codec::decode`].
    #[inline]
    pub fn check_whole(&self, key: &[u8]) -> Result<()> {
        if !self.of.shape.is_open() || !is_named(key) {
            return Ok(());
        }
        (self.of.decode)(key, &mut |decoded| self.of.check_whole(decoded, key))
            .map_err(|failure| not_decoded(self.of.shape.name, &failure))
    }

    /// Returns whether a key that an earlier program has stored is the encoding of a key of this type. One that an older
    /// release has left unreadable in bincode passes, so that it does not keep the others from being used.
    pub fn finds(&self, stored: &[u8]) -> bool {
        let mut is_same = false;
        let decoded = (self.of.decode)(stored, &mut |key| {
            is_same = with_buffer(|again| self.encode_any(key, again).is_ok() && again == stored);
            Ok(())
        });
        if decoded.is_ok() { is_same } else { !is_named(stored) }
    }

    /// Returns the name of its type, for messages.
    pub fn type_name(&self) -> &'static str {
        self.of.shape.name
    }

    fn purpose(&self) -> Purpose {
        Purpose::Key { merges_decimals: !self.is_exact }
    }
}
