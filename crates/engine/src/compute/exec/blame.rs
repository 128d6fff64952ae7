//! Finds the key for which a function has failed, at no cost while none does.

use std::cell::RefCell;

use millpond_connector::guard;
use serde::Serialize;

/// Maximum length of a key in an error.
pub(super) const KEY_CHARS: usize = 200;

thread_local! {
    static KEY: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Is dropped only by unwinding.
struct Blamed<'k, K: Serialize>(&'k K);

impl<K: Serialize> Drop for Blamed<'_, K> {
    #[cold]
    fn drop(&mut self) {
        blame(self.0);
    }
}

/// Notes the key for which a function has panicked or returned an error.
#[cold]
pub(crate) fn blame<K: Serialize>(key: &K) {
    KEY.set(shown(key));
}

/// Returns a key as JSON.
#[cold]
pub(crate) fn shown<K: Serialize>(key: &K) -> Option<String> {
    guard::caught(|| serde_json::to_string(key).ok()).unwrap_or_default()
}

/// Calls a function of the user for a key.
#[inline(always)]
pub(crate) fn for_key<K: Serialize, R>(key: &K, call: impl FnOnce() -> R) -> R {
    let blamed = Blamed(key);
    let result = call();
    std::mem::forget(blamed);
    result
}

/// Returns the key whose function has failed on this thread, as JSON.
pub(super) fn take_key() -> Option<String> {
    KEY.take()
}
