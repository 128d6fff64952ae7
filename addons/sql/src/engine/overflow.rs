//! Replaces DataFusion's arithmetic on integers, which wraps around, with arithmetic that fails.

use std::sync::Arc;

use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DFSchema, internal_err, plan_err};
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, Volatility, WindowFunctionDefinition,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::physical_expr_common::datum::apply;

use super::average::widen;
use super::numbers::is_wide;
use super::sum::checked_sum;

/// Runs after type coercion, so both operands have one type, and before constants are folded.
#[derive(Debug)]
pub(super) struct FailOnOverflow;

impl AnalyzerRule for FailOnOverflow {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        let rewrite = |node: LogicalPlan| {
            let (schema, names) = (merge_schema(&node.inputs()), NamePreserver::new(&node));
            node.map_expressions(|expression| {
                let name = names.save(&expression);
                Ok(expression.transform_up(|part| checked(part, &schema))?.update_data(|new| name.restore(new)))
            })
        };
        plan.transform_up_with_subqueries(rewrite).data()
    }

    fn name(&self) -> &str {
        "fail_on_overflow"
    }
}

fn checked(expression: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    let averaged = match &expression {
        Expr::AggregateFunction(call) if call.func.name() == "avg" => call.params.args.first(),
        Expr::WindowFunction(call) if call.fun.name() == "avg" => call.params.args.first(),
        _ => None,
    };
    // In nanoseconds, 64 bits hold only 292 years.
    if let Some(Ok(DataType::Duration(_))) = averaged.map(|argument| argument.get_type(schema)) {
        return plan_err!("an `avg` of durations can overflow unnoticed. Use avg(extract(epoch from ...))");
    }
    let is_integer = |operand: &Expr| operand.get_type(schema).map(|found| found.is_integer());
    let is_exact =
        |arguments: &[Expr]| arguments[0].get_type(schema).map(|found| !found.is_floating() && !is_wide(&found));
    let call = |operator, operands| {
        ScalarUDF::from(Checked { operator, signature: Signature::variadic_any(Volatility::Immutable) }).call(operands)
    };
    Ok(Transformed::yes(match expression {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: op @ (Operator::Plus | Operator::Minus | Operator::Multiply),
            right,
        }) if is_integer(&left)? && is_integer(&right)? => call(op, vec![*left, *right]),
        Expr::Negative(operand) if is_integer(&operand)? => call(Operator::Minus, vec![*operand]),
        Expr::AggregateFunction(mut sum) if sum.func.name() == "sum" && is_exact(&sum.params.args)? => {
            sum.func = checked_sum();
            Expr::AggregateFunction(sum)
        }
        Expr::WindowFunction(mut sum) if sum.fun.name() == "sum" && is_exact(&sum.params.args)? => {
            sum.fun = WindowFunctionDefinition::AggregateUDF(checked_sum());
            Expr::WindowFunction(sum)
        }
        Expr::AggregateFunction(mut average) if average.func.name() == "avg" => {
            average.func = widen(&mut average.params.args[0], schema)?.unwrap_or(average.func);
            Expr::AggregateFunction(average)
        }
        Expr::WindowFunction(mut average) if average.fun.name() == "avg" => {
            let wide = widen(&mut average.params.args[0], schema)?;
            average.fun = wide.map_or(average.fun, WindowFunctionDefinition::AggregateUDF);
            Expr::WindowFunction(average)
        }
        other => return Ok(Transformed::no(other)),
    }))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Checked {
    operator: Operator,
    signature: Signature,
}

impl ScalarUDFImpl for Checked {
    fn name(&self) -> &str {
        match self.operator {
            Operator::Plus => "checked_add",
            Operator::Minus => "checked_sub",
            _ => "checked_mul",
        }
    }

    /// Other nodes refer to the expression by its original name, and a grouping set cannot have an alias.
    fn schema_name(&self, operands: &[Expr]) -> Result<String> {
        Ok(match operands {
            [left, right] => format!("{} {} {}", left.schema_name(), self.operator, right.schema_name()),
            _ => format!("(- {})", operands[0].schema_name()),
        })
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, operands: &[DataType]) -> Result<DataType> {
        Ok(operands[0].clone())
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let is_nullable = call.arg_fields.iter().any(|operand| operand.is_nullable());
        Ok(Arc::new(Field::new(self.name(), call.arg_fields[0].data_type().clone(), is_nullable)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match (self.operator, &call.args[..]) {
            (Operator::Plus, [left, right]) => apply(left, right, numeric::add),
            (Operator::Minus, [left, right]) => apply(left, right, numeric::sub),
            (Operator::Multiply, [left, right]) => apply(left, right, numeric::mul),
            (Operator::Minus, [only]) => Ok(numeric::neg(&only.to_array(call.number_rows)?)?.into()),
            _ => internal_err!("{} has the wrong number of operands", self.name()),
        }
    }
}
