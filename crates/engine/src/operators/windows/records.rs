//! Windows of plain records.

use std::sync::Arc;

use millpond_connector::codec::KeyCodec;
use millpond_connector::walk::{About, Group, Label, Outcome, Scalar, Visit, walk};
use millpond_state::KeyBytes;
use serde::Serialize;

use super::panes::Panes;
use super::run::{Slide, Times};
use crate::compute::exec::{Effect, Task};
use crate::compute::rdd::{Out, Value};
use crate::operators::state::KeyType;
use millpond_connector::error::{Error, Result};

/// Outputs the unchanged records of all panes, oldest pane first.
pub(super) struct AsTheyAre {
    /// Without a shuffle, only co-partitioned records have keys, which are texts.
    pub(super) shuffled_by: Option<Arc<KeyType>>,
}

impl<T: Value> Slide<T> for AsTheyAre {
    type Output = T;

    fn key_of(&self, _: &KeyCodec, record: &T) -> Result<KeyBytes> {
        let mut first =
            FirstPart(self.shuffled_by.as_ref().map_or_else(KeyCodec::of::<String>, |keys| keys.codec()), None);
        let key = walk(record, &mut first).ok().and(first.1);
        Ok(key.ok_or_else(|| Error::configuration("a record is no pair. Begin the window anew with `removed`"))??)
    }

    fn slide(
        &self,
        panes: &mut Panes<T>,
        times: Times,
        _: &Task,
        out: &mut Out<'_, T>,
    ) -> Result<Option<Box<dyn Effect>>> {
        let leaving = panes.until(times.start_ms)?;
        panes.delete(&leaving)?;
        for pane in panes.until(times.end_ms)? {
            panes.read(&pane, |records| out(records.to_vec()))?;
        }
        Ok(None)
    }
}

/// Encodes the key of a pair, whose type the window does not know.
struct FirstPart(KeyCodec, Option<Result<KeyBytes, millpond_state::Error>>);

impl Visit for FirstPart {
    fn scalar(&mut self, _: Scalar<'_>, _: About) -> Outcome<()> {
        Ok(())
    }

    fn open(&mut self, _: Group, _: About) -> Outcome<()> {
        Ok(())
    }

    fn part<T: Serialize + ?Sized>(&mut self, _: Label, part: &T) -> Outcome<()> {
        self.1.get_or_insert_with(|| KeyBytes::encode_with(&self.0, part));
        Ok(())
    }
}
