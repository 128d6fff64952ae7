//! The input: events of the `nexmark` crate, with its default sizes, proportions and skew. `benches/dbsp` uses this file too.

use nexmark::EventGenerator;
use nexmark::config::NexmarkConfig;
use nexmark::event::{Event, Person};

/// Ten seconds before a midnight, so that there are two days.
const BEGIN_MS: u64 = 20_000 * 86_400_000 - 10_000;
/// The number of partitions of the input.
pub(crate) const PARTITIONS: usize = 4;
/// The number of events in a batch or step, if they come from memory.
pub(crate) const BATCH: usize = 100_000;

/// Returns `count` events, and then a person for each partition who is in no result and closes all windows.
pub(crate) fn generate(count: usize) -> Vec<Event> {
    let config = NexmarkConfig { base_time: BEGIN_MS, ..NexmarkConfig::default() };
    let mut events: Vec<_> = EventGenerator::new(config).take(count).collect();
    if let [Event::Person(first), .., last] = &events[..] {
        let closing = Person { id: 0, date_time: last.timestamp() + 60_000, ..first.clone() };
        events.extend(std::iter::repeat_n(Event::Person(closing), PARTITIONS));
    }
    events
}

/// Returns a few events that are stretched over a minute, so that there are several windows and days.
#[cfg(test)]
pub(crate) fn stretched() -> Vec<Event> {
    let mut events = generate(3000);
    let first = events[0].timestamp();
    let stretch = |time: &mut u64| *time = first + (*time - first) * 200;
    for event in &mut events {
        match event {
            Event::Person(person) => stretch(&mut person.date_time),
            Event::Auction(auction) => [&mut auction.date_time, &mut auction.expires].into_iter().for_each(stretch),
            Event::Bid(bid) => stretch(&mut bid.date_time),
        }
    }
    events
}
