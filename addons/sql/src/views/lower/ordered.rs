//! Steps that take rows in the order of their event times: running figures, first rows, patterns, `order by`, and joins within an interval.

use datafusion::error::Result;
use millpond::event::EventStream;
use millpond::extend::{EventKeepingKeys, EventPartners, EventScreened, StateEnd};
use millpond::{State, milliseconds};

use super::stateful::{Stage, or_fail};
use super::windows::TimeColumn;
use super::{Facts, Flow, Lowering};
use crate::views::keys::join::{self, Kind};
use crate::views::keys::over::{self, Past};
use crate::views::keys::pattern::{self, Progress};
use crate::views::keys::top::{self, Direction};
use crate::views::plan::Node;
use crate::views::plan::columns::{Id, Ids};
use crate::views::plan::intervals::Interval;
use crate::views::plan::over::Over;
use crate::views::plan::patterns::{Condition, Pattern, Term};
use crate::views::plan::translate::Order;
use crate::views::row::{self, Cells, NULL, Row};

/// Without `within`, a waiting match has a timer this often, because only a timer tells it that the input has ended.
const LOOK_MS: u64 = 86_400_000;

/// The rows of one key and one millisecond.
type Peers<'g> = EventStream<'g, (Row, Vec<Row>)>;

fn directions(order: &Order) -> Vec<Direction> {
    order.iter().map(|(_, direction)| *direction).collect()
}

impl<'g> Lowering<'_, 'g> {
    /// Each row has the cells of `order`, and then those of `rest`. The stage gets its name from `kind`.
    fn peers(
        &mut self,
        (kind, label): (&str, &str),
        settings: &impl serde::Serialize,
        flow: Flow<'g>,
        order: &Order,
        [key, rest]: [&[Id]; 2],
    ) -> Result<(Peers<'g>, Stage<'g>)> {
        let (sorted_by, directions): (Vec<_>, Vec<_>) = order.iter().copied().unzip();
        // A bound of a closed window grows with the time of its rows.
        let is_bound = flow.facts.bounds.iter().any(|(bound, _)| *bound == sorted_by[0]);
        let (time, Facts { endless, bounds, .. }) = (self.time_column(sorted_by[0], label), flow.facts.clone());
        let row = [&sorted_by[..], rest].concat();
        let mut stage = self.stage(kind, &(directions, settings), vec![(flow, key, &row)])?;
        stage.facts = Facts { only_appends: true, endless, bounds, ..stage.facts };
        let rows = stage.events(label)?.map_with_time(move |time_ms, (key, row)| {
            if !is_bound {
                or_fail(time.check(row::cells(&row).next(), time_ms));
            }
            (key, row)
        });
        let peers = rows.with_whole_keys().tumbling(milliseconds(1)).group(&stage.name).hidden();
        Ok((peers.map(|((key, _), rows)| (key, rows)).with_whole_keys(), stage))
    }

    pub(super) fn over(&mut self, input: &Node, over: &Over, needed: &Ids) -> Result<Flow<'g>> {
        let mut figures = Vec::from_iter(over.figures.iter().filter(|figure| needed.contains(&figure.0)));
        if figures.is_empty() {
            return self.lower(input, needed);
        }
        figures.sort_by_key(|figure| self.columns.place(figure.0));
        let (key, results) =
            (self.columns.sorted(over.partition.clone()), Vec::from_iter(figures.iter().map(|of| of.0)));
        let passed = needed.iter().filter(|id| !results.contains(id) && !key.contains(id));
        let rest = self.columns.sorted(passed.chain(figures.iter().flat_map(|figure| &figure.2)).copied());
        let used = key.iter().chain(&rest).copied().chain(over.order.iter().map(|(id, _)| *id)).collect();
        let flow = self.appending(input, &used)?;
        let places = |ids: &[Id]| ids.iter().filter_map(|id| rest.iter().position(|own| own == id)).collect();
        let operator = over::Over {
            order: directions(&over.order),
            figures: figures.iter().map(|(_, figure, arguments)| (*figure, places(arguments))).collect(),
        };
        let (peers, stage) = self.peers(("over", &over.label), &operator.figures, flow, &over.order, [&key, &rest])?;
        self.keeps(
            "rows until the watermark has passed them, the totals of each partition, and the rows of bounded frames",
        );
        let time = self.time_column(over.order[0].0, &over.label);
        let kept_ms = operator.reach().map(|reach| time.in_ms(reach).saturating_add(2));
        let name = format!("{}-past", stage.name);
        let rows = peers.map_with_state(&name, move |time_ms, key, rows, state: &mut State<'_, (u64, Vec<Past>)>| {
            let (last_ms, mut pasts) = state.get_mut().map(std::mem::take).unwrap_or_default();
            let (is_timer, last_ms) = (rows.is_none(), if rows.is_some() { time_ms } else { last_ms });
            let end_ms = kept_ms.map(|kept_ms| last_ms.saturating_add(kept_ms));
            if end_ms.is_some_and(|end_ms| end_ms <= time_ms) {
                state.remove();
                return None;
            }
            let needs_timer = is_timer || pasts.is_empty();
            let results = rows.map(|rows| or_fail(operator.apply(key, &rows, &mut pasts)));
            state.update((last_ms, pasts));
            end_ms.filter(|_| needs_timer).into_iter().for_each(|end_ms| state.set_timer(end_ms));
            results
        });
        let rows = rows.hidden().flat_map(|rows| rows).screened(&name, |row| row);
        Ok(self.timed(rows, [key, rest, results].concat(), stage.facts))
    }

    /// Passes on the first `limit` rows of each key. A result has the key, `rest`, and its `number` if that is needed.
    pub(super) fn first_rows(
        &mut self,
        flow: Flow<'g>,
        (order, limit): (&Order, usize),
        [key, rest, number]: [&[Id]; 3],
    ) -> Result<Flow<'g>> {
        let (peers, stage) =
            self.peers(("first", "a top whose rows never change"), &limit, flow, order, [key, rest])?;
        self.keeps("rows until the watermark has passed them, and a count for each partition");
        let (name, order) = (format!("{}-counts", stage.name), directions(order));
        let is_numbered = !number.is_empty();
        let rows = peers.map_with_state(&name, move |_, key, rows, count: &mut State<'_, i64>| {
            let before = Some(*count.get().unwrap_or(&0)).filter(|before| *before < limit as i64)?;
            let result = |(number, row): (i64, Row)| top::result(key, &row, is_numbered.then_some(number));
            let first = Vec::from_iter((before + 1..=limit as i64).zip(over::sorted(&order, &rows?)).map(result));
            count.update(before + first.len() as i64);
            Some(first)
        });
        let rows = rows.hidden().flat_map(|rows| rows).screened(&name, |row| row);
        Ok(self.timed(rows, [key, rest, number].concat(), stage.facts))
    }

    pub(super) fn pattern(&mut self, input: &Node, pattern: &Pattern) -> Result<Flow<'g>> {
        let Pattern { automaton, skip, within_ms, partition, order, conditions, measured } = pattern;
        let read = conditions.iter().flat_map(|condition| match condition {
            Condition::Always => Vec::new(),
            Condition::Column(id) => vec![*id],
            Condition::Terms(terms, _) => terms.iter().map(|term| term.argument).collect(),
        });
        let rest = self.columns.sorted(read.chain(measured.iter().map(|term| term.argument)));
        let used = partition.iter().chain(&rest).copied().chain(order.iter().map(|(id, _)| *id)).collect();
        let flow = self.appending(input, &used)?;
        let cell = |id: Id| rest.iter().position(|own| *own == id).expect("it was added above");
        let placed = |terms: &[Term]| {
            let term =
                |&Term { reading, variable, argument, .. }| pattern::Term { reading, variable, cell: cell(argument) };
            Vec::from_iter(terms.iter().map(term))
        };
        let results = |terms: &[Term]| Vec::from_iter(terms.iter().map(|term| term.result));
        let (mut tests, mut meanings) = (Vec::new(), Vec::new());
        for condition in conditions {
            let (test, meaning) = match condition {
                Condition::Always => (pattern::Condition::Always, 0),
                Condition::Column(id) => (pattern::Condition::Cell(cell(*id)), self.columns.meanings(&[*id])[0]),
                Condition::Terms(terms, test) => {
                    let compiled = self.test(std::slice::from_ref(test), &results(terms))?;
                    (pattern::Condition::Terms(placed(terms), compiled), self.columns.meaning_of(test)?)
                }
            };
            tests.push(test);
            meanings.push(meaning);
        }
        let settings = (automaton, skip, within_ms, meanings, placed(measured));
        let (peers, stage) =
            self.peers(("pattern", "`match_recognize`"), &settings, flow, order, [partition, &rest])?;
        self.keeps("the rows since the oldest open attempt of each partition");
        let operator = pattern::Pattern::new(automaton.clone(), tests, placed(measured), *skip, *within_ms);
        let (name, order) = (format!("{}-attempts", stage.name), directions(order));
        let rows = peers.map_with_state(&name, move |time_ms, key, rows, state: &mut State<'_, Progress>| {
            let mut progress = state.get_mut().map(std::mem::take).unwrap_or_default();
            let (before_ms, rows) = (operator.due_ms(&progress), over::sorted(&order, &rows.unwrap_or_default()));
            let now_ms = if state.is_past_input() { pattern::END_OF_INPUT_MS } else { time_ms };
            let matches = or_fail(operator.advance(key, &mut progress, now_ms, rows));
            let (due_ms, has_match) = (operator.due_ms(&progress), progress.has_match());
            if progress.is_empty() {
                state.remove()
            } else {
                state.update(progress)
            }
            if due_ms != before_ms {
                before_ms.into_iter().for_each(|at_ms| state.cancel_timer(at_ms));
                due_ms.into_iter().for_each(|at_ms| state.set_timer(at_ms));
            }
            if has_match && due_ms.is_none() {
                state.set_timer((time_ms + 1).next_multiple_of(LOOK_MS));
            }
            Some(matches).filter(|matches| !matches.is_empty())
        });
        let rows = rows.hidden().flat_map(|rows| rows).screened(&name, |row| row);
        Ok(self.timed(
            rows,
            [partition.clone(), results(measured)].concat(),
            Facts { bounds: Vec::new(), ..stage.facts },
        ))
    }

    /// Returns the rows in an order that begins with their event time. The flow has its columns.
    pub(in crate::views) fn sort(&mut self, flow: Flow<'g>, order: &Order) -> Result<Flow<'g>> {
        let (columns, rest) = (flow.columns.clone(), self.columns.sorted(flow.columns.clone()));
        let (peers, stage) = self.peers(("order", "`order by` without `limit`"), &(), flow, order, [&[], &rest])?;
        self.keeps("rows until the watermark has passed them");
        let order = directions(order);
        let rows = peers.flat_map(move |(_, rows)| over::sorted(&order, &rows));
        self.pick(self.timed(rows.screened(&stage.name, |row| row), rest, stage.facts), &columns)
    }

    /// Keeps each row for as long as it can get a partner. `places` has the place of each time among the cells of its key and its row.
    pub(super) fn join_within(
        &mut self,
        mut stage: Stage<'g>,
        join::Join { kind, widths, nulls_match, test }: join::Join,
        (interval, places): (Interval, [usize; 2]),
        columns: Vec<Id>,
    ) -> Result<Flow<'g>> {
        let label = "a join by time";
        self.keeps("each row until it can get no partner");
        let mut sides = (0..2).zip(stage.each_events(label)?).map(|(side, rows)| {
            let (time, nulls_match): (TimeColumn, _) =
                (self.time_column(interval.times[side], label), nulls_match.clone());
            let rows = rows.map_with_time(move |time_ms, (key, row)| {
                or_fail(time.check(row::cells(&key).chain(row::cells(&row[1..])).nth(places[side]), time_ms));
                (key, Row::of(&[&row[1..]]))
            });
            let can_match =
                move |key: &Row| row::cells(key).zip(&nulls_match).all(|(cell, all)| *all || cell != [NULL]);
            rows.filter(move |(key, _)| kind.keeps(side) || can_match(key)).with_whole_keys()
        });
        let (left, right) = sides.next().zip(sides.next()).expect("a join has two sides");
        let [before, after] = interval.reach_ms.map(milliseconds);
        let rows = if kind == Kind::Inner {
            left.join_between(&stage.name, right, before, after)
                .hidden()
                .map(|(_, (left, right))| Row::of(&[&left, &right]))
        } else {
            let test = move |left: &Row, right: &Row| {
                test.as_ref().is_none_or(|test| or_fail(test(&[Row::of(&[left, right])])) == [true])
            };
            let pairs = left.left_join_if(&stage.name, right, [before, after], kind == Kind::Mark, test);
            pairs.hidden().map(move |(_, (mut row, partner))| {
                match partner {
                    _ if kind == Kind::Mark => row.push_integer(partner.is_some().into()),
                    Some(partner) => row.append(&partner),
                    None => row.0.resize(row.len() + widths[1], NULL),
                }
                row
            })
        };
        Ok(self.timed(rows.screened(&stage.name, |row| row), columns, stage.facts))
    }
}
