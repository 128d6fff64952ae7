//! Read-only values shared by all tasks, created by the program at each start.

use millpond_connector::codec;
use std::ops::Deref;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::BatchContext;
use millpond_connector::error::{Error, Result};

/// How often a value is decoded and encoded again to check that its bytes are stable.
const ROUNDS: usize = 8;

/// A read-only value shared by all tasks. Clones share the same value. Created by [`BatchContext::broadcast`].
#[derive(Debug)]
pub struct Broadcast<T>(Arc<T>);

impl<T> Clone for Broadcast<T> {
    fn clone(&self) -> Self {
        Broadcast(self.0.clone())
    }
}

impl<T> Deref for Broadcast<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl BatchContext {
    /// Shares a value with all functions of a pipeline. Each function captures a clone of the returned handle.
    ///
    /// A plain `Arc` works too. On the context of a graph, `broadcast` also stores a hash of the
    /// value in the checkpoint. The code that creates the value runs again at every start. Another
    /// value is refused only if committed batches must be computed again, as after an upgrade.
    ///
    /// ```
    /// use millpond::BatchContext;
    /// # fn main() -> millpond::Result<()> {
    /// let batch = BatchContext::new();
    /// let stop_words = batch.broadcast("stop words", vec!["the".to_string(), "a".to_string()])?;
    /// let words = batch.parallelize(["the", "pond"].map(String::from), 2);
    /// assert_eq!(words.filter(move |word| !stop_words.contains(word)).collect()?, ["pond"]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Program`](millpond_connector::ErrorKind::Program) if serde cannot write and read the type, or if its bytes are not
    /// stable. A `HashMap` or `HashSet` is sorted for the hash, but your functions must not depend on its order.
    pub fn broadcast<T: Serialize + DeserializeOwned>(&self, name: &str, value: T) -> Result<Broadcast<T>> {
        let mut bytes = Vec::new();
        let place = |error: Error| error.context(format!("the broadcast value `{name}`"));
        // Equal values must have equal bytes in every process, as keys do.
        let codec = codec::KeyCodec::of::<T>().with_exact_decimals();
        codec.encode(&value, &mut bytes).map_err(place)?;
        (0..ROUNDS).try_for_each(|_| codec.check(&value)).map_err(place)?;
        self.note(format!("broadcast {name}"), || {
            Ok(format!("{} bytes, content {:016x}", bytes.len(), xxhash_rust::xxh3::xxh3_64(&bytes)))
        })?;
        Ok(Broadcast(Arc::new(value)))
    }
}
