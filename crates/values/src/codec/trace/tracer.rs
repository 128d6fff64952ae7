//! Traces the structure of a type by deserializing it repeatedly from generated values. Each run selects enum variants
//! that no run has read yet, and other values where the type has rejected one.
//!
//! - Each run reads a type in full only once. Further occurrences, including recursive ones, are read with the minimum:
//!   no elements, no options, and the variants used least on the current path.
//! - After a failed run, the rejected values are replaced (`search`). If no combination works, the place is blocked, and later
//!   runs go around it. Version 2 gives up the innermost variant instead. Anything that no run has reached stays unknown.

use super::names::Names;
use super::places::{ANY, Body, Definition, Fields, Node, Place, ROOT, Structure, part, place_of};
use super::reader::{Reader, Refused};
use super::search::{ELEMENTS, Search};
use std::collections::{HashMap, HashSet};

/// Maximum nesting depth of definitions. An enum whose variants are all recursive has no finite values.
const DEPTH: usize = 100;

/// Deserializes a type.
pub(super) type Read = fn(Reader<'_>) -> Result<(), Refused>;

/// Traces a type as far as generated values allow. A panic counts as a rejected value.
pub(super) fn trace(name: &'static str, read: Read, version: u32) -> Tracer {
    let mut tracer = Tracer { is_version_2: version == 2, ..Tracer::default() };
    loop {
        let seen = tracer.seen();
        tracer.begin();
        tracer.names.expected = name;
        let outcome = crate::guard::caught(|| read(Reader(&mut tracer)));
        let retries = match outcome.unwrap_or(Err(Refused::Value)) {
            Ok(()) => false,
            Err(Refused::Again) => true,
            Err(refused) => tracer.retry(refused, tracer.seen() != seen),
        };
        if !retries && (tracer.seen() == seen || tracer.is_done()) {
            return tracer;
        }
    }
}

/// Maximum length of a place with elements. It stops recursive types that have no struct or enum in between.
const LONGEST_PLACE: usize = 16;

/// A variant, as the definition of its enum and its number.
type Variant = (usize, usize);

#[derive(Default)]
pub(super) struct Tracer {
    pub(super) is_version_2: bool,
    pub(super) structure: Structure,
    pub(super) names: Names,
    /// Places for which no values were found.
    blocked: HashSet<Place>,
    /// Variants that need not be read again.
    done: HashSet<Variant>,
    /// Variants in `done` for which no values were found.
    given_up: HashSet<Variant>,
    /// The selected generated value of each place. Default: the first.
    values: HashMap<Place, usize>,
    /// Searches for values, by the place that rejected its first ones. `searched` is the one that continued last.
    searches: HashMap<Place, Search>,
    searched: Option<Place>,

    // The state of the current run.
    pub(super) place: Place,
    /// Definitions and variants being read, outermost first.
    open: Vec<usize>,
    open_variants: Vec<Variant>,
    /// Definitions that this run has read in full.
    read: HashSet<usize>,
    /// Number of open definitions that are read with the minimum.
    sparing: usize,
    /// Places that received a value, with the number of possible values.
    given: Vec<(Place, usize)>,
    /// The innermost place that failed, and the number of places that received a value before it.
    failed: Option<(Place, usize)>,
    failed_variant: Option<Variant>,
    /// The run failed because the selected values never end.
    endless: bool,
}

impl Tracer {
    fn begin(&mut self) {
        self.place = vec![ROOT];
        self.open.clear();
        self.open_variants.clear();
        self.read.clear();
        self.sparing = 0;
        self.given.clear();
        self.failed = None;
        self.failed_variant = None;
        self.endless = false;
    }

    /// Measures how much is known. Increases with every productive run.
    fn seen(&self) -> usize {
        self.structure.nodes.len() + self.done.len()
    }

    fn is_done(&self) -> bool {
        self.structure.definitions.iter().enumerate().all(|(definition, Definition { body, .. })| match body {
            Body::Struct(_) => true,
            Body::Enum(variants) => (0..variants.len()).all(|number| self.done.contains(&(definition, number))),
        })
    }

    /// After a failed run, selects other values for the place that failed. Returns whether another run can get further.
    fn retry(&mut self, refused: Refused, has_advanced: bool) -> bool {
        let (failed, begin) = self.failed.take().unwrap_or_else(|| (vec![ROOT], 0));
        let failed = if self.endless { self.searched.take().unwrap_or(failed) } else { failed };
        let search = self.searches.entry(failed.clone()).or_default();
        if !self.endless {
            // Values found by another search stay.
            search.add(self.given.drain(begin..).filter(|(place, _)| !self.values.contains_key(place)));
        }
        if (self.is_version_2 || refused != Refused::Blocked) && search.next(&mut self.values) {
            self.searched = Some(failed);
            return true;
        }
        if !self.is_version_2 && has_advanced {
            // The parts before the failure may have more to show.
            return true;
        }
        let is_own = |(definition, number): &Variant| failed == part(&place_of(*definition), *number);
        let is_known = self.is_version_2 || self.blocked.contains(&failed);
        if let Some(variant) = self.failed_variant.filter(|variant| is_known || is_own(variant)) {
            self.done.insert(variant);
            self.given_up.insert(variant);
        }
        self.names.has_own_code |= refused != Refused::Blocked && self.structure.nodes.get(&failed) != Some(&ANY);
        !is_known && self.blocked.insert(failed)
    }

    /// Whether no values were found for a part of the current place.
    pub(super) fn is_blocked(&self, number: usize) -> bool {
        !self.blocked.is_empty() && self.blocked.contains(&part(&self.place, number))
    }

    /// Records what is read at the current place.
    pub(super) fn see(&mut self, node: Node) {
        match self.structure.nodes.get_mut(&self.place) {
            // What is read here depends on an earlier value, such as a tag.
            Some(known) if *known != node && !self.is_version_2 => *known = ANY,
            Some(_) => {}
            None => drop(self.structure.nodes.insert(self.place.clone(), node)),
        }
    }

    /// Notes that the current place is a name. A map around it is a struct with a flattened field, and a struct around it is
    /// an enum with a tag and a content.
    pub(super) fn see_name(&mut self) {
        let around = &self.place[..self.place.len() - 1];
        for (place, node) in &mut self.structure.nodes {
            if *node == Node::Map && place == around || matches!(node, Node::Named(of) if place_of(*of) == around) {
                *node = ANY;
            }
        }
    }

    /// Selects one of `count` generated values for the current place.
    pub(super) fn value(&mut self, count: usize) -> usize {
        self.given.push((self.place.clone(), count));
        self.values.get(&self.place).map_or(0, |value| if self.is_version_2 { *value } else { value % count })
    }

    fn is_sparing(&self) -> bool {
        self.sparing > 0
    }

    /// Returns the number of elements of the list, map or option at the current place: 0 or 1.
    pub(super) fn elements(&mut self) -> usize {
        if self.place.len() > LONGEST_PLACE || self.is_blocked(0) || self.is_blocked(1) {
            0
        } else if self.is_sparing() {
            // Some types reject empty collections.
            self.value(ELEMENTS)
        } else {
            1
        }
    }

    /// Reads a part of the current place.
    pub(super) fn part<R>(
        &mut self,
        number: usize,
        read: impl FnOnce(&mut Tracer) -> Result<R, Refused>,
    ) -> Result<R, Refused> {
        let before = (self.place.len(), self.given.len());
        self.place.push(number as u32);
        let outcome = read(self);
        self.end_part(before, outcome.is_err());
        outcome
    }

    fn end_part(&mut self, (length, begin): (usize, usize), has_failed: bool) {
        if has_failed && self.failed.is_none() {
            self.failed = Some((self.place.clone(), begin));
        }
        self.place.truncate(length);
    }

    /// Reads a struct or an enum. Creates its definition if the combination of `rust_name` and `name` is new.
    pub(super) fn definition<R>(
        &mut self,
        names: (&'static str, &'static str),
        body: Body,
        read: impl FnOnce(&mut Tracer, usize) -> Result<R, Refused>,
    ) -> Result<R, Refused> {
        let (definition, outside, is_sparing) = self.begin_definition(names, body)?;
        let outcome = read(self, definition);
        self.end_definition(definition, outside, is_sparing);
        outcome
    }

    fn begin_definition(
        &mut self,
        (rust_name, name): (&'static str, &'static str),
        body: Body,
    ) -> Result<(usize, Place, bool), Refused> {
        let definitions = &mut self.structure.definitions;
        let known = definitions.iter().position(|known| (known.rust_name, known.name) == (rust_name, name));
        let definition = known.unwrap_or_else(|| {
            definitions.push(Definition { rust_name, name, body });
            definitions.len() - 1
        });
        self.see(Node::Named(definition));
        if self.open.len() >= DEPTH {
            self.endless = true;
            return Err(Refused::Value);
        }
        let is_sparing = self.open.contains(&definition) || self.read.contains(&definition);
        let outside = std::mem::replace(&mut self.place, place_of(definition));
        self.open.push(definition);
        self.sparing += usize::from(is_sparing);
        Ok((definition, outside, is_sparing))
    }

    fn end_definition(&mut self, definition: usize, outside: Place, is_sparing: bool) {
        self.sparing -= usize::from(is_sparing);
        self.open.pop();
        self.place = outside;
        if self.sparing == 0 {
            self.read.insert(definition);
        }
    }

    /// Reads a variant of the enum at the current place.
    pub(super) fn variant<R>(
        &mut self,
        definition: usize,
        read: impl FnOnce(&mut Tracer, usize) -> Result<R, Refused>,
    ) -> Result<R, Refused> {
        let variant = (definition, self.choose(definition));
        self.open_variants.push(variant);
        let outcome = self.part(variant.1, |tracer| read(tracer, variant.1));
        self.open_variants.pop();
        if outcome.is_err() {
            self.failed_variant.get_or_insert(variant);
        } else if !self.is_sparing() {
            self.done.insert(variant);
        }
        outcome
    }

    /// Records the fields of the variant at the current place.
    pub(super) fn see_variant(&mut self, (definition, number): Variant, fields: Fields) {
        if let Body::Enum(variants) = &mut self.structure.definitions[definition].body {
            variants[number].1 = Some(fields);
        }
    }

    /// Selects a variant that has not been read, or otherwise one that leads to an unread variant of another enum.
    fn choose(&self, definition: usize) -> usize {
        let Body::Enum(variants) = &self.structure.definitions[definition].body else { return 0 };
        let numbers = 0..variants.len();
        if !self.is_sparing() {
            if let Some(number) = numbers.clone().find(|number| !self.done.contains(&(definition, *number))) {
                return number;
            }
            let mut passed = self.open.clone();
            if let Some(number) = numbers.clone().find(|number| self.leads_on((definition, *number), &mut passed)) {
                return number;
            }
        }
        let taken = |number: &usize| {
            let variant = (definition, *number);
            let times = self.open_variants.iter().filter(|open| **open == variant).count();
            (self.given_up.contains(&variant), times)
        };
        numbers.min_by_key(taken).unwrap_or(0)
    }

    /// Whether the fields of a variant contain unread variants.
    fn leads_on(&self, variant: Variant, passed: &mut Vec<usize>) -> bool {
        let (definition, number) = variant;
        let Body::Enum(variants) = &self.structure.definitions[definition].body else { return false };
        let count = variants[number].1.map_or(0, Fields::count);
        !self.given_up.contains(&variant) && self.any_is_left(&part(&place_of(definition), number), count, passed)
    }

    fn any_is_left(&self, place: &[u32], parts: usize, passed: &mut Vec<usize>) -> bool {
        (0..parts).any(|number| self.is_left(&part(place, number), passed))
    }

    fn is_left(&self, place: &[u32], passed: &mut Vec<usize>) -> bool {
        match self.structure.nodes.get(place).filter(|_| !self.blocked.contains(place)) {
            None | Some(Node::Leaf(_)) => false,
            Some(Node::Option | Node::Seq | Node::Array(_)) => self.any_is_left(place, 1, passed),
            Some(Node::Map) => self.any_is_left(place, 2, passed),
            Some(Node::Tuple(count)) => self.any_is_left(place, *count, passed),
            Some(Node::Named(definition)) if passed.contains(definition) => false,
            Some(Node::Named(definition)) => {
                passed.push(*definition);
                match &self.structure.definitions[*definition].body {
                    Body::Struct(fields) => self.any_is_left(&place_of(*definition), fields.count(), passed),
                    Body::Enum(variants) => (0..variants.len()).any(|number| {
                        let variant = (*definition, number);
                        !self.done.contains(&variant) || self.leads_on(variant, passed)
                    }),
                }
            }
        }
    }
}
