//! Which codec the keys of an operator have. It depends on what its stored state has counted as one key.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use millpond_connector::codec::{KeyCodec, Shape};
use millpond_connector::{Datum, Result};
use millpond_state::{AnySpec, OperatorRecord};

use super::Graph;
use super::parts::GraphParts;
use crate::compute::rdd::Key;
use crate::graph::parts::GraphChanges;

type CheckClasses = fn(&str, &BTreeSet<String>) -> Result<()>;

/// The keys of some operators. Their codec is settled when the state is opened.
#[derive(Debug)]
pub(crate) struct KeyType {
    of: TypeId,
    merging: KeyCodec,
    exact: KeyCodec,
    is_exact: AtomicBool,
    /// Stored keys have 19 and 19.0 apart.
    splits_equal_values: AtomicBool,
    operators: Mutex<Vec<String>>,
    /// The operators whose new keys may have other types than the stored ones.
    of_any_type: Mutex<Vec<String>>,
    /// With whether this start accepts a change.
    check_classes: OnceLock<(CheckClasses, bool)>,
}

impl KeyType {
    #[inline]
    pub(crate) fn codec(&self) -> KeyCodec {
        if self.is_exact.load(Ordering::Relaxed) {
            self.exact
        } else if self.splits_equal_values.load(Ordering::Relaxed) {
            self.merging
        } else {
            self.merging.with_equal_values()
        }
    }

    pub(crate) fn is<K: 'static>(&self) -> bool {
        self.of == TypeId::of::<K>()
    }

    /// Keeps those equal values apart that are two keys in stored state.
    pub(crate) fn settle(&self, stored: &[OperatorRecord]) {
        let operators = self.operators.lock().unwrap_or_else(PoisonError::into_inner);
        let is_own =
            |record: &&OperatorRecord| operators.iter().any(|name| record.name.trim_end_matches("/panes") == name);
        let is_exact = stored.iter().filter(is_own).any(|record| record.has_exact_decimals(&self.merging));
        self.is_exact.fetch_or(is_exact, Ordering::Relaxed);
        let splits = stored.iter().filter(is_own).any(OperatorRecord::splits_equal_values);
        self.splits_equal_values.fetch_or(splits, Ordering::Relaxed);
    }

    /// Adds what is settled to the spec of a table that has these keys.
    pub(crate) fn apply(&self, spec: &mut AnySpec) {
        let (check, accepts_change) = self.check_classes.get().copied().unzip();
        (spec.key_codec, spec.check_classes) = (Some(self.codec()), check);
        spec.accepts_changed_keys = accepts_change.unwrap_or(false);
        let owner = spec.name.split('/').next().unwrap_or_default();
        spec.has_keys_of_any_type =
            self.of_any_type.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|name| name == owner);
    }
}

impl GraphParts {
    /// Lets the new keys of an operator have other types than its stored ones.
    pub(crate) fn take_keys_of_any_type(&self, operator: &str) {
        for keys in &self.key_types {
            keys.of_any_type.lock().unwrap_or_else(PoisonError::into_inner).push(operator.to_owned());
        }
    }

    /// Returns the shape of the keys of an operator or a shuffle, if it has keys.
    pub(crate) fn key_shape(&self, name: &str) -> Option<&Shape> {
        let is_of = |keys: &&Arc<KeyType>| {
            keys.operators.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|operator| operator == name)
        };
        self.key_types.iter().find(is_of).map(|keys| keys.merging.shape())
    }
}

impl Graph<'_> {
    /// Lets a language binding refuse state whose keys have classes that have changed. Applies to the operators so far whose keys
    /// are [`Datum`]s. Whenever such state is opened, `check` gets the operator's name and the classes in its keys, if there are any.
    /// A class is a [record](Datum::records) with a colon in its name. If it has only a text, such as the member of an enum, a further call has some of
    /// these texts, each after its class and two zeros. A start that accepts a changed program notes what `check` refuses, and no later one asks about that.
    ///
    /// ```
    /// # fn f(graph: &millpond::Graph<'_>) {
    /// graph.check_key_classes(|operator, classes| match classes.contains("shop:Card\0number") {
    ///     true => Err(millpond::Error::configuration(format!("`{operator}` has cards without a region"))),
    ///     false => Ok(()),
    /// });
    /// # }
    /// ```
    pub fn check_key_classes(&self, check: CheckClasses) {
        let accepts_change = self.accepts_change();
        self.with_parts(|parts| {
            for keys in parts.key_types.iter().filter(|keys| keys.is::<Datum>() || keys.is::<(Datum, Datum)>()) {
                keys.check_classes.get_or_init(|| (check, accepts_change));
            }
        });
    }

    /// Returns the keys of an operator. In a cluster, all keys of a type have one codec, because shuffles must bring each key
    /// to the task that has its state.
    pub(crate) fn key_type<K: Key>(&self, operator: &str) -> Arc<KeyType> {
        self.key_type_of(TypeId::of::<K>(), KeyCodec::of::<K>(), operator)
    }

    fn key_type_of(&self, of: TypeId, merging: KeyCodec, operator: &str) -> Arc<KeyType> {
        let is_shared = self.cluster().is_some();
        let keys = self.with_parts(|parts| {
            let known = parts.key_types.iter().find(|known| is_shared && known.of == of).cloned();
            known.unwrap_or_else(|| {
                let exact = merging.with_exact_decimals();
                let new = Arc::new(KeyType {
                    of,
                    merging,
                    exact,
                    is_exact: false.into(),
                    splits_equal_values: false.into(),
                    operators: Mutex::default(),
                    of_any_type: Mutex::default(),
                    check_classes: OnceLock::new(),
                });
                parts.key_types.push(new.clone());
                new
            })
        });
        keys.operators.lock().unwrap_or_else(PoisonError::into_inner).push(operator.to_owned());
        keys
    }
}
