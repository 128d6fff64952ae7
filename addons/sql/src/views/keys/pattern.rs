//! Finds the matches of a pattern among the rows of a key, which arrive in their order.
//!
//! Each row begins a search. A search is decided when no attempt is alive that it prefers to its best match, and the earliest one wins.

use std::collections::{BTreeMap, VecDeque};

use datafusion::common::exec_err;
use datafusion::error::Result;
use serde::{Deserialize, Serialize};

use super::automaton::{Automaton, Instruction, Variable};
use super::join::Test;
use super::totals::{Call, Groups};
use crate::views::row::{self, Cells, NULL, Row};

/// Maximum number of attempts that are alive for one key.
const MAX_ATTEMPTS: usize = 10_000;

/// Where the next match may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
pub(in crate::views) enum Skip {
    PastLastRow,
    ToNextRow,
    ToFirst(Variable),
    ToLast(Variable),
}

/// What a condition or a measure reads from the rows of a variable, each with its offset.
#[derive(Clone, Copy, Debug, Serialize)]
pub(in crate::views) enum Reading {
    First(usize),
    Last(usize),
    /// Counts from the last row of the variable, through all rows of the key.
    Previous(usize),
    Aggregate(Call),
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(in crate::views) struct Term {
    pub(in crate::views) reading: Reading,
    /// `None` stands for all rows of the match.
    pub(in crate::views) variable: Option<Variable>,
    /// The place of its argument among the cells of a row.
    pub(in crate::views) cell: usize,
}

pub(in crate::views) enum Condition {
    Always,
    /// A cell of the row says whether it fits.
    Cell(usize),
    Terms(Vec<Term>, Test),
}

/// A result has the key and each of the `measured` terms.
pub(in crate::views) struct Pattern {
    automaton: Automaton,
    /// For each place, what follows when it has taken a row. The last entry is the beginning.
    next: Vec<Vec<usize>>,
    /// One for each variable.
    conditions: Vec<Condition>,
    measured: Vec<Term>,
    skip: Skip,
    within_ms: Option<u64>,
    /// How many rows before a match are read.
    depth: usize,
    /// Two attempts at one place have the same future.
    is_forgetful: bool,
}

/// The time at which the input has ended, and every search with it.
pub(in crate::views) const END_OF_INPUT_MS: u64 = u64::MAX;

/// The variables of consecutive rows, each with its number of rows.
type Labels = Vec<(Variable, usize)>;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Search {
    /// The number of its first row.
    start: usize,
    start_ms: u64,
    /// Each with its place, the preferred ones first.
    attempts: Vec<(usize, Labels)>,
    best: Option<Labels>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::views) struct Progress {
    /// The number of the first of `rows`.
    first: usize,
    rows: VecDeque<Row>,
    searches: VecDeque<Search>,
}

impl Progress {
    pub(in crate::views) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns whether a match waits for a preferred attempt.
    pub(in crate::views) fn has_match(&self) -> bool {
        self.searches.iter().any(|search| search.best.is_some())
    }
}

/// Returns the numbers of the rows of a variable.
fn rows_of(start: usize, labels: &Labels, variable: Option<Variable>) -> impl DoubleEndedIterator<Item = usize> {
    let (mut runs, mut end) = (Vec::new(), start);
    for (own, count) in labels {
        end += count;
        runs.extend(variable.is_none_or(|variable| variable == *own).then_some(end - count..end));
    }
    runs.into_iter().flatten()
}

/// Appends the values of terms for a match, or for the rows of one so far.
fn read(
    terms: &[Term],
    (first, rows): (usize, &VecDeque<Row>),
    (start, labels): (usize, &Labels),
    out: &mut Row,
) -> Result<()> {
    for term in terms {
        let cell = |number: usize| row::cells(rows.get(number.checked_sub(first)?)?).nth(term.cell);
        let mut numbers = rows_of(start, labels, term.variable);
        let number = match term.reading {
            Reading::First(offset) => numbers.nth(offset),
            Reading::Last(offset) => numbers.nth_back(offset),
            Reading::Previous(offset) => numbers.next_back().and_then(|last| last.checked_sub(offset)),
            Reading::Aggregate(call) => {
                let groups = Groups { calls: vec![call], only_appends: true };
                let (values, mut totals) = (numbers.filter_map(cell).map(|cell| (Row::of(&[cell]), 1)), groups.zero());
                groups.change(&mut totals, &Vec::from_iter(values), &mut BTreeMap::new())?;
                out.append(&groups.result(&[], &totals)?);
                continue;
            }
        };
        out.append(number.and_then(cell).unwrap_or(&[NULL]));
    }
    Ok(())
}

impl Pattern {
    pub(in crate::views) fn new(
        automaton: Automaton,
        conditions: Vec<Condition>,
        measured: Vec<Term>,
        skip: Skip,
        within_ms: Option<u64>,
    ) -> Self {
        let next = (1..=automaton.0.len()).map(|at| automaton.next(at % automaton.0.len())).collect();
        let tested = conditions.iter().enumerate().flat_map(|(at, condition)| match condition {
            Condition::Terms(terms, _) => Vec::from_iter(terms.iter().map(|term| (at as Variable, *term))),
            _ => Vec::new(),
        });
        let is_forgetful = tested.clone().all(|(own, Term { reading, variable, .. })| {
            matches!(reading, Reading::Last(0) | Reading::Previous(_))
                && variable.is_none_or(|variable| variable == own)
        });
        let offset = |term: Term| if let Reading::Previous(offset) = term.reading { offset } else { 0 };
        let depth = tested.map(|(_, term)| term).chain(measured.iter().copied()).map(offset).max().unwrap_or(0);
        Pattern { automaton, next, conditions, measured, skip, within_ms, depth, is_forgetful }
    }

    /// Returns when the earliest search runs out of time.
    pub(in crate::views) fn due_ms(&self, progress: &Progress) -> Option<u64> {
        Some(progress.searches.front()?.start_ms.saturating_add(self.within_ms?))
    }

    /// Ends the searches whose time is over, takes the rows of this time, and returns the matches that are decided.
    pub(in crate::views) fn advance(
        &self,
        key: &[u8],
        progress: &mut Progress,
        now_ms: u64,
        rows: Vec<Row>,
    ) -> Result<Vec<Row>> {
        let mut matches = Vec::new();
        let is_over = |search: &&mut Search| {
            self.within_ms.map_or(now_ms == END_OF_INPUT_MS, |within| now_ms - search.start_ms >= within)
        };
        progress.searches.iter_mut().take_while(is_over).for_each(|search| search.attempts.clear());
        self.decide(key, progress, &mut matches)?;
        for row in rows {
            self.take(progress, now_ms, row)?;
            self.decide(key, progress, &mut matches)?;
            if progress.searches.iter().map(|search| search.attempts.len()).sum::<usize>() > MAX_ATTEMPTS {
                return exec_err!(
                    "a pattern has more than {MAX_ATTEMPTS} open attempts for one key. Add `within`, or make its conditions narrower"
                );
            }
        }
        Ok(matches)
    }

    fn take(&self, Progress { first, rows, searches }: &mut Progress, now_ms: u64, row: Row) -> Result<()> {
        let attempts = self.next[self.next.len() - 1].iter().map(|at| (*at, Labels::new())).collect();
        searches.push_back(Search { start: *first + rows.len(), start_ms: now_ms, attempts, best: None });
        rows.push_back(row);
        let (mut known, mut of_earliest) = (vec![None; self.conditions.len()], Vec::new());
        for (number, search) in searches.iter_mut().enumerate() {
            'attempts: for (at, mut labels) in std::mem::take(&mut search.attempts) {
                let Instruction::Row(variable) = self.automaton.0[at] else { continue };
                match labels.last_mut().filter(|(last, _)| *last == variable) {
                    Some((_, count)) => *count += 1,
                    None => labels.push((variable, 1)),
                }
                let fits = match known[usize::from(variable)].filter(|_| self.is_forgetful) {
                    Some(fits) => fits,
                    None => self.fits(variable, (*first, rows), (search.start, &labels))?,
                };
                known[usize::from(variable)] = Some(fits);
                for &next in self.next[at].iter().filter(|_| fits) {
                    if self.automaton.0[next] == Instruction::Match {
                        search.best = Some(labels);
                        break 'attempts;
                    }
                    let is_taken = of_earliest.contains(&next) || search.attempts.iter().any(|other| other.0 == next);
                    if !(self.is_forgetful && is_taken) {
                        search.attempts.push((next, labels.clone()));
                    }
                }
            }
            // If an attempt of the earliest search matches, it passes over all later ones. So they need none at the same place.
            if number == 0 && self.skip == Skip::PastLastRow && self.within_ms.is_none() {
                of_earliest.extend(search.attempts.iter().map(|(at, _)| *at));
            }
        }
        searches.retain(|search| !search.attempts.is_empty() || search.best.is_some());
        Ok(())
    }

    /// Tests the newest row, which has the variable already.
    fn fits(&self, variable: Variable, rows: (usize, &VecDeque<Row>), attempt: (usize, &Labels)) -> Result<bool> {
        match &self.conditions[usize::from(variable)] {
            Condition::Always => Ok(true),
            Condition::Cell(at) => Ok(rows.1.back().and_then(|row| row::integer(row::cells(row).nth(*at)?)) == Some(1)),
            Condition::Terms(terms, test) => {
                let mut values = Row::default();
                read(terms, rows, attempt, &mut values)?;
                Ok(test(&[values])? == [true])
            }
        }
    }

    fn decide(&self, key: &[u8], progress: &mut Progress, matches: &mut Vec<Row>) -> Result<()> {
        let Progress { first, rows, searches } = progress;
        while let Some(Search { start, best, .. }) = searches.pop_front_if(|search| search.attempts.is_empty()) {
            let Some(labels) = best else { continue };
            let mut result = Row::of(&[key]);
            read(&self.measured, (*first, rows), (start, &labels), &mut result)?;
            matches.push(result);
            let next = match self.skip {
                Skip::PastLastRow => rows_of(start, &labels, None).next_back().map(|last| last + 1),
                Skip::ToNextRow => Some(start + 1),
                Skip::ToFirst(variable) => rows_of(start, &labels, Some(variable)).next(),
                Skip::ToLast(variable) => rows_of(start, &labels, Some(variable)).next_back(),
            };
            let Some(next) = next.filter(|next| *next > start) else {
                return exec_err!(
                    "`after match skip to` names the first row of a match, or a variable without rows. Name a later one"
                );
            };
            searches.drain(..searches.partition_point(|search| search.start < next));
        }
        let needed = searches.front().map_or(*first + rows.len(), |search| search.start).saturating_sub(self.depth);
        rows.drain(..needed.saturating_sub(*first));
        *first = needed.max(*first);
        Ok(())
    }
}
