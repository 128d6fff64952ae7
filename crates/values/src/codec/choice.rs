//! Chooses the codec of a value, and makes sure that the value comes back. None of this is compiled for each type.

use std::cell::{Cell, RefCell};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::document::Document;
use super::tokens::{Failure, MARK, after_mark};
use super::trace::Shape;
use super::write::{Done, Found, Mode, Purpose, Writer};
use super::{VALUE_LIMIT_BYTES, not_encoded};
use crate::error::{Error, ErrorKind, Result};

/// A longer value is tried whole, because its names may bring it over the limit for a value.
const BRIEF_LIMIT_BYTES: usize = 256 << 10;

/// A value of any type.
pub(super) trait AnyValue {
    fn walk(&self, writer: &mut Writer) -> Done;
    fn bincode(&self, out: &mut Vec<u8>) -> Result<()>;
}

impl<T: Serialize + ?Sized> AnyValue for &T {
    fn walk(&self, writer: &mut Writer) -> Done {
        writer.value(writer.place, *self)
    }

    fn bincode(&self, out: &mut Vec<u8>) -> Result<()> {
        super::encode(*self, out)
    }
}

/// When the bytes of a value are decoded and compared with it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Trial {
    /// Only if the choice of the codec depends on it.
    ToChoose,
    /// Also as far as [`AnyType::check`] finds that necessary.
    OfOutline,
    /// Also if the structure does not prove that the value comes back.
    UnlessProven,
    Always,
}

/// Decodes bytes, and lends the value.
type Decode = fn(&[u8], &mut dyn FnMut(&dyn AnyValue) -> Done) -> Done;

/// A type whose values are encoded.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnyType {
    pub(super) shape: &'static Shape,
    pub(super) decode: Decode,
}

impl AnyType {
    pub(super) fn of<T: Serialize + DeserializeOwned>() -> Self {
        let shape = Shape::of::<T>();
        super::trace::written::register::<T>(shape);
        AnyType { shape, decode: |bytes, lend| lend(&&super::decode_either::<T>(bytes)?) }
    }

    /// Returns what a value shows, if the structure explains all of it.
    #[inline]
    fn look(&self, value: &dyn AnyValue, purpose: Purpose) -> Option<Found> {
        if self.shape.is_always_named {
            return None;
        }
        let mut writer = Writer::new(self.shape, purpose, Mode::Look, Vec::new());
        value.walk(&mut writer).ok().map(|()| writer.found)
    }

    /// Appends a value in the second codec.
    pub(super) fn write(
        &self,
        value: &dyn AnyValue,
        purpose: Purpose,
        mode: Mode,
        out: &mut Vec<u8>,
    ) -> Result<Found, Failure> {
        // The value may panic, and `out` must keep its earlier content then.
        with_buffer(|buffer| {
            let mut writer = Writer::new(self.shape, purpose, mode, std::mem::take(buffer));
            value.walk(&mut writer)?;
            *buffer = writer.out;
            out.extend_from_slice(MARK);
            out.extend_from_slice(buffer);
            Ok(writer.found)
        })
    }

    /// Appends a value in the codec that can represent it. Leaves `out` as it was after an error.
    pub(super) fn encode(&self, value: &dyn AnyValue, purpose: Purpose, trial: Trial, out: &mut Vec<u8>) -> Result<()> {
        let start = out.len();
        // Such decimals are slow to read from bincode, but the bytes of a key must not depend on a feature of their crate.
        let takes_decimals = matches!(purpose, Purpose::Key { .. }) && !self.shape.is_open();
        let found = self.look(value, purpose);
        let is_plain = self.shape.is_plain && found.is_some_and(|found| !found.has_own_code);
        let is_positional = found.is_some_and(|found| {
            (takes_decimals || !found.has_asking_decimals) && !found.is_ambiguous && !found.has_needless_zeros
        });
        if trial == Trial::OfOutline && !(is_plain && is_positional) {
            self.check(value)?;
        }
        let trial = if trial == Trial::OfOutline { Trial::ToChoose } else { trial };
        if is_positional {
            value.bincode(out)?;
        }
        let outcome = if !is_positional || after_mark(&out[start..]).is_some() {
            out.truncate(start);
            self.encode_named(value, purpose, trial, out)
        } else if trial == Trial::Always || trial == Trial::UnlessProven && !is_plain {
            // Only the second codec can name the field.
            let named =
                |failure| self.encode_named(value, purpose, Trial::Always, &mut Vec::new()).err().unwrap_or(failure);
            self.try_positional(value, &out[start..], purpose).map_err(named)
        } else {
            Ok(())
        };
        match outcome {
            Ok(()) if out.len() - start > VALUE_LIMIT_BYTES => Err(not_encoded(self.shape.name, None, out, start)),
            Ok(()) => Ok(()),
            Err(failure) => {
                out.truncate(start);
                Err(self.unfit(purpose, &failure))
            }
        }
    }

    /// Makes sure that a value comes back. If no code of the program reads the rest, that depends on its outline alone.
    pub(super) fn check(&self, value: &dyn AnyValue) -> Result<()> {
        thread_local! {
            /// The hashes of outlines that have come back.
            static PROVEN: [Cell<u128>; 64] = const { [const { Cell::new(0) }; 64] };
            /// The number of values since an outline was last found there.
            static MISSES: Cell<u32> = const { Cell::new(0) };
        }
        // While all outlines are new, only some are looked up.
        let misses = MISSES.replace(MISSES.get().wrapping_add(1));
        if misses > 64 && !misses.is_multiple_of(16) && self.comes_back_briefly(value) {
            return Ok(());
        }
        with_buffer(|buffer| {
            let outline = self.if_decided(value, Mode::Outline, buffer);
            if outline.is_some() && buffer.is_empty() {
                MISSES.set(0);
                return Ok(());
            }
            let hash = outline.map(|kinds| xxhash_rust::xxh3::xxh3_128(buffer) ^ u128::from(kinds) << 64);
            if hash.is_some_and(|hash| PROVEN.with(|proven| proven[hash as usize % 64].get()) == hash) {
                MISSES.set(0);
                return Ok(());
            }
            if hash.is_none() || !self.comes_back_briefly(value) {
                buffer.clear();
                self.encode(value, Purpose::Value, Trial::UnlessProven, buffer)?;
            }
            hash.inspect(|hash| PROVEN.with(|proven| proven[*hash as usize % 64].set(*hash)));
            Ok(())
        })
    }

    /// Appends a value if its structure says how the known parts are read. Returns its [kinds](Found::kinds).
    #[inline]
    fn if_decided(&self, value: &dyn AnyValue, mode: Mode, buffer: &mut Vec<u8>) -> Option<u64> {
        let mut writer = Writer::new(self.shape, Purpose::Value, mode, std::mem::take(buffer));
        let decides = !self.shape.has_own_code && value.walk(&mut writer).is_ok() && !writer.found.is_doubtful;
        *buffer = writer.out;
        (decides && !writer.found.has_own_code).then_some(writer.found.kinds)
    }

    /// Tries a value without the names and the plain fields that its structure vouches for. The open parts have the bytes that will be stored.
    /// A failure proves nothing.
    fn comes_back_briefly(&self, value: &dyn AnyValue) -> bool {
        let write = |value: &dyn AnyValue, buffer: &mut Vec<u8>| {
            buffer.extend_from_slice(MARK);
            self.if_decided(value, Mode::Brief, buffer).filter(|_| buffer.len() <= BRIEF_LIMIT_BYTES)
        };
        with_buffer(|bytes| {
            let kinds = write(value, bytes);
            let mut compare = |decoded: &dyn AnyValue| {
                let is_same = with_buffer(|again| write(decoded, again) == kinds && again == bytes);
                if is_same { Ok(()) } else { Err(Failure::default()) }
            };
            kinds.is_some() && crate::guard::caught(|| (self.decode)(bytes, &mut compare).is_ok()) == Ok(true)
        })
    }

    /// Tries the bincode of a value that has the structure of its type. Equal bytes then mean equal values.
    fn try_positional(&self, value: &dyn AnyValue, bytes: &[u8], purpose: Purpose) -> Done {
        (self.decode)(bytes, &mut |decoded| {
            if with_buffer(|again| decoded.bincode(again).is_ok() && again == bytes) {
                return Ok(());
            }
            let mut named = Vec::new();
            let found = self.write(value, purpose, Mode::Guided, &mut named)?;
            self.compare(decoded, &named, found, purpose)
        })
    }

    fn encode_named(&self, value: &dyn AnyValue, purpose: Purpose, trial: Trial, out: &mut Vec<u8>) -> Done {
        let (start, is_key) = (out.len(), matches!(purpose, Purpose::Key { .. }));
        let found = self.write(value, purpose, Mode::Guided, out)?;
        if found.lacks_notes {
            out.truncate(start);
            self.find_notes(value)?;
            self.write(value, purpose, Mode::Guided, out)?;
        }
        if found.has_needless_zeros {
            let (shortest, exact) = (out.split_off(start), Purpose::Key { merges_decimals: false });
            return (self.decode)(&shortest, &mut |key| {
                self.compare(key, &shortest, found, purpose)?;
                self.encode(key, exact, trial, out).map_err(Failure::new)
            });
        }
        let named = &out[start..];
        let comes_back =
            |bytes: &[u8]| (self.decode)(bytes, &mut |decoded| self.compare(decoded, named, found, purpose));
        let as_bincode = || {
            let mut bytes = Vec::new();
            let is_written = !found.is_ambiguous && !found.has_skipped_fields && value.bincode(&mut bytes).is_ok();
            (is_written && after_mark(&bytes).is_none() && comes_back(&bytes).is_ok()).then_some(bytes)
        };
        let like_json = || {
            let mut bytes = Vec::new();
            (self.write(value, purpose, Mode::LikeJson, &mut bytes).is_ok() && comes_back(&bytes).is_ok())
                .then_some(bytes)
        };
        let is_proven = self.shape.is_plain && !found.has_skipped_fields && !found.has_own_code;
        // The bytes of a key choose its place, so every key that bincode can represent keeps them.
        let other = match is_key.then(as_bincode).flatten() {
            Some(bytes) => bytes,
            None if !found.is_doubtful
                && trial != Trial::Always
                && (is_proven || trial == Trial::ToChoose && !is_key) =>
            {
                return Ok(());
            }
            None => match comes_back(named) {
                Err(failure) if found.is_doubtful => like_json().or_else(as_bincode).ok_or(failure)?,
                Ok(()) if found.skips_option => self.key_with_notes(value, purpose).unwrap_or_else(|| named.to_vec()),
                outcome => return outcome,
            },
        };
        out.truncate(start);
        out.extend_from_slice(&other);
        Ok(())
    }

    /// Compares a decoded value with the original, which was written as `named`.
    fn compare(&self, decoded: &dyn AnyValue, named: &[u8], found: Found, purpose: Purpose) -> Done {
        with_buffer(|again| {
            let kinds = self.write(decoded, purpose, Mode::Guided, again)?.kinds;
            if again != named {
                let structure = self.shape.structure();
                let (mut before, mut after) = (Document::of(named, structure)?, Document::of(again, structure)?);
                if !matches!(purpose, Purpose::Key { .. }) {
                    before.normalize();
                    after.normalize();
                }
                before.compare(&after)?;
            }
            if kinds == found.kinds {
                Ok(())
            } else {
                Err(Failure::new("it comes back as another variant of an untagged enum"))
            }
        })
    }

    /// Fails if a value lacks a field of the CBOR that it was decoded from.
    pub(super) fn check_whole(&self, value: &dyn AnyValue, bytes: &[u8]) -> Done {
        with_buffer(|again| {
            self.write(value, Purpose::Value, Mode::Guided, again)?;
            if again == bytes {
                return Ok(());
            }
            let structure = self.shape.structure();
            let stored = Document::of(bytes, structure)?;
            again.clear();
            let mode = if matches!(stored, Document::Readable(_)) && !structure.is_opaque(structure.root()) {
                Mode::LikeJson
            } else {
                Mode::WithSkipped
            };
            self.write(value, Purpose::Value, mode, again)?;
            stored.check_kept_in(&Document::of(again, structure)?)
        })
    }

    #[cold]
    pub(super) fn unfit(&self, purpose: Purpose, failure: &Failure) -> Error {
        let what = if matches!(purpose, Purpose::Key { .. }) { "a key" } else { "stored" };
        Error::new(
            ErrorKind::Program,
            format!(
                "a value of type {} cannot be {what}: {failure}. The type must read what it writes. For example, a field \
                 with skip_serializing_if needs #[serde(default)], and variants that look alike need a tag",
                self.shape.name
            ),
        )
    }
}

/// Lends an empty buffer of this thread.
pub(super) fn with_buffer<R>(work: impl FnOnce(&mut Vec<u8>) -> R) -> R {
    thread_local! {
        static SPARE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
    }
    let mut buffer = SPARE.with_borrow_mut(Vec::pop).unwrap_or_default();
    let outcome = work(&mut buffer);
    if buffer.capacity() <= 1 << 20 {
        buffer.clear();
        SPARE.with_borrow_mut(|spare| spare.push(buffer));
    }
    outcome
}
