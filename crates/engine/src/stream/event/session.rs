//! Sessions: the records of a key up to a silence.

use std::marker::PhantomData;

use millpond_connector::error::Result;

use super::keyed::{Made, Rules};
use super::window::Window;
use crate::rdd::Value;
use crate::stream::state::Part;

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
    type State = Open<A>;
    type Output = (Window, A);

    fn parts() -> Vec<Part> {
        vec![Part::at::<A>(&["state", "*", "2"])]
    }

    fn settings(&self) -> String {
        format!("sessions that end after {} ms", self.gap_ms)
    }

    /// A record that is older than the watermark still belongs to an open session.
    fn is_late(&self, state: Option<&Open<A>>, time_ms: u64, watermark_ms: u64) -> bool {
        let is_over = time_ms.saturating_add(self.gap_ms) <= watermark_ms;
        is_over && !state.is_some_and(|open| open.iter().any(|session| self.joins(session, time_ms)))
    }

    fn add(&self, state: &mut Open<A>, time_ms: u64, value: V, _: u64, _: &mut Made<(Window, A)>) {
        // A record can be in reach of two sessions, which become one.
        let first = state.iter().position(|session| self.joins(session, time_ms));
        let Some(place) = first else {
            let place = state.partition_point(|(first_ms, ..)| *first_ms < time_ms);
            state.insert(place, (time_ms, time_ms, (self.add)(None, value)));
            return;
        };
        let (first_ms, last_ms, before) = state.remove(place);
        let mut session = (first_ms.min(time_ms), last_ms.max(time_ms), (self.add)(Some(before), value));
        if state.get(place).is_some_and(|next| self.joins(next, time_ms)) {
            let (_, last_ms, next) = state.remove(place);
            session = (session.0, last_ms, (self.merge)(session.2, next));
        }
        state.insert(place, session);
    }

    fn due_ms(&self, state: &Open<A>) -> Option<u64> {
        state.first().map(|(_, last_ms, _)| last_ms.saturating_add(self.gap_ms))
    }

    fn complete(&self, state: &mut Open<A>, _: &[u8], watermark_ms: u64, out: &mut Made<(Window, A)>) -> Result<()> {
        let is_over = |(_, last_ms, _): &(u64, u64, A)| last_ms.saturating_add(self.gap_ms) <= watermark_ms;
        let over = state.iter().take_while(|session| is_over(session)).count();
        out.extend(state.drain(..over).map(|(start_ms, last_ms, value)| {
            let end_ms = last_ms.saturating_add(self.gap_ms);
            (end_ms - 1, (Window { start_ms, end_ms }, value))
        }));
        Ok(())
    }
}
