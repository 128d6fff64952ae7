//! The rows that wait to be sent. They get their columns only then, because a later row may show what a `None` stands for.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use millpond_connector::remedy::Term;
use millpond_connector::{Error, Result};

use crate::filled::Filled;
use crate::mirror::with_named_key;
use crate::options::Options;
use crate::parts::{Part, Plan, Source, Target};
use crate::rows::{NULL, note};
use crate::table::Column;
use crate::values::{self, Form};

/// Names of columns without a name, as in the key of a record. Postgres allows 1,600 columns.
const WITHOUT_NAMES: &[u8] = &[0; 1600];
/// Maximum number of different records whose assumed columns are checked later.
const MOST_ASSUMED: usize = 1024;

/// The input of one `COPY`.
type Rows = (Target, Vec<u8>);

#[derive(Default)]
pub(crate) struct Waiting {
    runs: Vec<Run>,
    pub(crate) bytes: usize,
    /// The table may have the key of one of them.
    pub(crate) may_replace: bool,
    /// What all records since the start have shown of their type.
    known: Part,
    /// The records whose columns were [assumed](Plan::is_assumed), with the columns that their values got.
    assumed: HashMap<Part, Vec<usize>>,
    pub(crate) filled: Filled,
    /// A record that has fitted the table. While it still does, one that does not is at fault itself.
    pub(crate) fitting: Option<Part>,
}

/// Consecutive rows with the same parts.
#[derive(Default)]
struct Run {
    names: Vec<u8>,
    layout: Vec<u8>,
    rows: Vec<u8>,
    /// Where the row begins, the number of the value, and the letter.
    marks: Vec<(usize, u16, u8)>,
}

impl Waiting {
    pub(crate) fn push(&mut self, names: Option<&[u8]>, row: &[u8], note: &[u8]) {
        let (layout, marks) = note::split(note);
        let names = names.unwrap_or_else(|| {
            let count = 1 + row.iter().filter(|byte| **byte == b'\t').count();
            WITHOUT_NAMES.get(..count).unwrap_or(WITHOUT_NAMES)
        });
        let last = self.runs.pop_if(|run| run.names == names && run.layout == layout);
        let mut run = last.unwrap_or_else(|| Run { names: names.to_vec(), layout: layout.to_vec(), ..Run::default() });
        run.marks
            .extend(marks.iter().map(|&[low, high, letter]| (run.rows.len(), u16::from_le_bytes([low, high]), letter)));
        run.rows.extend_from_slice(row);
        run.rows.push(b'\n');
        self.runs.push(run);
        self.bytes += row.len() + 1;
    }

    /// Returns the highest number of values without a name in a row, after its first `skipped` values, if there are rows.
    pub(crate) fn unnamed_values(&self, skipped: usize) -> Option<usize> {
        self.runs
            .iter()
            .map(|run| {
                run.names.split_inclusive(|byte| *byte == 0).skip(skipped).filter(|name| name.len() == 1).count()
            })
            .max()
    }

    pub(crate) fn clear(&mut self) {
        self.runs.clear();
        (self.bytes, self.may_replace) = (0, false);
    }

    /// Removes all rows, and returns them for one `COPY` after the other.
    pub(crate) fn take(&mut self, columns: &[Column], options: &Options) -> Result<Vec<Rows>> {
        let runs = std::mem::take(&mut self.runs);
        self.clear();
        if runs.is_empty() {
            return Ok(Vec::new());
        }
        let (mut numbers, mut records, mut twins) = (HashMap::new(), Vec::new(), Vec::new());
        for Run { names, layout, rows, .. } in &runs {
            if let Entry::Vacant(number) = numbers.entry((names, layout)) {
                let of_removal = layout.strip_prefix(&[note::layout::REMOVAL]);
                let record = Part::of(names, of_removal.unwrap_or(layout), columns);
                let (record, own) =
                    with_named_key(record, of_removal.is_some(), options).map_err(Error::configuration)?;
                twins.push(own);
                number.insert(records.len());
                records.push((record, of_removal.is_some() && options.upsert.is_some()));
            }
            twins[numbers[&(names, layout)]].check(rows, options).map_err(Error::configuration)?;
        }
        let mut known = self.known.clone();
        records.iter().for_each(|(record, _)| known.learn(record));
        let has_moved = |(record, written): (&Part, &Vec<usize>)| {
            Plan::new(record, &known, columns, options).is_ok_and(|plan| plan.columns_of_values() != *written)
        };
        if known != self.known && self.assumed.iter().any(has_moved) {
            return Err(Error::configuration(format!(
                "a None was written as one column of table {}, but stands for a tuple or a struct, so the values after it are \
                 in the wrong columns: correct those rows, and name the columns of all values without a name with `columns`",
                options.table
            )));
        }
        let plans = Vec::from_iter(records.iter().map(|(record, is_removal)| match is_removal {
            true => Plan::of_removal(record, &known, columns, options),
            false => Plan::new(record, &known, columns, options),
        }));
        let fitting = records.iter().zip(&plans).find(|((_, is_removal), plan)| !is_removal && plan.is_ok());
        self.fitting = fitting.map(|((record, _), _)| record.clone()).or(self.fitting.take());
        let mut plans = plans.into_iter().collect::<Result<Vec<_>, _>>().map_err(|why| {
            let others_fit = self.fitting.iter().any(|other| Plan::new(other, &self.known, columns, options).is_ok());
            if others_fit { Error::configuration(why).of_record() } else { Error::configuration(why) }
        })?;
        self.known = known;
        if options.upsert.is_some() {
            let filled = plans.iter().flat_map(|plan| &plan.target.filled);
            self.filled.columns.extend(filled.map(|at| columns[*at].name.clone()));
            for ((_, layout), number) in &numbers {
                reset_lacking(&mut plans[*number].target, layout, &self.filled, columns, options)?;
            }
        }
        let plan_of = |run: &Run| &plans[numbers[&(&run.names, &run.layout)]];
        let assumed = records.into_iter().zip(&plans).filter(|(_, plan)| plan.is_assumed);
        let room = MOST_ASSUMED - self.assumed.len();
        self.assumed.extend(assumed.take(room).map(|((record, _), plan)| (record, plan.columns_of_values())));
        let mut copies: Vec<Rows> = Vec::new();
        for run in &runs {
            let plan = plan_of(run);
            // In an upsert, the last of several rows with the same key counts, so their order must be kept.
            let first = if options.upsert.is_some() { copies.len().saturating_sub(1) } else { 0 };
            let at = (first..copies.len()).find(|at| copies[*at].0 == plan.target).unwrap_or_else(|| {
                copies.push((plan.target.clone(), Vec::new()));
                copies.len() - 1
            });
            run.write(plan, &options.table, columns, &mut copies[at].1).map_err(Error::configuration)?;
        }
        if !plans.iter().any(|plan| plan.target.is_removal) {
            return Ok(copies);
        }
        Ok(removals_first(copies, |target| {
            plans.iter().find(|plan| plan.target == *target)?.places_of_key(columns, options)
        }))
    }
}

/// Moves all removals to the front, where one statement takes them and frees their unique values. Drops the rows that they would remove.
fn removals_first(copies: Vec<Rows>, places_of_key: impl Fn(&Target) -> Option<Vec<usize>>) -> Vec<Rows> {
    let (mut removed, mut kept, mut key) = (HashSet::new(), Vec::new(), Vec::new());
    for (target, rows) in copies.iter().rev() {
        let places = places_of_key(target).unwrap_or_default();
        for row in rows.split_inclusive(|byte| *byte == b'\n').rev() {
            key.clear();
            key.extend(places.iter().map(|at| row[..row.len() - 1].split(|byte| *byte == b'\t').nth(*at)));
            if !removed.contains(&key) {
                kept.push((target, row));
                removed.extend(target.is_removal.then(|| key.clone()));
            }
        }
    }
    kept.reverse();
    kept.sort_by_key(|(target, _)| !target.is_removal);
    let join = |rows: &[(&Target, &[u8])]| (rows[0].0.clone(), Vec::from_iter(rows.iter().map(|row| row.1)).concat());
    kept.chunk_by(|(one, _), (other, _)| one == other).map(join).collect()
}

/// Lets an upsert reset the columns that its records lack: those that the sink has ever filled, and those of skipped fields.
fn reset_lacking(
    target: &mut Target,
    layout: &[u8],
    filled: &Filled,
    columns: &[Column],
    options: &Options,
) -> Result<()> {
    // The sink knows which columns a `None` can stand for, unless it has written rows without storing their columns.
    target.unclear.retain(|at| filled.is_partial && !options.patches && !filled.columns.contains(&columns[*at].name));
    if options.patches || target.is_removal {
        return Ok(());
    }
    let skipped = layout.split(|letter| *letter == note::layout::SKIPPED).skip(1);
    let is_lacking = |at: &usize| {
        let Column { name, is_optional, is_generated, .. } = &columns[*at];
        let is_ours = filled.columns.contains(name) || skipped.clone().any(|field| field == name.as_bytes());
        is_ours && !is_optional && !is_generated && !target.filled.contains(at)
    };
    target.reset = (0..columns.len()).filter(is_lacking).collect();
    if target.reset.is_empty() || options.is_mirror || !options.inherited.has_older_rows() {
        return Ok(());
    }
    let names = Vec::from_iter(target.reset.iter().map(|at| format!("`{}`", columns[*at].name))).join(", ");
    Err(Error::configuration(format!(
        "cannot write to table {}: a record lacks {names}. An upsert resets such columns, but this directory may have kept their \
         values before. To keep them, add {} to the sink. To reset them, name them in `optional_columns`",
        options.table,
        Term("patches()", "patches=True")
    )))
}

impl Run {
    fn write(&self, plan: &Plan, table: &str, columns: &[Column], out: &mut Vec<u8>) -> Result<(), String> {
        let targets = || plan.sources.iter().zip(plan.target.filled.iter().map(|at| &columns[*at]));
        let is_plain = |(source, column): (&Source, &Column)| {
            matches!(source, Source::Value(_)) && column.form == Form::Plain && !column.is_array
        };
        let has_none = self.layout.contains(&note::layout::NONE);
        // A mirror can leave values out, or have them in another order.
        let values = self.names.iter().filter(|byte| **byte == 0).count();
        let is_whole = self.layout.is_empty() || plan.sources.iter().copied().eq((0..values).map(Source::Value));
        let needs_check = self.marks.iter().any(|mark| matches!(mark.2, note::mark::MICROSECONDS | note::mark::BYTES));
        if !has_none && is_whole && !needs_check && targets().all(is_plain) {
            out.extend_from_slice(&self.rows);
            return Ok(());
        }
        let (mut texts, mut letters, mut start) = (Vec::new(), Vec::new(), 0);
        for row in self.rows.split_inclusive(|byte| *byte == b'\n') {
            texts.clear();
            texts.extend(row[..row.len() - 1].split(|byte| *byte == b'\t'));
            // A row that the program has encoded itself may have too few values, or too many. Postgres refuses it.
            if self.layout.is_empty() && texts.len() != plan.sources.len() {
                out.extend_from_slice(row);
                continue;
            }
            let marks = self.marks[self.marks.partition_point(|mark| mark.0 < start)..].iter();
            let marks = marks.take_while(move |mark| mark.0 == start);
            for (number, (source, column)) in targets().enumerate() {
                out.extend((number > 0).then_some(b'\t'));
                let refused = |why| format!("cannot write to column `{}` of table {table}: {why}", column.name);
                match *source {
                    Source::Null => out.extend_from_slice(NULL),
                    Source::Delta(at) => {
                        let pair = [b"[", texts[at], b",", texts[at + 1], b"]"].concat();
                        values::write(&pair, &[note::mark::LIST, note::mark::DELTA], column, out).map_err(refused)?;
                    }
                    Source::Value(at) => {
                        letters.clear();
                        letters.extend(marks.clone().filter(|mark| usize::from(mark.1) == at).map(|mark| mark.2));
                        // Without a note, any value may be a list.
                        letters.extend(self.layout.is_empty().then_some(note::mark::LIST));
                        values::write(texts[at], &letters, column, out).map_err(refused)?;
                    }
                }
            }
            out.push(b'\n');
            start += row.len();
        }
        Ok(())
    }
}
