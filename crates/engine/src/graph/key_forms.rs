//! Notices a join whose sides have keys of different types. Only keys that are datums can, because they declare none.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::{Datum, Error, Result};

use super::Graph;
use super::stream::{DStream, Node};
use crate::graph::parts::GraphChanges;

/// Number of keys that each side of a join shows after a start.
const SAMPLED_KEYS: usize = 1000;

/// The types of the first keys of a stream or a table.
#[derive(Clone, Debug, Default)]
pub struct KeyForms(Arc<Sample>);

#[derive(Debug, Default)]
struct Sample {
    keys: AtomicUsize,
    /// How many of them are texts without a digit.
    words: AtomicUsize,
    forms: Mutex<BTreeSet<String>>,
}

impl KeyForms {
    fn is_full(&self) -> bool {
        self.0.keys.load(Ordering::Relaxed) >= SAMPLED_KEYS
    }

    #[inline]
    pub(crate) fn see(&self, key: &dyn Any) {
        if let Some(key) = key.downcast_ref::<Datum>().filter(|_| !self.is_full())
            && let Some(form) = millpond_state::form_of_datum(key)
        {
            let is_word = key.as_str().is_some_and(|text| !text.bytes().any(|byte| byte.is_ascii_digit()));
            self.0.keys.fetch_add(1, Ordering::Relaxed);
            self.0.words.fetch_add(is_word.into(), Ordering::Relaxed);
            self.0.forms.lock().unwrap_or_else(PoisonError::into_inner).insert(form);
        }
    }

    pub(crate) fn see_stored(&self, forms: &BTreeSet<String>) {
        if !forms.is_empty() && !self.is_full() {
            self.0.forms.lock().unwrap_or_else(PoisonError::into_inner).extend(forms.iter().cloned());
        }
    }

    /// Returns whether these are words such as "guest" among the numbers of the other side. No conversion would give them a partner.
    fn are_words_among(&self, other: &BTreeSet<String>) -> bool {
        let words = self.0.words.load(Ordering::Relaxed);
        // The forms of classes and collections have a colon or a space.
        let is_numeric = |form: &String| !["str", "bytes"].contains(&&**form) && !form.contains([':', ' ']);
        words > 0 && words == self.0.keys.load(Ordering::Relaxed) && other.iter().all(is_numeric)
    }

    fn all(&self) -> BTreeSet<String> {
        self.0.forms.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The two sides of a join.
pub(crate) struct JoinedKeys {
    place: Arc<str>,
    sides: [KeyForms; 2],
    is_decided: AtomicBool,
}

impl JoinedKeys {
    /// Stops the pipeline if each side has keys of one type, and they differ, so that no record could find its partner.
    pub(crate) fn check(&self) -> Result<()> {
        if self.is_decided.load(Ordering::Relaxed) {
            return Ok(());
        }
        let [left, right] = self.sides.each_ref().map(KeyForms::all);
        if left.is_empty() || right.is_empty() {
            return Ok(());
        }
        if let ([left_form], [right_form]) = (&Vec::from_iter(&left)[..], &Vec::from_iter(&right)[..])
            && left_form != right_form
        {
            if self.sides[0].are_words_among(&right) || self.sides[1].are_words_among(&left) {
                return Ok(());
            }
            return Err(Error::configuration(format!(
                "the join at `{}` looks for keys of the type `{left_form}` among keys of the type `{right_form}`, so it finds nothing. \
                 Convert the keys of one side. Give new names to the windows and tables that have stored its former keys, and to the \
                 source of such a table. If a side has keys of several types, call accept_changed_program() for this start",
                self.place
            )));
        }
        self.is_decided.store(true, Ordering::Relaxed);
        Ok(())
    }
}

/// Methods of `Graph` for extensions.
#[easy_ext::ext(GraphKeyForms)]
impl Graph<'_> {
    /// Compares the keys on the two sides of a join.
    pub fn joins_keys(&self, place: &str, sides: [KeyForms; 2]) {
        let join = JoinedKeys { place: place.into(), sides, is_decided: self.accepts_change().into() };
        self.with_parts(|parts| parts.joins.push(join));
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(StreamKeyForms)]
impl<T: Send + 'static> DStream<'_, T> {
    /// Looks at the keys that this handle of the stream passes on. That adds no step to the program.
    pub fn key_forms(&self, key_of: fn(&T) -> &dyn Any) -> KeyForms {
        let (forms, node, label) = (KeyForms::default(), self.node(), self.label.clone());
        let shared = forms.clone();
        self.set_node(Node::new(move |run| {
            let (rdd, forms) = (node.rdd(run)?, shared.clone());
            if forms.is_full() {
                return Ok(rdd);
            }
            Ok(rdd.narrow(&label, move |chunk, out| {
                chunk.iter().for_each(|record| forms.see(key_of(record)));
                out(chunk)
            }))
        }));
        forms
    }
}
