//! The first rows of a partition.

use std::iter::repeat_n;

use datafusion::error::Result;
use serde::Serialize;

use super::{Operator, Store, counted};
use crate::views::row::{self, Change, NULL, Row};

#[derive(Clone, Copy, Debug, Serialize)]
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

impl Top {
    /// Returns bytes that sort as the query asks, and the start of the other cells in them.
    fn place(&self, row: &Row) -> (Row, usize) {
        let mut place = Row::with_capacity(row.len() + self.order.len());
        for (direction, cell) in self.order.iter().zip(row::cells(row)) {
            place.0.push(u8::from((cell == [NULL]) != direction.nulls_first));
            place.0.extend(row::sortable(cell).iter().map(|byte| if direction.ascends { *byte } else { !byte }));
        }
        let start = place.len();
        place.0.extend_from_slice(&row[start - self.order.len()..]);
        (place, start)
    }

    fn first(&self, store: &mut impl Store<Entry>) -> Vec<(Row, Entry)> {
        store.starting_with(&[]).take(self.limit).collect()
    }

    fn results(&self, key: &Row, weight: i64, first: &[(Row, Entry)]) -> impl Iterator<Item = Change> {
        let rows = first.iter().flat_map(|(place, (copies, start))| repeat_n(&place[*start..], *copies as usize));
        (1..).zip(rows.take(self.limit)).map(move |(number, row)| {
            let mut last = Row::default();
            if self.is_numbered {
                last.push_integer(number);
            }
            (Row::of(&[key, row, &last]), weight)
        })
    }
}

impl Operator for Top {
    type Entry = Entry;

    fn apply(&self, key: &Row, changes: Vec<Change>, store: &mut impl Store<Entry>) -> Result<Vec<Change>> {
        let mut first = self.first(store);
        let mut out = Vec::from_iter(self.results(key, -1, &first));
        let changes = if self.only_appends { changes } else { row::net(changes) };
        let places = changes.into_iter().map(|(row, weight)| (self.place(&row), weight));
        if self.only_appends {
            let mut places = Vec::from_iter(places);
            places.sort_unstable();
            // No row leaves, so those beyond the limit never return.
            for ((place, start), weight) in places {
                let at = first.partition_point(|(known, _)| *known < place);
                match first.get_mut(at) {
                    _ if at == self.limit => break,
                    Some((known, (copies, _))) if *known == place => *copies = counted(*copies, weight)?,
                    _ => first.insert(at, (place.clone(), (counted(0, weight)?, start))),
                }
                store.write(place, Some(first[at].1));
                first.drain(self.limit.min(first.len())..).for_each(|(beyond, _)| store.write(beyond, None));
            }
        } else {
            for ((place, start), weight) in places {
                let copies = counted(store.read(&place).map_or(0, |entry| entry.0), weight)?;
                store.write(place, (copies > 0).then_some((copies, start)));
            }
            first = self.first(store);
        }
        out.extend(self.results(key, 1, &first));
        Ok(row::net(out))
    }
}
