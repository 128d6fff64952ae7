//! Which step a task is in, and how long each has run.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use super::reports::TaskReport;
use super::watch::{Whereabouts, lock};
use millpond_connector::incidents::Incidents;

/// The steps that each helper counts for. Two helpers can have equal labels, so the address of a label identifies it.
#[derive(Debug, Default)]
pub(crate) struct Owners(HashMap<usize, Owner>);

#[derive(Debug)]
struct Owner {
    /// Keeps the address from being used again.
    _helper: Arc<str>,
    of_time: Arc<str>,
    of_results: Option<Arc<str>>,
}

impl Owners {
    pub(crate) fn set(&mut self, helper: &Arc<str>, of_time: &Arc<str>, of_results: Option<&Arc<str>>) {
        let owner = Owner { _helper: helper.clone(), of_time: of_time.clone(), of_results: of_results.cloned() };
        self.0.insert(helper.as_ptr().addr(), owner);
    }

    pub(super) fn of(&self, label: &Arc<str>) -> Option<&Arc<str>> {
        self.0.get(&label.as_ptr().addr()).map(|owner| &owner.of_time)
    }

    /// Returns the step whose results are those made under a label.
    pub(super) fn of_results<'a>(&'a self, label: &'a Arc<str>) -> Option<&'a Arc<str>> {
        self.0.get(&label.as_ptr().addr()).map_or(Some(label), |owner| owner.of_results.as_ref())
    }
}

#[derive(Default)]
pub(super) struct Stopwatch {
    /// The step whose function is running.
    pub(super) step: Arc<Whereabouts>,
    pub(super) report: RefCell<Option<TaskReport>>,
    /// The name of each step, and this task's copy. Threads that clone the same name for each chunk contend for its count.
    copies: RefCell<Vec<[Arc<str>; 2]>>,
}

thread_local! {
    static RUNNING: RefCell<Option<Rc<Stopwatch>>> = const { RefCell::new(None) };
}

impl Stopwatch {
    /// Makes this the stopwatch of the thread. `work` must not panic.
    pub(super) fn during<R>(self: &Rc<Self>, work: impl FnOnce() -> R) -> R {
        let outer = RUNNING.replace(Some(self.clone()));
        let result = work();
        RUNNING.set(outer);
        result
    }

    /// Counts the time from now on for a step, and the records that it gets.
    pub(super) fn enter(&self, step: &Arc<str>, records: usize) {
        let mut copies = self.copies.borrow_mut();
        let known = copies.iter().position(|[name, _]| Arc::ptr_eq(name, step));
        let step = match known {
            Some(place) => &copies[place][1],
            None => &copies.push_mut([step.clone(), Arc::from(&**step)])[1],
        };
        let (mut current, mut report) = (lock(&self.step), self.report.borrow_mut());
        if !current.as_ref().is_some_and(|current| Arc::ptr_eq(current, step)) {
            report.iter_mut().for_each(|report| report.lap(current.as_ref()));
            Incidents::enter(step);
            *current = Some(step.clone());
        }
        report.iter_mut().filter(|_| records > 0).for_each(|report| report.received(step, records as u64));
    }
}

/// Says that this thread now runs a function of the program, for so many records. Time and errors count for it until the next call.
pub fn enter_function(name: &Arc<str>, records: usize) {
    RUNNING.with_borrow(|running| running.iter().for_each(|stopwatch| stopwatch.enter(name, records)));
}
