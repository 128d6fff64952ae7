//! Running figures: aggregates over the rows up to the current one, and `lag`.

use std::collections::{BTreeMap, VecDeque};

use datafusion::error::Result;
use serde::{Deserialize, Serialize};

use super::top::{Direction, place};
use super::totals::{Call, Function, Groups, Totals, product};
use crate::views::row::{self, Cells, Change, NULL, Row};

/// How far a frame reaches back. `None` is unbounded.
#[derive(Clone, Copy, Debug, Serialize)]
pub(in crate::views) enum Frame {
    Rows(Option<usize>),
    /// In the unit of the time column. The frame ends after the rows that are tied with the current one.
    Range(Option<i64>),
}

impl Frame {
    fn is_bounded(self) -> bool {
        matches!(self, Frame::Rows(Some(_)) | Frame::Range(Some(_)))
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(in crate::views) enum Figure {
    Aggregate(Call, Frame),
    /// Its second argument is the default.
    Lag(usize),
    Spread(Spread, Frame),
}

/// `stddev` or `var`, of a sample or of the population.
#[derive(Clone, Copy, Debug, Serialize)]
pub(in crate::views) struct Spread {
    pub(in crate::views) is_sample: bool,
    pub(in crate::views) is_root: bool,
}

/// What a figure remembers of the earlier rows of a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::views) struct Past {
    totals: Option<Totals>,
    /// How often each value is in the frame, if the aggregate needs that.
    counts: BTreeMap<Row, Totals>,
    /// The times and arguments of the rows that will leave.
    rows: VecDeque<(i64, Row)>,
}

/// A row has the cells to sort by, of which the first is its time, and then the others. A result has the key, these others, and each figure.
pub(in crate::views) struct Over {
    pub(in crate::views) order: Vec<Direction>,
    /// Each with the places of its arguments among the other cells.
    pub(in crate::views) figures: Vec<(Figure, Vec<usize>)>,
}

/// The bytes that a row is sorted by, and where its other cells begin in them.
type Placed = (Row, usize);

fn placed(order: &[Direction], rows: &[Row]) -> Vec<Placed> {
    let mut rows = Vec::from_iter(rows.iter().map(|row| place(order, row)));
    rows.sort_unstable();
    rows
}

/// Sorts rows by their first cells, and removes those.
pub(in crate::views) fn sorted(order: &[Direction], rows: &[Row]) -> Vec<Row> {
    placed(order, rows).iter().map(|(place, start)| Row::of(&[&place[*start..]])).collect()
}

fn argument((place, start): &Placed, at: usize) -> &[u8] {
    row::cells(&place[*start..]).nth(at).unwrap_or(&[NULL])
}

/// One byte for the place of nulls precedes the time.
fn time((place, _): &Placed) -> i64 {
    row::cells(&place[1..]).next().and_then(row::integer).unwrap_or_default()
}

impl Over {
    /// Returns how long a key is of use after its last row, in the unit of the time column. `None` is for ever.
    pub(in crate::views) fn reach(&self) -> Option<i64> {
        self.figures.iter().try_fold(0, |longest, (figure, _)| match figure {
            Figure::Aggregate(_, Frame::Range(Some(reach))) | Figure::Spread(_, Frame::Range(Some(reach))) => {
                Some(longest.max(*reach))
            }
            _ => None,
        })
    }

    /// Returns the results for the rows of one key and one millisecond, in their order.
    pub(in crate::views) fn apply(&self, key: &[u8], rows: &[Row], pasts: &mut Vec<Past>) -> Result<Vec<Row>> {
        let rows = placed(&self.order, rows);
        let mut results = Vec::from_iter(rows.iter().map(|(place, start)| Row::of(&[key, &place[*start..]])));
        pasts.resize_with(self.figures.len(), Past::default);
        for ((figure, arguments), past) in self.figures.iter().zip(pasts) {
            match *figure {
                Figure::Lag(offset) => {
                    for (row, result) in rows.iter().zip(&mut results) {
                        past.rows.push_back((0, Row::of(&[argument(row, arguments[0])])));
                        let earlier = (past.rows.len() > offset).then(|| past.rows.pop_front()).flatten();
                        result.append(earlier.as_ref().map_or(argument(row, arguments[1]), |(_, value)| value));
                    }
                }
                Figure::Aggregate(_, frame) | Figure::Spread(_, frame) => {
                    let has_peers = matches!(frame, Frame::Range(_));
                    let mut results = results.iter_mut();
                    for peers in rows.chunk_by(|one, other| has_peers && one.0[..one.1] == other.0[..other.1]) {
                        let changes = past.slide(frame, peers, arguments[0]);
                        let value = match *figure {
                            Figure::Aggregate(call, _) => past.aggregate(call, frame, &changes)?,
                            Figure::Spread(spread, _) => past.spread(spread, &changes)?,
                            Figure::Lag(_) => unreachable!("it has no frame"),
                        };
                        results.by_ref().take(peers.len()).for_each(|result| result.append(&value));
                    }
                }
            }
        }
        Ok(results)
    }
}

impl Past {
    /// Moves the end of the frame past these rows, and returns the arguments that come and leave.
    fn slide(&mut self, frame: Frame, peers: &[Placed], at: usize) -> Vec<Change> {
        let now = time(&peers[0]);
        let mut changes = Vec::from_iter(peers.iter().map(|row| (Row::of(&[argument(row, at)]), 1)));
        if frame.is_bounded() {
            self.rows.extend(changes.iter().map(|(value, _)| (now, value.clone())));
        }
        let leaving = match frame {
            Frame::Rows(Some(preceding)) => self.rows.len().saturating_sub(preceding.saturating_add(1)),
            Frame::Range(Some(reach)) => self.rows.partition_point(|(time, _)| *time < now.saturating_sub(reach)),
            _ => 0,
        };
        changes.extend(self.rows.drain(..leaving).map(|(_, value)| (value, -1)));
        changes
    }

    fn aggregate(&mut self, call: Call, frame: Frame, changes: &[Change]) -> Result<Row> {
        let groups = Groups { calls: vec![call], only_appends: !frame.is_bounded() };
        let totals = self.totals.get_or_insert_with(|| groups.zero());
        groups.change(totals, changes, &mut self.counts)?;
        groups.result(&[], totals)
    }

    fn spread(&mut self, Spread { is_sample, is_root }: Spread, changes: &[Change]) -> Result<Row> {
        let sum = Call { function: Function::Sum, is_distinct: false, is_float: true, more_places: 0 };
        let (groups, mut result) = (Groups { calls: vec![sum; 3], only_appends: false }, Row::default());
        let totals = self.totals.get_or_insert_with(|| groups.zero());
        for (cell, weight) in changes.iter().filter(|(cell, _)| **cell != [NULL]) {
            let (mut terms, value) = (cell.clone(), row::float(cell));
            product(value, value).into_iter().for_each(|part| terms.push_float(part));
            groups.add(totals, &(terms, *weight))?;
        }
        let freedom = |(count, scatter): (i64, f64)| (count - i64::from(is_sample), scatter);
        match totals.scatter().map(freedom).filter(|(divisor, _)| *divisor > 0) {
            Some((divisor, scatter)) if is_root => result.push_float((scatter / divisor as f64).sqrt()),
            Some((divisor, scatter)) => result.push_float(scatter / divisor as f64),
            None => result.0.push(NULL),
        }
        Ok(result)
    }
}
