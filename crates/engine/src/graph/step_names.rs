//! The names that the console, metrics and errors have for steps without one. None of them is stored.
//!
//! A step that the program adds is named by its file and line. One that Millpond adds is a *helper*, and counts for the named part that
//! it leads to, or else for the step before it.

use std::collections::HashMap;
use std::panic::Location;
use std::sync::Arc;

use super::Graph;
use super::lineage::Lineage;
use super::parts::GraphParts;
use crate::compute::exec::Owners;

/// A function of the program.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "console"), expect(dead_code, reason = "only the console shows them"))]
pub(crate) struct Function {
    pub(crate) name: Arc<str>,
    pub(crate) kind: String,
    /// The number of named parts before it.
    pub(crate) place: usize,
}

/// What the console shows besides the named parts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Diagram {
    pub(crate) functions: Vec<Function>,
    /// The nearest functions or parts before each.
    pub(crate) inputs: HashMap<Arc<str>, Vec<Arc<str>>>,
    /// Where each source reads.
    pub(crate) places: HashMap<Arc<str>, String>,
}

#[derive(Default)]
pub(crate) struct StepNames {
    pub(crate) diagram: Diagram,
    pub(crate) owners: Owners,
    /// The outermost call of the program that has not added its step yet.
    called: Option<(String, &'static Location<'static>)>,
    /// The names and kinds of the functions in the next step, if a language binding has declared them.
    declared: Vec<(String, String)>,
}

/// Where a stream is among the steps.
#[derive(Clone, Debug, Default)]
pub(crate) struct Position {
    /// The nearest functions or parts before it.
    after: Vec<Arc<str>>,
    /// The labels of the helpers since then.
    helpers: Vec<Arc<str>>,
}

impl Position {
    pub(crate) fn join(&mut self, other: Position) {
        for (own, more) in [(&mut self.after, other.after), (&mut self.helpers, other.helpers)] {
            let more =
                Vec::from_iter(more.into_iter().filter(|name| !own.iter().any(|known| Arc::ptr_eq(known, name))));
            own.extend(more);
        }
    }
}

/// Returns whether a file belongs to one of Millpond's crates, in a checkout or in Cargo's registry.
fn is_own(file: &str) -> bool {
    match (file!().rsplit_once("crates/engine/src/"), file!().rsplit_once("millpond-engine-")) {
        (Some((root, _)), _) => file
            .strip_prefix(root)
            .is_some_and(|path| matches!(Vec::from_iter(path.splitn(4, '/'))[..], ["crates" | "addons", _, "src", _])),
        (_, in_registry) => in_registry.is_some_and(|(root, _)| file.starts_with(&format!("{root}millpond-"))),
    }
}

impl GraphParts {
    fn add_function(&mut self, name: &str, kind: String, position: &mut Position) -> Arc<str> {
        let diagram = &mut self.step_names.diagram;
        let mut names = std::iter::once(name.to_owned()).chain((2..).map(|number| format!("{name} ({number})")));
        let name: Arc<str> = names.find(|name| !diagram.inputs.contains_key(&**name)).unwrap_or_default().into();
        let before = std::mem::replace(position, Position { after: vec![name.clone()], helpers: Vec::new() });
        diagram.inputs.insert(name.clone(), before.after);
        diagram.functions.push(Function { name: name.clone(), kind, place: self.named.len() });
        name
    }
}

impl Graph<'_> {
    /// Notes the call that adds the next step, for a method that passes it on to another one.
    #[track_caller]
    pub(crate) fn called(&self, kind: &str) {
        let caller = Location::caller();
        if !is_own(caller.file()) {
            self.with_parts(|parts| _ = parts.step_names.called.get_or_insert_with(|| (kind.into(), caller)));
        }
    }

    /// Adds a step without a name, and returns the label under which it runs.
    #[track_caller]
    pub(crate) fn step(&self, kind: &str, label: &str, Lineage { position, .. }: &mut Lineage) -> Arc<str> {
        self.called(kind);
        self.with_parts(|parts| {
            if let Some((kind, caller)) = parts.step_names.called.take() {
                let file =
                    caller.file().rmatch_indices('/').nth(1).map_or(caller.file(), |(at, _)| &caller.file()[at + 1..]);
                return parts.add_function(&format!("{kind} at {file}:{}", caller.line()), "function".into(), position);
            }
            let declared = std::mem::take(&mut parts.step_names.declared).into_iter();
            let functions = Vec::from_iter(declared.map(|(name, kind)| parts.add_function(&name, kind, position)));
            let label: Arc<str> = label.into();
            functions
                .first()
                .or(position.after.first())
                .into_iter()
                .for_each(|owner| parts.step_names.owners.set(&label, owner, functions.last()));
            position.helpers.extend(functions.is_empty().then(|| label.clone()));
            label
        })
    }

    /// Returns the label for a step that takes several passes, in which its records must not be counted again.
    pub(crate) fn helper_of(&self, step: &Arc<str>) -> Arc<str> {
        self.with_parts(|parts| {
            let is_function = parts.step_names.diagram.functions.iter().any(|function| function.name == *step);
            if !is_function && !parts.named.iter().any(|part| part.name == *step) {
                return step.clone();
            }
            let helper = Arc::from(&**step);
            parts.step_names.owners.set(&helper, step, is_function.then_some(step));
            helper
        })
    }

    /// Adds a step at which a stream ends, and returns its name.
    #[track_caller]
    pub(crate) fn last_step(&self, kind: &str, label: &str, mut lineage: Lineage) -> Arc<str> {
        let helper = self.step(kind, label, &mut lineage);
        let Position { after, helpers } = lineage.position;
        after.into_iter().next().filter(|_| helpers.is_empty()).unwrap_or(helper)
    }

    /// Notes a named part, which a stream leads to.
    pub(crate) fn reach(&self, part: &Arc<str>, position: &mut Position) {
        let before = std::mem::replace(position, Position { after: vec![part.clone()], helpers: Vec::new() });
        if before.after.contains(part) {
            return;
        }
        self.with_parts(|parts| {
            before.helpers.iter().for_each(|helper| parts.step_names.owners.set(helper, part, None));
            parts.step_names.diagram.inputs.entry(part.clone()).or_insert(before.after);
        });
    }

    /// Names a stream that begins in the engine.
    pub(crate) fn begin_at(&self, name: &str, kind: &str, lineage: &mut Lineage) {
        self.with_parts(|parts| parts.add_function(name, kind.into(), &mut lineage.position));
    }
}

/// Methods of `Graph` for language bindings.
#[easy_ext::ext(GraphFunctions)]
impl Graph<'_> {
    /// Gives the name and the kind of each function in the next step. They run one after the other, and each says so with
    /// [`enter_function`](crate::extend::enter_function).
    pub fn next_functions(&self, functions: Vec<(String, String)>) {
        self.with_parts(|parts| parts.step_names.declared = functions);
    }
}
