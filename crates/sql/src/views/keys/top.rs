//! The first rows of a partition.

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
        let mut place = Row::default();
        for (direction, cell) in self.order.iter().zip(row::cells(row)) {
            place.0.push(u8::from((cell == [NULL]) != direction.nulls_first));
            place.0.extend(cell.iter().map(|byte| if direction.ascends { *byte } else { !byte }));
        }
        let start = place.len();
        place.0.extend_from_slice(&row[start - self.order.len()..]);
        (place, start)
    }

    fn results(&self, key: &Row, weight: i64, store: &mut impl Store<Entry>) -> Vec<Change> {
        let copies = |(place, (copies, start)): (Row, Entry)| {
            std::iter::repeat_n(Row::of(&[key, &place[start..]]), copies as usize)
        };
        let numbered = |(number, mut row): (i64, Row)| {
            if self.is_numbered {
                row.push_integer(number);
            }
            (row, weight)
        };
        (1..).zip(store.starting_with(&[]).flat_map(copies).take(self.limit)).map(numbered).collect()
    }
}

impl Operator for Top {
    type Entry = Entry;

    fn apply(&self, key: &Row, changes: Vec<Change>, store: &mut impl Store<Entry>) -> Result<Vec<Change>> {
        let mut out = self.results(key, -1, store);
        let mut places = Vec::from_iter(row::net(changes).into_iter().map(|(row, weight)| (self.place(&row), weight)));
        // If no row leaves, those beyond the limit never return.
        if self.only_appends {
            places.sort_unstable();
            places.truncate(self.limit);
        }
        for ((place, start), weight) in places {
            let copies = counted(store.read(&place).map_or(0, |entry| entry.0), weight)?;
            store.write(place, (copies > 0).then_some((copies, start)));
        }
        if self.only_appends {
            let beyond = Vec::from_iter(store.starting_with(&[]).skip(self.limit));
            beyond.into_iter().for_each(|(place, _)| store.write(place, None));
        }
        out.extend(self.results(key, 1, store));
        Ok(row::net(out))
    }
}
