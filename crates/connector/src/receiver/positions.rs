//! Positions of a source's partitions, as stored with blocks and in plans (crates/engine/FORMAT.md, "Plans and positions of
//! sources").
//!
//! A receiver stores a position for each partition of the system that it reads, or a single one for the partition
//! `receiver`. The partitions of a channel are its producers, and their positions are sequence numbers.

use std::collections::{BTreeMap, HashMap};

use crate::bytes::{Reader, Writer};
use crate::error::{Error, ErrorKind, Result};
use crate::source::PartitionPosition;

/// The partition of a receiver that names none.
pub(crate) const RECEIVER: &str = "receiver";
const MAX_NAME_BYTES: usize = 200;
const MAX_POSITION_BYTES: usize = 64 << 10;
/// Maximum size of all positions of a source, because every plan lists them.
const MAX_BYTES: usize = 1 << 20;
/// Bytes that a plan needs for each position, in addition to the name and the position.
const OVERHEAD: usize = 8;

/// Whose positions a source has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Producers {
    /// Those of a receiver.
    One,
    /// The sequence numbers of each producer of a channel.
    Many,
}

/// The newest position of each partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Positions(BTreeMap<String, Vec<u8>>);

impl Positions {
    /// Returns the positions of a plan.
    pub(crate) fn of_plan(positions: &[PartitionPosition]) -> Self {
        let stored = positions.iter().filter(|of| !of.position.is_empty());
        Positions(stored.map(|of| (of.partition.clone(), of.position.clone())).collect())
    }

    /// Returns the positions for a plan. There is always at least one, so that an idle source has a position too.
    pub(crate) fn to_plan(&self) -> Vec<PartitionPosition> {
        let one = |partition: &str, position: &[u8]| PartitionPosition {
            partition: partition.to_owned(),
            position: position.to_vec(),
        };
        if self.0.is_empty() {
            return vec![one(RECEIVER, &[])];
        }
        self.0.iter().map(|(partition, position)| one(partition, position)).collect()
    }

    /// Advances past a block. An empty position removes its partition.
    pub(crate) fn pass(&mut self, of_block: &[u8]) -> Result<()> {
        for (partition, position) in decode(of_block)? {
            if position.is_empty() {
                self.0.remove(partition);
            } else {
                self.0.insert(partition.to_owned(), position.to_vec());
            }
        }
        Ok(())
    }

    pub(crate) fn get(&self, partition: &str) -> Option<&[u8]> {
        self.0.get(partition).map(Vec::as_slice)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.0.iter().map(|(partition, position)| (&**partition, &**position))
    }

    pub(crate) fn into_map(self) -> BTreeMap<String, Vec<u8>> {
        self.0
    }
}

/// Encodes the positions of a block. Returns no bytes if there are none.
pub(crate) fn encode(positions: &[(&str, &[u8])]) -> Vec<u8> {
    let mut out = Writer::new();
    if !positions.is_empty() {
        out.list(positions, |out, (partition, position)| {
            out.text(partition);
            out.bytes(position);
        });
    }
    out.into_bytes()
}

/// Returns the positions of a block.
pub(crate) fn decode(of_block: &[u8]) -> Result<Vec<(&str, &[u8])>> {
    if of_block.is_empty() {
        return Ok(Vec::new());
    }
    let mut bytes = Reader::new("the positions of a block", of_block);
    let positions = bytes.list(|bytes| Ok((bytes.str()?, bytes.bytes()?)))?;
    bytes.end()?;
    Ok(positions)
}

/// Limits the total size of a source's positions.
#[derive(Debug, Default)]
pub(crate) struct Sizes {
    of: HashMap<String, usize>,
    total: usize,
}

impl Sizes {
    /// Records that a position is stored. An empty one removes its partition.
    ///
    /// # Errors
    /// [`Configuration`](ErrorKind::Configuration) if a limit is exceeded. Nothing has changed then.
    pub(crate) fn set(&mut self, partition: &str, position: &[u8]) -> Result<()> {
        let refuse = |problem| Err(Error::new(ErrorKind::Configuration, problem));
        if partition.is_empty() || partition.len() > MAX_NAME_BYTES {
            return refuse(format!(
                "the name of a partition has {} bytes: 1 to {MAX_NAME_BYTES} are valid",
                partition.len()
            ));
        }
        if position.len() > MAX_POSITION_BYTES {
            return refuse(format!("a position of {} bytes: the limit is 64 KiB", position.len()));
        }
        let former = self.of.get(partition).copied().unwrap_or(0);
        let size = if position.is_empty() { 0 } else { partition.len() + position.len() + OVERHEAD };
        let total = self.total - former + size;
        if total > MAX_BYTES && size > former {
            return refuse(format!(
                "the positions of {} partitions have {total} bytes with that of `{partition}`: the limit is 1 MiB. \
                 Forget the partitions that no longer exist",
                self.of.len()
            ));
        }
        self.total = total;
        match size {
            0 => drop(self.of.remove(partition)),
            _ => drop(self.of.insert(partition.to_owned(), size)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_has_the_newest_position_of_each_partition_and_none_of_a_forgotten_one() {
        let mut positions = Positions::default();
        assert_eq!(positions.to_plan()[0].partition, RECEIVER, "an idle source has a position too");
        positions.pass(&encode(&[("a", &[1]), ("b", &[2])])).unwrap();
        positions.pass(&[]).unwrap();
        positions.pass(&encode(&[("a", &[3])])).unwrap();
        assert_eq!(Positions::of_plan(&positions.to_plan()), positions);
        assert_eq!((positions.get("a"), positions.get("b")), (Some(&[3][..]), Some(&[2][..])));
        positions.pass(&encode(&[("a", &[])])).unwrap();
        positions.pass(&encode(&[("b", &[])])).unwrap();
        assert_eq!(Positions::of_plan(&positions.to_plan()), Positions::default());
    }

    #[test]
    fn the_size_of_all_positions_is_limited() {
        let mut sizes = Sizes::default();
        assert!(sizes.set("", &[1]).is_err() && sizes.set(&"x".repeat(201), &[1]).is_err());
        assert!(sizes.set("a", &[0; (64 << 10) + 1]).is_err());
        let fits = (0..100).take_while(|n| sizes.set(&n.to_string(), &[0; 64 << 10]).is_ok()).count();
        assert_eq!(fits, 15, "16 positions of 64 KiB have no room for their names");
        sizes.set("0", &[1]).unwrap();
        sizes.set("15", &[0; 64 << 10]).unwrap();
        assert!(sizes.set("16", &[0; 64 << 10]).unwrap_err().to_string().contains("Forget the partitions"));
        sizes.set("1", &[]).unwrap();
        sizes.set("16", &[0; 64 << 10]).unwrap();
    }
}
