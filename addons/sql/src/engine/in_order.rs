//! Reads the branches of a `union` one after the other, and keeps the order that a query asks for.
//!
//! Each branch is a partition, whatever the settings say, and DataFusion merges partitions in the order in which rows arrive.
//! The same step also hides what DataFusion believes about rows where it would draw wrong conclusions.

use std::fmt;
use std::sync::Arc;

use datafusion::common::JoinType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::config::ConfigOptions;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_optimizer::output_requirements::OutputRequirements;
use datafusion::physical_plan::PhysicalExpr;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::scalar_subquery::ScalarSubqueryExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::{TryStreamExt, stream};

type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
pub(super) struct ReadInOrder;

impl PhysicalOptimizerRule for ReadInOrder {
    fn optimize(&self, plan: Plan, options: &ConfigOptions) -> Result<Plan> {
        let wrap = |node: Plan| match partitions(&node) {
            2.. => Ok(Transformed::yes(in_order(node, false))),
            _ if adds_nulls(&node) => Ok(Transformed::yes(in_order(node, true))),
            _ if has_ordered_window(&node) => node.map_children(|input| Ok(Transformed::yes(in_order(input, true)))),
            _ => Ok(Transformed::no(node)),
        };
        keep_order_by(plan.transform_up(wrap).data()?, options)
    }

    fn name(&self) -> &str {
        "read_in_order"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// DataFusion does not find the `order by` of a query with a scalar subquery, and can remove the sort as unnecessary.
fn keep_order_by(plan: Plan, options: &ConfigOptions) -> Result<Plan> {
    if plan.downcast_ref::<ScalarSubqueryExec>().is_none() {
        return Ok(plan);
    }
    let mut children: Vec<Plan> = plan.children().into_iter().cloned().collect();
    children[0] = OutputRequirements::new_add_mode().optimize(children[0].clone(), options)?;
    replace_children_if_necessary(plan, children)
}

fn partitions(plan: &Plan) -> usize {
    plan.properties().output_partitioning().partition_count()
}

/// A constant column would still count as constant after such a node, and be dropped from sorts and partitions.
fn adds_nulls(node: &Plan) -> bool {
    let join = node
        .downcast_ref()
        .map(HashJoinExec::join_type)
        .or_else(|| node.downcast_ref().map(NestedLoopJoinExec::join_type));
    matches!(join, Some(JoinType::Left | JoinType::Right | JoinType::Full))
        || node.downcast_ref::<AggregateExec>().is_some_and(|groups| !groups.group_expr().is_single())
}

/// On input in the opposite order, `array_agg` and `string_agg` would run backwards, and running aggregates would subtract rows.
fn has_ordered_window(node: &Plan) -> bool {
    let calls = node
        .downcast_ref()
        .map(WindowAggExec::window_expr)
        .or_else(|| node.downcast_ref().map(BoundedWindowAggExec::window_expr));
    calls.unwrap_or_default().iter().any(|call| !call.order_by().is_empty())
}

fn in_order(input: Plan, is_opaque: bool) -> Plan {
    let mut properties = CoalescePartitionsExec::new(input.clone()).properties().clone();
    if is_opaque {
        properties =
            Arc::new(Arc::unwrap_or_clone(properties).with_eq_properties(EquivalenceProperties::new(input.schema())));
    }
    Arc::new(InOrderExec { input, properties, is_opaque })
}

#[derive(Debug)]
struct InOrderExec {
    input: Plan,
    properties: Arc<PlanProperties>,
    /// Nothing is known about constant or equal columns.
    is_opaque: bool,
}

impl DisplayAs for InOrderExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for InOrderExec {
    fn name(&self) -> &str {
        "InOrderExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(in_order(children.swap_remove(0), self.is_opaque))
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, _: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = self.input.clone();
        let branches = (0..partitions(&input)).map(move |partition| input.execute(partition, task.clone()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::iter(branches).try_flatten())))
    }
}
