//! Which windows a time belongs to, and the values of a key that open windows need.
//!
//! Windows begin at multiples of their slide. A pane is the longest stretch of time that every window has whole or not at all, so
//! each value is kept once, however many windows it belongs to.

use std::marker::PhantomData;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

use crate::compute::rdd::combine;

/// The size of windows and the time between their beginnings, in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) size_ms: u64,
    pub(super) slide_ms: u64,
    pane_ms: u64,
}

impl Shape {
    pub(super) fn of_ms(size_ms: u64, slide_ms: u64) -> Self {
        let (mut pane_ms, mut rest) = (size_ms, slide_ms);
        while rest > 0 {
            (pane_ms, rest) = (rest, pane_ms % rest);
        }
        Shape { size_ms, slide_ms, pane_ms: pane_ms.max(1) }
    }

    /// Whether every time belongs to a window.
    pub(super) fn is_valid(self) -> bool {
        self.slide_ms > 0 && self.slide_ms <= self.size_ms
    }

    /// Returns the beginning of the pane that has a time.
    #[inline]
    pub(super) fn pane_of(self, time_ms: u64) -> u64 {
        time_ms / self.pane_ms * self.pane_ms
    }

    /// Returns the beginning of the first window that ends after a time. A time lies in all windows from this one on that begin
    /// before it.
    #[inline]
    pub(super) fn first_after(self, time_ms: u64) -> u64 {
        time_ms.checked_sub(self.size_ms).map_or(0, |start_ms| (start_ms / self.slide_ms + 1) * self.slide_ms)
    }

    /// Returns whether windows have so many panes that parts of their values are kept. Values that own memory,
    /// such as lists, are not kept twice.
    pub(super) fn has_folds<A>(self) -> bool {
        self.size_ms / self.pane_ms > 8 && !std::mem::needs_drop::<A>()
    }

    /// Returns the only time in a window, or at its end, that is `seed` panes after a multiple of the size.
    fn middle_of(self, window_ms: u64, seed: u64) -> u64 {
        let offset_ms = seed % (self.size_ms / self.pane_ms) * self.pane_ms;
        let past_ms = (window_ms % self.size_ms + self.size_ms - offset_ms) % self.size_ms;
        window_ms.saturating_add(self.size_ms - past_ms)
    }

    /// Returns the beginning of the last window that has a pane.
    #[inline]
    pub(super) fn last_of(self, pane_ms: u64) -> u64 {
        pane_ms / self.slide_ms * self.slide_ms
    }
}

/// The values of a key, by pane.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Panes<A> {
    /// Ascending.
    #[serde(serialize_with = "as_list", deserialize_with = "from_list")]
    #[serde(bound(serialize = "A: Serialize", deserialize = "A: Deserialize<'de>"))]
    panes: Few<(u64, A)>,
    /// The beginning of the first window that has no result yet.
    open_ms: u64,
    #[serde(skip, default = "Option::default")]
    folds: Option<Box<Folds<A>>>,
}

/// With tumbling windows, a key rarely has more than the current pane and the one that waits for the watermark.
type Few<T> = SmallVec<T, 2>;

fn as_list<T: Serialize, S: Serializer>(few: &Few<T>, to: S) -> Result<S::Ok, S::Error> {
    few.as_slice().serialize(to)
}

fn from_list<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Few<T>, D::Error> {
    struct Items<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Items<T> {
        type Value = Few<T>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a sequence")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Few<T>, A::Error> {
            let mut few = Few::new();
            while let Some(item) = items.next_element()? {
                few.push(item);
            }
            Ok(few)
        }
    }

    from.deserialize_seq(Items(PhantomData))
}

impl<A> Default for Panes<A> {
    fn default() -> Self {
        Panes { panes: Few::new(), open_ms: 0, folds: None }
    }
}

impl<A> Panes<A> {
    /// Adds a value to its pane. Windows before `open_ms` are closed.
    pub(super) fn add<V>(
        &mut self,
        shape: Shape,
        time_ms: u64,
        value: V,
        open_ms: u64,
        add: impl FnOnce(Option<A>, V) -> A,
    ) {
        self.open_ms = self.open_ms.max(open_ms);
        let pane_ms = shape.pane_of(time_ms);
        if self.folds.as_ref().is_some_and(|folds| pane_ms < folds.until_ms) {
            self.folds = None;
        }
        // Most values belong to the newest pane.
        let place = self.panes.iter().rposition(|(start_ms, _)| *start_ms <= pane_ms);
        match place {
            Some(place) if self.panes[place].0 == pane_ms => {
                let (last, (_, before)) = (self.panes.len() - 1, self.panes.swap_remove(place));
                self.panes.push((pane_ms, add(Some(before), value)));
                self.panes.swap(place, last);
            }
            _ => self.panes.insert(place.map_or(0, |place| place + 1), (pane_ms, add(None, value))),
        }
    }

    /// Returns the beginning of the next window with one of the panes.
    pub(super) fn next(&self, shape: Shape) -> Option<u64> {
        self.panes.first().map(|(pane_ms, _)| shape.first_after(*pane_ms).max(self.open_ms))
    }

    /// Takes the place of [`fold`](Self::fold) for a window that gets no value.
    pub(super) fn pass_over(&mut self) -> Option<A> {
        self.folds = None;
        None
    }

    /// Drops the panes that no window after this one has.
    pub(super) fn close(&mut self, shape: Shape, window_ms: u64) {
        self.open_ms = window_ms.saturating_add(shape.slide_ms);
        let over = self.panes.partition_point(|(pane_ms, _)| shape.last_of(*pane_ms) <= window_ms);
        self.panes.drain(..over);
        if let Some(folds) = &mut self.folds {
            folds.older.truncate(folds.older.len().saturating_sub(over));
        }
    }
}

impl<A: Clone> Panes<A> {
    /// Returns the value of the [next](Panes::next) window. `seed` spreads the work of many keys over time.
    pub(super) fn fold(&mut self, shape: Shape, window_ms: u64, seed: u64, merge: impl Fn(A, A) -> A) -> Option<A> {
        let end_ms = window_ms.saturating_add(shape.size_ms);
        let Panes { panes, folds, .. } = self;
        let count_until = |time_ms: u64| panes.partition_point(|(pane_ms, _)| *pane_ms < time_ms);
        if !shape.has_folds::<A>() {
            return panes[..count_until(end_ms)].iter().map(|(_, value)| value.clone()).reduce(merge);
        }
        let middle_ms = shape.middle_of(window_ms, seed);
        folds.take_if(|folds| folds.middle_ms != middle_ms);
        let folds = folds.get_or_insert_with(|| {
            let mut older = Vec::new();
            for (_, value) in panes[..count_until(middle_ms)].iter().rev() {
                older.extend(combine(&merge, Some(value.clone()), older.last().cloned()));
            }
            Box::new(Folds { middle_ms, older, newer: None, until_ms: middle_ms })
        });
        for (_, value) in &panes[count_until(folds.until_ms)..count_until(end_ms)] {
            folds.newer = combine(&merge, folds.newer.take(), Some(value.clone()));
        }
        folds.until_ms = end_ms;
        combine(&merge, folds.older.last().cloned(), folds.newer.clone())
    }
}

/// Values of several panes, so that a window costs a few calls of `merge`, however many panes it has.
///
/// The time in the middle of a window stays the same for many windows. The order of the calls follows from it, and not from what is
/// kept here. So nothing of this is stored, and sums of floating-point numbers are the same after a restart.
#[derive(Clone, Debug)]
struct Folds<A> {
    middle_ms: u64,
    /// For each pane before the middle, beginning with the newest: the value from there up to the middle.
    older: Vec<A>,
    /// The value from the middle up to `until_ms`.
    newer: Option<A>,
    /// A changed pane before this makes everything here wrong.
    until_ms: u64,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_windows_of_a_time_are_those_that_contain_it() {
        for (size_ms, slide_ms) in [(10, 10), (10, 2), (10, 4), (7, 3), (5, 1)] {
            let shape = Shape::of_ms(size_ms, slide_ms);
            for time_ms in 0..100 {
                let starts = (0..=time_ms).filter(|start| start % slide_ms == 0);
                let expected: Vec<u64> = starts.filter(|start| time_ms < start + size_ms).collect();
                let found = (shape.first_after(time_ms)..=shape.last_of(time_ms)).step_by(slide_ms as usize);
                assert_eq!(found.collect::<Vec<_>>(), expected, "{time_ms} in windows of {size_ms} every {slide_ms}");
                assert_eq!(shape.last_of(shape.pane_of(time_ms)), shape.last_of(time_ms));
                assert_eq!(shape.first_after(shape.pane_of(time_ms)), shape.first_after(time_ms));
            }
        }
    }

    #[test]
    fn every_window_has_the_sum_of_its_times() {
        for (size, slide) in [(10, 4), (10, 10), (10, 1), (12, 1), (20, 2)] {
            check_sums(size, slide);
        }
    }

    fn check_sums(size: u64, slide: u64) {
        let shape = Shape::of_ms(size, slide);
        let times = [3, 17, 5, 5, 40, 18, 2, 41];
        let mut panes = Panes::default();
        for time in times {
            panes.add(shape, time, time, 0, |sum, time| sum.unwrap_or(0) + time);
        }
        let mut expected = BTreeMap::new();
        for start in (0..60).step_by(slide as usize) {
            let inside: Vec<u64> = times.iter().copied().filter(|time| (start..start + size).contains(time)).collect();
            if !inside.is_empty() {
                expected.insert(start, inside.iter().sum::<u64>());
            }
        }
        let mut found = BTreeMap::new();
        while let Some(window_ms) = panes.next(shape) {
            found.insert(window_ms, panes.fold(shape, window_ms, 3, |a, b| a + b).unwrap());
            panes.close(shape, window_ms);
        }
        assert_eq!(found, expected);
    }
}
