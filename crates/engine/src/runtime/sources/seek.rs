//! Changes the positions at which the sources start.

use millpond_connector::error::{Error, Result};
use millpond_connector::source::{Replay, SeekTo};

use super::Inputs;

impl Inputs {
    /// Returns the number of a source.
    pub(crate) fn find(&self, name: &str) -> Result<usize> {
        self.sources.iter().position(|source| **source.name() == *name).ok_or_else(|| {
            let names = Vec::from_iter(self.sources.iter().map(|source| &**source.name()));
            Error::configuration(format!("the program has no source `{name}`, only {}", names.join(", ")))
        })
    }

    /// Moves one partition of a source, or all of them.
    pub(crate) fn seek(&mut self, name: &str, partition: Option<&str>, to: SeekTo) -> Result<()> {
        let number = self.find(name)?;
        let (source, positions) = (&self.sources[number], self.positions[number].as_deref_mut().unwrap_or_default());
        if source.replay() != Replay::ByPosition {
            return Err(Error::configuration(format!("`{name}` keeps its records in the log, so it cannot seek")));
        }
        let (mut others, mut has_moved) = (Vec::new(), false);
        for position in positions.iter_mut().filter(|position| !position.is_answer()) {
            let moved = source.seek(&position.position, to)?;
            if partition.is_none_or(|partition| partition == position.partition) {
                (position.position, has_moved) = (moved, true);
            } else {
                others.push(&*position.partition);
            }
        }
        let missing =
            || Error::configuration(format!("`{name}` has no such partition here, only [{}]", others.join(", ")));
        has_moved.then_some(()).ok_or_else(missing)
    }
}
