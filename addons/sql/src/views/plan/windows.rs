//! The table functions `tumble`, `hop` and `session`. Each becomes its table with two calls that mark the bounds of a window.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{ScalarValue, internal_err, plan_err};
use datafusion::error::Result;
use datafusion::logical_expr::planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlanBuilder, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    lit,
};
use datafusion::sql::sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, TableFactor};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;

use super::columns::Id;
use crate::engine::calls::ANY;

pub(super) const FUNCTIONS: [&str; 3] = ["tumble", "hop", "session"];
/// Encloses the keys of `partition by`, which follow the table.
pub(super) const PARTITION: &str = "millpond_partition";
/// The column with the event time of a window's rows.
pub(super) const TIME: &str = "window_time";
pub(super) const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;
const BOUNDS: [&str; 2] = ["window_start", "window_end"];

#[derive(Clone)]
pub(in crate::views) struct Window {
    pub(in crate::views) time: Id,
    /// The start and the end, in microseconds.
    pub(in crate::views) bounds: [Id; 2],
    /// For sessions, this is the gap.
    pub(in crate::views) size_ms: u64,
    /// Sessions have none.
    pub(in crate::views) slide_ms: Option<u64>,
    /// With it, the size and the slide are only the usual ones.
    pub(in crate::views) calendar: Option<Calendar>,
    /// The columns by which sessions are found, if the query names them.
    pub(in crate::views) partition: Option<Vec<Id>>,
}

/// Windows whose length depends on the time zone of their bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::views) enum Calendar {
    Days,
    Months,
}

#[derive(Debug)]
pub(in crate::views) struct Planner {
    /// The query names [`TIME`].
    pub(in crate::views) adds_time: bool,
}

impl RelationPlanner for Planner {
    fn plan_relation(
        &self,
        relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let call = match &relation {
            TableFactor::Table { name, args: Some(call), alias, .. } => Some((name, &call.args[..], alias)),
            TableFactor::TableFunction { expr: ast::Expr::Function(call), alias } => {
                Some((&call.name, arguments(call), alias))
            }
            _ => None,
        };
        let call = call.map(|(name, given, alias)| (name.to_string().to_lowercase(), given, alias));
        let Some((name, given, alias)) = call.filter(|(name, ..)| FUNCTIONS.contains(&&**name)) else {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        };
        let mut given = given.iter().map(plain).collect::<Option<Vec<_>>>().unwrap_or_default();
        let mut keys = Vec::new();
        if let Some(ast::Expr::Function(call)) = given.get(1).copied()
            && call.name.to_string() == PARTITION
            && name == "session"
        {
            keys.extend(arguments(call).iter().filter_map(plain));
            given.remove(1);
        }
        let (table, time, slide, size) = match (&*name, &given[..]) {
            ("tumble", [table, time, size]) => (table, time, Some(size), size),
            ("hop", [table, time, slide, size]) => (table, time, Some(slide), size),
            ("session", [table, time, gap]) => (table, time, None, gap),
            _ => {
                return plan_err!(
                    "write tumble(TABLE, TIME, SIZE), hop(TABLE, TIME, SLIDE, SIZE) or session(TABLE, TIME, GAP)"
                );
            }
        };
        let table =
            context.plan(Parser::new(&GenericDialect).try_with_sql(&table.to_string())?.parse_table_factor()?)?;
        let mut expression = |of: &&ast::Expr| context.sql_to_expr((*of).clone(), table.schema());
        let (time, keys) = (expression(time)?, keys.iter().map(&mut expression).collect::<Result<Vec<_>>>()?);
        let zone = match time.get_type(table.schema())? {
            DataType::Timestamp(_, zone) => zone,
            of if of.is_integer() => Some("UTC".into()),
            of => return plan_err!("the time of `{name}` is {of}. It must be a timestamp, or milliseconds since 1970"),
        };
        let (size, slide) = (expression(size)?, slide.map(expression).transpose()?);
        let is_monthly = name == "tumble" && size == lit(ScalarValue::new_interval_mdn(1, 0, 0));
        let in_ms = |length| if is_monthly { Ok(30 * DAY_MS) } else { milliseconds(length) };
        let (size_ms, slide_ms) = (in_ms(size)?, slide.map(in_ms).transpose()?);
        let is_local = zone.as_deref().is_some_and(|zone| !matches!(zone, "UTC" | "Etc/UTC" | "+00:00" | "Z"));
        let calendar = match slide_ms {
            _ if is_monthly => Some(Calendar::Months),
            Some(DAY_MS) if is_local && size_ms == DAY_MS => Some(Calendar::Days),
            Some(slide_ms) if is_local && !HOUR_MS.is_multiple_of(slide_ms) => {
                return plan_err!(
                    "windows over a local time must be days or months, or begin at each hour or a part of it. For other lengths, \
                     use the time in UTC"
                );
            }
            _ => None,
        };
        let bound = Bound {
            size_ms,
            slide_ms,
            calendar,
            of: DataType::Timestamp(TimeUnit::Microsecond, zone),
            has_time: self.adds_time && !table.schema().has_column_with_unqualified_name(TIME),
        };
        if bound.slide_ms > Some(bound.size_ms) {
            return plan_err!("the slide of `hop` is longer than its size. Write hop(TABLE, TIME, SLIDE, SIZE)");
        }
        let bounds = BOUNDS.into_iter().chain(bound.has_time.then_some(TIME)).map(|name| {
            ScalarUDF::from(bound.clone()).call([&[time.clone(), lit(name)], &keys[..]].concat()).alias(name)
        });
        let kept = table.schema().columns().into_iter().filter(|column| !BOUNDS.contains(&&*column.name));
        let plan = LogicalPlanBuilder::new(table).project(kept.map(Expr::Column).chain(bounds))?.build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias.clone()))))
    }
}

fn arguments(call: &ast::Function) -> &[FunctionArg] {
    if let FunctionArguments::List(list) = &call.args { &list.args } else { &[] }
}

/// Looks through `descriptor(...)`.
fn plain(argument: &FunctionArg) -> Option<&ast::Expr> {
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(expression)) = argument else { return None };
    match expression {
        ast::Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("descriptor") => {
            plain(arguments(call).first()?)
        }
        _ => Some(expression),
    }
}

pub(super) fn milliseconds(interval: Expr) -> Result<u64> {
    if let Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(interval)), _) = interval {
        let ms = i64::from(interval.days) * 86_400_000 + interval.nanoseconds / 1_000_000;
        if interval.months == 0 && interval.nanoseconds % 1_000_000 == 0 && (1..=100_000 * 86_400_000).contains(&ms) {
            return Ok(ms as u64);
        }
    }
    plan_err!(
        "a window needs a constant such as interval '10 seconds', of whole milliseconds up to 100,000 days, without months. `tumble` also takes \
         interval '1 month'"
    )
}

/// Its arguments are the time, the name of the bound, and the keys of `partition by`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Bound {
    pub(super) size_ms: u64,
    pub(super) slide_ms: Option<u64>,
    pub(super) calendar: Option<Calendar>,
    /// [`TIME`] follows the bounds.
    pub(super) has_time: bool,
    of: DataType,
}

impl ScalarUDFImpl for Bound {
    fn name(&self) -> &str {
        "window_bound"
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.of.clone())
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("only a view computes windows")
    }
}
