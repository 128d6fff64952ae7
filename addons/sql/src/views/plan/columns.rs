//! The columns of a plan. Each has a number, which expressions use as its name, and a meaning, which aliases do not change.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, ExprSchemable};
use millpond::extend::hash;
use serde::Serialize;

use crate::views::arrays;
use crate::views::keys::top::Direction;

pub(in crate::views) type Id = usize;
pub(in crate::views) type Ids = BTreeSet<Id>;

pub(in crate::views) fn column(id: Id) -> Expr {
    Expr::Column(Column::new_unqualified(id.to_string()))
}

pub(in crate::views) fn id_of(expression: &Expr) -> Option<Id> {
    if let Expr::Column(column) = expression { column.name.parse().ok() } else { None }
}

pub(in crate::views) fn ids_in(expression: &Expr) -> Ids {
    expression.column_refs().iter().filter_map(|column| column.name.parse().ok()).collect()
}

/// Checkpoints store these hashes, so nothing in them may depend on how a library prints its types.
pub(in crate::views) fn digest(value: &impl Serialize) -> u64 {
    hash::key_hash(&serde_json::to_vec(value).expect("texts, numbers and lists have a JSON form"))
}

/// Describes what the stored cells of a type mean. The width of a number is no part of that.
fn describe(of: &DataType) -> String {
    use DataType as T;
    match of {
        T::Decimal128(_, places) | T::Decimal256(_, places) => format!("decimal {places}"),
        T::Timestamp(unit, zone) => format!("timestamp {} {}", *unit as u8, zone.as_deref().unwrap_or_default()),
        T::Time32(unit) | T::Time64(unit) => format!("time {}", *unit as u8),
        T::Duration(unit) => format!("duration {}", *unit as u8),
        T::List(of) | T::LargeList(of) | T::FixedSizeList(of, _) | T::Map(of, _) => {
            format!("[{}]", describe(of.data_type()))
        }
        T::Struct(fields) => format!(
            "({})",
            Vec::from_iter(fields.iter().map(|of| of.name().clone() + " " + &describe(of.data_type()))).join(", ")
        ),
        T::Boolean => "boolean".into(),
        T::Date32 => "date".into(),
        _ if of.is_integer() => "integer".into(),
        _ if of.is_floating() => format!("float {}", of.primitive_width().unwrap_or(0)),
        _ if of.is_string() => "text".into(),
        _ => "other".into(),
    }
}

struct Info {
    field: FieldRef,
    /// For messages.
    name: String,
    /// The position of the first column of an input that it comes from.
    origin: usize,
    meaning: u64,
}

#[derive(Default)]
pub(in crate::views) struct Columns {
    all: Vec<Info>,
    /// The number of inputs and joins so far. An expression means something else after an outer join than before it.
    pub(super) stage: usize,
    read: usize,
}

impl Columns {
    /// Adds a column that a step makes of others. Without any, it comes after all earlier ones.
    pub(super) fn add(&mut self, field: &Field, how: &impl Serialize, from: &[Id]) -> Id {
        let origin = from.iter().map(|id| self.all[*id].origin).min().unwrap_or(usize::MAX);
        let meaning = digest(&(self.stage, how, self.meanings(from), describe(field.data_type())));
        self.all.push(Info {
            field: Arc::new(field.clone().with_name(self.all.len().to_string()).with_nullable(true)),
            name: field.name().clone(),
            origin,
            meaning,
        });
        self.all.len() - 1
    }

    pub(super) fn add_read(&mut self, field: &Field) -> Id {
        let id = self.add(field, field.name(), &[]);
        (self.all[id].origin, self.read) = (self.read, self.read + 1);
        id
    }

    pub(super) fn add_computed(&mut self, expression: &Expr) -> Result<Id> {
        let (field, meaning) = (self.field_of(expression)?, self.meaning_of(expression)?);
        let from = self.sorted(ids_in(expression));
        let field = (*field).clone().with_name(format!("a value of ({})", self.names(&from)));
        Ok(self.add(&field, &meaning, &from))
    }

    pub(in crate::views) fn field(&self, id: Id) -> &FieldRef {
        &self.all[id].field
    }

    pub(in crate::views) fn names(&self, ids: &[Id]) -> String {
        Vec::from_iter(ids.iter().map(|id| &*self.all[*id].name)).join(", ")
    }

    /// Returns whether a column has a type that can hold an event time.
    pub(super) fn is_time(&self, id: Id) -> bool {
        let of = self.field(id).data_type();
        matches!(of, DataType::Timestamp(..)) || of.is_integer()
    }

    /// Returns the first column of an order, if it ascends and can hold an event time.
    pub(in crate::views) fn time_of(&self, order: &[(Id, Direction)]) -> Option<Id> {
        order.first().filter(|(id, direction)| direction.ascends && self.is_time(*id)).map(|(id, _)| *id)
    }

    pub(super) fn field_of(&self, expression: &Expr) -> Result<FieldRef> {
        Ok(expression.to_field(&DFSchema::try_from(self.schema(&Vec::from_iter(ids_in(expression))))?)?.1)
    }

    pub(in crate::views) fn schema(&self, ids: &[Id]) -> SchemaRef {
        Arc::new(Schema::new(Vec::from_iter(ids.iter().map(|id| self.field(*id).clone()))))
    }

    pub(in crate::views) fn meanings(&self, ids: &[Id]) -> Vec<u64> {
        ids.iter().map(|id| self.all[*id].meaning).collect()
    }

    /// Returns the place of a column in stored rows, which does not depend on the order in which a query names it.
    pub(in crate::views) fn place(&self, id: Id) -> (usize, u64, Id) {
        (self.all[id].origin, self.all[id].meaning, id)
    }

    pub(in crate::views) fn sorted(&self, ids: impl IntoIterator<Item = Id>) -> Vec<Id> {
        BTreeSet::from_iter(ids.into_iter().map(|id| self.place(id))).into_iter().map(|place| place.2).collect()
    }

    pub(in crate::views) fn meaning_of(&self, expression: &Expr) -> Result<u64> {
        let head = match expression {
            Expr::Column(_) => digest(&self.meanings(id_of(expression).as_slice())),
            Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(value)), _) => {
                digest(&(value.months, value.days, value.nanoseconds))
            }
            Expr::Literal(value, _) => digest(&arrays::to_rows([&value.to_array()?], 1)?),
            Expr::BinaryExpr(binary) => digest(&binary.op.to_string()),
            Expr::ScalarFunction(call) => digest(&("call", call.name())),
            Expr::Like(like) => digest(&("like", like.negated, like.case_insensitive, like.escape_char)),
            Expr::SimilarTo(like) => digest(&("similar", like.negated, like.case_insensitive, like.escape_char)),
            Expr::Between(between) => digest(&("between", between.negated)),
            Expr::InList(list) => digest(&("in", list.negated)),
            Expr::Case(case) => digest(&("case", case.expr.is_some())),
            Expr::Cast(_) => digest(&"cast"),
            // Here the width decides which values become null.
            Expr::TryCast(cast) => digest(&("try", cast.field.data_type().to_string())),
            Expr::Not(_) | Expr::Negative(_) => digest(&"opposite"),
            Expr::IsNull(_) | Expr::IsUnknown(_) => digest(&"is null"),
            Expr::IsNotNull(_) | Expr::IsNotUnknown(_) => digest(&"is not null"),
            Expr::IsTrue(_) => digest(&"is true"),
            Expr::IsNotTrue(_) => digest(&"is not true"),
            Expr::IsFalse(_) => digest(&"is false"),
            Expr::IsNotFalse(_) => digest(&"is not false"),
            other => return super::unsupported(format!("an expression of the kind {}", other.variant_name())),
        };
        let mut parts = vec![head, digest(&describe(self.field_of(expression)?.data_type()))];
        expression.apply_children(|child| {
            parts.push(self.meaning_of(child)?);
            Ok(TreeNodeRecursion::Continue)
        })?;
        Ok(digest(&parts))
    }
}
