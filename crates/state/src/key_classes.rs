//! Finds the classes in keys that are datums, so that a program can notice that one has changed.
//!
//! That takes a scan of all keys. So a checkpoint records if no key has a class, and the next start reads none.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use millpond_connector::doubt::{Doubt, Doubts};
use millpond_connector::{Datum, codec};

use crate::error::{Error, ErrorKind, Result};
use crate::rows::SHARD_BYTES;
use crate::schema::TRACER;
use crate::shared::OperatorShared;
use crate::snapshot::OperatorRecord;

/// Takes the name of an operator, and the classes in its keys.
pub(crate) type CheckClasses = fn(&str, &BTreeSet<String>) -> millpond_connector::Result<()>;

/// Ends the shape of keys that have no class.
const PLAIN: &str = " declared as plain";

/// Number of keys in which a start looks for decimals of an older release.
const SAMPLED_KEYS: usize = 1000;

/// A class is a record with a colon in its name, after its module.
fn for_each_class(mut key: &[u8], each: impl FnMut(&str)) {
    if key.contains(&b':')
        && let Some(datum) = codec::take::<Datum>(&mut key)
    {
        datum.records().filter(|names| names.contains(':')).for_each(each);
    }
}

impl OperatorShared {
    /// Passes the classes of the stored keys to `check`, if there are any.
    pub(crate) fn check_classes(&self, stored: Option<&OperatorRecord>, check: CheckClasses) -> Result<()> {
        let mut classes = BTreeSet::new();
        if stored.is_some_and(|record| !record.key_shape.as_ref().is_some_and(|text| text.ends_with(PLAIN))) {
            self.shared.database.scan(&self.name, &[], None, |full, _| {
                for_each_class(full.get(SHARD_BYTES..).unwrap_or_default(), |names| {
                    if !classes.contains(names) {
                        classes.insert(names.to_owned());
                    }
                });
                Ok::<_, Error>(true)
            })?;
        }
        if classes.is_empty() {
            self.has_plain_keys.store(true, Ordering::Relaxed);
            return Ok(());
        }
        check(&self.name, &classes).map_err(|error| Error::new(ErrorKind::Mismatch, error.to_string()))
    }

    /// Raises a doubt if the first stored keys have decimals that keep their trailing zeros.
    pub(crate) fn doubt_decimals(&self) -> Result<()> {
        let (mut seen, mut is_found) = (0, false);
        self.shared.database.scan(&self.name, &[], None, |full, _| {
            (seen, is_found) = (seen + 1, self.key_codec.has_decimal(full.get(SHARD_BYTES..).unwrap_or_default()));
            Ok::<_, Error>(!is_found && seen < SAMPLED_KEYS)
        })?;
        let detail = "its state is from a release in which the decimals 10 and 10.0 are two keys, and they stay so";
        Doubts::here().note(Doubt::OLD_DECIMAL_KEYS, is_found.into(), detail);
        Ok(())
    }

    /// Notes whether new keys have a class.
    pub(crate) fn watch_classes<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        for key in keys.take_while(|_| self.has_plain_keys.load(Ordering::Relaxed)) {
            for_each_class(key, |_| self.has_plain_keys.store(false, Ordering::Relaxed));
        }
    }
}

impl OperatorRecord {
    /// Records whether it is known that no key has a class.
    pub(crate) fn with_plain_keys(self, are_plain: bool) -> Self {
        let end = if are_plain && self.schema.tracer == TRACER { PLAIN } else { "" };
        OperatorRecord { key_shape: self.key_shape.map(|text| [text.trim_end_matches(PLAIN), end].concat()), ..self }
    }
}
