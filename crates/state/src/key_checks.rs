//! Notices changes of the keys' type that its shape does not show: in a Rust type, or in the classes of keys that are datums.
//!
//! That takes a scan of all keys. So a checkpoint notes which program has found all its keys and which classes they have, and the
//! next start of that program reads only a few.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use millpond_connector::codec::Structure;
use millpond_connector::{Datum, codec};

use crate::error::{Error, ErrorKind, Result};
use crate::key_forms::Form;
use crate::rows::SHARD_BYTES;
use crate::schema::{Describe, TRACER, split_declared};
use crate::shared::OperatorShared;
use crate::snapshot::OperatorRecord;
use crate::store::lock;

/// Takes the name of an operator, and the classes in its keys.
pub(crate) type CheckClasses = fn(&str, &BTreeSet<String>) -> millpond_connector::Result<()>;

/// The notes follow the shape of the keys. This one has the hash of a program.
const FOUND_BY: &str = " declared as found by ";
/// Has the shapes of keys and values once more, in JSON, with their times and ids marked for SQL.
const MEANING: &str = " declared as meaning ";
/// The last note lists the classes in JSON, or says that there are none.
const CLASSES: &str = " declared as classes ";
const PLAIN: &str = " declared as plain";
/// In that list, it precedes a class, a member or the types of keys whose change the program has accepted.
const ACCEPTED: char = '!';

/// Number of keys that every start reads.
const SAMPLED_KEYS: u64 = 1000;

/// What is known about all keys of an open operator.
#[derive(Default)]
pub(crate) struct KeyNotes {
    /// A function of the keys' type, if this program finds all keys.
    found_by: Option<Describe>,
    /// It may have classes whose last key is gone.
    classes: Option<Mutex<BTreeSet<String>>>,
    /// The types of the stored keys that the start has read.
    pub(crate) stored_forms: BTreeSet<String>,
    /// The types of the stored keys, if those that were read agree, until this program has made such a key. Those of a
    /// key of the running batch that contradicts them follow.
    awaited_form: Mutex<Option<(Form, Option<Form>)>>,
    accepts_change: bool,
}

/// A class is a record with a colon in its name, after its module.
fn add_classes(mut key: &[u8], classes: &mut BTreeSet<String>) {
    if key.contains(&b':')
        && let Some(datum) = codec::take::<Datum>(&mut key)
    {
        for names in datum.records().filter(|names| names.contains(':')) {
            if !classes.contains(names) {
                classes.insert(names.to_owned());
            }
        }
    }
}

impl OperatorShared {
    /// Visits at most `limit` stored keys.
    fn each_key(&self, limit: u64, mut visit: impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        let mut seen = 0;
        self.shared.database.scan(&self.name, &[], None, |full, _| {
            seen += 1;
            visit(full.get(SHARD_BYTES..).unwrap_or_default()).map(|()| seen < limit)
        })
    }

    /// Refuses a change that gives stored keys other bytes but the same shape, such as a new field in a tagged enum. Later, nothing
    /// tells such a key from a new one.
    pub(crate) fn check_keys(&mut self, stored: Option<&OperatorRecord>, describe: Option<Describe>) -> Result<()> {
        let keys = self.key_codec;
        if !keys.shape().is_open() && !keys.shape().text().contains(['{', '<']) {
            return Ok(());
        }
        self.notes.found_by = describe;
        let Some(stored) = stored.filter(|stored| stored.keys > 0) else { return Ok(()) };
        let is_noted =
            self.found_by(stored.keys).zip(stored.key_shape.as_ref()).is_some_and(|(note, text)| text.contains(&note));
        self.each_key(if is_noted { SAMPLED_KEYS } else { u64::MAX }, |key| {
            if keys.finds(key) {
                return Ok(());
            }
            let message = format!(
                "{}: the type of the keys has changed, so this state would not be found again. Keys cannot be migrated: go back, \
                 or give the operator another name. A new field can be left out of such keys with `skip_serializing_if`",
                self.named()
            );
            Err(Error::new(ErrorKind::Mismatch, message))
        })
    }

    /// Returns the note that this program finds all keys, if there are enough to make it worth its hash.
    fn found_by(&self, keys: u64) -> Option<String> {
        let function = self.notes.found_by.filter(|_| keys > 10 * SAMPLED_KEYS)?;
        Some(format!("{FOUND_BY}{:016x}", crate::program::hash(function as usize, self.key_codec.type_name())?))
    }

    /// Passes the classes of the stored keys to `check`, if there are any.
    pub(crate) fn check_classes(
        &mut self,
        stored: Option<&OperatorRecord>,
        check: CheckClasses,
        accepts_change: bool,
    ) -> Result<()> {
        let noted = stored.map_or(Some(BTreeSet::new()), OperatorRecord::classes);
        let mut accepted = BTreeSet::from_iter(
            noted.iter().flatten().filter_map(|name| name.strip_prefix(ACCEPTED)).map(String::from),
        );
        let check = |names: &BTreeSet<String>, accepted: &BTreeSet<String>| {
            let open =
                BTreeSet::from_iter(names.difference(accepted).filter(|name| !name.starts_with(ACCEPTED)).cloned());
            let outcome = if open.is_empty() { Ok(()) } else { check(&self.name, &open) };
            outcome.map_err(|error| Error::new(ErrorKind::Mismatch, error.to_string()))
        };
        let accept = |names: &BTreeSet<String>, accepted: &mut BTreeSet<String>| {
            let refused = names.iter().filter(|name| check(&[String::clone(name)].into(), accepted).is_err());
            let refused = Vec::from_iter(refused.cloned());
            accepted.extend(refused);
        };
        let noted = noted.filter(|classes| check(classes, &accepted).is_ok());
        let (is_known, mut classes) = (noted.is_some(), noted.unwrap_or_default());
        if !is_known {
            let mut has_rows = false;
            self.each_key(u64::MAX, |key| {
                add_classes(key, &mut classes);
                has_rows = true;
                Ok(())
            })?;
            // An operator that is only declared has no rows to show that the noted classes are gone.
            classes.extend(
                stored
                    .filter(|stored| stored.keys > 0 && !has_rows)
                    .and_then(OperatorRecord::classes)
                    .unwrap_or_default(),
            );
            if accepts_change {
                accept(&classes, &mut accepted);
            }
            check(&classes, &accepted)?;
        }
        let (mut forms, mut members, mut joined) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        let merges = self.key_codec.merges_equal_values();
        if stored.is_some() {
            self.each_key(SAMPLED_KEYS, |key| {
                forms.push(Form::with_members(key, merges, &mut members));
                joined.extend(Form::of_key(key, true).whole_text());
                Ok(())
            })?;
        }
        if accepts_change && check(&members, &accepted).is_err() {
            // The next start may read other keys.
            self.each_key(u64::MAX, |key| {
                Form::with_members(key, merges, &mut members);
                Ok(())
            })?;
            accept(&members, &mut accepted);
        }
        check(&members, &accepted)?;
        let common =
            forms.into_iter().try_fold(Form::default(), Form::merged).filter(|form| !accepted.contains(&form.text()));
        classes.extend(accepted.iter().map(|name| format!("{ACCEPTED}{name}")));
        (self.notes.stored_forms, self.notes.accepts_change) = (joined, accepts_change);
        self.notes.awaited_form = Mutex::new(common.map(|form| (form, None)));
        self.notes.classes = Some(Mutex::new(classes));
        Ok(())
    }

    /// Lets the first keys have other types than the stored ones.
    pub(crate) fn await_no_form(&mut self) {
        self.notes.awaited_form = Mutex::default();
    }

    /// Notes the classes of new keys, and the types of the first ones.
    pub(crate) fn watch_keys<'k>(&self, keys: impl Iterator<Item = &'k [u8]> + Clone) {
        let (Some(known), mut new) = (&self.notes.classes, BTreeSet::new()) else { return };
        keys.clone().for_each(|key| add_classes(key, &mut new));
        lock(known).extend(new);
        self.watch_forms(keys.map(|key| self.form_of(key)));
    }

    pub(crate) fn form_of(&self, key: &[u8]) -> Form {
        Form::of_key(key, self.key_codec.merges_equal_values())
    }

    pub(crate) fn watch_forms(&self, mut forms: impl Iterator<Item = Form>) {
        lock(&self.notes.awaited_form).take_if(|(old, other)| {
            forms.any(|form| {
                let is_found = form.covers(old);
                if form.contradicts(old) {
                    *other = Some(form);
                }
                is_found
            })
        });
    }

    /// Fails if all keys of the first batch with any have had other types than the stored ones.
    pub(crate) fn check_key_types(&self) -> millpond_connector::Result<()> {
        let Some((old, Some(new))) = lock(&self.notes.awaited_form).take_if(|(_, new)| new.is_some()) else {
            return Ok(());
        };
        if let Some(classes) = self.notes.classes.as_ref().filter(|_| self.notes.accepts_change) {
            lock(classes).insert(format!("{ACCEPTED}{}", old.text()));
            return Ok(());
        }
        Err(millpond_connector::Error::configuration(format!(
            "operator `{}` has stored keys of the types `{}`, but the new ones have `{}`, so they would not find their states. \
             Convert the keys to their former types, give the operator a new name, or call `accept_changed_program()` for one start",
            self.name.split('/').next().unwrap_or_default(),
            old.text(),
            new.text()
        )))
    }

    /// Returns the record for a checkpoint.
    pub(crate) fn with_notes(&self, record: OperatorRecord) -> OperatorRecord {
        let classes = self.notes.classes.as_ref().map(|classes| match &*lock(classes) {
            none if none.is_empty() => PLAIN.to_owned(),
            classes => format!("{CLASSES}{}", serde_json::json!(classes)),
        });
        let (found_by, mut record) =
            (self.found_by(self.keys.load(Ordering::Relaxed).max(0) as u64), record.without_notes());
        if let Some(text) = record.key_shape.as_mut().filter(|_| record.schema.tracer == TRACER) {
            let meant = [(self.key_codec.shape(), &*text), (self.of.codec.shape(), &record.schema.shape)];
            let meant = meant.map(|(shape, recorded)| {
                // Readers distrust the shape of the keys if it has an untraced variant anywhere.
                let is_reliable = split_declared(recorded).0 == shape.text() && !recorded.contains("(..)");
                let is_marked = shape.meant_text() != shape.text() && Structure::parse_partly(recorded).is_some();
                (is_reliable && is_marked).then(|| shape.meant_text())
            });
            text.extend((meant != [None; 2]).then(|| format!("{MEANING}{}", serde_json::json!(meant))));
            text.extend(found_by.into_iter().chain(classes));
        }
        record
    }
}

impl OperatorRecord {
    /// Returns the structures of keys and values with their meanings, where a note has them.
    pub fn meant_structures(&self) -> [Option<Structure>; 2] {
        let note = self.key_shape.as_ref().and_then(|text| text.split_once(MEANING)).unwrap_or_default().1;
        let texts = serde_json::Deserializer::from_str(note).into_iter::<[Option<String>; 2]>().next();
        texts.and_then(|texts| texts.ok()).unwrap_or_default().map(|text| Structure::parse_partly(&text?))
    }

    fn classes(&self) -> Option<BTreeSet<String>> {
        let text = self.key_shape.as_ref()?;
        if text.ends_with(PLAIN) {
            Some(BTreeSet::new())
        } else {
            serde_json::from_str(text.split_once(CLASSES)?.1).ok()
        }
    }

    pub(crate) fn without_notes(mut self) -> Self {
        if let Some(text) = &mut self.key_shape {
            text.truncate(
                [MEANING, FOUND_BY, CLASSES, PLAIN]
                    .iter()
                    .filter_map(|note| text.find(note))
                    .fold(text.len(), usize::min),
            );
        }
        self
    }
}
