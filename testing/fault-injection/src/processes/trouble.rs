//! Chooses the events of a run. They are drawn from rounds without replacement, so that no kind is left to chance.

use std::collections::BTreeSet;
use std::time::Duration;

use millpond::BatchTime;
use millpond_chaos::{Finding, Result};

use super::events::{self, KINDS, LONG_EVENTS, ROUND};
use super::{Event, Member, Processes, wall_ms};

impl Processes {
    /// Lets `events` things happen, one after the other, while lines arrive.
    ///
    /// # Errors
    /// If a process ends by itself, or if a kind of event has not happened in a hundred or more.
    pub fn trouble(&mut self, events: u64) -> Result<()> {
        for _ in 0..events {
            // From the middle of a start to long after it.
            let time = Duration::from_millis(self.dice.below(4_000));
            self.calm(time)?;
            let (event, at) = self.draw()?;
            if LONG_EVENTS.contains(&event) {
                self.await_end_of_faults()?;
            }
            let (now, directory) = (BatchTime::from_ms(wall_ms()), &self.members[at].directory);
            println!("{now} {event:?} of process {at}, {}", directory.file_name().unwrap_or_default().display());
            *self.report.events.entry(event).or_default() += 1;
            self.happen(event, at).map_err(|finding| finding.at(format!("{event:?} of process {at}")))?;
        }
        match self.round().iter().find(|kind| !self.report.events.contains_key(kind)) {
            Some(kind) if events >= ROUND as u64 => Err(Finding::new(format!("{kind:?} has never happened"))),
            _ => Ok(()),
        }
    }

    fn round(&self) -> Vec<Event> {
        events::round(self.store.is_some(), self.broker.proxy().is_some(), self.has_long_events, self.brokers.is_some())
    }

    /// Waits until an event of the round is possible, and returns it with its member.
    fn draw(&mut self) -> Result<(Event, usize)> {
        if !self.due.iter().any(|event| self.has_room_for(*event)) {
            self.due = self.round();
        }
        // Every fault ends, and then only the number of members can rule an event out.
        loop {
            let all = (0..self.due.len()).flat_map(|index| (0..self.members.len()).map(move |at| (index, at)));
            let possible = Vec::from_iter(all.filter(|(index, at)| self.is_possible(self.due[*index], *at)));
            if !possible.is_empty() {
                let (index, at) = *self.dice.one_of(&possible);
                return Ok((self.due.swap_remove(index), at));
            }
            self.calm(Duration::from_millis(500))?;
        }
    }

    fn is_possible(&self, event: Event, at: usize) -> bool {
        let lasting: BTreeSet<Event> = self.members.iter().flat_map(Member::lasting).collect();
        let member = &self.members[at];
        // A graceful stop without its servers ends with an error, as it should.
        let needs_servers = matches!(
            event,
            Event::Replaced
                | Event::Upgraded
                | Event::Changed
                | Event::Removed
                | Event::SecondInstance
                | Event::Machine(_)
        );
        let is_hindered = needs_servers && member.lasting().next().is_some();
        // One that is away, paused or ailing has enough.
        member.returns.is_none()
            && member.ailment.is_none()
            && !is_hindered
            && self.has_room_for(event)
            && (lasting.len() < KINDS || lasting.contains(&event))
    }
}
