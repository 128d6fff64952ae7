//! Finds the column for each part of a record, also for the parts that are `None`.

use std::slice::Iter;

use crate::options::Options;
use crate::rows::note::layout;
use crate::table::Column;
use crate::values::Form;

/// Divides the name of a field of Python from its alias.
const BEFORE_ALIAS: char = '\x1f';

type Field = (String, Option<usize>);

/// A part of a record. Numbers are those of the row's values; a missing part has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Part {
    /// A `None` that may stand for a value, a tuple or a struct.
    #[default]
    Unknown,
    /// A `None` with the fields that a generated value of its struct has.
    Traced(Box<Part>),
    Value(Option<usize>),
    /// Seconds and nanoseconds, which fill an `interval`, or two other columns.
    Delta(Option<usize>),
    Fields(Vec<Field>),
    Tuple(Vec<Part>),
}

impl Part {
    /// Returns the parts of a row. One that [`Rows`](crate::Rows) has not encoded has no layout.
    pub(crate) fn of(names: &[u8], layout: &[u8], columns: &[Column]) -> Part {
        let names = names.strip_suffix(&[0]).unwrap_or(names).split(|byte| *byte == 0);
        let mut values =
            names.enumerate().map(|(at, name)| (name_in(columns, &String::from_utf8_lossy(name)), Some(at)));
        if !layout.is_empty() {
            return Part::parse(&mut layout.iter(), &mut values).unwrap_or_default();
        }
        let part =
            |value: (String, _)| if value.0.is_empty() { Part::Value(value.1) } else { Part::Fields(vec![value]) };
        Part::Tuple(values.map(part).collect())
    }

    /// Returns `None` at the end of a tuple.
    fn parse(letters: &mut Iter<'_, u8>, values: &mut dyn Iterator<Item = (String, Option<usize>)>) -> Option<Part> {
        Some(match *letters.next()? {
            b'(' => Part::Tuple(std::iter::from_fn(|| Part::parse(letters, values)).collect()),
            b'{' => Part::Fields(values.take(letters.position(|letter| *letter == b'}')?).collect()),
            layout::VALUE => Part::Value(values.next()?.1),
            layout::DELTA => Part::Delta(values.nth(1)?.1.map(|second| second - 1)),
            layout::NONE => values.next().and_then(|_| Part::parse(letters, values))?,
            layout::MISSING_VALUE => Part::Value(None),
            layout::MISSING_DELTA => Part::Delta(None),
            layout::MISSING_UNKNOWN => Part::Unknown,
            layout::MISSING_STRUCT => {
                let names: Vec<u8> = letters.copied().take_while(|letter| *letter != layout::MISSING_STRUCT).collect();
                let fields = String::from_utf8_lossy(&names)
                    .split_terminator('\t')
                    .map(|name| (name.to_owned(), None))
                    .collect();
                Part::Traced(Box::new(Part::Fields(fields)))
            }
            _ => return None,
        })
    }

    /// Returns the values with a name, and those without.
    pub(crate) fn fields_and_values(&self) -> (Vec<Field>, Vec<Option<usize>>) {
        let (mut parts, mut fields, mut values) = (Vec::new(), Vec::new(), Vec::new());
        self.flatten(&Part::Unknown, &[], &mut parts);
        for part in parts {
            match part {
                Part::Fields(named) => fields.extend(named.iter().cloned()),
                Part::Value(at) => values.push(*at),
                _ => values.push(None),
            }
        }
        (fields, values)
    }

    /// Adds what `record` shows of its type, without its values.
    pub(crate) fn learn(&mut self, record: &Part) {
        *self = match (std::mem::take(self), record) {
            (known, Part::Unknown | Part::Traced(_)) => known,
            (_, Part::Value(_)) => Part::Value(None),
            (_, Part::Delta(_)) => Part::Delta(None),
            (known, Part::Fields(fields)) => {
                let mut known = if let Part::Fields(known) = known { known } else { Vec::new() };
                for (name, _) in fields {
                    if known.iter().all(|(other, _)| other != name) {
                        known.push((name.clone(), None));
                    }
                }
                Part::Fields(known)
            }
            (known, Part::Tuple(parts)) => {
                let mut known = if let Part::Tuple(known) = known { known } else { Vec::new() };
                known.resize(parts.len(), Part::Unknown);
                known.iter_mut().zip(parts).for_each(|(known, part)| known.learn(part));
                Part::Tuple(known)
            }
        };
    }

    /// Appends the parts that are no tuples. Takes missing ones from `known`, or else from the trace if its fields are columns.
    fn flatten<'a>(&'a self, known: &'a Part, columns: &[Column], out: &mut Vec<&'a Part>) {
        let is_column =
            |(name, _): &(String, _)| columns.iter().any(|column| column.name == *name && !column.is_generated);
        match (self, known) {
            (Part::Unknown, Part::Unknown) => out.push(self),
            (Part::Traced(part), Part::Unknown) => {
                out.push(if matches!(&**part, Part::Fields(fields) if fields.iter().all(is_column)) {
                    part
                } else {
                    known
                });
            }
            (Part::Unknown | Part::Traced(_), _) => known.flatten(&Part::Unknown, columns, out),
            (Part::Tuple(parts), Part::Tuple(known)) if parts.len() == known.len() => {
                parts.iter().zip(known).for_each(|(part, known)| part.flatten(known, columns, out));
            }
            (Part::Tuple(parts), _) => parts.iter().for_each(|part| part.flatten(&Part::Unknown, columns, out)),
            _ => out.push(self),
        }
    }
}

/// Where a column gets its value.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Source {
    Null,
    Value(usize),
    Delta(usize),
}

/// The columns of a statement, by their positions in the table.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Target {
    pub(crate) filled: Vec<usize>,
    /// The columns that the records lack, and that an upsert resets to their defaults.
    pub(crate) reset: Vec<usize>,
    /// Columns that may belong to an unknown part. An upsert can neither keep nor erase a value in them.
    pub(crate) unclear: Vec<usize>,
    /// The rows with these keys are deleted.
    pub(crate) is_removal: bool,
    /// The table has none of the keys, so the rows need no upsert.
    pub(crate) is_new: bool,
}

/// How records with the same parts become rows.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) target: Target,
    /// One for each filled column.
    pub(crate) sources: Vec<Source>,
    /// Whether values have their columns on the assumption that an unknown part is one value, which just fills the table.
    pub(crate) is_assumed: bool,
}

impl Plan {
    /// `known` is what other records have shown. The error is the reason why the record does not fit.
    pub(crate) fn new(record: &Part, known: &Part, columns: &[Column], options: &Options) -> Result<Plan, String> {
        let (mut parts, table) = (Vec::new(), &options.table);
        record.flatten(known, columns, &mut parts);
        let find = |name: &String| position(columns, table, name);
        let fields = parts.iter().flat_map(|part| if let Part::Fields(fields) = part { &fields[..] } else { &[] });
        let named: Vec<usize> = fields.map(|(name, _)| find(name)).collect::<Result<_, _>>()?;
        let mut chosen: Vec<usize> = match options.columns.is_empty() {
            true => (0..columns.len()).filter(|at| !columns[*at].is_generated && !columns[*at].is_optional).collect(),
            false => options.columns.iter().map(find).collect::<Result<_, _>>()?,
        };
        chosen.retain(|at| !(options.is_mirror && named.contains(at)));
        let is_interval = |at: &usize| columns[*at].form == Form::Interval;
        let width = |part: &&Part| match part {
            Part::Delta(_) if !chosen.iter().any(is_interval) => 2,
            Part::Value(_) | Part::Delta(_) => 1,
            _ => 0,
        };
        let given: usize = parts.iter().map(width).sum();
        let is_unknown = |part: &&&Part| matches!(part, Part::Unknown);
        let unknown = parts.iter().filter(is_unknown).count();
        let mut free = chosen.iter().take_while(|at| !named.contains(at)).count().saturating_sub(given);
        // An unknown part is one value, unless the program has said which columns there are.
        let is_exact = free == 0 || !options.columns.is_empty() && (unknown == 1 || unknown == free);
        let unknown_width = if is_exact { free / unknown.max(1) } else { 1 };
        let (has_struct, fills_table) = (free < unknown, free == unknown);

        let (mut plan, mut next) = (Plan::default(), chosen.iter().peekable());
        let count = chosen.len();
        let too_many = || {
            format!(
                "records have {given} values without a name, but there are {count} columns for them in table {table}"
            )
        };
        let value = |at: Option<usize>| at.map_or(Source::Null, Source::Value);
        for part in &parts {
            let without_name = match part {
                Part::Fields(fields) => {
                    for (name, at) in fields {
                        let column = find(name)?;
                        // The target of a mirror can compute a column as its source does.
                        if !(options.is_mirror && columns[column].is_computed()) {
                            plan.fill(column, value(*at), columns, table)?;
                        }
                    }
                    continue;
                }
                Part::Value(at) => vec![value(*at)],
                Part::Delta(at) if next.peek().copied().is_some_and(is_interval) => {
                    vec![at.map_or(Source::Null, Source::Delta)]
                }
                Part::Delta(at) => vec![value(*at), value(at.map(|at| at + 1))],
                Part::Unknown | Part::Traced(_) | Part::Tuple(_) => {
                    let width = unknown_width.min(free);
                    free -= width;
                    vec![Source::Null; width]
                }
            };
            for source in without_name {
                plan.fill(*next.next().ok_or_else(too_many)?, source, columns, table)?;
            }
        }
        // A row of a mirror can lose a field.
        for at in next.filter(|at| options.is_mirror && !columns[**at].has_default) {
            plan.fill(*at, Source::Null, columns, table)?;
        }
        if unknown == 0 {
            return Ok(plan);
        }

        let rest: Vec<usize> = (0..columns.len()).filter(|at| !plan.target.filled.contains(at)).collect();
        let spare: Vec<usize> =
            rest.iter().copied().filter(|at| !columns[*at].has_default || columns[*at].is_optional).collect();
        let mut later = parts.iter().skip_while(|part| !is_unknown(part));
        let moves_values = later.any(|part| matches!(part, Part::Value(Some(_)) | Part::Delta(Some(_))));
        plan.is_assumed = moves_values && !is_exact;
        if plan.is_assumed && !fills_table {
            return Err(ambiguous(table));
        }
        if options.optional_columns.is_empty()
            && options.upsert.is_some()
            && !plan.is_assumed
            && (has_struct || !is_exact)
        {
            plan.target.unclear = spare;
        }
        for at in rest.into_iter().filter(|at| columns[*at].is_optional && !columns[*at].is_not_null) {
            plan.fill(at, Source::Null, columns, table)?;
        }
        Ok(plan)
    }

    /// Like `new`, for a record that removes its key.
    pub(crate) fn of_removal(
        record: &Part,
        known: &Part,
        columns: &[Column],
        options: &Options,
    ) -> Result<Plan, String> {
        let whole = match record {
            Part::Tuple(pair) => Plan::new(&pair[0], &Part::Unknown, columns, options)?,
            _ => Plan::new(record, known, columns, options)?,
        };
        let places = whole.places_of_key(columns, options).ok_or_else(|| {
            format!(
                "a removed key lacks a column of the upsert into table {}. Write the table with mirror",
                options.table
            )
        })?;
        let (filled, sources) = places.into_iter().map(|at| (whole.target.filled[at], whole.sources[at])).unzip();
        Ok(Plan { target: Target { filled, is_removal: true, ..Target::default() }, sources, is_assumed: false })
    }

    /// Returns where a written row has the columns of the upsert, if it has all.
    pub(crate) fn places_of_key(&self, columns: &[Column], options: &Options) -> Option<Vec<usize>> {
        let place = |name: &String| self.target.filled.iter().position(|at| columns[*at].name == *name);
        options.upsert.iter().flatten().map(place).collect()
    }

    /// Returns the columns that get values of the record, in the order of the values.
    pub(crate) fn columns_of_values(&self) -> Vec<usize> {
        let filled = self.sources.iter().zip(&self.target.filled);
        filled.filter(|(source, _)| **source != Source::Null).map(|(_, column)| *column).collect()
    }

    fn fill(&mut self, column: usize, source: Source, columns: &[Column], table: &str) -> Result<(), String> {
        if self.target.filled.contains(&column) {
            return Err(format!(
                "records have two values for column `{}` of table {table}: choose the columns of values without a name with `columns`",
                columns[column].name
            ));
        }
        self.target.filled.push(column);
        self.sources.push(source);
        Ok(())
    }
}

/// Returns the name of a field, or its alias if only that has a column.
fn name_in(columns: &[Column], names: &str) -> String {
    let Some((name, alias)) = names.split_once(BEFORE_ALIAS) else { return names.into() };
    [name, alias].into_iter().find(|name| columns.iter().any(|column| column.name == *name)).unwrap_or(name).into()
}

/// Explains why a record with an unknown part is refused.
fn ambiguous(table: &str) -> String {
    format!(
        "a record has a None that may stand for one column of table {table} or for several, and values without a name follow it: \
         name the columns of all values without a name with `columns`, or write records with named fields"
    )
}

/// Returns the position of a column in its table.
pub(crate) fn position(columns: &[Column], table: &str, name: &str) -> Result<usize, String> {
    columns.iter().position(|column| column.name == name).ok_or_else(|| {
        let names: Vec<_> = columns.iter().map(|column| column.name.as_str()).collect();
        format!("table {table} has no column `{name}`: it has {}", names.join(", "))
    })
}
