//! Translates joins with `for system_time as of`.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{internal_err, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::utils::conjunction;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, JoinType, Operator, ScalarFunctionArgs, ScalarUDFImpl, Signature, lit, try_cast,
    when,
};

use super::columns::{Id, column, id_of, ids_in};
use super::conditions::unwidened;
use super::translate::Translator;
use super::{Node, Step, unsupported};
use crate::engine::calls::ANY;

pub(super) const AS_OF: &str = "system_time_as_of";

/// Marks a join. Its argument is the time, or `true` for the current rows.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(in crate::views) struct AsOf;

impl ScalarUDFImpl for AsOf {
    fn name(&self) -> &str {
        AS_OF
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("only a view looks up rows")
    }
}

/// Adds to each row that of a table.
#[derive(Clone)]
pub(in crate::views) struct LookUp {
    pub(in crate::views) input: usize,
    /// Those of the table.
    pub(in crate::views) columns: Vec<Id>,
    /// The value for each part of the table's key.
    pub(in crate::views) key: Vec<Id>,
    /// Without one, it finds the current row.
    pub(in crate::views) time: Option<Id>,
    /// A row without a partner stays.
    pub(in crate::views) keeps: bool,
}

impl Translator<'_> {
    /// Returns the columns that stand for those of the table in `shown`.
    pub(super) fn look_up(
        &mut self,
        node: &mut Node,
        (table, shown): (Node, Vec<Id>),
        (kind, time): (JoinType, Expr),
        mut conditions: Vec<Expr>,
    ) -> Result<Vec<Id>> {
        let (Step::Scan { input, columns, .. }, JoinType::Inner | JoinType::Left) = (table.step, kind) else {
            return unsupported("`for system_time as of` on anything but a table after `join` or `left join`");
        };
        let (name, own) = (&self.inputs[input].name, node.columns());
        let Some(places) = self.inputs[input].found_by.clone() else {
            return plan_err!(
                "`for system_time as of` needs a table whose key has columns, and `{name}` is none. In Python, declare them with \
                 with_columns(..., key_type=...)"
            );
        };
        let mut key = Vec::new();
        for part in places.iter().map(|at| columns[*at]) {
            let value_in = |condition: &Expr| {
                let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = condition else { return None };
                [(left, right), (right, left)].into_iter().find_map(|(one, other)| {
                    let fits = id_of(unwidened(one, &self.columns)) == Some(part) && ids_in(other).is_subset(&own);
                    fits.then(|| ((**other).clone(), id_of(one).is_some()))
                })
            };
            let found = conditions.iter().enumerate().find_map(|(at, condition)| Some((at, value_in(condition)?)));
            let Some((at, (value, is_exact))) = found else {
                let names = self.columns.names(&Vec::from_iter(places.iter().map(|at| columns[*at])));
                return plan_err!(
                    "`for system_time as of` needs an equality for the whole key of `{name}`, which is `{names}`"
                );
            };
            // A wider value may lose digits on its way to the key, so its equality is still tested.
            let value = if is_exact { value } else { try_cast(value, self.columns.field(part).data_type().clone()) };
            conditions.drain(at..at + usize::from(is_exact));
            key.push(node.compute(value, &mut self.columns)?);
        }
        if !ids_in(&time).is_subset(&own) {
            return plan_err!("`for system_time as of` needs the event time of the stream, or batch_time()");
        }
        let time = (time != lit(true)).then(|| node.compute(time, &mut self.columns)).transpose()?;
        if time.is_some_and(|time| !self.columns.is_time(time)) {
            return plan_err!("the time of `for system_time as of` must be a timestamp, or milliseconds since 1970");
        }
        node.push(Step::LookUp(LookUp { input, columns, key, time, keeps: kind == JoinType::Left }));
        self.columns.stage += 1;
        match conjunction(conditions) {
            None => Ok(shown),
            Some(all) if kind == JoinType::Inner => node.filter(all, &mut self.columns).map(|()| shown),
            Some(all) => {
                let fits = column(node.compute(all, &mut self.columns)?);
                shown.iter().map(|id| node.compute(when(fits.clone(), column(*id)).end()?, &mut self.columns)).collect()
            }
        }
    }
}
