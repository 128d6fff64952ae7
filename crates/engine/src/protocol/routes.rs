//! The ways of records between the tasks of a cluster, as a checkpoint records them, and what a changed program must keep of them.
//!
//! A shuffle keeps its first name for good. Its topic, positions and cursors then stay as they are, and tasks with the old and the
//! new program can run side by side.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::manifest::Manifest;
use super::settings::Settings;
use crate::graph::fingerprint::{Fingerprint, keys_have_moved, of_view};
use crate::operators::program::Program;
use crate::operators::shuffle::earlier::Earlier;
use crate::operators::shuffle::inbox::Inbox;
use millpond_connector::codec::Shaped;
use millpond_connector::error::{Error, ErrorKind, Result};

/// What follows a name in that of the shuffle that belongs to it: nothing, or the ending for an operator that adds shuffles itself.
const ENDINGS: [&str; 9] =
    ["", "-keys", ".edits", ".table.edits", ".references", ".replies", ".pairs", ".windows", ".weights"];

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Routes {
    /// The first names of the program's shuffles.
    pub(crate) shuffles: BTreeSet<String>,
    /// The first name for each later one.
    pub(crate) first_names: BTreeMap<String, String>,
    /// The operators in which a key alone decides about its task. `None` if the checkpoint has not recorded them.
    by_key: Option<BTreeSet<String>>,
    /// The shape of the keys of each shuffle.
    keys: BTreeMap<String, String>,
    /// The steps around each shuffle, and how many programs have changed them.
    steps: BTreeMap<String, BTreeMap<String, u64>>,
    pub(crate) step_changes: u64,
}

impl Routes {
    pub(crate) fn of(parts: &Program) -> Routes {
        let shuffles = || parts.shuffles.inboxes.iter().map(|inbox| &inbox.shuffle);
        Routes {
            shuffles: shuffles().cloned().collect(),
            keys: shuffles()
                .filter_map(|name| Some((name.clone(), parts.graph.key_shape(name)?.text().into())))
                .collect(),
            first_names: parts.shuffles.earlier.first_names.clone(),
            steps: parts.graph.steps.around.clone(),
            step_changes: 0,
            by_key: Some(parts.graph.homes.keys().cloned().collect()),
        }
    }

    /// Returns the routes of a checkpoint. If it has none, they follow from its sources.
    pub(crate) fn stored(manifest: &Manifest) -> Result<Routes> {
        if let Some(routes) = &manifest.routes {
            let damaged =
                |error| Error::new(ErrorKind::Restore, format!("the routes of a checkpoint are damaged: {error}"));
            return serde_json::from_slice(routes).map_err(damaged);
        }
        let parts = &manifest.fingerprint;
        let is_shuffle = |name: &&String| {
            let topic = format!(".{name}/");
            (parts.kind_of(name), parts.kind_of(&format!("{name}.out"))) == (Some("kafka"), Some("sink"))
                && manifest.positions_of(name).is_none_or(|all| all.iter().any(|one| one.partition.contains(&topic)))
        };
        Ok(Routes { shuffles: parts.0.keys().filter(is_shuffle).cloned().collect(), ..Routes::default() })
    }

    /// Returns the shuffles of a program that have other steps before them, or on the way to a part that both programs have. A part that
    /// is gone may be any new one under another name.
    pub(crate) fn with_other_steps<'a>(&self, parts: &'a Program) -> impl Iterator<Item = &'a Inbox> {
        parts.shuffles.inboxes.iter().map(|inbox| &**inbox).filter(|inbox| {
            let both =
                self.steps.get(self.first_name(&inbox.shuffle)).zip(parts.graph.steps.around.get(&inbox.shuffle));
            both.is_some_and(|(were, are)| {
                let added = Vec::from_iter(are.iter().filter(|(part, _)| !were.contains_key(*part)).map(|(_, is)| is));
                were.iter()
                    .any(|(part, was)| are.get(part).map_or(!added.is_empty() && !added.contains(&was), |is| is != was))
            })
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are texts")
    }

    /// Returns what a description must know about the views of these routes.
    pub(crate) fn of_views(&self, settings: &Settings) -> Earlier {
        let mut earlier = Earlier::default();
        earlier.add_shuffles(self.shuffles.iter().chain(self.first_names.keys()), &settings.renamed);
        earlier
    }

    pub(crate) fn first_name<'a>(&'a self, shuffle: &'a str) -> &'a str {
        self.first_names.get(shuffle).map_or(shuffle, String::as_str)
    }

    /// Returns what a program calls the source or the sink of a stored shuffle.
    pub(crate) fn name_in(&self, parts: &Program, stored: &str) -> Option<String> {
        parts.shuffles.inboxes.iter().find_map(|inbox| {
            let rest = stored.strip_prefix(self.first_name(&inbox.shuffle))?;
            ["", ".out"].contains(&rest).then(|| format!("{}{rest}", inbox.shuffle))
        })
    }

    /// Finds the first name of each shuffle in `parts`. Returns whether any has another name now.
    pub(crate) fn name_shuffles(&mut self, parts: &Program, manifest: &Manifest, settings: &Settings) -> Result<bool> {
        let is_in_program = |name: &str| parts.graph.fingerprint.0.contains_key(name);
        let former = |name: &String| {
            let mut names = settings.renamed.iter().filter_map(|(old, new)| {
                name.strip_prefix(new).filter(|rest| ENDINGS.contains(rest)).map(|rest| format!("{old}{rest}"))
            });
            names.find(|old| !is_in_program(old))
        };
        let mut taken = BTreeSet::new();
        for name in parts.shuffles.inboxes.iter().map(|inbox| &inbox.shuffle) {
            let names = std::iter::successors(Some(name.clone()), former).take(settings.renamed.len() + 1);
            let names: Vec<String> = names.map(|name| self.first_name(&name).to_owned()).collect();
            let running = names.iter().find(|name| manifest.fingerprint.0.contains_key(*name));
            let known = running.or_else(|| names.iter().find(|name| manifest.positions_of(name).is_some()));
            // If none is known here, another task may have the oldest.
            let Some(first) = known.or(names.last()).filter(|first| *first != name) else { continue };
            if is_in_program(first) || !taken.insert(first.clone()) {
                return Err(Error::configuration(format!(
                    "shuffle `{name}` keeps its first name `{first}` for its topic, so no other part can have one of its former \
                     names. Choose another name for the new part"
                )));
            }
            self.first_names.insert(name.clone(), first.clone());
        }
        Ok(!taken.is_empty())
    }

    /// Takes shuffles out of the builder's renames, and adds to its removals the stored names of the shuffles that they mean.
    pub(crate) fn translate(&self, settings: &mut Settings, parts: &Program) {
        let is_later_name = |name: &str| self.first_names.contains_key(name.trim_end_matches(".out"));
        settings.renamed.retain(|(_, new)| !is_later_name(new) || parts.graph.fingerprint.0.contains_key(new));
        let meant = settings.removed.iter().flat_map(|name| ENDINGS.map(|ending| format!("{name}{ending}")));
        let is_in_removed_view = |name: &&String| {
            of_view(name).is_some_and(|(view, _)| settings.removed.iter().any(|removed| removed == view))
        };
        let meant =
            meant.chain(self.shuffles.iter().chain(self.first_names.keys()).filter(is_in_removed_view).cloned());
        let meant = meant.map(|name| self.first_name(&name).to_owned()).filter(|name| self.shuffles.contains(name));
        let meant: Vec<String> = meant.flat_map(|name| [format!("{name}.out"), name]).collect();
        settings.removed.extend(meant);
    }

    /// Refuses an operator whose keys would reach other tasks than those with their state, because of a shuffle before it.
    /// `earlier` is the stored fingerprint, after `new_name` has been applied to it.
    pub(crate) fn check_keys(
        &self,
        earlier: &Fingerprint,
        new_name: &dyn Fn(&str) -> Option<String>,
        parts: &Program,
    ) -> Result<()> {
        let renamed = |names: &BTreeSet<String>| -> BTreeSet<String> {
            names.iter().map(|name| new_name(name).unwrap_or_else(|| name.clone())).collect()
        };
        let (now, by_key) = (&parts.graph.fingerprint, self.by_key.as_ref().map(renamed));
        let mut shuffles = Routes::of(parts).shuffles;
        shuffles.extend(renamed(&self.shuffles).into_iter().filter(|name| !now.0.contains_key(name)));
        let has_other_keys = |shuffle: &&str| {
            self.keys
                .get(*shuffle)
                .is_some_and(|was| parts.graph.key_shape(shuffle).is_none_or(|is| !Shaped::keeps_keys(was, is)))
        };
        let has_moved = |name: &&str| {
            let (was, is) = (earlier.ways_to(name, &shuffles), now.ways_to(name, &shuffles));
            let is_by_key = parts.graph.homes.contains_key(*name);
            let was_shuffled = was.values().flatten().any(Option::is_some);
            let was_by_key = by_key.as_ref().map_or(is_by_key && was_shuffled, |by_key| by_key.contains(*name));
            match (was_by_key, is_by_key, now.kind_of(name)) {
                (true, true, _) => false,
                (true, false, _) | (false, true, _) => was != is,
                // It has no keys itself, but after a shuffle the next operator can take its records for all those of a key.
                (_, _, Some("window")) => !was_shuffled && is.values().flatten().all(Option::is_some),
                (_, _, Some("global_state")) => false,
                _ if parts.graph.key_shape(name).is_some() && is.values().flatten().flatten().any(has_other_keys) => {
                    true
                }
                _ => was.iter().any(|(source, ways)| is.get(source).is_some_and(|now| now.is_disjoint(ways))),
            }
        };
        // `check_placements` is about those with a mark.
        let is_kept = |name: &&str| {
            earlier.0.contains_key(*name) && !shuffles.contains(*name) && now.placement_of(name).is_none()
        };
        let operators = parts.state.operators.iter().filter_map(|operator| operator.name().split('/').next());
        operators.filter(is_kept).find(has_moved).map_or(Ok(()), |name| Err(keys_have_moved(name)))
    }
}
