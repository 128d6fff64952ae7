//! Notices a join whose sides have keys of different types. Only keys that are datums can, because they declare none.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::doubt::{Doubt, Doubts};
use millpond_connector::{Datum, Result};

use super::{DStream, Graph, Node};

/// Number of keys that each side of a join shows after a start.
const SAMPLED_KEYS: usize = 1000;

/// The types of the first keys of a stream or a table. It is public for the Python package.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct KeyForms(Arc<Sample>);

#[derive(Debug, Default)]
struct Sample {
    keys: AtomicUsize,
    forms: Mutex<BTreeSet<String>>,
}

impl KeyForms {
    fn is_full(&self) -> bool {
        self.0.keys.load(Ordering::Relaxed) >= SAMPLED_KEYS
    }

    #[inline]
    pub(super) fn see(&self, key: &dyn Any) {
        if let Some(key) = key.downcast_ref::<Datum>().filter(|_| !self.is_full())
            && let Some(form) = millpond_state::form_of_datum(key)
        {
            self.0.keys.fetch_add(1, Ordering::Relaxed);
            self.0.forms.lock().unwrap_or_else(PoisonError::into_inner).insert(form);
        }
    }

    pub(super) fn see_stored(&self, forms: &BTreeSet<String>) {
        if !forms.is_empty() && !self.is_full() {
            self.0.forms.lock().unwrap_or_else(PoisonError::into_inner).extend(forms.iter().cloned());
        }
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
    /// Raises a doubt after the first batch in which both sides have had keys, if none can equal one of the other side.
    pub(crate) fn doubt(&self) -> Result<()> {
        if self.is_decided.load(Ordering::Relaxed) {
            return Ok(());
        }
        let [left, right] = self.sides.each_ref().map(KeyForms::all);
        if left.is_empty() || right.is_empty() {
            return Ok(());
        }
        if left.is_disjoint(&right) {
            let [left, right] = [left, right].map(|forms| Vec::from_iter(forms).join("` or `"));
            let detail = format!("a join looks for keys of the type `{left}` among keys of the type `{right}`");
            Doubts::here().at(self.place.clone()).raise(Doubt::UNLIKE_KEYS, 1, detail)?;
        }
        self.is_decided.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl Graph<'_> {
    /// Compares the keys on the two sides of a join. It is public for the Python package.
    #[doc(hidden)]
    pub fn joins_keys(&self, place: &str, sides: [KeyForms; 2]) {
        self.with_parts(|parts| parts.joins.push(JoinedKeys { place: place.into(), sides, is_decided: false.into() }));
    }
}

impl<T: Send + 'static> DStream<'_, T> {
    /// Looks at the keys that this handle of the stream passes on. That adds no step to the program.
    #[doc(hidden)]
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
