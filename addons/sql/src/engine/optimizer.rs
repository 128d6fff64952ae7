//! DataFusion's optimizer, between the rewrites that keep its results right.

use std::sync::Arc;

use datafusion::common::DFSchema;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::logical_expr::utils::{conjunction, split_conjunction_owned};
use datafusion::logical_expr::{Expr, Filter, LogicalPlan};
use datafusion::optimizer::extract_equijoin_predicate::ExtractEquijoinPredicate;
use datafusion::optimizer::push_down_filter::PushDownFilter;
use datafusion::optimizer::{ApplyOrder, Optimizer, OptimizerConfig, OptimizerRule};

use super::scope::Scope;
use super::{correlated, guards, sets, uniqueness};

type Rule = Arc<dyn OptimizerRule + Send + Sync>;

/// How often DataFusion applies its rules.
const PASSES: usize = 3;

/// Returns the rules for a single pass.
pub(super) fn rules() -> Vec<Rule> {
    let (mut repeated, mut last) = (Vec::<Rule>::new(), Vec::new());
    for rule in Optimizer::new().rules {
        match rule.name() {
            "push_down_filter" => {
                repeated.push(Arc::new(Step("push_down_safe_filters", ApplyOrder::TopDown, push_down)))
            }
            // It would take an expression out from behind its guard.
            "common_sub_expression_eliminate" => last.push(rule),
            "replace_distinct_aggregate" | "eliminate_duplicated_expr" | "optimize_projections" => {
                let forget = Step("forget_uniqueness", ApplyOrder::BottomUp, |node, _| uniqueness::forget(node));
                repeated.extend([Arc::new(forget), rule]);
            }
            "extract_equijoin_predicate" => {
                repeated.push(Arc::new(Step("find_equal_keys", ApplyOrder::BottomUp, equal_keys)))
            }
            // Without any key, empty input would have a group.
            "eliminate_group_by_constant" => {}
            _ => repeated.push(rule),
        }
    }
    let first: Rule = Arc::new(Step("keep_nulls_and_duplicates", ApplyOrder::BottomUp, sets::rewrite));
    let guard: Rule = Arc::new(Step("guard", ApplyOrder::BottomUp, |node, _| guards::guard(node)));
    let prepare: Rule = Arc::new(Step("prepare_correlations", ApplyOrder::BottomUp, correlated::prepare));
    [
        vec![prepare, first],
        vec![repeated; PASSES].concat(),
        vec![Arc::new(ExtractEquijoinPredicate::new()), guard],
        last,
    ]
    .concat()
}

#[derive(Debug)]
struct Step(&'static str, ApplyOrder, fn(LogicalPlan, &dyn OptimizerConfig) -> Result<LogicalPlan>);

impl OptimizerRule for Step {
    fn name(&self) -> &str {
        self.0
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(self.1)
    }

    fn rewrite(&self, node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        self.2(node, config).map(Transformed::yes)
    }
}

/// Leaves `is not distinct from` to the end. As a key, it would share its rule for nulls with other keys and neighbouring joins.
fn equal_keys(node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    let LogicalPlan::Join(before) = &node else { return Ok(node) };
    match ExtractEquijoinPredicate::new().rewrite(node.clone(), config)?.data {
        LogicalPlan::Join(after) if after.null_equality != before.null_equality => Ok(node),
        after => Ok(after),
    }
}

/// Returns the terms that can fail, and the others.
fn split(condition: Option<Expr>, schema: &DFSchema) -> (Vec<Expr>, Vec<Expr>) {
    condition.into_iter().flat_map(split_conjunction_owned).partition(|term| guards::can_fail(term, schema))
}

fn filtered(node: LogicalPlan, terms: Vec<Expr>) -> Result<LogicalPlan> {
    let Some(condition) = conjunction(terms) else { return Ok(node) };
    Filter::try_new(condition, Arc::new(node)).map(LogicalPlan::Filter)
}

/// Pushes conditions down, but none that can fail to where it would see more rows.
fn push_down(mut node: LogicalPlan, config: &dyn OptimizerConfig) -> Result<LogicalPlan> {
    let mut terms = Vec::new();
    while let LogicalPlan::Filter(filter) = node {
        let new =
            Vec::from_iter(split_conjunction_owned(filter.predicate).into_iter().filter(|term| !terms.contains(term)));
        terms.splice(..0, new);
        node = Arc::unwrap_or_clone(filter.input);
    }
    let (held, pushed) = match node {
        // A total has a row even without input.
        LogicalPlan::Aggregate(ref groups) if matches!(groups.group_expr[..], [] | [Expr::GroupingSet(_)]) => {
            (terms, Vec::new())
        }
        LogicalPlan::Join(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) | LogicalPlan::Unnest(_) => {
            split(conjunction(terms), node.schema())
        }
        _ => (Vec::new(), terms),
    };
    let (schema, mut of_join) = (Scope::of(&node).schema, Vec::new());
    if let LogicalPlan::Join(join) = &mut node {
        let (held, pushed) = split(join.filter.take(), &schema);
        (of_join, join.filter) = (held, conjunction(pushed));
    }
    let node = PushDownFilter::new().rewrite(filtered(node, pushed)?, config)?.data;
    let put_back = |mut node| {
        if let LogicalPlan::Join(join) = &mut node {
            join.filter = conjunction(join.filter.take().into_iter().chain(of_join.drain(..)));
        }
        Ok(Transformed::new(
            node,
            true,
            if of_join.is_empty() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue },
        ))
    };
    match node.transform_down(put_back)?.data {
        // Two filters would be merged again after their guards are set.
        LogicalPlan::Filter(rest) => filtered(Arc::unwrap_or_clone(rest.input), [vec![rest.predicate], held].concat()),
        node => filtered(node, held),
    }
}
