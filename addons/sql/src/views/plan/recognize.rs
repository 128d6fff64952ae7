//! Plans `match_recognize` as a projection with two kinds of marks, so that DataFusion gives its expressions their types.
//!
//! A [`Read`] stands for each value that is read from the rows of a match. The last column is a [`Recognize`], with the other clauses.

use std::ops::ControlFlow;

use datafusion::arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchema, internal_err, plan_err};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::planner::{PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlanBuilder, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    lit,
};
use datafusion::sql::sqlparser::ast::{
    self, AfterMatchSkip, DuplicateTreatment, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, RowsPerMatch,
    TableFactor, VisitMut, VisitorMut, visit_expressions_mut,
};

use super::columns::{column, id_of};
use super::unsupported;
use super::windows::milliseconds;
use crate::engine::calls::ANY;
use crate::views::keys::automaton::{Automaton, Variable};
use crate::views::keys::pattern::Skip;

/// The parser does not know `within`, so its interval becomes the definition of this variable.
pub(super) const WITHIN: &str = "millpond_within";
const READINGS: [&str; 9] = ["first", "last", "prev", "next", "count", "sum", "avg", "min", "max"];
/// Maximum offset of `first`, `last` and `prev`.
const MAX_OFFSET: usize = 1000;

/// Its arguments are the keys of the partition, the columns of the order, and the condition of each variable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Recognize {
    pub(super) automaton: Automaton,
    pub(super) skip: Skip,
    pub(super) within_ms: Option<u64>,
    pub(super) keys: usize,
    /// Whether each column ascends, and whether its nulls come first.
    pub(super) order: Vec<(bool, bool)>,
}

/// Its argument is an expression over one row.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Read {
    pub(super) function: String,
    pub(super) variable: Option<Variable>,
    pub(super) offset: usize,
    pub(super) is_distinct: bool,
}

/// Returns a mark with its arguments.
pub(super) fn mark<T: ScalarUDFImpl>(expression: &Expr) -> Option<(&T, &[Expr])> {
    match expression {
        Expr::Alias(alias) => mark(&alias.expr),
        Expr::ScalarFunction(call) => call.func.inner().downcast_ref().zip(Some(&call.args[..])),
        _ => None,
    }
}

#[derive(Debug)]
pub(in crate::views) struct Planner;

impl RelationPlanner for Planner {
    fn plan_relation(
        &self,
        relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        let TableFactor::MatchRecognize {
            table,
            partition_by,
            order_by,
            measures,
            rows_per_match,
            after_match_skip,
            pattern,
            symbols,
            alias,
        } = relation
        else {
            return Ok(RelationPlanning::Original(Box::new(relation)));
        };
        if let Some(RowsPerMatch::AllRows(_)) = rows_per_match {
            return unsupported("`all rows per match`. Compute what you need of the rows in `measures`");
        }
        let (table, mut names) = (context.plan(*table)?, Vec::new());
        let automaton = Automaton::new(&pattern, &mut |name| {
            number(&names, name).unwrap_or_else(|| {
                names.push(name.value.to_lowercase());
                names.len() as Variable - 1
            })
        })?;
        let known =
            |name: &Ident| number(&names, name).map_or_else(|| plan_err!("the pattern has no variable `{name}`"), Ok);
        let skip = match &after_match_skip {
            None | Some(AfterMatchSkip::PastLastRow) => Skip::PastLastRow,
            Some(AfterMatchSkip::ToNextRow) => Skip::ToNextRow,
            Some(AfterMatchSkip::ToFirst(name)) => Skip::ToFirst(known(name)?),
            Some(AfterMatchSkip::ToLast(name)) => Skip::ToLast(known(name)?),
        };
        let (schema, mut conditions, mut within_ms) = (table.schema().clone(), vec![lit(true); names.len()], None);
        for ast::SymbolDefinition { symbol, definition } in symbols {
            if symbol.value == WITHIN {
                within_ms = Some(milliseconds(context.sql_to_expr(definition, &schema)?)?);
            } else {
                conditions[usize::from(known(&symbol)?)] = with_reads(definition, &names, &schema, context)?.is_true();
            }
        }
        let keys = partition_by.into_iter().map(|key| context.sql_to_expr(key, &schema)).collect::<Result<Vec<_>>>()?;
        let (mut columns, mut arguments, mut order) = (keys.clone(), keys.clone(), Vec::new());
        for ast::OrderByExpr { expr, options, .. } in order_by {
            arguments.push(context.sql_to_expr(expr, &schema)?);
            let ascends = options.asc.unwrap_or(true);
            order.push((ascends, options.nulls_first.unwrap_or(!ascends)));
        }
        for ast::Measure { expr, alias } in measures {
            columns.push(with_reads(expr, &names, &schema, context)?.alias(context.normalize_ident(alias)));
        }
        let recognize = ScalarUDF::from(Recognize { automaton, skip, within_ms, keys: keys.len(), order });
        columns.push(recognize.call([arguments, conditions].concat()).alias("match_recognize"));
        let marked = LogicalPlanBuilder::new(table).project(columns)?;
        let mut shown = marked.schema().columns();
        shown.pop();
        let plan = marked.project(shown.into_iter().map(Expr::Column))?.build()?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))))
    }
}

fn number(names: &[String], name: &Ident) -> Option<Variable> {
    names.iter().position(|known| *known == name.value.to_lowercase()).map(|at| at as Variable)
}

/// Plans a condition or a measure.
fn with_reads(
    mut written: ast::Expr,
    names: &[String],
    schema: &DFSchema,
    context: &mut dyn RelationPlannerContext,
) -> Result<Expr> {
    let mut found = Reads { names, all: Vec::new() };
    if let ControlFlow::Break(error) = written.visit(&mut found) {
        return Err(error);
    }
    let (mut reads, mut fields) = (Vec::new(), Vec::new());
    for (at, (read, argument)) in found.all.into_iter().enumerate() {
        reads.push(ScalarUDF::from(read).call(vec![context.sql_to_expr(argument, schema)?]));
        fields.push(Field::new(column(at).to_string(), reads[at].get_type(schema)?, true));
    }
    let planned = context.sql_to_expr(written, &DFSchema::try_from(Schema::new(fields))?)?;
    planned
        .transform_up(|part| Ok(id_of(&part).map_or(Transformed::no(part), |at| Transformed::yes(reads[at].clone()))))
        .data()
}

/// Replaces each column and each call that reads the match by a column with its number.
struct Reads<'a> {
    names: &'a [String],
    all: Vec<(Read, ast::Expr)>,
}

impl VisitorMut for Reads<'_> {
    type Break = DataFusionError;

    fn pre_visit_expr(&mut self, expression: &mut ast::Expr) -> ControlFlow<DataFusionError> {
        match self.read(expression) {
            Err(error) => return ControlFlow::Break(error),
            Ok(None) => {}
            Ok(Some(read)) => {
                *expression = ast::Expr::Identifier(Ident::with_quote('"', self.all.len().to_string()));
                self.all.push(read);
            }
        }
        ControlFlow::Continue(())
    }
}

impl Reads<'_> {
    fn read(&self, expression: &ast::Expr) -> Result<Option<(Read, ast::Expr)>> {
        let mut read = Read { function: "last".into(), variable: None, offset: 0, is_distinct: false };
        let mut argument = match expression {
            ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_) => expression.clone(),
            ast::Expr::Function(call) if READINGS.contains(&&*call.name.to_string().to_lowercase()) => {
                self.call(call, &mut read)?
            }
            ast::Expr::Subquery(_) | ast::Expr::InSubquery { .. } | ast::Expr::Exists { .. } => {
                return unsupported("a subquery in `match_recognize`");
            }
            _ => return Ok(None),
        };
        let mut variables = Vec::new();
        let nested = visit_expressions_mut(&mut argument, |part| {
            match part {
                ast::Expr::Function(call) if READINGS.contains(&&*call.name.to_string().to_lowercase()) => {
                    return ControlFlow::Break(());
                }
                ast::Expr::Identifier(_) => variables.push(None),
                ast::Expr::CompoundIdentifier(path) => {
                    variables.push(number(self.names, &path[0]));
                    path.drain(..usize::from(variables[variables.len() - 1].is_some()));
                    if let [only] = &path[..] {
                        *part = ast::Expr::Identifier(only.clone());
                    }
                }
                _ => {}
            }
            ControlFlow::Continue(())
        });
        variables.dedup();
        if nested.is_break() || variables.len() > 1 {
            return unsupported(format!(
                "`{expression}`. Such a call takes the columns of one variable, and no other such call"
            ));
        }
        read.variable = read.variable.or(variables.pop().flatten());
        Ok(Some((read, argument)))
    }

    /// Notes what a call asks for, and returns its argument.
    fn call(&self, call: &ast::Function, read: &mut Read) -> Result<ast::Expr> {
        read.function = call.name.to_string().to_lowercase();
        let FunctionArguments::List(list) = &call.args else { return unsupported(format!("`{call}`")) };
        read.is_distinct = list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
        let (has_offset, one) =
            (matches!(&*read.function, "first" | "last" | "prev"), ast::Value::Number("1".into(), false));
        let offset = match &list.args[..] {
            [_] => Some(usize::from(read.function == "prev")),
            [_, offset] if has_offset => offset.to_string().parse().ok().filter(|offset| *offset <= MAX_OFFSET),
            _ => None,
        };
        let is_plain =
            call.filter.is_none() && call.over.is_none() && list.clauses.is_empty() && read.function != "next";
        let Some((offset, FunctionArg::Unnamed(argument))) = offset.filter(|_| is_plain).zip(list.args.first()) else {
            return unsupported(format!(
                "`{call}` in `match_recognize`. It has aggregates, and `first`, `last` and `prev` by up to {MAX_OFFSET} rows"
            ));
        };
        read.offset = offset;
        match argument {
            FunctionArgExpr::Expr(argument) => return Ok(argument.clone()),
            FunctionArgExpr::Wildcard if read.function == "count" => {}
            FunctionArgExpr::QualifiedWildcard(name) if read.function == "count" => {
                read.variable = number(self.names, &Ident::new(name.to_string()));
            }
            _ => return unsupported(format!("`{call}`")),
        }
        Ok(ast::Expr::value(one))
    }
}

impl ScalarUDFImpl for Read {
    fn name(&self) -> &str {
        "pattern_read"
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(match (&*self.function, &arguments[0]) {
            ("count", _) => DataType::Int64,
            ("sum", DataType::Decimal128(_, places) | DataType::Decimal256(_, places)) => {
                DataType::Decimal256(76, *places)
            }
            ("avg", DataType::Decimal128(_, places) | DataType::Decimal256(_, places)) => {
                DataType::Decimal256(76, places + 4)
            }
            ("sum", of) if of.is_integer() => DataType::Int64,
            ("sum" | "avg", of) if of.is_integer() || of.is_floating() => DataType::Float64,
            (name @ ("sum" | "avg"), of) => return unsupported(format!("`{name}` of {of} in `match_recognize`")),
            (_, of) => of.clone(),
        })
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("only a view finds patterns")
    }
}

impl ScalarUDFImpl for Recognize {
    fn name(&self) -> &str {
        "match_recognize"
    }

    fn signature(&self) -> &Signature {
        &ANY
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("only a view finds patterns")
    }
}
