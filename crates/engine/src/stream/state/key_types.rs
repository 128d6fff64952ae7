//! Which codec the keys of an operator have. It depends on the release that created the operator's state.

use std::any::TypeId;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::codec::KeyCodec;
use millpond_state::OperatorRecord;

use crate::rdd::Key;
use crate::stream::Graph;

/// The keys of some operators. Their codec is settled when the state is opened.
pub(crate) struct KeyType {
    of: TypeId,
    merging: KeyCodec,
    exact: KeyCodec,
    is_exact: AtomicBool,
    operators: Mutex<Vec<String>>,
}

impl KeyType {
    #[inline]
    pub(crate) fn codec(&self) -> KeyCodec {
        if self.is_exact.load(Ordering::Relaxed) { self.exact } else { self.merging }
    }

    pub(super) fn is<K: 'static>(&self) -> bool {
        self.of == TypeId::of::<K>()
    }

    /// Keeps the trailing zeros of decimals if stored state has them in its keys.
    pub(super) fn settle(&self, stored: &[OperatorRecord]) -> KeyCodec {
        let operators = self.operators.lock().unwrap_or_else(PoisonError::into_inner);
        let is_own =
            |record: &&OperatorRecord| operators.iter().any(|name| record.name.trim_end_matches("/panes") == name);
        let is_exact = stored.iter().filter(is_own).any(|record| record.has_exact_decimals(&self.merging));
        self.is_exact.fetch_or(is_exact, Ordering::Relaxed);
        self.codec()
    }
}

impl Graph<'_> {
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
                let new = Arc::new(KeyType { of, merging, exact, is_exact: false.into(), operators: Mutex::default() });
                parts.key_types.push(new.clone());
                new
            })
        });
        keys.operators.lock().unwrap_or_else(PoisonError::into_inner).push(operator.to_owned());
        keys
    }
}
