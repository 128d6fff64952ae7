//! Finds the stored fields that a type ignores, if the type cannot be serialized for a comparison.
//!
//! serde buffers a tagged enum, so a decoder does not see which fields are used. A probe therefore decodes the value with one field
//! spoiled. A type that reads the field complains.

use std::collections::HashMap;

use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::document::Document;
use super::structure::Structure;
use super::tokens::{NO_TEXT, Scalar, after_mark, complaints};

/// Probes decode at most this many bytes, and twice those of the values.
const PROBE_LIMIT_BYTES: usize = 4 << 20;
/// Maximum number of probes that are remembered.
const REMEMBERED: usize = 1 << 16;
/// Parts of the complaints about a field that should name a variant.
const TAG_COMPLAINTS: [&str; 3] = [NO_TEXT, "variant identifier", "string or map"];

/// Finds the fields that a type drops when it reads a series of values. Each field is tried once in each variant.
///
/// ```
/// use millpond_connector::codec::{Codec, IgnoredFields};
///
/// #[derive(serde::Deserialize)]
/// #[serde(tag = "type")]
/// enum Event {
///     Paid {},
/// }
///
/// let mut bytes = Vec::new();
/// Codec::new().encode(&serde_json::json!({"type": "Paid", "cents": 5}), &mut bytes)?;
/// assert_eq!(IgnoredFields::default().find::<Event>(&bytes), ["cents"]);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Debug, Default)]
pub struct IgnoredFields {
    /// Whether a field is a tag, by the hash of its place.
    tried: HashMap<u64, bool>,
    value_bytes: usize,
    probed_bytes: usize,
    has_skipped: bool,
}

impl IgnoredFields {
    /// Returns the paths of the fields with content that `T` ignores. Those of earlier values may be left out.
    pub fn find<T: DeserializeOwned>(&mut self, bytes: &[u8]) -> Vec<String> {
        self.search(bytes, |cbor| drop(super::read::read::<T>(cbor)))
    }

    /// Returns whether a field was not tried, because the trials had reached their limit.
    #[doc(hidden)]
    pub fn has_skipped(&self) -> bool {
        self.has_skipped
    }

    fn search(&mut self, bytes: &[u8], decode: fn(&[u8])) -> Vec<String> {
        let Some(cbor) = after_mark(bytes) else { return Vec::new() };
        let structure = Structure::unknown();
        let Ok(value) = Document::of(bytes, &structure) else { return Vec::new() };
        self.value_bytes += bytes.len();
        if self.tried.len() > REMEMBERED {
            self.tried.clear();
        }
        let mut search = Search { known: self, cbor, decode, usual: None, path: Vec::new(), found: Vec::new() };
        search.value(&value, 0);
        search.found
    }
}

struct Search<'a> {
    known: &'a mut IgnoredFields,
    cbor: &'a [u8],
    decode: fn(&[u8]),
    /// The complaints about the intact value, from untagged variants that do not fit.
    usual: Option<Vec<String>>,
    path: Vec<&'a str>,
    found: Vec<String>,
}

fn within(place: u64, text: &str) -> u64 {
    xxh3_64_with_seed(text.as_bytes(), place)
}

impl<'a> Search<'a> {
    /// A place is a hash of the names and the tags around a value.
    fn value(&mut self, value: &Document<'a>, place: u64) {
        let entries = match value.bare() {
            // The first elements may be those of a tuple, with different types.
            Document::List(all) => {
                return all.iter().zip(0_u64..).for_each(|(one, at)| self.value(one, place ^ at.min(16)));
            }
            Document::Map(entries) => entries,
            _ => return,
        };
        let mut place = entries.iter().filter_map(|(key, _)| key.text()).fold(place, within);
        for (name, text) in entries.iter().filter_map(|(key, value)| key.text().zip(value.text())) {
            if !text.is_empty() && self.probe(name, place) {
                place = within(place, text);
            }
        }
        for (key, value) in entries.iter().filter(|(_, value)| !value.is_blank()) {
            if let Some(name) = key.text() {
                self.probe(name, place);
            }
            let name = key.text().unwrap_or("*");
            self.path.push(name);
            self.value(value, within(place, name));
            self.path.pop();
        }
    }

    /// Notes a field if the type ignores it, and returns whether it is a tag. `name` is a part of the CBOR.
    fn probe(&mut self, name: &str, place: u64) -> bool {
        let (known, cbor, decode, field) = (&mut *self.known, self.cbor, self.decode, within(place, name));
        let tried = known.tried.get(&field);
        if tried.is_some() || name.is_empty() || known.probed_bytes > PROBE_LIMIT_BYTES + 2 * known.value_bytes {
            known.has_skipped |= tried.is_none() && !name.is_empty();
            return tried == Some(&true);
        }
        known.probed_bytes += cbor.len();
        // The field appears twice, first with a value that is no JSON.
        let (before, after) = cbor.split_at(name.as_ptr().addr() + name.len() - cbor.as_ptr().addr());
        let mut spoiled = before.to_vec();
        Document::List(vec![Document::Scalar(Scalar::Bytes(&[0xFF]))]).write(&mut spoiled);
        Scalar::Text(name).write(&mut spoiled);
        spoiled.extend_from_slice(after);
        let usual = self.usual.get_or_insert_with(|| complaints(|| decode(cbor)));
        let found = complaints(|| decode(&spoiled));
        // A variant that does not fit complains once either way.
        if found.len() == usual.len() {
            self.found.push([&self.path[..], &[name]].concat().join("."));
        }
        let mut new = found.iter().filter(|complaint| !usual.contains(complaint));
        let is_tag = new.any(|complaint| TAG_COMPLAINTS.iter().any(|part| complaint.contains(part)));
        known.tried.insert(field, is_tag);
        is_tag
    }
}
