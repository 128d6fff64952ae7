//! Sessions: the records of a key up to a silence.

use std::marker::PhantomData;

use millpond_connector::error::Result;

use super::logic::{CallOf, Rules};
use super::window::Window;
use crate::compute::rdd::Value;
use crate::operators::calls::json;
use crate::operators::state::{Part, Timeline};

/// The open sessions of a key, ascending: the times of their first and last records, and their values.
type Open<A> = Vec<(u64, u64, A)>;

/// Sessions that end with a silence of `gap_ms`.
pub(super) struct Sessions<A, Add, Merge> {
    pub(super) gap_ms: u64,
    pub(super) add: Add,
    pub(super) merge: Merge,
    pub(super) value: PhantomData<fn() -> A>,
}

impl<A, Add, Merge> Sessions<A, Add, Merge> {
    /// Whether a record at this time belongs to a session.
    fn joins(&self, (first_ms, last_ms, _): &(u64, u64, A), time_ms: u64) -> bool {
        time_ms < last_ms.saturating_add(self.gap_ms) && *first_ms < time_ms.saturating_add(self.gap_ms)
    }
}

impl<V, A, Add, Merge> Rules<V> for Sessions<A, Add, Merge>
where
    A: Value,
    Add: Fn(Option<A>, V) -> A + Send + Sync + 'static,
    Merge: Fn(A, A) -> A + Send + Sync + 'static,
{
    const KIND: &'static str = "event_time_session";
    const SCREENS: bool = true;
    type State = Open<A>;
    type Output = (Window, A);
    type First = (u64, u64, A);
    type Second = u64;

    fn parts() -> Vec<Part> {
        vec![Part::at::<A>(&["state", "*", "2"])]
    }

    fn pages() -> Vec<Vec<Part>> {
        vec![vec![Part::at::<A>(&["Leaf", "*", "2"])]]
    }

    fn settings(&self) -> String {
        format!("sessions that end after {} ms", self.gap_ms)
    }

    /// A record that is older than the watermark still belongs to an open session, which can only be the first.
    fn is_late(&self, state: Option<&Open<A>>, time_ms: u64, watermark_ms: u64) -> bool {
        let is_over = time_ms.saturating_add(self.gap_ms) <= watermark_ms;
        is_over && !state.is_some_and(|open| open.first().is_some_and(|session| self.joins(session, time_ms)))
    }

    fn add(&self, state: &mut Open<A>, time_ms: u64, value: V, call: &mut CallOf<Self, V>) {
        let mut open = Timeline::new(state, &mut call.first);
        // A record can be in reach of two sessions, which become one.
        let next = open.position(time_ms + 1);
        let mut take = |place: usize| {
            open.get(place).filter(|session| self.joins(session, time_ms))?;
            open.remove(place)
        };
        let (later, earlier) = (take(next), next.checked_sub(1).and_then(take));
        let place = next - usize::from(earlier.is_some());
        let mut joined = earlier.into_iter().chain(later);
        let session = match joined.next() {
            Some((first_ms, last_ms, before)) => {
                (first_ms.min(time_ms), last_ms.max(time_ms), (self.add)(Some(before), value))
            }
            None => (time_ms, time_ms, (self.add)(None, value)),
        };
        open.insert(place, joined.fold(session, |one, other| (one.0, other.1, (self.merge)(one.2, other.2))));
    }

    fn due_ms(&self, state: &Open<A>) -> Option<u64> {
        state.first().map(|(_, last_ms, _)| last_ms.saturating_add(self.gap_ms))
    }

    fn complete(&self, state: &mut Open<A>, key: &[u8], watermark_ms: u64, call: &mut CallOf<Self, V>) -> Result<()> {
        let is_over = |(_, last_ms, _): &(u64, u64, A)| last_ms.saturating_add(self.gap_ms) <= watermark_ms;
        Timeline::new(state, &mut call.first).drain(is_over, |(start_ms, last_ms, value)| {
            let end_ms = last_ms.saturating_add(self.gap_ms);
            if call.due.admits("a session that ends", key, end_ms, &|| json(&value)) {
                call.out.push((end_ms - 1, (Window { start_ms, end_ms }, value)));
            }
        });
        Ok(())
    }
}
