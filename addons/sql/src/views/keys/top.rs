//! The first rows of a partition.

use std::iter::repeat_n;

use datafusion::error::Result;
use serde::Serialize;

use super::{Operator, Store, counted};
use crate::views::row::{self, Cells, Change, NULL, Row};

#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(in crate::views) struct Direction {
    pub(in crate::views) ascends: bool,
    pub(in crate::views) nulls_first: bool,
}

/// A change has the cells to sort by, and then the others, which break ties. A result has the key, these others, and the number.
pub(in crate::views) struct Top {
    pub(in crate::views) order: Vec<Direction>,
    pub(in crate::views) limit: usize,
    pub(in crate::views) is_numbered: bool,
    pub(in crate::views) only_appends: bool,
}

/// The copies of a row, and the length of what it is sorted by.
type Entry = (i64, usize);

/// Returns bytes that sort as the query asks, and the start of the other cells in them.
pub(super) fn place(order: &[Direction], row: &Row) -> (Row, usize) {
    let mut place = Row::with_capacity(row.len() + order.len());
    for (direction, cell) in order.iter().zip(row::cells(row)) {
        place.0.push(u8::from((cell == [NULL]) != direction.nulls_first));
        let start = place.len();
        place.append(&row::sortable(cell));
        if !direction.ascends {
            place.0[start..].iter_mut().for_each(|byte| *byte = !*byte);
        }
    }
    let start = place.len();
    place.append(&row[start - order.len()..]);
    (place, start)
}

/// Returns a row of a top, with its number if the query needs that.
pub(in crate::views) fn result(key: &[u8], row: &[u8], number: Option<i64>) -> Row {
    match number {
        Some(number) => row::with_integer(number, |last| Row::of(&[key, row, last])),
        None => Row::of(&[key, row]),
    }
}

impl Top {
    fn first(&self, store: &mut impl Store<Entry>) -> Vec<(Row, Entry)> {
        store.starting_with(&[]).take(self.limit).collect()
    }

    /// Returns the number, or else 0, and the other cells of each row that is in the result.
    fn ranked<'p>(&self, first: impl Iterator<Item = (&'p Row, Entry)>) -> impl Iterator<Item = (i64, &'p [u8])> {
        let rows = first.flat_map(|(place, (copies, start))| repeat_n(&place[start..], copies as usize));
        (1..).map(|number| number * i64::from(self.is_numbered)).zip(rows.take(self.limit))
    }

    /// Returns how the result changes from one list of first rows to another. Only rows that differ are copied.
    fn difference<'p>(
        &self,
        key: &Row,
        before: impl Iterator<Item = (&'p Row, Entry)>,
        after: impl Iterator<Item = (&'p Row, Entry)>,
    ) -> Vec<Change> {
        let changes = self.ranked(before).map(|row| (row, -1)).chain(self.ranked(after).map(|row| (row, 1)));
        let result = |((number, row), weight)| (result(key, row, self.is_numbered.then_some(number)), weight);
        row::net(changes.collect()).into_iter().map(result).collect()
    }

    /// No row leaves, so those beyond the limit never return, and are not stored.
    fn append(&self, key: &Row, changes: Vec<Change>, store: &mut impl Store<Entry>) -> Result<Vec<Change>> {
        let mut places = Vec::from_iter(changes.into_iter().map(|(row, weight)| (place(&self.order, &row), weight)));
        places.sort_unstable();
        let before = self.first(store);
        let mut after = Vec::with_capacity(self.limit.min(before.len() + places.len()) + 1);
        after.extend(listed(&before));
        for ((place, start), weight) in &places {
            let at = after.partition_point(|(known, _)| *known < place);
            match after.get_mut(at) {
                _ if at == self.limit => break,
                Some((known, (copies, _))) if *known == place => *copies = counted(*copies, *weight)?,
                _ => after.insert(at, (place, (counted(0, *weight)?, *start))),
            }
            store.write(place.clone(), Some(after[at].1));
            after.drain(self.limit.min(after.len())..).for_each(|(beyond, _)| store.write(beyond.clone(), None));
        }
        Ok(self.difference(key, listed(&before), after.into_iter()))
    }
}

fn listed(first: &[(Row, Entry)]) -> impl Iterator<Item = (&Row, Entry)> {
    first.iter().map(|(place, entry)| (place, *entry))
}

impl Operator for Top {
    type Entry = Entry;

    fn apply(&self, key: &Row, changes: Vec<Change>, store: &mut impl Store<Entry>) -> Result<Vec<Change>> {
        if self.only_appends {
            return self.append(key, changes, store);
        }
        let before = self.first(store);
        for (row, weight) in row::net(changes) {
            let (place, start) = place(&self.order, &row);
            let copies = counted(store.read(&place).map_or(0, |entry| entry.0), weight)?;
            store.write(place, (copies > 0).then_some((copies, start)));
        }
        Ok(self.difference(key, listed(&before), listed(&self.first(store))))
    }
}
