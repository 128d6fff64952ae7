//! Sequence numbers of the producers of a channel. With them, a push of unknown outcome can be retried without counting
//! twice (H26).

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::claims::Claims;
use super::numbers::{Known, Numbers};
use super::positions::Positions;
use super::ticket::{SharedResult, Ticket};
use crate::error::{Error, ErrorKind, Result};

/// Limited because every plan lists all producers.
const MAX_PRODUCERS: usize = 10_000;
const MAX_PRODUCER_BYTES: usize = 200;
/// Number of runs of consecutive numbers that the producers share.
const SHARED_RUNS: usize = 1 << 16;
/// Maximum number of runs in a producer's position, which is in each of its blocks and in every plan.
const STORED_RUNS: usize = 512;

/// How to handle a numbered push.
pub(super) enum Push {
    New,
    /// It is already in the log.
    Logged,
    /// It is in a block that is not logged yet.
    UnderWay(Arc<Ticket>),
    /// An earlier number of the producer is in another block that is not logged yet and may fail. Logging a later
    /// number would pass over the earlier one.
    After(Arc<Ticket>),
}

#[derive(Debug, Default)]
struct Producer {
    /// Those in the log, and those of the block under way.
    numbers: Numbers,
    logged: Option<u64>,
    under_way: Option<Arc<Ticket>>,
}

/// Sequence numbers of all producers, logged and in flight.
#[derive(Debug, Default)]
pub(super) struct Sequences {
    producers: HashMap<String, Producer>,
    /// Pushes that are not in a block yet.
    pub(super) claims: Claims,
    /// Other processes push too, and their numbers are unknown here.
    pub(super) are_refused: bool,
}

impl Sequences {
    /// Continues from the positions of a channel.
    pub(crate) fn recover(&mut self, positions: &Positions) -> Result<()> {
        for (name, position) in positions.iter() {
            let numbers = Numbers::decode(position)?;
            self.producers.insert(name.to_owned(), Producer { logged: numbers.last(), numbers, ..Producer::default() });
        }
        Ok(())
    }

    fn runs_per_producer(&self) -> usize {
        SHARED_RUNS.div_ceil(self.producers.len().max(1))
    }

    /// Returns the positions after the block that these producers have under way.
    pub(crate) fn positions(&self, producers: &BTreeSet<String>) -> impl Iterator<Item = (String, Vec<u8>)> {
        let runs = self.runs_per_producer().min(STORED_RUNS);
        producers.iter().filter_map(move |name| Some((name.clone(), self.producers.get(name)?.numbers.encode(runs))))
    }

    /// Records that the block of these producers is in the log.
    pub(crate) fn are_logged(&mut self, producers: &BTreeSet<String>) {
        let runs = self.runs_per_producer();
        for name in producers {
            let Some(producer) = self.producers.get_mut(name) else { continue };
            (producer.logged, producer.under_way) = (producer.numbers.last(), None);
            producer.numbers.keep(runs);
        }
    }

    /// Records that the block of these producers will never be logged. Their waiting pushes fail too.
    pub(crate) fn are_lost(&mut self, producers: &BTreeSet<String>, error: &SharedResult) {
        for name in producers {
            match self.producers.get_mut(name) {
                Some(Producer { numbers, logged: Some(logged), under_way, .. }) => {
                    numbers.undo_after(*logged);
                    *under_way = None;
                }
                _ => drop(self.producers.remove(name)),
            }
            self.claims.fail(name, error);
        }
    }

    pub(crate) fn last(&self, producer: &str) -> Option<u64> {
        self.producers.get(producer)?.logged
    }

    /// Refuses a number that is neither new nor a repetition.
    pub(crate) fn check_order(&self, name: &str, number: u64) -> Result<()> {
        let Some(Producer { numbers, .. }) = self.producers.get(name) else { return Ok(()) };
        let verdict = match numbers.find(number) {
            Known::New | Known::Accepted => return Ok(()),
            Known::PassedOver => "was passed over, and its record is not in the log",
            Known::Forgotten => "may have been passed over, and is too old to tell",
        };
        let last = numbers.last().unwrap_or(0);
        let what = format!(
            "number {number} of producer `{name}` {verdict}: the producer is at {last}. Give a record that is missing a higher \
             number. If numbers have gaps or pushes can overtake each other, set id_retention on the channel, and push with ids instead of numbers"
        );
        Err(Error::new(ErrorKind::Program, what))
    }

    /// Decides how to handle a push that has passed [`check_order`](Self::check_order). `building` is the block that it would join.
    pub(crate) fn look(&self, name: &str, number: u64, building: Option<&Arc<Ticket>>) -> Result<Push> {
        let Some(producer) = self.producers.get(name) else { return self.check_new(name).map(|()| Push::New) };
        Ok(match &producer.under_way {
            _ if Some(number) <= producer.logged => Push::Logged,
            Some(ticket) if Some(number) <= producer.numbers.last() => Push::UnderWay(ticket.clone()),
            Some(ticket) if building.is_none_or(|building| !Arc::ptr_eq(building, ticket)) => {
                Push::After(ticket.clone())
            }
            _ => Push::New,
        })
    }

    fn check_new(&self, producer: &str) -> Result<()> {
        let problem = match producer.len() {
            _ if self.are_refused => {
                "push_once does not work with `through`, because a process does not know what others have pushed. Set \
                 id_retention on the channel, and push with ids instead of numbers"
                    .to_owned()
            }
            0 => "a producer needs a name".to_owned(),
            bytes if bytes > MAX_PRODUCER_BYTES => {
                format!("the name of a producer has {bytes} bytes, the limit is {MAX_PRODUCER_BYTES}")
            }
            _ if self.producers.len() >= MAX_PRODUCERS => {
                format!("more than {MAX_PRODUCERS} producers push with numbers: `{producer}` is one too many")
            }
            _ => return Ok(()),
        };
        Err(Error::new(ErrorKind::Configuration, problem))
    }

    /// Records that a push was added to the block of this ticket.
    pub(crate) fn add(&mut self, producer: &str, number: u64, ticket: Arc<Ticket>) {
        let producer = self.producers.entry(producer.to_owned()).or_default();
        producer.numbers.add(number);
        producer.under_way = Some(ticket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        sequences.are_lost(&["a".into()].into(), &SharedResult::of(&Error::new(ErrorKind::Retry, "a full disk")));
        assert!(matches!(sequences.look("a", 1, Some(&second)), Ok(Push::New)));
        sequences.add("a", 1, second);
        sequences.are_logged(&["a".into()].into());
        assert!(matches!(sequences.look("a", 1, None), Ok(Push::Logged)));
        assert!(matches!(sequences.look("a", 2, None), Ok(Push::New)));
    }

    #[test]
    fn names_and_numbers_of_producers_have_limits() {
        let mut sequences = Sequences::default();
        assert!(sequences.look("", 1, None).is_err());
        assert!(sequences.look(&"x".repeat(201), 1, None).is_err());
        (0..MAX_PRODUCERS).for_each(|n| sequences.add(&n.to_string(), 1, Arc::default()));
        assert!(sequences.look("7", 2, None).is_ok());
        assert!(sequences.look("one more", 1, None).is_err());
    }
}
