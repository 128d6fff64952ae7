//! Which sequence numbers of one producer were accepted. They are its position (crates/engine/FORMAT.md, "Plans and positions of sources").

use std::collections::VecDeque;

use crate::bytes::Reader;
use crate::codec;
use crate::error::Result;

const VERSION: u8 = 2;

/// What is known about a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Known {
    /// It is above all accepted numbers.
    New,
    Accepted,
    /// It was not accepted, and a higher one was.
    PassedOver,
    /// It is below all that are remembered.
    Forgotten,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Numbers {
    /// First and last number of each run without a gap, in ascending order.
    runs: VecDeque<(u64, u64)>,
    /// There may have been runs before these.
    has_forgotten: bool,
}

impl Numbers {
    pub(super) fn last(&self) -> Option<u64> {
        self.runs.back().map(|(_, last)| *last)
    }

    pub(super) fn find(&self, number: u64) -> Known {
        let index = self.runs.partition_point(|(_, last)| *last < number);
        match self.runs.get(index) {
            None => Known::New,
            Some((first, _)) if *first <= number => Known::Accepted,
            Some(_) if index == 0 && self.has_forgotten => Known::Forgotten,
            Some(_) => Known::PassedOver,
        }
    }

    /// Accepts a [new](Known::New) number.
    pub(super) fn add(&mut self, number: u64) {
        match self.runs.back_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => self.runs.push_back((number, number)),
        }
    }

    /// Takes back the numbers above `kept`, which is an accepted one.
    pub(super) fn undo_after(&mut self, kept: u64) {
        self.runs.truncate(self.runs.partition_point(|(first, _)| *first <= kept));
        if let Some((_, last)) = self.runs.back_mut() {
            *last = kept;
        }
    }

    /// Forgets all but the newest runs.
    pub(super) fn keep(&mut self, runs: usize) {
        self.has_forgotten |= self.runs.drain(..self.runs.len().saturating_sub(runs)).count() > 0;
    }

    /// Encodes the newest runs.
    pub(super) fn encode(&self, runs: usize) -> Vec<u8> {
        let mut above = self.last().unwrap_or(0);
        let mut bytes = [&above.to_le_bytes()[..], &[VERSION]].concat();
        let step = |(first, last): &(u64, u64)| (std::mem::replace(&mut above, *first) - last, last - first);
        let steps: Vec<_> = self.runs.iter().rev().take(runs).map(step).collect();
        // The second flag is unused.
        let fields = (self.has_forgotten || self.runs.len() > runs, false, steps);
        codec::encode(&fields, &mut bytes).expect("a short list of integers can be encoded");
        bytes
    }

    pub(super) fn decode(position: &[u8]) -> Result<Self> {
        let mut bytes = Reader::new("the position of a producer", position);
        let mut above = bytes.u64()?;
        // Version 1 has only the last number, and says that every number up to it is a repetition.
        if bytes.end().is_ok() {
            return Ok(Numbers { runs: [(0, above)].into(), has_forgotten: false });
        }
        bytes.version(VERSION)?;
        let (has_forgotten, _, steps): (_, bool, Vec<(u64, u64)>) = codec::decode(bytes.rest())?;
        let mut runs = VecDeque::new();
        for (distance, length) in steps {
            let first = above.checked_sub(distance).and_then(|last| last.checked_sub(length));
            above = first.ok_or_else(|| bytes.broken("it has a number below 0"))?;
            runs.push_front((above, above + length));
        }
        Ok(Numbers { runs, has_forgotten })
    }
}

#[cfg(test)]
mod tests {
    use super::Known::*;
    use super::*;

    #[test]
    fn h26_the_positions_of_a_channel_are_numbers() {
        let mut numbers = Numbers::default();
        [1, 2, 3, 6, 7].into_iter().for_each(|number| numbers.add(number));
        let bytes = numbers.encode(2);
        assert_eq!(bytes, [7, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 2, 0, 1, 3, 2]);
        let known = |bytes: &[u8]| [0, 3, 5, 7, 8].map(|number| Numbers::decode(bytes).unwrap().find(number));
        assert_eq!(known(&bytes), [PassedOver, Accepted, PassedOver, Accepted, New]);
        assert_eq!(known(&numbers.encode(1)), [Forgotten, Forgotten, Forgotten, Accepted, New]);
        assert_eq!(known(&bytes[..8]), [Accepted, Accepted, Accepted, Accepted, New], "version 1");
        assert!((0..bytes.len()).all(|length| length == 8 || Numbers::decode(&bytes[..length]).is_err()));

        numbers.undo_after(2);
        numbers.add(u64::MAX);
        assert_eq!(known(&numbers.encode(2)), [PassedOver; 5]);
        numbers.keep(1);
        assert_eq!(known(&numbers.encode(2)), [Forgotten; 5]);
    }
}
