//! Searches for generated values that a type accepts. First tries the same value for all parts, then every combination.

use super::places::Place;
use std::collections::HashMap;

/// Maximum number of combinations to try.
const ATTEMPTS: usize = 1000;

/// Number of values of a place that selects no element or one element. These change last, because a recursive type has
/// endless elements.
pub(super) const ELEMENTS: usize = 2;

#[derive(Default)]
pub(super) struct Search {
    /// The places to find values for, with the number of possible values for each.
    places: Vec<(Place, usize)>,
    attempts: usize,
}

impl Search {
    pub(super) fn add(&mut self, places: impl Iterator<Item = (Place, usize)>) {
        for place in places {
            if !self.places.contains(&place) {
                self.places.push(place);
            }
        }
    }

    /// Sets `values` to the next combination. After the last one, sets the first again and returns false.
    pub(super) fn next(&mut self, values: &mut HashMap<Place, usize>) -> bool {
        self.attempts += 1;
        let most = self.places.iter().map(|(_, count)| *count).filter(|count| *count != ELEMENTS).max().unwrap_or(1);
        if self.attempts < most {
            for (place, count) in &self.places {
                let value = if *count == ELEMENTS { 0 } else { self.attempts.min(count - 1) };
                values.insert(place.clone(), value);
            }
            return true;
        }
        // Places that are read last change fastest.
        let mut combination = if self.attempts < ATTEMPTS { self.attempts - most + 1 } else { 0 };
        let is_new = combination > 0;
        for elements in [false, true] {
            for (place, count) in self.places.iter().rev().filter(|(_, count)| (*count == ELEMENTS) == elements) {
                values.insert(place.clone(), combination % count);
                combination /= count;
            }
        }
        is_new && combination == 0
    }
}
