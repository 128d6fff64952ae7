//! The windows of a key, each with a value of its own, so that it can have a result at any time.

use serde::{Deserialize, Serialize};

use super::window::{Extent, Window};
use crate::compute::rdd::Value;
use crate::operators::state::{Overflow, Timeline};

/// A result of a window that can have several. Each replaces the one before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision<A> {
    /// The value of all records of the window so far.
    pub value: A,
    /// Why it was put out.
    pub timing: Timing,
    /// Sessions whose results are void, because they have grown into this one.
    pub replaces: Vec<Window>,
}

impl<A> Revision<A> {
    pub(super) fn map<B>(self, f: impl FnOnce(A) -> B) -> Revision<B> {
        Revision { value: f(self.value), timing: self.timing, replaces: self.replaces }
    }
}

/// Why a [`Revision`] was put out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timing {
    /// The window has changed, and is still open.
    Early,
    /// The watermark has passed its end.
    OnTime,
    /// It has changed after that.
    Late,
}

/// A window, after its end.
pub(super) type Kept<A> = (u64, OpenWindow<A>);

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename = "millpond open window")]
pub(super) struct OpenWindow<A> {
    start_ms: u64,
    /// `None` only during a change.
    value: Option<A>,
    /// It is listed for a result in this batch.
    has_changed: bool,
    /// The bounds under which its records were last put out.
    shown: Vec<(u64, u64)>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename = "millpond open windows")]
pub(super) struct OpenWindows<A> {
    windows: Vec<Kept<A>>,
    /// The ends of the windows that need an early or a late result. Empty between batches.
    changed: Vec<u64>,
    /// No window that waits for the watermark ends before this.
    next_ms: Option<u64>,
}

impl<A> Default for OpenWindows<A> {
    fn default() -> Self {
        OpenWindows { windows: Vec::new(), changed: Vec::new(), next_ms: None }
    }
}

/// Which windows there are, and when they have results.
pub(super) struct Triggers {
    pub(super) extent: Extent,
    pub(super) is_early: bool,
    pub(super) lateness_ms: u64,
}

impl Triggers {
    pub(super) fn on_time(extent: Extent) -> Self {
        Triggers { extent, is_early: false, lateness_ms: 0 }
    }

    pub(super) fn settings(&self) -> String {
        let windows = match &self.extent {
            Extent::Fixed(shape) => format!("windows every {} ms, {} ms long", shape.slide_ms, shape.size_ms),
            Extent::Session { gap_ms } => format!("sessions that end after {gap_ms} ms"),
            #[cfg(feature = "calendar")]
            Extent::Calendar(calendar) => format!("windows by {}", calendar.describe()),
        };
        format!(
            "{windows}, up to {} ms late{}",
            self.lateness_ms,
            if self.is_early { ", with early results" } else { "" }
        )
    }

    /// Returns the newest window with a time, as if there were no other records.
    fn window_of(&self, time_ms: u64) -> Window {
        let (start_ms, length_ms) = match &self.extent {
            Extent::Fixed(shape) => (shape.last_of(time_ms), shape.size_ms),
            Extent::Session { gap_ms } => (time_ms, *gap_ms),
            #[cfg(feature = "calendar")]
            Extent::Calendar(calendar) => return calendar.window_of(time_ms),
        };
        Window { start_ms, end_ms: start_ms.saturating_add(length_ms) }
    }

    /// Returns the windows of a record that is not late, the newest first.
    pub(super) fn windows_of(&self, time_ms: u64, watermark_ms: u64) -> impl Iterator<Item = Window> {
        std::iter::successors(Some(self.window_of(time_ms)), move |later| {
            let Extent::Fixed(shape) = self.extent else { return None };
            let window = self.window_of(later.start_ms.checked_sub(shape.slide_ms)?);
            (window.end_ms > time_ms && !self.is_over(window.end_ms, watermark_ms)).then_some(window)
        })
    }

    /// Returns how far behind the watermark the allowed lateness lets a record be; 0 without any.
    pub(super) fn slack_ms(&self) -> u64 {
        let length_ms = match &self.extent {
            _ if self.lateness_ms == 0 => 0,
            Extent::Fixed(shape) => shape.size_ms,
            Extent::Session { gap_ms } => *gap_ms,
            // No period is longer than that of 15 January 1970, except by a change of the clocks.
            #[cfg(feature = "calendar")]
            Extent::Calendar(calendar) => {
                let window = calendar.window_of(14 * 86_400_000);
                (window.end_ms - window.start_ms).next_multiple_of(86_400_000) + 2 * 3_600_000
            }
        };
        length_ms + self.lateness_ms
    }

    /// Returns the time from which later windows have the records of this one too.
    pub(super) fn shared_from_ms(&self, window: Window) -> u64 {
        if let Extent::Fixed(shape) = self.extent {
            window.start_ms.saturating_add(shape.slide_ms)
        } else {
            window.end_ms
        }
    }

    pub(super) fn is_over(&self, end_ms: u64, watermark_ms: u64) -> bool {
        end_ms.saturating_add(self.lateness_ms) <= watermark_ms
    }

    pub(super) fn is_late<A>(&self, open: Option<&OpenWindows<A>>, time_ms: u64, watermark_ms: u64) -> bool {
        let session =
            open.and_then(|open| open.windows.first()).filter(|_| matches!(self.extent, Extent::Session { .. }));
        let is_lost =
            |end_ms| self.is_over(end_ms, watermark_ms) && session.is_none_or(|(_, first)| first.start_ms >= end_ms);
        time_ms < watermark_ms && is_lost(self.window_of(time_ms).end_ms)
    }

    /// Adds a record that is not late to each of its windows. `watermark_ms` is that before the batch.
    pub(super) fn add<A: Value>(
        &self,
        open: &mut OpenWindows<A>,
        pages: &mut Overflow<Kept<A>>,
        (time_ms, watermark_ms): (u64, u64),
        add: impl Fn(Option<A>) -> A,
        merge: impl Fn(A, A) -> A,
    ) {
        let mut windows = Timeline::new(&mut open.windows, pages);
        for Window { start_ms, end_ms } in self.windows_of(time_ms, watermark_ms) {
            let mut new = (end_ms, OpenWindow { start_ms, value: None, has_changed: false, shown: Vec::new() });
            if let Extent::Session { .. } = self.extent {
                let place = windows.position(time_ms + 1);
                while windows.get(place).is_some_and(|(_, other)| other.start_ms < end_ms)
                    && let Some((other_ms, mut other)) = windows.remove(place)
                {
                    (new.0, new.1.start_ms) = (new.0.max(other_ms), new.1.start_ms.min(other.start_ms));
                    new.1.value = crate::compute::rdd::combine(&merge, new.1.value, other.value);
                    new.1.shown.append(&mut other.shown);
                }
            }
            let place = windows.search(new.0).unwrap_or_else(|place| {
                windows.insert(place, new);
                place
            });
            let Some((end_ms, window)) = windows.get_mut(place) else { continue };
            window.value = Some(add(window.value.take()));
            if *end_ms > watermark_ms {
                open.next_ms = Some(open.next_ms.map_or(*end_ms, |next_ms| next_ms.min(*end_ms)));
            }
            if (self.is_early || *end_ms <= watermark_ms) && !std::mem::replace(&mut window.has_changed, true) {
                open.changed.push(*end_ms);
            }
        }
    }

    pub(super) fn due_ms<A>(&self, open: &OpenWindows<A>) -> Option<u64> {
        let over_ms = open.windows.first()?.0.saturating_add(self.lateness_ms);
        Some(if open.changed.is_empty() { over_ms.min(open.next_ms.unwrap_or(u64::MAX)) } else { 0 })
    }

    /// Puts out what is due at `until_ms`, in a batch that moves the watermark from `before_ms` to `after_ms`.
    pub(super) fn complete<A: Value>(
        &self,
        open: &mut OpenWindows<A>,
        pages: &mut Overflow<Kept<A>>,
        [before_ms, until_ms, after_ms]: [u64; 3],
        mut out: impl FnMut(Window, Revision<A>),
    ) {
        let mut windows = Timeline::new(&mut open.windows, pages);
        // A session that has grown is no longer found by its end.
        let mut show = |windows: &mut Timeline<'_, Kept<A>>, end_ms: u64, timing| {
            let Some((_, kept)) = windows.search(end_ms).ok().and_then(|place| windows.get_mut(place)) else { return };
            let window = Window { start_ms: kept.start_ms, end_ms };
            let shown = std::mem::replace(&mut kept.shown, vec![(kept.start_ms, end_ms)]).into_iter();
            let replaces =
                shown.map(|(start_ms, end_ms)| Window { start_ms, end_ms }).filter(|shown| *shown != window).collect();
            kept.has_changed = false;
            if let Some(value) = kept.value.clone() {
                out(window, Revision { value, timing, replaces });
            }
        };
        let mut changed = std::mem::take(&mut open.changed);
        changed.sort_unstable();
        changed.dedup();
        for end_ms in changed.into_iter().filter(|end_ms| *end_ms <= before_ms || *end_ms > after_ms) {
            show(&mut windows, end_ms, if end_ms <= before_ms { Timing::Late } else { Timing::Early });
        }
        while let Some(end_ms) = open.next_ms.filter(|end_ms| *end_ms <= until_ms) {
            show(&mut windows, end_ms, Timing::OnTime);
            open.next_ms = windows.next(end_ms + 1).map(|(end_ms, _)| *end_ms);
        }
        windows.drain(|(end_ms, _)| self.is_over(*end_ms, until_ms), drop);
    }
}
