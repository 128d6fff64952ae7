//! Values that their users in a process share. Each lives as long as one of them.

use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Each entry has the id of its process, because a forked child lacks the threads of its parent's values.
pub(crate) struct Registry<K, T>(Mutex<Vec<(u32, K, Weak<T>)>>);

impl<K: PartialEq, T> Registry<K, T> {
    pub(crate) const fn new() -> Self {
        Registry(Mutex::new(Vec::new()))
    }

    /// Returns the value of a key, which is created if there is none.
    pub(crate) fn get<E>(&self, key: K, create: impl FnOnce() -> Result<T, E>) -> Result<Arc<T>, E> {
        let (mut entries, this) = (self.0.lock().unwrap_or_else(PoisonError::into_inner), std::process::id());
        entries.retain(|(process, _, value)| *process == this && value.strong_count() > 0);
        if let Some(value) = entries.iter().filter(|entry| entry.1 == key).find_map(|entry| entry.2.upgrade()) {
            return Ok(value);
        }
        let value = Arc::new(create()?);
        entries.push((this, key, Arc::downgrade(&value)));
        Ok(value)
    }
}
