//! Reads a whole collection or entity.

use std::borrow::Borrow;

use millpond_connector::error::{Error, Result};
use millpond_state::KeyBytes;
use serde::Serialize;

use super::asked::Read;
use super::future::Step;
use super::{Get, GetMany, TaskState, find_operator};
use crate::compute::rdd::{Key, Value};
use crate::operators::collections::{Contents, Reader};
use crate::operators::state::Readable;

impl<K: Key, V: Value> TaskState<K, V> {
    pub(crate) fn read<Q: Serialize + ?Sized, C: Contents<Value = V>, R: Send + 'static>(
        &self,
        key: &Q,
        f: impl Fn(&mut C) -> R + Send + 'static,
    ) -> Result<R>
    where
        K: Borrow<Q>,
    {
        Ok(self.ask(self.calling(key, f)?)?.content.pop().flatten().expect("the function has a result"))
    }

    pub(crate) async fn read_async<Q: Serialize + ?Sized, C: Contents<Value = V>, R: Send + 'static>(
        &self,
        key: &Q,
        f: impl Fn(&mut C) -> R + Send + 'static,
    ) -> Result<R>
    where
        K: Borrow<Q>,
    {
        let step = Step::Waiting(self.send(self.calling(key, f)?)?, self.seen.clone());
        Ok(Get(GetMany(step)).await?.expect("the function has a result"))
    }

    fn calling<Q: Serialize + ?Sized, C: Contents<Value = V>, R: Send + 'static>(
        &self,
        key: &Q,
        f: impl Fn(&mut C) -> R + Send + 'static,
    ) -> Result<Read<R>> {
        self.check_caller()?;
        let reader = Reader::of(find_operator::<K, V>(&self.operator, &self.links.readable)?)?;
        let key = self.encode(key)?;
        Ok(Read {
            between_batches: Box::new(move || Ok(reader.read(&key, &f)?.map(|result| vec![Some(result)]))),
            served: None,
        })
    }
}

impl TaskState<(), Vec<u8>> {
    /// Returns the committed entries of a key for another process, encoded, and the text of their shape.
    pub(crate) fn entries(
        &self,
        of: &Readable,
        key: KeyBytes,
        limit_bytes: usize,
    ) -> Result<(&'static str, Vec<Option<Vec<u8>>>)> {
        let name = of.name.clone();
        let tables = of
            .collection
            .clone()
            .ok_or_else(|| Error::configuration(format!("operator `{name}` keeps no collections")))?;
        let too_large = move || {
            Error::configuration(format!(
                "the collection of this key in `{name}` has more than {} MiB. Read it in the process that owner_of names",
                limit_bytes >> 20
            ))
        };
        let (shape, of) = (tables.shape(), of.clone());
        let between_batches = Box::new(move || {
            let (mut entries, mut bytes) = (Vec::new(), 0);
            let read = tables.entries(&of, &key, &mut |entry| {
                bytes += entry.len() + size_of_val(&entry);
                entries.push(Some(entry));
                if bytes <= limit_bytes { Ok(()) } else { Err(too_large()) }
            });
            Ok(read?.map(|()| entries))
        });
        Ok((shape, self.ask(Read { between_batches, served: None })?.content))
    }
}
