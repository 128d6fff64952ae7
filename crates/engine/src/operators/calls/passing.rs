//! The requests whose records a batch has got from other tasks. A record belongs to a request if it has its id as a text.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_connector::source::MalformedRecord;
use serde_json::Value;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

#[derive(Default)]
pub(crate) struct Passing(Mutex<Known>);

#[derive(Default)]
struct Known {
    sources: Vec<Arc<str>>,
    /// Those on the way from a source to its answers.
    shuffles: BTreeSet<Arc<str>>,
    /// Of the ids that the batch has got.
    hashes: HashSet<u64>,
}

pub(crate) fn hash_of(source: &str, id: &str) -> u64 {
    xxh3_64_with_seed(id.as_bytes(), xxh3_64(source.as_bytes()))
}

impl Passing {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add_way(&self, source: &Arc<str>, shuffles: impl Iterator<Item = Arc<str>>) {
        let mut known = self.known();
        known.sources.push(source.clone());
        known.shuffles.extend(shuffles);
    }

    pub(crate) fn shuffles(&self) -> BTreeSet<Arc<str>> {
        self.known().shuffles.clone()
    }

    pub(crate) fn is_shuffle(&self, part: &str) -> bool {
        self.known().shuffles.contains(part)
    }

    /// Notes the hashes that a batch has got.
    pub(crate) fn set(&self, hashes: HashSet<u64>) {
        self.known().hashes = hashes;
    }

    /// Returns the source and the id of each request of the batch that a record names.
    pub(crate) fn requests_of(&self, record: &MalformedRecord) -> Vec<(Arc<str>, String)> {
        let mut values = Vec::from_iter(record.value.as_ref().and_then(|json| serde_json::from_slice(json).ok()));
        let mut texts = BTreeSet::new();
        while let Some(value) = values.pop() {
            match value {
                Value::String(text) => _ = texts.insert(text),
                Value::Array(parts) => values.extend(parts),
                Value::Object(fields) => values.extend(fields.into_values()),
                _ => {}
            }
        }
        let known = self.known();
        let all = known.sources.iter().flat_map(|source| texts.iter().map(move |text| (source, text)));
        let found = all.filter(|(source, text)| known.hashes.contains(&hash_of(source, text)));
        found.map(|(source, id)| (source.clone(), id.clone())).collect()
    }
}
