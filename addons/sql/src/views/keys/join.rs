//! The rows of both sides of a join that have one key.

use datafusion::error::Result;
use serde::{Deserialize, Serialize};

use super::{Operator, Store, counted, too_many_rows};
use crate::views::row::{self, Cells, Change, NULL, Row};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(in crate::views) enum Kind {
    Inner,
    Left,
    Full,
    /// Each left row once, with whether it has a partner.
    Mark,
}

impl Kind {
    /// Returns whether the rows of a side are in the result without a partner too.
    pub(in crate::views) fn keeps(self, side: usize) -> bool {
        self == Kind::Full || (self != Kind::Inner && side == 0)
    }
}

/// Says for each pair of rows whether it meets the conditions other than equality.
pub(in crate::views) type Test = Box<dyn Fn(&[Row]) -> Result<Vec<bool>> + Send + Sync>;

/// A change begins with its side, 0 or 1. A result has the cells of the left row, and then those of the right one or the mark.
pub(in crate::views) struct Join {
    pub(in crate::views) kind: Kind,
    /// The number of cells on each side.
    pub(in crate::views) widths: [usize; 2],
    /// For each cell of the key.
    pub(in crate::views) nulls_match: Vec<bool>,
    pub(in crate::views) test: Option<Test>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(in crate::views) struct Joined {
    copies: i64,
    /// Counted only with a [`Test`]. Otherwise, all rows of the other side are partners.
    partners: i64,
}

fn pair(entry: &[u8], other: &[u8]) -> Row {
    Row::of(&if entry[0] == 0 { [&entry[1..], other] } else { [other, &entry[1..]] })
}

impl Join {
    /// Returns what a row adds to the result besides its pairs.
    fn alone(&self, entry: &[u8], has_partner: bool, weight: i64) -> Option<Change> {
        let (side, mut rest) = (usize::from(entry[0]), Row::default());
        match self.kind {
            kind if !kind.keeps(side) => return None,
            Kind::Mark => rest.push_integer(has_partner.into()),
            _ if has_partner => return None,
            _ => rest.0.resize(self.widths[1 - side], NULL),
        }
        Some((pair(entry, &rest), weight))
    }

    fn change(&self, (entry, weight): Change, store: &mut impl Store<Joined>, out: &mut Vec<Change>) -> Result<()> {
        fn has_rows(store: &mut impl Store<Joined>, side: &[u8]) -> bool {
            store.starting_with(side).next().is_some()
        }
        let (own, other, keeps_other) = ([entry[0]], [1 - entry[0]], self.kind.keeps(usize::from(1 - entry[0])));
        let copies = counted(store.read(&entry).unwrap_or_default().copies, weight)?;
        let joined = |partners| (copies > 0).then_some(Joined { copies, partners });
        let mut meet = |partner: &Row, copies: i64, [had, has]: [bool; 2]| -> Result<()> {
            if self.kind != Kind::Mark {
                let pairs = weight.checked_mul(copies).ok_or_else(too_many_rows)?;
                out.push((pair(&entry, &partner[1..]), pairs));
            }
            if had != has {
                out.extend(self.alone(partner, had, -copies).into_iter().chain(self.alone(partner, has, copies)));
            }
            Ok(())
        };
        let has_partner = if let Some(test) = &self.test {
            let (others, mut found) = (Vec::from_iter(store.starting_with(&other)), 0);
            let passed = test(&Vec::from_iter(others.iter().map(|(other, _)| pair(&entry, &other[1..]))))?;
            for ((partner, Joined { copies, partners }), _) in others.into_iter().zip(passed).filter(|pair| pair.1) {
                found += copies;
                if keeps_other {
                    store.write(partner.clone(), Some(Joined { copies, partners: counted(partners, weight)? }));
                }
                meet(&partner, copies, [partners > 0, partners + weight > 0])?;
            }
            store.write(entry.clone(), joined(found));
            found > 0
        } else {
            let had = keeps_other && has_rows(store, &own);
            store.write(entry.clone(), joined(0));
            let has = keeps_other && has_rows(store, &own);
            if self.kind != Kind::Mark || had != has {
                store
                    .starting_with(&other)
                    .try_for_each(|(partner, joined)| meet(&partner, joined.copies, [had, has]))?;
            }
            has_rows(store, &other)
        };
        out.extend(self.alone(&entry, has_partner, weight));
        Ok(())
    }
}

/// Applies changes of one side of an inner join, which all have the same partners.
fn pair_up(changes: &mut [Change], store: &mut impl Store<Joined>, out: &mut Vec<Change>) -> Result<()> {
    for (partner, Joined { copies, .. }) in store.starting_with(&[1 - changes[0].0[0]]) {
        for (entry, weight) in &*changes {
            out.push((pair(entry, &partner[1..]), weight.checked_mul(copies).ok_or_else(too_many_rows)?));
        }
    }
    for (entry, weight) in changes {
        let copies = counted(store.read(entry).unwrap_or_default().copies, *weight)?;
        store.write(std::mem::take(entry), (copies > 0).then_some(Joined { copies, partners: 0 }));
    }
    Ok(())
}

impl Operator for Join {
    type Entry = Joined;

    fn apply(&self, key: &Row, changes: Vec<Change>, store: &mut impl Store<Joined>) -> Result<Vec<Change>> {
        let never_matches = row::cells(key).zip(&self.nulls_match).any(|(cell, matches)| cell == [NULL] && !matches);
        let (mut changes, mut out) = (row::net(changes), Vec::new());
        if self.kind == Kind::Inner && !never_matches {
            let mut runs = changes.chunk_by_mut(|one, next| (one.0[0], one.1 > 0) == (next.0[0], next.1 > 0));
            return runs.try_for_each(|run| pair_up(run, store, &mut out)).map(|()| out);
        }
        for change in changes {
            if never_matches {
                out.extend(self.alone(&change.0, false, change.1));
            } else {
                self.change(change, store, &mut out)?;
            }
        }
        // A row can lose its last partner, and gain another.
        Ok(row::net(out))
    }
}
