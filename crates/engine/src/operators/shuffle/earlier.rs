//! What a description must know of the stored program, so that records still reach the tasks with their state.

use std::collections::{BTreeMap, BTreeSet};

use crate::graph::Graph;
use crate::graph::fingerprint::of_view;

/// The ways between tasks that the stored program has had.
#[derive(Clone, Debug, Default)]
pub(crate) struct Earlier {
    /// The names that renamed shuffles keep, by those that programs have given them since.
    pub(crate) first_names: BTreeMap<String, String>,
    /// The shuffles of its views, under all their names.
    pub(crate) of_views: BTreeSet<String>,
    /// Its parts, if it has had a single task.
    pub(crate) undivided: BTreeSet<String>,
}

impl Earlier {
    /// Adds shuffles, if they belong to views. `renamed` has the old and the new name of parts.
    pub(crate) fn add_shuffles<'a>(&mut self, names: impl Iterator<Item = &'a String>, renamed: &[(String, String)]) {
        let mut open = Vec::from_iter(names.cloned());
        while let Some(name) = open.pop() {
            let Some((view, part)) = of_view(&name).filter(|_| self.of_views.insert(name.clone())) else { continue };
            open.extend(renamed.iter().filter(|(old, _)| old == view).map(|(_, new)| format!("{new}{part}")));
        }
    }
}

impl Graph<'_> {
    pub(crate) fn set_earlier(&self, earlier: &Earlier) {
        self.with_program(|parts| parts.shuffles.earlier.clone_from(earlier));
    }

    /// Returns the name that a shuffle has in its topic and in checkpoints.
    pub(crate) fn first_name(&self, shuffle: &str) -> String {
        self.with_program(|parts| parts.shuffles.earlier.first_names.get(shuffle).map_or(shuffle, |first| first).into())
    }
}

/// Methods of `Graph` for the views of SQL.
#[easy_ext::ext(GraphTasks)]
impl Graph<'_> {
    /// Returns whether the application has several tasks.
    pub fn is_divided(&self) -> bool {
        self.tasks().is_some()
    }

    /// Returns whether a stored view has a shuffle or a gather with this name.
    pub fn has_stored_shuffle(&self, name: &str) -> bool {
        self.with_program(|parts| parts.shuffles.earlier.of_views.contains(name))
    }

    /// Returns whether this task inherits a part from an application with a single task.
    pub fn inherits_undivided(&self, name: &str) -> bool {
        self.with_program(|parts| parts.shuffles.earlier.undivided.contains(name))
    }
}
