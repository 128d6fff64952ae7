//! Finds the columns that tell the rows of a result apart.

use super::columns::{Id, Ids, id_of};
use super::conditions::unwidened;
use super::{Node, Step};
use crate::views::keys::join::Kind;
use crate::views::plan::columns::Columns;

impl Node {
    /// Returns the positions of the earliest of some columns that make a key.
    pub(in crate::views) fn key_among(&self, ids: &[Id], columns: &Columns) -> Option<Vec<usize>> {
        let is_key = |key: &Vec<usize>| self.is_unique(key.iter().map(|at| ids[*at]).collect(), columns);
        let shorten = |key: Vec<usize>, last| {
            Some(key.iter().copied().filter(|at| *at != last).collect()).filter(is_key).unwrap_or(key)
        };
        Some((0..ids.len()).rev().fold(Some((0..ids.len()).collect()).filter(is_key)?, shorten))
    }

    /// Returns whether no two rows can agree in these columns.
    pub(in crate::views) fn is_unique(&self, known: Ids, columns: &Columns) -> bool {
        self.has_one_row(known, columns, false)
    }

    /// Returns whether these columns are unique, and their changes keep their order in a cluster. Otherwise a row can move to another
    /// task, and arrive from there before its earlier task has taken it back.
    pub(in crate::views) fn is_steady(&self, known: Ids, columns: &Columns) -> bool {
        self.has_one_row(known, columns, true)
    }

    fn has_one_row(&self, mut known: Ids, columns: &Columns, in_one_task: bool) -> bool {
        self.add_implied(&mut known, columns);
        let below = |side: usize| self.inputs[side].has_one_row(known.clone(), columns, in_one_task);
        match &self.step {
            Step::Scan { key, .. } => key.as_ref().is_some_and(|key| key.is_subset(&known)),
            Step::Compute(_) | Step::Filter(_) | Step::Over(_) | Step::LookUp(_) => below(0),
            Step::Aggregate(groups) => groups.keys.is_subset(&known),
            Step::Top(top) => {
                let has_partition = top.partition.is_subset(&known);
                has_partition && (top.limit == Some(1) || known.contains(&top.number))
                    || (has_partition || !in_one_task) && below(0)
            }
            Step::Join(join) if in_one_task && !join.on.iter().all(|(pair, _)| known.contains(&pair[0])) => false,
            Step::Join(join) => {
                let has_one_partner = |side: usize| {
                    self.inputs[side].has_one_row(
                        join.on.iter().map(|(pair, _)| pair[side]).chain(known.clone()).collect(),
                        columns,
                        in_one_task,
                    )
                };
                match join.kind {
                    Kind::Mark => below(0),
                    Kind::Full => false,
                    _ if below(0) => has_one_partner(1),
                    kind => kind == Kind::Inner && below(1) && has_one_partner(0),
                }
            }
            Step::Unnest { .. } | Step::Union(_) | Step::Window(_) | Step::Pattern(_) => false,
        }
    }

    /// Adds the columns whose values follow from the known ones.
    fn add_implied(&self, known: &mut Ids, columns: &Columns) {
        let pairs: Vec<[Id; 2]> = match &self.step {
            Step::Compute(all) => {
                all.iter().filter_map(|(id, value)| Some([*id, id_of(unwidened(value, columns))?])).collect()
            }
            Step::Join(join) if join.kind == Kind::Inner => join.on.iter().map(|(pair, _)| *pair).collect(),
            Step::Window(window) if window.slide_ms.is_some() => vec![window.bounds],
            Step::Union(_) | Step::Join(super::Join { kind: Kind::Full, .. }) => return,
            _ => Vec::new(),
        };
        let extend = |known: &mut Ids| {
            pairs.iter().for_each(|pair| {
                if pair.iter().any(|id| known.contains(id)) {
                    known.extend(pair)
                }
            })
        };
        extend(known);
        self.inputs.iter().for_each(|input| input.add_implied(known, columns));
        extend(known);
    }
}
