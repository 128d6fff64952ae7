//! A pattern as a program, whose attempts advance together by one row at a time, in the order of their preference.

use datafusion::common::plan_err;
use datafusion::error::Result;
use datafusion::sql::sqlparser::ast::{Ident, MatchRecognizePattern, MatchRecognizeSymbol, RepetitionQuantifier};
use serde::Serialize;

/// Maximum number of instructions. A repetition with a count is written out.
const MAX_INSTRUCTIONS: usize = 2000;

/// The number of a variable.
pub(in crate::views) type Variable = u16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
pub(in crate::views) enum Instruction {
    /// Takes a row that fits the variable.
    Row(Variable),
    /// Goes on at both places, and prefers the first.
    Fork(usize, usize),
    Jump(usize),
    Match,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub(in crate::views) struct Automaton(pub(super) Vec<Instruction>);

impl Automaton {
    /// `number` returns that of each variable.
    pub(in crate::views) fn new(
        pattern: &MatchRecognizePattern,
        number: &mut dyn FnMut(&Ident) -> Variable,
    ) -> Result<Self> {
        let mut automaton = Automaton::default();
        automaton.add(pattern, number)?;
        automaton.0.push(Instruction::Match);
        if automaton.next(0).iter().any(|at| automaton.0[*at] == Instruction::Match) {
            return plan_err!("the pattern `{pattern}` also matches no row at all. Give it a variable that must occur");
        }
        Ok(automaton)
    }

    fn add(&mut self, pattern: &MatchRecognizePattern, number: &mut dyn FnMut(&Ident) -> Variable) -> Result<()> {
        use MatchRecognizePattern as P;
        if self.0.len() > MAX_INSTRUCTIONS {
            return plan_err!(
                "the pattern has more than {MAX_INSTRUCTIONS} steps. Use `+`, and count its rows in `define`"
            );
        }
        match pattern {
            P::Symbol(MatchRecognizeSymbol::Named(name)) => self.0.push(Instruction::Row(number(name))),
            P::Group(inner) => self.add(inner, number)?,
            P::Concat(parts) => parts.iter().try_for_each(|part| self.add(part, number))?,
            P::Alternation(choices) => {
                let mut jumps = Vec::new();
                for choice in &choices[..choices.len() - 1] {
                    let fork = self.reserve();
                    self.add(choice, number)?;
                    jumps.push(self.reserve());
                    self.0[fork] = Instruction::Fork(fork + 1, self.0.len());
                }
                self.add(&choices[choices.len() - 1], number)?;
                let end = self.0.len();
                jumps.into_iter().for_each(|at| self.0[at] = Instruction::Jump(end));
            }
            // The parser reads the reluctant `B+?` as an optional repetition. `(B+)?` has a group between them.
            P::Repetition(inner, RepetitionQuantifier::AtMostOne) if let P::Repetition(body, times) = &**inner => {
                self.repeat(body, times, false, number)?
            }
            P::Repetition(body, times) => self.repeat(body, times, true, number)?,
            other => return plan_err!("a view does not support `{other}` in a pattern"),
        }
        Ok(())
    }

    fn repeat(
        &mut self,
        body: &MatchRecognizePattern,
        times: &RepetitionQuantifier,
        is_greedy: bool,
        number: &mut dyn FnMut(&Ident) -> Variable,
    ) -> Result<()> {
        let (least, most) = match *times {
            RepetitionQuantifier::ZeroOrMore => (0, None),
            RepetitionQuantifier::OneOrMore => (1, None),
            RepetitionQuantifier::AtMostOne => (0, Some(1)),
            RepetitionQuantifier::Exactly(count) => (count, Some(count)),
            RepetitionQuantifier::AtLeast(least) => (least, None),
            RepetitionQuantifier::AtMost(most) => (0, Some(most)),
            RepetitionQuantifier::Range(least, most) => (least, Some(most)),
        };
        let Some(optional) = most.map_or(Some(1), |most| most.checked_sub(least).filter(|_| most > 0)) else {
            return plan_err!("`{body}{times}` in a pattern can never occur");
        };
        (0..least).try_for_each(|_| self.add(body, number))?;
        let mut forks = Vec::new();
        for _ in 0..optional {
            forks.push(self.reserve());
            self.add(body, number)?;
        }
        self.0.extend(most.is_none().then(|| Instruction::Jump(forks[0])));
        let end = self.0.len();
        for at in forks {
            self.0[at] = if is_greedy { Instruction::Fork(at + 1, end) } else { Instruction::Fork(end, at + 1) };
        }
        Ok(())
    }

    fn reserve(&mut self) -> usize {
        self.0.push(Instruction::Match);
        self.0.len() - 1
    }

    /// Returns the places that take a row or match, which follow from this one without a row. The preferred ones come first.
    pub(super) fn next(&self, from: usize) -> Vec<usize> {
        let (mut open, mut seen, mut found) = (vec![from], vec![false; self.0.len()], Vec::new());
        while let Some(at) = open.pop() {
            match self.0[at] {
                _ if std::mem::replace(&mut seen[at], true) => {}
                Instruction::Fork(first, second) => open.extend([second, first]),
                Instruction::Jump(to) => open.push(to),
                Instruction::Row(_) | Instruction::Match => found.push(at),
            }
        }
        found
    }
}
