//! Adds up the columns of a chunk, so that each of its groups crosses the exchange as one change. crates/engine/FORMAT.md has the layout.

use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, Int64Type, UInt64Type, i256};
use datafusion::common::HashMap;
use datafusion::error::Result;

use super::added;
use super::totals::{Call, Function, Groups, overflow};
use crate::views::arrays;
use crate::views::row::{self, Cells, Change, END, NESTED, NULL, Packed, Row};

/// Begins a summary. No cell begins with it.
const SUMMARY: u8 = u8::MAX;
/// What a new summary reserves for each call.
const CALL_BYTES: usize = 8;

/// What some rows add to one call.
pub(super) struct Term<'r> {
    pub(super) cell: &'r [u8],
    /// The number of values that it stands for.
    pub(super) values: i64,
    /// How often a sum gets the cell.
    pub(super) times: i64,
}

/// Passes on the terms of a summary, or of a row with the argument of each call. Each comes after the number of its call.
#[inline]
pub(super) fn for_each_term<'r>(
    (row, weight): &'r Change,
    mut each: impl FnMut(usize, Term<'r>) -> Result<()>,
) -> Result<()> {
    let value = |cell, weight| Term { cell, values: weight, times: weight };
    let Some((&SUMMARY, parts)) = row.split_first() else {
        let mut arguments = row::cells(row).enumerate().filter(|(_, cell)| *cell != [NULL]);
        return arguments.try_for_each(|(call, cell)| each(call, value(cell, *weight)));
    };
    let number = |cell: &[u8]| row::integer(cell).unwrap_or_default();
    let (mut parts, mut call) = (row::cells(parts), 0);
    while let Some(part) = parts.next() {
        match part {
            [NULL] => {}
            [NESTED, listed @ ..] => {
                let mut listed = row::cells(listed);
                while let Some((cell, weight)) = listed.next().zip(listed.next()) {
                    each(call, value(cell, number(weight)))?;
                }
            }
            values => each(call, Term { cell: parts.next().unwrap_or(&[NULL]), values: number(values), times: 1 })?,
        }
        call += 1;
    }
    Ok(())
}

/// The summaries of a chunk, which grow by one call at a time.
struct Summaries<'c> {
    /// For each row, the number of its group.
    groups: Vec<usize>,
    weights: &'c [i64],
    changes: Vec<(Row, Change)>,
}

/// Returns one change for each different key. `arguments` has a column for each call.
pub(in crate::views) fn summarize(
    of: &Groups,
    keys: &Packed,
    arguments: &[&ArrayRef],
    weights: &[i64],
) -> Result<Vec<(Row, Change)>> {
    let mut all = Summaries { groups: Vec::with_capacity(weights.len()), weights, changes: Vec::new() };
    let mut known = HashMap::<&[u8], usize>::with_capacity(weights.len());
    for (key, weight) in keys.rows().zip(weights) {
        let group = *known.entry(key).or_insert_with(|| {
            let mut summary = Row::with_capacity(1 + CALL_BYTES * arguments.len());
            summary.0.push(SUMMARY);
            all.changes.push((key.into(), (summary, 0)));
            all.changes.len() - 1
        });
        all.groups.push(group);
        let (_, (_, rows)) = &mut all.changes[group];
        *rows = added(*rows, *weight)?;
    }
    of.calls.iter().zip(arguments).try_for_each(|(call, column)| all.add(call, of.counts(call), column))?;
    Ok(all.changes)
}

impl Summaries<'_> {
    fn add(&mut self, call: &Call, is_counted: bool, column: &ArrayRef) -> Result<()> {
        if call.function == Function::Count && !is_counted {
            let nulls = column.logical_nulls();
            let present =
                (0..column.len()).map(|at| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(at)).then_some(()));
            return self.fold(present, |_, (), _| Ok(()), |out, ()| out.0.push(NULL));
        }
        let column = arrays::to_carrier(column)?;
        match (column.data_type(), call.function) {
            _ if is_counted => self.list(&column),
            (DataType::Int64, Function::Least | Function::Greatest) => {
                let choose = if call.function == Function::Least { i64::min } else { i64::max };
                let best = |best: Option<i64>, value, _| Ok(best.map_or(value, |best| choose(best, value)));
                self.fold(column.as_primitive::<Int64Type>().iter(), best, Row::push_integer)
            }
            _ if call.is_extreme() => self.list(&column),
            (DataType::Int64, _) => self.sum(column.as_primitive::<Int64Type>().iter(), i256::from),
            (DataType::UInt64, _) => {
                self.sum(column.as_primitive::<UInt64Type>().iter(), |value| i256::from_i128(value.into()))
            }
            (DataType::Decimal128(..), _) => self.sum(column.as_primitive::<Decimal128Type>().iter(), i256::from_i128),
            (DataType::Decimal256(..), _) => self.sum(column.as_primitive::<Decimal256Type>().iter(), |value| value),
            _ => self.list(&column),
        }
    }

    fn sum<T>(&mut self, values: impl Iterator<Item = Option<T>>, widen: impl Fn(T) -> i256) -> Result<()> {
        let add = |sum: Option<i256>, value, weight: i64| {
            let more = if weight == 1 { Some(widen(value)) } else { widen(value).checked_mul(weight.into()) };
            more.and_then(|more| more.checked_add(sum.unwrap_or_default())).ok_or_else(overflow)
        };
        self.fold(values, add, Row::push_wide)
    }

    /// Appends the number of values, and what `add` has made of them.
    fn fold<T, A: Copy>(
        &mut self,
        values: impl Iterator<Item = Option<T>>,
        add: impl Fn(Option<A>, T, i64) -> Result<A>,
        push: impl Fn(&mut Row, A),
    ) -> Result<()> {
        let mut folds = vec![(0, None); self.changes.len()];
        for ((value, group), weight) in values.zip(&self.groups).zip(self.weights) {
            if let Some(value) = value {
                let (values, folded) = &mut folds[*group];
                (*values, *folded) = (added(*values, *weight)?, Some(add(*folded, value, *weight)?));
            }
        }
        for ((_, (summary, _)), (values, folded)) in self.changes.iter_mut().zip(folds) {
            match folded {
                Some(folded) => {
                    summary.push_integer(values);
                    push(summary, folded);
                }
                None => summary.0.push(NULL),
            }
        }
        Ok(())
    }

    /// Appends each value with its weight.
    fn list(&mut self, column: &ArrayRef) -> Result<()> {
        self.changes.iter_mut().for_each(|(_, (summary, _))| summary.0.push(NESTED));
        let (write, mut cell) = (arrays::writer(column)?, Vec::new());
        for (at, (group, weight)) in self.groups.iter().zip(self.weights).enumerate() {
            cell.clear();
            write(at, &mut cell);
            if cell != [NULL] {
                cell.push_integer(*weight);
                let (_, (summary, _)) = &mut self.changes[*group];
                summary.append(&cell);
            }
        }
        self.changes.iter_mut().for_each(|(_, (summary, _))| summary.0.push(END));
        Ok(())
    }
}
