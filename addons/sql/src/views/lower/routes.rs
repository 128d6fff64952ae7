//! Brings the rows of a step to the tasks of a cluster that have its state.

use millpond::event::EventStream;
use millpond::extend::{EventKeepingKeys, GraphTasks, StreamRouting};
use millpond::{DStream, Graph};

use crate::views::edge::Keyed;
use crate::views::plan::columns::Id;
use crate::views::row::Row;

/// Which task has a row.
#[derive(Clone, Default, PartialEq, Eq)]
pub(in crate::views) enum Place {
    /// The one that has read it.
    #[default]
    Any,
    First,
    /// The one that has the key in these columns. If there are none, the key is no part of the row.
    ByKey(Vec<Id>),
}

/// The way of an input to its step.
pub(in crate::views) enum Route {
    Stay,
    Gather(String),
    Shuffle(String),
}

impl Route {
    /// Returns where a step runs, and the route of each input. An input has its place, and the columns of its key.
    ///
    /// State stays where it is stored, so a step that has gathered its rows always does.
    pub(super) fn of_step(
        graph: &Graph<'_>,
        name: &str,
        must_gather: bool,
        inputs: &[(&Place, &[Id])],
    ) -> (Place, Vec<Route>) {
        let gather = |side: usize| format!("{name}-{side}");
        let gathers = must_gather
            || inputs.iter().all(|(place, _)| **place == Place::First)
            || (0..inputs.len()).any(|side| graph.has_stored_shuffle(&gather(side)));
        let route = |(side, (place, key)): (usize, &(&Place, &[Id]))| match place {
            _ if !graph.is_divided() => Route::Stay,
            Place::First if gathers => Route::Stay,
            _ if gathers => Route::Gather(gather(side)),
            Place::ByKey(columns) if columns == key && !key.is_empty() => Route::Stay,
            _ => Route::Shuffle(format!("{name}-by-key-{side}")),
        };
        let place = if gathers { Place::First } else { Place::ByKey(inputs[0].1.into()) };
        (place, inputs.iter().enumerate().map(route).collect())
    }

    /// `retracts` says whether later changes can take earlier ones back.
    pub(in crate::views) fn changes<'g>(&self, rows: DStream<'g, Keyed>, retracts: bool) -> DStream<'g, Keyed> {
        match self {
            Route::Stay => rows.with_whole_keys(),
            Route::Gather(name) => rows.retracting(retracts).gather(name),
            Route::Shuffle(name) => rows.retracting(retracts).shuffle(name).with_whole_keys(),
        }
    }

    pub(super) fn events<'g>(&self, rows: EventStream<'g, (Row, Row)>) -> EventStream<'g, (Row, Row)> {
        match self {
            Route::Stay => rows.with_whole_keys(),
            Route::Gather(name) => rows.gather(name),
            Route::Shuffle(name) => rows.shuffle(name),
        }
    }
}
