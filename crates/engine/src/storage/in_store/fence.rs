//! Makes a process the only writer of a log in a store.
//!
//! Each number can be written once, and a writer stops at one that another has taken. A new process therefore puts a *fence* at the
//! next number. Fences are never deleted, because the former writer may be paused for any time.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::{FileStore, Finished};

use super::object::{self, Head, name_of, number_of};
use crate::storage::checkpoints::Checkpoints;
use crate::threads::actor::Runtime;

/// A fence has random bytes, and a listing shows it by its size.
const FENCE_BYTES: usize = 16;
/// Each attempt goes four times as far ahead of a process that still writes.
const ATTEMPTS: u32 = 5;

/// The numbers that exist, each with whether it is a fence.
pub(super) type Listed = BTreeMap<u64, bool>;

#[derive(Clone)]
pub(super) struct Objects {
    pub(super) store: Arc<dyn FileStore>,
    pub(super) runtime: Runtime,
}

pub(super) fn without_fences(listed: &Listed) -> impl DoubleEndedIterator<Item = u64> {
    listed.iter().filter(|(_, is_fence)| !**is_fence).map(|(number, _)| *number)
}

pub(super) fn last(listed: &Listed) -> u64 {
    listed.last_key_value().map_or(0, |(number, _)| *number)
}

impl Objects {
    pub(super) fn files(&self) -> Checkpoints {
        Checkpoints::new(&self.store).on(&self.runtime)
    }

    pub(super) fn root(&self) -> impl std::fmt::Display {
        self.store.root().display()
    }

    pub(super) fn list(&self) -> Result<Listed> {
        let all = self.files().list(|name| number_of(name).is_some())?;
        Ok(all.iter().filter_map(|(name, file)| Some((number_of(name)?, file.size == FENCE_BYTES as u64))).collect())
    }

    /// Returns the content of an object, and what `object::decode` finds in it.
    pub(super) fn get(&self, number: u64) -> Result<(Vec<u8>, Head, Vec<object::Placed>)> {
        let name = format!("{}/{}", self.root(), name_of(number));
        let missing = || {
            Error::new(
                ErrorKind::Restore,
                format!("{name} is missing. Restore it, and remove any rule that deletes there"),
            )
        };
        let bytes = self.files().read(Path::new(&name_of(number)))?.ok_or_else(missing)?;
        let (head, entries) = object::decode(&bytes).map_err(|error| error.context(&name))?;
        Ok((bytes, head, entries))
    }

    pub(super) fn newest(&self, listed: &Listed) -> Result<Head> {
        without_fences(listed)
            .next_back()
            .map_or_else(|| Ok(Head::default()), |number| Ok(self.get(number)?.1))
            .map_err(|error| self.blame(listed, error))
    }

    /// Returns false if another process has taken the number.
    pub(super) fn put(&self, number: u64, content: &[u8]) -> Result<bool> {
        let name = name_of(number);
        // A request whose answer is lost is repeated.
        Ok(self.store.write_once(Path::new(&name), content)? == Finished::Created
            || self.files().read(Path::new(&name))?.as_deref() == Some(content))
    }

    /// Shuts out all earlier processes. Returns the objects, of which the last is the fence of this one.
    pub(super) fn fence(&self) -> Result<Listed> {
        let (mut listed, mut fence) = (self.list()?, [0; FENCE_BYTES]);
        self.runtime.random(&mut fence)?;
        for attempt in 0..ATTEMPTS {
            let own = last(&listed) + 4_u64.pow(attempt);
            let is_written = self.put(own, &fence)?;
            let between = without_fences(&listed).next_back().unwrap_or(0) + 1..own;
            let free = Vec::from_iter(between.filter(|number| is_written && !listed.contains_key(number)));
            self.files()
                .in_parallel(&free, &|number| self.store.write_once(Path::new(&name_of(*number)), &fence).map(drop))?;
            listed = self.list()?;
            // After a pause, the number can be that of an object that is deleted already.
            if is_written && last(&listed) == own {
                return self.check_conditional(own, &fence).map(|()| listed);
            }
        }
        let what = format!("other processes keep taking over the log in {}. Run only one", self.root());
        Err(Error::new(ErrorKind::Retry, what))
    }

    fn check_conditional(&self, number: u64, fence: &[u8]) -> Result<()> {
        if self.store.write_once(Path::new(&name_of(number)), fence)? == Finished::Exists {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "{} overwrites objects although it is asked not to, so two processes could both write the log. Choose a store with \
             conditional writes (If-None-Match)",
            self.root()
        )))
    }

    /// Returns the error of a start that has seen `listed`. The cleaning of another process can look like damage.
    pub(super) fn blame(&self, listed: &Listed, error: Error) -> Error {
        if error.kind() != ErrorKind::Restore {
            return error;
        }
        match self.list() {
            Ok(now) if last(&now) > last(listed) => self.taken_over(),
            Ok(_) => error,
            Err(away) => away,
        }
    }

    pub(super) fn taken_over(&self) -> Error {
        let what =
            format!("another process has taken over the log in {} and continues it, so this one stops", self.root());
        Error::new(ErrorKind::TakenOver, what)
    }
}
