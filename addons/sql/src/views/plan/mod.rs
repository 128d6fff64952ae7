//! The plan of a view. The text decides it, and DataFusion's optimizer never does, because the plan decides what is stored.
//!
//! `translate` makes it of DataFusion's analysed plan, with `groups`, `subqueries`, `over`, `windows`, `look_ups` and `patterns`, after `spelling` has
//! prepared the text. `conditions` has the few rules that move filters, `unique` finds keys, and `intervals` the bounds of joins.

pub(super) mod columns;
pub(super) mod conditions;
mod groups;
pub(super) mod intervals;
pub(super) mod look_ups;
pub(super) mod over;
pub(super) mod patterns;
pub(super) mod recognize;
pub(super) mod spelling;
mod subqueries;
pub(super) mod translate;
mod unique;
pub(super) mod windows;

use std::fmt::Display;

use datafusion::common::plan_err;
use datafusion::error::Result;
use datafusion::logical_expr::Expr;

use super::keys::join::Kind;
use super::keys::top::Direction;
use super::keys::totals::Call;
use columns::{Id, Ids};

pub(super) fn unsupported<T>(what: impl Display) -> Result<T> {
    plan_err!("a view does not support {what}")
}

/// A step and its inputs. Only an aggregate, a pattern, a union and the right side of a mark hide the columns below them.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) step: Step,
    pub(super) inputs: Vec<Node>,
}

#[derive(Clone)]
pub(super) enum Step {
    Scan {
        input: usize,
        columns: Vec<Id>,
        key: Option<Ids>,
    },
    Compute(Vec<(Id, Expr)>),
    Filter(Expr),
    Unnest {
        list: Id,
        element: Id,
    },
    /// Each column, with those that the inputs have for it.
    Union(Vec<(Id, Vec<Id>)>),
    Aggregate(Aggregate),
    Join(Join),
    LookUp(look_ups::LookUp),
    Top(Top),
    Over(over::Over),
    Pattern(patterns::Pattern),
    Window(windows::Window),
}

#[derive(Clone, Default)]
pub(super) struct Aggregate {
    pub(super) keys: Ids,
    /// Each call, between its result and its argument.
    pub(super) calls: Vec<(Id, Call, Id)>,
    /// The calls that need all rows of a closed window, each after its result.
    pub(super) collected: Vec<(Id, Expr)>,
}

#[derive(Clone)]
pub(super) struct Join {
    pub(super) kind: Kind,
    /// The columns that must be equal, and whether nulls match.
    pub(super) on: Vec<([Id; 2], bool)>,
    pub(super) others: Vec<Expr>,
    pub(super) mark: Option<Id>,
}

#[derive(Clone)]
pub(super) struct Top {
    pub(super) partition: Ids,
    pub(super) order: Vec<(Id, Direction)>,
    pub(super) number: Id,
    pub(super) limit: Option<usize>,
}

impl Node {
    pub(super) fn columns(&self) -> Ids {
        let (own, passed): (Vec<Id>, _) = match &self.step {
            Step::Scan { columns, .. } => (columns.clone(), 0),
            Step::Compute(computed) => (computed.iter().map(|(id, _)| *id).collect(), 1),
            Step::Filter(_) => (Vec::new(), 1),
            Step::Unnest { element: id, .. }
            | Step::Top(Top { number: id, .. })
            | Step::Join(Join { mark: Some(id), .. }) => (vec![*id], 1),
            Step::Union(columns) => (columns.iter().map(|(id, _)| *id).collect(), 0),
            Step::Aggregate(Aggregate { keys, calls, collected }) => {
                let results = calls.iter().map(|call| call.0).chain(collected.iter().map(|call| call.0));
                (results.chain(keys.clone()).collect(), 0)
            }
            Step::LookUp(look_up) => (look_up.columns.clone(), 1),
            Step::Join(_) => (Vec::new(), 2),
            Step::Over(over) => (over.figures.iter().map(|figure| figure.0).collect(), 1),
            Step::Pattern(pattern) => {
                (pattern.measured.iter().map(|term| term.result).chain(pattern.partition.clone()).collect(), 0)
            }
            Step::Window(window) => (window.bounds.into(), 1),
        };
        self.inputs[..passed].iter().flat_map(Node::columns).chain(own).collect()
    }

    pub(super) fn count(&self, matches: &dyn Fn(&Step) -> bool) -> usize {
        usize::from(matches(&self.step)) + self.inputs.iter().map(|input| input.count(matches)).sum::<usize>()
    }
}
