//! Adds the columns that only the names of directories or a log have.

use std::path::PathBuf;
use std::sync::Arc;

use datafusion::arrow::datatypes::Field;
use datafusion::common::ScalarValue;
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, Union, lit};
use millpond::Result;

use super::listing::{Listing, Partition};
use super::{Provider, csv};
use crate::engine::refused;

/// Returns the union of all partitions. `read` makes a table of some files, always with the same columns.
pub(super) fn table(listing: &Listing, read: impl Fn(Vec<PathBuf>) -> Result<Provider>) -> Result<Provider> {
    let whole = read(listing.paths())?;
    let (own, mut added) = (whole.schema(), Vec::<Field>::new());
    for (name, _) in listing.files.iter().flat_map(|(_, partition)| partition) {
        if own.index_of(name).is_err() && added.iter().all(|field| field.name() != name) {
            let values = listing.files.iter().filter_map(|(_, partition)| value(partition, name));
            let declared = listing.declared.iter().find(|field| field.name() == name).cloned();
            added.push(declared.unwrap_or_else(|| Field::new(name, csv::type_of_names(values), true)));
        }
    }
    if added.is_empty() {
        return Ok(whole);
    }
    let mut plans = Vec::new();
    for files in listing.files.chunk_by(|one, other| one.1 == other.1) {
        let rows = read(files.iter().map(|(path, _)| path.clone()).collect())?;
        plans.push(Arc::new(with_constants(rows, &added, &files[0].1).map_err(refused)?));
    }
    let plan = match &plans[..] {
        [only] => LogicalPlan::clone(only),
        _ => LogicalPlan::Union(Union::try_new_with_loose_types(plans).map_err(refused)?),
    };
    Ok(Arc::new(ViewTable::new(plan, None)))
}

fn with_constants(rows: Provider, added: &[Field], partition: &Partition) -> datafusion::error::Result<LogicalPlan> {
    let rows = LogicalPlanBuilder::scan(super::PART, provider_as_source(rows), None)?;
    let mut columns = Vec::from_iter(rows.schema().columns().into_iter().map(Expr::Column));
    for field in added {
        let constant = ScalarValue::from(value(partition, field.name())).cast_to(field.data_type())?;
        columns.push(lit(constant).alias(field.name()));
    }
    rows.project(columns)?.build()
}

fn value<'a>(partition: &'a Partition, column: &str) -> Option<&'a str> {
    partition.iter().rfind(|(name, _)| name == column)?.1.as_deref()
}
