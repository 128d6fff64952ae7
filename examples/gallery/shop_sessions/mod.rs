//! Groups the clicks in a shop into sessions, and reports abandoned carts.

mod input;

use millpond::event::{Watermarks, Window};
use millpond::prelude::*;
use serde::{Deserialize, Serialize};

use crate::runner::Io;

/// A session ends after this time without a click.
const GAP: Duration = Duration::from_secs(5 * 60);

#[derive(Deserialize)]
struct Click {
    visitor: String,
    action: Action,
    at_ms: u64,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    View,
    AddToCart { cents: u32 },
    Pay { cents: u32 },
}

/// Has only sums, because clicks arrive in any order and a click can merge two sessions.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Totals {
    views: u64,
    added_cents: u64,
    paid_cents: u64,
}

#[derive(Clone, Serialize)]
struct Session {
    start_ms: u64,
    duration_ms: u64,
    views: u64,
    paid_cents: u64,
    left_in_cart_cents: u64,
}

/// Reads `clicks`. Writes `sessions` and `abandoned-carts`.
pub fn pipeline(graph: &Graph, io: &Io) {
    let sessions = graph
        .source("clicks", io.source::<Click>("clicks", input::click))
        .event_time("click-time", |click| click.at_ms, Watermarks::bounded_out_of_orderness(seconds(10)).stand_still())
        .map(|click| (click.visitor, click.action))
        .session(GAP)
        .fold("open-sessions", Totals::default(), Totals::count, Totals::merge)
        .map(|((visitor, window), totals)| (visitor, totals.into_session(window)))
        .into_stream();
    sessions.clone().sink("sessions", io.sink("sessions"));
    sessions.filter(|(_, session)| session.left_in_cart_cents > 0).sink("abandoned-carts", io.sink("abandoned-carts"));
}

impl Totals {
    fn count(mut self, action: Action) -> Totals {
        match action {
            Action::View => self.views += 1,
            Action::AddToCart { cents } => self.added_cents += u64::from(cents),
            Action::Pay { cents } => self.paid_cents += u64::from(cents),
        }
        self
    }

    fn merge(self, other: Totals) -> Totals {
        Totals {
            views: self.views + other.views,
            added_cents: self.added_cents + other.added_cents,
            paid_cents: self.paid_cents + other.paid_cents,
        }
    }

    fn into_session(self, window: Window) -> Session {
        Session {
            start_ms: window.start_ms,
            // The window ends one gap after the last click.
            duration_ms: window.end_ms - window.start_ms - GAP.as_millis() as u64,
            views: self.views,
            paid_cents: self.paid_cents,
            left_in_cart_cents: self.added_cents.saturating_sub(self.paid_cents),
        }
    }
}
