//! Sequence numbers of the producers of a channel. With them, a push of unknown outcome can be retried without counting
//! twice (H26).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::claims::Claims;
use super::positions::Positions;
use super::ticket::{SharedResult, Ticket};
use millpond_connector::bytes::Reader;
use millpond_connector::error::{Error, ErrorKind, Result};

/// Limited because every plan lists all producers.
const MAX_PRODUCERS: usize = 10_000;
const MAX_PRODUCER_BYTES: usize = 200;

/// Returns the last sequence number of each producer from the positions of a channel.
pub(crate) fn numbers(positions: &Positions) -> Result<BTreeMap<String, u64>> {
    let number = |(producer, position): (&str, &[u8])| {
        let mut bytes = Reader::new("the position of a producer", position);
        let number = bytes.u64()?;
        bytes.end()?;
        Ok((producer.to_owned(), number))
    };
    positions.iter().map(number).collect()
}

/// How to handle a numbered push.
pub(super) enum Push {
    New,
    /// It is already in the log.
    Logged,
    /// It is in a block that is not logged yet.
    UnderWay(Arc<Ticket>),
    /// An earlier number of the producer is in another block that is not logged yet and may fail. Logging a later
    /// number would imply that the earlier one was logged.
    After(Arc<Ticket>),
}

/// Sequence numbers of all producers, logged and in flight.
#[derive(Debug, Default)]
pub(super) struct Sequences {
    logged: BTreeMap<String, u64>,
    under_way: HashMap<String, (u64, Arc<Ticket>)>,
    /// Pushes that are not in a block yet.
    pub(super) claims: Claims,
    /// Other processes push too, and their numbers are unknown here.
    pub(super) are_refused: bool,
}

impl Sequences {
    /// Records that blocks with these numbers are in the log.
    pub(crate) fn are_logged(&mut self, numbers: BTreeMap<String, u64>) {
        for (producer, number) in numbers {
            if self.under_way.get(&producer).is_some_and(|(newest, _)| *newest <= number) {
                self.under_way.remove(&producer);
            }
            self.logged.insert(producer, number);
        }
    }

    /// Records that a block with these numbers will never be logged. Waiting pushes with higher numbers fail too.
    pub(crate) fn are_lost(&mut self, numbers: &BTreeMap<String, u64>, error: &SharedResult) {
        for producer in numbers.keys() {
            self.under_way.remove(producer);
            self.claims.fail(producer, error);
        }
    }

    pub(crate) fn last(&self, producer: &str) -> Option<u64> {
        self.logged.get(producer).copied()
    }

    /// Decides how to handle a push. `building` is the block that it would join.
    pub(crate) fn look(&self, producer: &str, number: u64, building: Option<&Arc<Ticket>>) -> Result<Push> {
        if self.last(producer).is_some_and(|last| number <= last) {
            return Ok(Push::Logged);
        }
        match self.under_way.get(producer) {
            Some((newest, ticket)) if number <= *newest => Ok(Push::UnderWay(ticket.clone())),
            Some((_, ticket)) if building.is_none_or(|building| !Arc::ptr_eq(building, ticket)) => {
                Ok(Push::After(ticket.clone()))
            }
            Some(_) => Ok(Push::New),
            None => self.check_new(producer).map(|()| Push::New),
        }
    }

    fn check_new(&self, producer: &str) -> Result<()> {
        let problem = match producer.len() {
            _ if self.are_refused => {
                "push_once does not work with .through(..), because a process does not know what others have pushed. Use push \
                 with an id in the record, and remove repeated ones with drop_duplicates_within".to_owned()
            }
            0 => "a producer needs a name".to_owned(),
            bytes if bytes > MAX_PRODUCER_BYTES => {
                format!("the name of a producer has {bytes} bytes, the limit is {MAX_PRODUCER_BYTES}")
            }
            _ if !self.logged.contains_key(producer) && self.logged.len() + self.under_way.len() >= MAX_PRODUCERS => {
                format!("more than {MAX_PRODUCERS} producers push with numbers: `{producer}` is one too many")
            }
            _ => return Ok(()),
        };
        Err(Error::new(ErrorKind::Configuration, problem))
    }

    /// Records that a push was added to the block of this ticket.
    pub(crate) fn add(&mut self, producer: &str, number: u64, ticket: Arc<Ticket>) {
        self.under_way.insert(producer.to_owned(), (number, ticket));
    }
}

#[cfg(test)]
mod tests {
    use super::super::positions;
    use super::*;

    fn numbers(of: &[(&str, u64)]) -> BTreeMap<String, u64> {
        of.iter().map(|(producer, number)| ((*producer).to_owned(), *number)).collect()
    }

    #[test]
    fn h26_the_positions_of_a_channel_are_numbers() {
        let (first, last) = (7_u64.to_le_bytes(), u64::MAX.to_le_bytes());
        let mut positions = Positions::default();
        positions.pass(&positions::encode(&[("a", &first), ("b", &last)])).unwrap();
        assert_eq!(super::numbers(&positions).unwrap(), numbers(&[("a", 7), ("b", u64::MAX)]));
        positions.pass(&positions::encode(&[("b", &last[1..])])).unwrap();
        assert!(super::numbers(&positions).is_err());
    }

    #[test]
    fn h26_a_number_waits_for_the_block_before_it_and_one_that_failed_is_new_again() {
        let (first, second) = (Arc::new(Ticket::default()), Arc::new(Ticket::default()));
        let mut sequences = Sequences::default();
        assert!(matches!(sequences.look("a", 1, None), Ok(Push::New)));
        sequences.add("a", 1, first.clone());
        assert!(matches!(sequences.look("a", 1, Some(&first)), Ok(Push::UnderWay(_))));
        assert!(matches!(sequences.look("a", 2, Some(&first)), Ok(Push::New)), "one block, one fate");
        assert!(matches!(sequences.look("a", 2, Some(&second)), Ok(Push::After(_))));
        assert!(matches!(sequences.look("b", 2, Some(&second)), Ok(Push::New)));
        sequences.are_lost(&numbers(&[("a", 1)]), &SharedResult::of(&Error::new(ErrorKind::Retry, "a full disk")));
        assert!(matches!(sequences.look("a", 1, Some(&second)), Ok(Push::New)));
        sequences.add("a", 1, second);
        sequences.are_logged(numbers(&[("a", 1)]));
        assert!(matches!(sequences.look("a", 1, None), Ok(Push::Logged)));
        assert!(matches!(sequences.look("a", 2, None), Ok(Push::New)));
    }

    #[test]
    fn names_and_numbers_of_producers_have_limits() {
        let mut sequences = Sequences::default();
        assert!(sequences.look("", 1, None).is_err());
        assert!(sequences.look(&"x".repeat(201), 1, None).is_err());
        sequences.are_logged((0..MAX_PRODUCERS).map(|n| (n.to_string(), 1)).collect());
        assert!(sequences.look("7", 2, None).is_ok());
        assert!(sequences.look("one more", 1, None).is_err());
    }
}
