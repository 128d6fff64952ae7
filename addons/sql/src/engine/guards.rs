//! Evaluates what can fail only on the rows that reach it.
//!
//! The optimizer merges and reorders conditions, and turns `case` into `and`. So the rule does not depend on their order: a term of
//! `and` or `or` fails only for a row that no other term decides.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use datafusion::arrow::compute::{and_kleene, not, or_kleene, prep_null_mask_filter};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::utils::{split_binary_owned, split_conjunction};
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility, ident, lit,
};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};

use super::calls::Call;
use super::scope::{self, Scope};

/// Common functions that need no guard. Leaving one out only costs time.
const SAFE: [&str; 11] = [
    "typed",
    "one_zero",
    "nullable",
    "masked",
    "get_field",
    "lower",
    "upper",
    "starts_with",
    "character_length",
    "nullif",
    "batch_time",
];

pub(crate) fn can_fail(expression: &Expr, schema: &DFSchema) -> bool {
    let found = expression.exists(|part| {
        Ok(match part {
            Expr::BinaryExpr(BinaryExpr { op, right, .. }) => {
                use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
                op.is_numerical_operators()
                    || matches!(op, RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch)
                        && right.any_column_refs()
            }
            Expr::ScalarFunction(call) => !SAFE.contains(&call.name()),
            Expr::Cast(cast) => {
                let (from, to) = (cast.expr.get_type(schema)?, cast.field.data_type());
                let is_wider =
                    to.is_floating() || to.is_signed_integer() && to.primitive_width() > from.primitive_width();
                !(from.is_integer() && is_wider || from.is_string() && to.is_string())
            }
            _ => false,
        })
    });
    found.unwrap_or(true)
}

pub(super) fn simplified(expression: Expr, schema: &DFSchema) -> Result<Expr> {
    let simplifier = ExprSimplifier::new(SimplifyContext::builder().with_schema(Arc::new(schema.clone())).build());
    simplifier.simplify(simplifier.coerce(expression, schema)?)
}

/// Prepares an expression of an analyzed plan for evaluation without the optimizer. For a condition, null is as good as false.
pub(crate) fn compile(expression: Expr, schema: &DFSchema, is_condition: bool) -> Result<Arc<dyn PhysicalExpr>> {
    physical(&guarded(simplified(expression, schema)?, schema, is_condition)?, schema)
}

fn physical(expression: &Expr, schema: &DFSchema) -> Result<Arc<dyn PhysicalExpr>> {
    create_physical_expr(expression, schema, &ExecutionProps::new(), &Default::default())
}

/// Guards the expressions of an optimized node.
pub(super) fn guard(node: LogicalPlan) -> Result<LogicalPlan> {
    let schema = Scope::of(&node).schema;
    match node {
        LogicalPlan::TableScan(_) => Ok(node),
        LogicalPlan::Filter(mut filter) => {
            let terms = split_conjunction(&filter.predicate);
            // These stay visible, so that a scan of Parquet can skip row groups.
            let safe = Vec::from_iter(terms.iter().copied().filter(|term| !can_fail(term, &schema)).cloned());
            if safe.len() < terms.len() {
                filter.predicate = safe
                    .into_iter()
                    .rfold(Terms::call(filter.predicate, Operator::And, &schema, true)?, |rest, term| term.and(rest));
            }
            Ok(LogicalPlan::Filter(filter))
        }
        LogicalPlan::Join(mut join) => {
            join.filter = join.filter.map(|filter| guarded(filter, &schema, true)).transpose()?;
            let keys = join.on.iter_mut().flat_map(|(left, right)| [left, right]);
            // A computed key becomes a column, and a conversion has the name of its argument.
            for (number, key) in keys.enumerate().filter(|(_, key)| key.try_as_col().is_none()) {
                *key = Call::Named(format!("__key_{number}")).on([guarded(std::mem::take(key), &schema, false)?]);
            }
            Ok(LogicalPlan::Join(join))
        }
        _ => scope::replace(node, |old| guarded(old, &schema, false)),
    }
}

fn guarded(expression: Expr, schema: &DFSchema, is_condition: bool) -> Result<Expr> {
    let guard = |part: Expr| match part {
        Expr::BinaryExpr(BinaryExpr { op: Operator::And | Operator::Or, .. }) => {
            Ok(Transformed::new(guarded(part, schema, false)?, true, TreeNodeRecursion::Jump))
        }
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: op @ (Operator::IsNotDistinctFrom | Operator::IsDistinctFrom),
            right,
        }) if right.as_literal() == Some(&true.into()) => {
            let test = Expr::BinaryExpr(BinaryExpr { left: guarded(*left, schema, true)?.into(), op, right });
            Ok(Transformed::new(test, true, TreeNodeRecursion::Jump))
        }
        Expr::Case(mut case) if case.expr.is_none() => {
            for (when, _) in &mut case.when_then_expr {
                **when = guarded(std::mem::take(when), schema, true)?;
            }
            Ok(Transformed::yes(Expr::Case(case)))
        }
        Expr::Lambda(_) => Ok(Transformed::new(part, false, TreeNodeRecursion::Jump)),
        _ => Ok(Transformed::no(part)),
    };
    match expression {
        _ if !can_fail(&expression, schema) => Ok(expression),
        Expr::BinaryExpr(BinaryExpr { op: op @ (Operator::And | Operator::Or), .. }) => {
            Terms::call(expression, op, schema, is_condition)
        }
        _ => expression.transform_down(guard).data(),
    }
}

/// A chain of `and` or of `or`, as a function of the columns in it.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Terms {
    terms: Vec<Arc<dyn PhysicalExpr>>,
    arguments: SchemaRef,
    is_and: bool,
    is_condition: bool,
    is_nullable: bool,
}

impl Terms {
    fn call(chain: Expr, operator: Operator, schema: &DFSchema, is_condition: bool) -> Result<Expr> {
        let is_nullable = chain.nullable(schema)?;
        let mut terms = split_binary_owned(chain, operator);
        terms.sort_by_cached_key(|term| can_fail(term, schema));
        // A function needs an argument.
        let mut arguments = vec![lit(true)];
        let mut as_argument = |part: Expr| {
            if !matches!(part, Expr::Column(_) | Expr::ScalarSubquery(_)) {
                return Ok(Transformed::no(part));
            }
            arguments.push(part);
            Ok(Transformed::yes(ident((arguments.len() - 1).to_string())))
        };
        let terms =
            terms.into_iter().map(|term| guarded(term, schema, is_condition)?.transform_down(&mut as_argument).data());
        let terms = terms.collect::<Result<Vec<_>>>()?;
        let field = |(at, argument): (usize, &Expr)| Ok(Field::new(at.to_string(), argument.get_type(schema)?, true));
        let inner =
            DFSchema::try_from(Schema::new(arguments.iter().enumerate().map(field).collect::<Result<Vec<_>>>()?))?;
        let terms = terms.iter().map(|term| physical(term, &inner)).collect::<Result<_>>()?;
        let is_and = operator == Operator::And;
        Ok(ScalarUDF::from(Terms { terms, arguments: inner.inner().clone(), is_and, is_condition, is_nullable })
            .call(arguments))
    }

    fn evaluate(&self, rows: &RecordBatch) -> Result<BooleanArray> {
        let count = rows.num_rows();
        let or_false =
            |values: BooleanArray| if values.null_count() > 0 { prep_null_mask_filter(&values) } else { values };
        let (mut result, mut waiting) =
            (BooleanArray::from(vec![self.is_and; count]), VecDeque::from_iter(&self.terms));
        let mut failures = 0;
        while let Some(term) = waiting.pop_front() {
            let open = not(&or_false(if self.is_and { not(&result)? } else { result.clone() }))?;
            if open.true_count() == 0 {
                break;
            }
            match term.evaluate_selection(rows, &open) {
                Ok(values) => {
                    let values = values.cast_to(&DataType::Boolean, None)?.into_array(count)?.as_boolean().clone();
                    let values = if self.is_condition { or_false(values) } else { values };
                    (result, failures) =
                        (if self.is_and { and_kleene(&result, &values)? } else { or_kleene(&result, &values)? }, 0);
                }
                Err(_) if failures < waiting.len() => {
                    failures += 1;
                    waiting.push_back(term);
                }
                Err(error) if count == 1 || waiting.is_empty() => return Err(error),
                // The remaining terms may guard each other in different rows.
                Err(_) => {
                    let first = self.evaluate(&rows.slice(0, count / 2))?;
                    let second = self.evaluate(&rows.slice(count / 2, count - count / 2))?;
                    return Ok(first.iter().chain(&second).collect());
                }
            }
        }
        Ok(result)
    }
}

impl ScalarUDFImpl for Terms {
    fn name(&self) -> &str {
        if self.is_and { "guarded_and" } else { "guarded_or" }
    }

    fn signature(&self) -> &Signature {
        // The physical optimizer moves any other condition, also below a join.
        static VOLATILE: LazyLock<Signature> = LazyLock::new(|| Signature::variadic_any(Volatility::Volatile));
        &VOLATILE
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new(Field::new(self.name(), DataType::Boolean, self.is_nullable)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = call.args.iter().map(|argument| argument.to_array(call.number_rows)).collect::<Result<_>>()?;
        Ok(ColumnarValue::Array(Arc::new(self.evaluate(&RecordBatch::try_new(self.arguments.clone(), columns)?)?)))
    }
}
