//! The aggregates of a group. Sums are exact, so a row that leaves has no trace.

use std::borrow::Cow;
use std::cmp::Ordering;

use datafusion::arrow::datatypes::i256;
use datafusion::common::{HashMap, exec_datafusion_err};
use datafusion::error::{DataFusionError, Result};
use millpond::Summand;
use serde::{Deserialize, Serialize};

use super::cell::Cell;
use super::summary::{Term, for_each_term};
use super::{Operator, Store, added, counted};
use crate::views::row::{self, Cells, Change, NULL, Row};

/// What a new result reserves for each call.
const RESULT_BYTES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(in crate::views) enum Function {
    Count,
    Sum,
    Average,
    Least,
    Greatest,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(in crate::views) struct Call {
    pub(in crate::views) function: Function,
    pub(in crate::views) is_distinct: bool,
    pub(in crate::views) is_float: bool,
    /// How many more decimal places the result has than the argument.
    pub(in crate::views) more_places: u32,
}

impl Call {
    pub(in crate::views) fn is_extreme(&self) -> bool {
        matches!(self.function, Function::Least | Function::Greatest)
    }
}

/// What a call has found in the values that are not null.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Total {
    values: i64,
    /// An exact sum or an extreme.
    cell: Cell,
    float: FloatSum,
}

type FloatSum = <f64 as Summand>::Total;

fn add_floats(sum: &mut FloatSum, other: &FloatSum) {
    other.iter().for_each(|(place, amount)| *sum.entry(*place).or_default() += amount);
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::views) struct Totals {
    rows: i64,
    calls: Vec<Total>,
}

#[cold]
pub(super) fn overflow() -> DataFusionError {
    exec_datafusion_err!("a sum overflows 256 bits. Cast its argument to fewer decimal places")
}

impl Total {
    #[inline]
    fn add(&mut self, call: &Call, Term { cell, values, times }: Term<'_>) -> Result<()> {
        self.values = added(self.values, values)?;
        match call.function {
            Function::Count => {}
            Function::Least => self.cell.extend(cell, Ordering::Less),
            Function::Greatest => self.cell.extend(cell, Ordering::Greater),
            _ if call.is_float => self.float = f64::add_to(std::mem::take(&mut self.float), row::float(cell), times),
            _ => self.cell.add(cell, times).ok_or_else(overflow)?,
        }
        Ok(())
    }

    fn push_result(&self, call: &Call, out: &mut Row) -> Result<()> {
        let divisor = if call.function == Function::Average { self.values } else { 1 };
        match call.function {
            Function::Count => out.push_integer(self.values),
            _ if self.values == 0 => out.0.push(NULL),
            _ if call.is_float && !call.is_extreme() => {
                out.push_float(f64::of_total(&self.float).ok_or_else(overflow)? / divisor as f64);
            }
            _ if call.is_extreme() || (divisor, call.more_places) == (1, 0) => {
                self.cell.with_bytes(|cell| out.0.extend_from_slice_copy(cell));
            }
            _ => {
                let sum = self.cell.number().checked_mul(i256::from(10).wrapping_pow(call.more_places));
                out.push_wide(sum.ok_or_else(overflow)? / i256::from(divisor));
            }
        }
        Ok(())
    }
}

impl Totals {
    /// Its calls are the sums of values and of the two parts of their [squares](product). Returns how many values there are, and the
    /// sum of their squared distances to the mean. No digits cancel, because all terms are added exactly.
    pub(super) fn scatter(&self) -> Option<(i64, f64)> {
        let [Total { values: count @ 1.., float: sum, .. }, high, low] = &self.calls[..] else { return None };
        let mean = f64::of_total(sum)? / *count as f64;
        let distance = f64::add_to(sum.clone(), mean, -count);
        let off = f64::of_total(&distance)?;
        let rest = f64::of_total(&f64::add_to(distance, off, -1))?;
        let mut squares = high.float.clone();
        add_floats(&mut squares, &low.float);
        for (factor, times) in [(mean, -count), (off, -2), (rest, -2)] {
            squares = product(mean, factor).into_iter().fold(squares, |sum, part| f64::add_to(sum, part, times));
        }
        let scatter = f64::of_total(&squares)? - off * off / *count as f64;
        Some((*count, if scatter < 0.0 { 0.0 } else { scatter }))
    }
}

/// Returns two floats whose sum is exactly the product.
pub(super) fn product(one: f64, other: f64) -> [f64; 2] {
    [one * other, one.mul_add(other, -(one * other))]
}

/// How often each value of a call that [counts](Groups::counts) has come, less how often it has left.
type Occurrences<'r> = HashMap<(usize, Cow<'r, [u8]>), i64>;

/// A change has the argument of each call, or is a [summary](super::summary). A result has the key and the result of each call.
#[derive(Clone)]
pub(in crate::views) struct Groups {
    pub(in crate::views) calls: Vec<Call>,
    pub(in crate::views) only_appends: bool,
}

impl Groups {
    /// Returns whether a call needs to know how often each value occurs.
    pub(super) fn counts(&self, call: &Call) -> bool {
        if call.is_extreme() { !self.only_appends } else { call.is_distinct }
    }

    /// Without one, [`Totals`] is all that a group stores.
    pub(in crate::views) fn needs_collection(&self) -> bool {
        self.calls.iter().any(|call| self.counts(call))
    }

    pub(in crate::views) fn zero(&self) -> Totals {
        Totals { rows: 0, calls: vec![Total::default(); self.calls.len()] }
    }

    /// Adds a change, unless a call [needs a collection](Self::needs_collection).
    pub(in crate::views) fn add(&self, totals: &mut Totals, change: &Change) -> Result<()> {
        self.add_with(totals, change, &mut Occurrences::default())
    }

    fn add_with<'r>(&self, totals: &mut Totals, change: &'r Change, occurrences: &mut Occurrences<'r>) -> Result<()> {
        totals.rows = added(totals.rows, change.1)?;
        for_each_term(change, |number, term| {
            let call = &self.calls[number];
            let cell = if call.is_extreme() { row::sortable(term.cell) } else { term.cell.into() };
            if !self.counts(call) {
                return totals.calls[number].add(call, Term { cell: &cell, ..term });
            }
            let count = occurrences.entry((number, cell)).or_default();
            added(*count, term.values).map(|sum| *count = sum)
        })
    }

    /// Brings the store up to date, which has each counted value after the number of its call. A total has each of its values once.
    fn count(&self, totals: &mut Totals, occurrences: Occurrences<'_>, store: &mut impl Store<Totals>) -> Result<()> {
        let mut occurrences = Vec::from_iter(occurrences.into_iter().filter(|(_, weight)| *weight != 0));
        occurrences.sort_unstable();
        for of_call in occurrences.chunk_by(|(one, _), (other, _)| one.0 == other.0) {
            let number = of_call[0].0.0;
            let (call, total, prefix) = (&self.calls[number], &mut totals.calls[number], (number as u16).to_be_bytes());
            for ((_, cell), weight) in of_call {
                let entry = Row::of(&[&prefix, cell]);
                let before = store.read(&entry).map_or(0, |value| value.rows);
                // A value that cannot leave needs no count.
                let rows = if self.only_appends { 1 } else { counted(before, *weight)? };
                if rows != before {
                    store.write(entry, (rows > 0).then(|| Totals { rows, calls: Vec::new() }));
                    let values = rows.signum() - before.signum();
                    total.add(call, Term { cell, values, times: values })?;
                }
            }
            if call.is_extreme() {
                let mut values = store.starting_with(&prefix);
                let extreme = if call.function == Function::Least { values.next() } else { values.next_back() };
                total.cell = extreme.map(|(entry, _)| Cell::of(&entry[prefix.len()..])).unwrap_or_default();
            }
        }
        Ok(())
    }

    /// Combines two parts of a window.
    pub(in crate::views) fn merge(&self, mut totals: Totals, others: Totals) -> Result<Totals> {
        totals.rows += others.rows;
        for ((call, total), Total { values, cell, float }) in self.calls.iter().zip(&mut totals.calls).zip(others.calls)
        {
            add_floats(&mut total.float, &float);
            match cell {
                Cell::Empty => total.values += values,
                cell => cell.with_bytes(|cell| total.add(call, Term { cell, values, times: 1 }))?,
            }
        }
        Ok(totals)
    }

    pub(in crate::views) fn result(&self, key: &[u8], totals: &Totals) -> Result<Row> {
        let mut row = Row::with_capacity(key.len() + RESULT_BYTES * self.calls.len());
        row.0.extend_from_slice_copy(key);
        self.calls.iter().zip(&totals.calls).try_for_each(|(call, total)| total.push_result(call, &mut row))?;
        Ok(row)
    }

    pub(super) fn change(&self, totals: &mut Totals, changes: &[Change], store: &mut impl Store<Totals>) -> Result<()> {
        let mut occurrences = Occurrences::default();
        changes.iter().try_for_each(|change| self.add_with(totals, change, &mut occurrences))?;
        self.count(totals, occurrences, store)?;
        counted(0, totals.calls.iter().map(|total| total.values).fold(totals.rows, i64::min)).map(drop)
    }

    /// Returns the new state of a group, and the changes of its result.
    pub(in crate::views) fn update(
        &self,
        key: &Row,
        changes: &[Change],
        before: Option<Totals>,
        store: &mut impl Store<Totals>,
    ) -> Result<(Option<Totals>, [Option<Change>; 2])> {
        let result = |totals: &Option<Totals>| totals.as_ref().map(|totals| self.result(key, totals)).transpose();
        let (old, mut totals) = (result(&before)?, before.unwrap_or_else(|| self.zero()));
        self.change(&mut totals, changes, store)?;
        // A total without `group by` keeps its row.
        let after = Some(totals).filter(|totals| totals.rows > 0 || key.is_empty());
        let new = result(&after)?;
        Ok((after, if old == new { [None, None] } else { [old.zip(Some(-1)), new.zip(Some(1))] }))
    }
}

impl Operator for Groups {
    type Entry = Totals;

    fn apply(&self, key: &Row, changes: Vec<Change>, store: &mut impl Store<Totals>) -> Result<Vec<Change>> {
        let (after, changes) = self.update(key, &changes, store.read(&Row::default()), store)?;
        store.write(Row::default(), after);
        Ok(changes.into_iter().flatten().collect())
    }
}
