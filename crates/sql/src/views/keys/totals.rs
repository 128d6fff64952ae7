//! The aggregates of a group. Sums are exact, so a row that leaves has no trace.

use datafusion::arrow::datatypes::i256;
use datafusion::common::exec_datafusion_err;
use datafusion::error::{DataFusionError, Result};
use millpond::Summand;
use serde::{Deserialize, Serialize};

use super::{Operator, Store, counted};
use crate::views::row::{self, Change, NULL, Row};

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
    /// An exact sum or an extreme. It is empty before the first value.
    cell: Row,
    float: <f64 as Summand>::Total,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::views) struct Totals {
    rows: i64,
    calls: Vec<Total>,
}

fn overflow() -> DataFusionError {
    exec_datafusion_err!("a sum overflows 256 bits. Cast its argument to fewer decimal places")
}

impl Total {
    fn add(&mut self, call: &Call, cell: &[u8], weight: i64) -> Result<()> {
        self.values = counted(self.values, weight)?;
        self.include(call, cell, weight)
    }

    fn include(&mut self, call: &Call, cell: &[u8], weight: i64) -> Result<()> {
        if call.is_extreme() {
            if self.cell.is_empty() || (*cell < *self.cell) == (call.function == Function::Least) {
                self.cell = Row::of(&[cell]);
            }
        } else if call.is_float {
            self.float = f64::add_to(std::mem::take(&mut self.float), row::float(cell), weight);
        } else if call.function != Function::Count {
            let before = if self.cell.is_empty() { i256::ZERO } else { row::number(&self.cell) };
            let sum = row::number(cell).checked_mul(weight.into()).and_then(|more| more.checked_add(before));
            self.cell.0.clear();
            self.cell.push_number(&sum.ok_or_else(overflow)?.to_be_bytes());
        }
        Ok(())
    }

    fn push_result(&self, call: &Call, out: &mut Row) -> Result<()> {
        let divisor = if call.function == Function::Average { self.values } else { 1 };
        match call.function {
            Function::Count => out.push_integer(self.values),
            _ if self.values == 0 => out.0.push(NULL),
            _ if call.is_extreme() => out.0.extend_from_slice(&self.cell),
            _ if call.is_float => out.push_float(f64::of_total(&self.float).ok_or_else(overflow)? / divisor as f64),
            _ => {
                let sum = row::number(&self.cell).checked_mul(i256::from(10).wrapping_pow(call.more_places));
                out.push_number(&(sum.ok_or_else(overflow)? / i256::from(divisor)).to_be_bytes());
            }
        }
        Ok(())
    }
}

/// A change has the argument of each call. A result has the key and the result of each call.
pub(in crate::views) struct Groups {
    pub(in crate::views) calls: Vec<Call>,
    pub(in crate::views) only_appends: bool,
}

impl Groups {
    /// Returns whether a call needs to know how often each value occurs.
    fn counts(&self, call: &Call) -> bool {
        if call.is_extreme() { !self.only_appends } else { call.is_distinct }
    }

    /// Without one, [`Totals`] is all that a group stores.
    pub(in crate::views) fn needs_collection(&self) -> bool {
        self.calls.iter().any(|call| self.counts(call))
    }

    pub(in crate::views) fn zero(&self) -> Totals {
        Totals { rows: 0, calls: vec![Total::default(); self.calls.len()] }
    }

    /// The store has each counted value after the number of its call.
    pub(in crate::views) fn add(
        &self,
        totals: &mut Totals,
        (row, weight): &Change,
        store: &mut impl Store<Totals>,
    ) -> Result<()> {
        totals.rows = counted(totals.rows, *weight)?;
        for (((number, call), total), cell) in (0_u16..).zip(&self.calls).zip(&mut totals.calls).zip(row::cells(row)) {
            if cell == [NULL] {
                continue;
            }
            let mut weight = *weight;
            let cell = &*if call.is_extreme() { row::sortable(cell) } else { cell.into() };
            if self.counts(call) {
                let entry = Row::of(&[&number.to_be_bytes(), cell]);
                let before = store.read(&entry).map_or(0, |value| value.rows);
                // A value that cannot leave needs no count.
                let rows = if self.only_appends { 1 } else { counted(before, weight)? };
                if rows != before {
                    store.write(entry, (rows > 0).then(|| Totals { rows, calls: Vec::new() }));
                }
                weight = rows.signum() - before.signum();
            }
            total.add(call, cell, weight)?;
        }
        Ok(())
    }

    /// Combines two parts of a window.
    pub(in crate::views) fn merge(&self, mut totals: Totals, others: Totals) -> Result<Totals> {
        totals.rows += others.rows;
        for ((call, total), other) in self.calls.iter().zip(&mut totals.calls).zip(others.calls) {
            total.values += other.values;
            other.float.into_iter().for_each(|(place, amount)| *total.float.entry(place).or_default() += amount);
            if !other.cell.is_empty() {
                total.include(call, &other.cell, 1)?;
            }
        }
        Ok(totals)
    }

    pub(in crate::views) fn result(&self, mut key: Row, totals: &Totals) -> Result<Row> {
        self.calls.iter().zip(&totals.calls).try_for_each(|(call, total)| total.push_result(call, &mut key))?;
        Ok(key)
    }

    /// Returns the new state of a group, and the changes of its result.
    pub(in crate::views) fn update(
        &self,
        key: &Row,
        changes: Vec<Change>,
        before: Option<Totals>,
        store: &mut impl Store<Totals>,
    ) -> Result<(Option<Totals>, Vec<Change>)> {
        let result =
            |totals: &Option<Totals>| totals.as_ref().map(|totals| self.result(key.clone(), totals)).transpose();
        let (old, mut totals) = (result(&before)?, before.unwrap_or_else(|| self.zero()));
        let changes = if self.only_appends { changes } else { row::net(changes) };
        changes.iter().try_for_each(|change| self.add(&mut totals, change, store))?;
        for ((number, call), total) in (0_u16..).zip(&self.calls).zip(&mut totals.calls) {
            if call.is_extreme() && self.counts(call) {
                let prefix = number.to_be_bytes();
                let mut values = store.starting_with(&prefix);
                let extreme = if call.function == Function::Least { values.next() } else { values.next_back() };
                total.cell = extreme.map(|(entry, _)| Row::of(&[&entry[prefix.len()..]])).unwrap_or_default();
            }
        }
        // A total without `group by` keeps its row.
        let after = Some(totals).filter(|totals| totals.rows > 0 || key.is_empty());
        let new = result(&after)?;
        Ok((after, row::net(old.zip(Some(-1)).into_iter().chain(new.zip(Some(1))).collect())))
    }
}

impl Operator for Groups {
    type Entry = Totals;

    fn apply(&self, key: &Row, changes: Vec<Change>, store: &mut impl Store<Totals>) -> Result<Vec<Change>> {
        let (after, changes) = self.update(key, changes, store.read(&Row::default()), store)?;
        store.write(Row::default(), after);
        Ok(changes)
    }
}
