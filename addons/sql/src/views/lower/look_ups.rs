//! Joins with `for system_time as of`, which the engine's joins with tables carry out.

use datafusion::common::plan_err;
use datafusion::error::Result;

use super::stateful::or_fail;
use super::{Facts, Flow, Lowering, Place};
use crate::views::edge::{Edge, Split};
use crate::views::plan::columns::Ids;
use crate::views::plan::look_ups::LookUp;
use crate::views::plan::{Node, unsupported};
use crate::views::row;
use crate::views::table_rows::Search;

const LABEL: &str = "`for system_time as of`";

impl<'g> Lowering<'_, 'g> {
    pub(super) fn look_up(&mut self, input: &Node, look_up: &LookUp, needed: &Ids) -> Result<Flow<'g>> {
        let LookUp { input: number, columns, key, time, keeps } = look_up;
        let row = self.columns.sorted(needed & &input.columns());
        let mut flow = self.appending(input, &key.iter().chain(&row).chain(time).copied().collect())?;
        let (table, of_table) = self.tables[*number].clone().expect("it has a key");
        match time {
            None if !flow.facts.only_appends => return unsupported(format!("{LABEL} for rows that can change")),
            Some(_) if !matches!(flow.edge, Edge::Timed(_)) => {
                return plan_err!(
                    "{LABEL} needs a stream with event time. Call event_time on its source, or write as of batch_time()"
                );
            }
            Some(_) if !table.is_versioned() => {
                return plan_err!(
                    "{LABEL} needs earlier rows. Call versioned on the table, or write as of batch_time()"
                );
            }
            _ => {}
        }
        if let Some(time) = time.filter(|time| flow.facts.bounds.iter().all(|bound| bound != &(*time, 0))) {
            let (place, column) = (flow.positions(&[time]), self.time_column(time, LABEL));
            let times = Split { key: place, row: Vec::new(), side: None, summarized: None };
            flow.edge = flow
                .edge
                .check_times(times, move |cell, time_ms| or_fail(column.check(row::cells(cell).next(), time_ms)));
        }
        let wanted = Vec::from_iter((0..columns.len()).filter(|at| needed.contains(&columns[*at])));
        self.read.extend(wanted.iter().map(|at| (*number, *at)));
        let result = Vec::from_iter(row.iter().copied().chain(wanted.iter().map(|at| columns[*at])));
        let (before, settings) = (flow.facts.clone(), (time.is_some(), keeps, of_table.definition));
        let mut stage = self.stage("look-up", &settings, vec![(flow, key, &row)])?;
        self.keeps(if time.is_some() { "the versions of rows that the watermark has not passed" } else { "nothing" });
        let (edge, Split { key, row, .. }, _) = stage.inputs.remove(0);
        let (name, is_by_time, schema) = (stage.name, time.is_some(), self.columns.schema(&result));
        let edge = table.join(edge, Search { name, is_by_time, keeps: *keeps, key, row, wanted, result: schema });
        let facts = Facts { place: Place::Any, definition: stage.facts.definition, distinct_in: None, ..before };
        Ok(Flow { edge, columns: result, facts })
    }
}
