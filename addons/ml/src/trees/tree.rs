//! One decision tree, in a form that both libraries are translated to.

use super::Library;

/// Number of trees that are walked at once. A step waits for memory, and has no branch that the processor could mispredict.
pub(super) const LANES: usize = 8;

pub(super) struct Tree {
    /// The first is the root.
    nodes: Vec<Node>,
    /// The same for usual values. A leaf leads to itself.
    steps: Vec<Step>,
}

struct Step {
    /// NaN if the test is another one than a comparison.
    threshold: f64,
    feature: u32,
    /// The next node if the value is at most the threshold, and otherwise.
    next: [u32; 2],
}

pub(super) enum Node {
    Leaf {
        number: u32,
        value: f64,
    },
    Split {
        feature: u32,
        test: Test,
        /// The next node if the test holds.
        yes: u32,
        no: u32,
        /// The next node for a missing value: `yes` or `no`.
        missing: u32,
    },
}

pub(super) enum Test {
    AtMost(f64),
    /// Like `AtMost`, but zero counts as missing.
    NonZeroAtMost(f64),
    /// Sorted categories.
    OneOf(Box<[u32]>),
}

impl Tree {
    /// Checks that every walk ends in a leaf.
    pub(super) fn new(nodes: Vec<Node>, feature_count: usize) -> Result<Self, String> {
        let (mut is_reached, mut next) = (vec![false; nodes.len()], vec![0]);
        while let Some(at) = next.pop() {
            if is_reached.get_mut(at).is_none_or(|is_reached| std::mem::replace(is_reached, true)) {
                return Err(format!("node {at} is missing or has two parents"));
            }
            match nodes[at] {
                Node::Leaf { value, .. } if value.is_finite() => {}
                Node::Leaf { number, value } => return Err(format!("leaf {number} has the value {value}")),
                Node::Split { feature, .. } if feature as usize >= feature_count => {
                    return Err(format!("node {at} reads feature {feature}, but there are only {feature_count}"));
                }
                Node::Split { yes, no, .. } => next.extend([yes as usize, no as usize]),
            }
        }
        let step = |(at, node): (u32, &Node)| match *node {
            Node::Leaf { .. } => Step { threshold: 0.0, feature: 0, next: [at; 2] },
            Node::Split { feature, test: Test::AtMost(threshold), yes, no, .. } => {
                Step { threshold, feature, next: [yes, no] }
            }
            Node::Split { feature, .. } => Step { threshold: f64::NAN, feature, next: [at; 2] },
        };
        Ok(Tree { steps: (0..).zip(&nodes).map(step).collect(), nodes })
    }

    /// Returns the number and the value of the row's leaf in each tree. The row is as its library reads it.
    #[inline]
    pub(super) fn leaves<const N: usize>(trees: [&Tree; N], row: &[f64], library: Library) -> [(u32, f64); N] {
        let (mut places, mut has_moved) = ([0; N], true);
        while std::mem::take(&mut has_moved) {
            for (tree, at) in trees.iter().zip(&mut places) {
                let step = &tree.steps[*at as usize];
                let value = row.get(step.feature as usize).copied().unwrap_or(f64::NAN);
                let next = if value.is_nan() || step.threshold.is_nan() {
                    tree.next(*at, value, library)
                } else {
                    step.next[usize::from(value > step.threshold)]
                };
                has_moved |= std::mem::replace(at, next) != next;
            }
        }
        std::array::from_fn(|lane| match trees[lane].nodes[places[lane] as usize] {
            Node::Leaf { number, value } => (number, value),
            Node::Split { .. } => unreachable!("no split leads to itself"),
        })
    }

    fn next(&self, at: u32, value: f64, library: Library) -> u32 {
        let Node::Split { ref test, yes, no, missing, .. } = self.nodes[at as usize] else { return at };
        let branch = |holds| if holds { yes } else { no };
        match test {
            _ if value.is_nan() => missing,
            Test::NonZeroAtMost(_) if value == 0.0 => missing,
            Test::AtMost(threshold) | Test::NonZeroAtMost(threshold) => branch(value <= *threshold),
            Test::OneOf(categories) => {
                // LightGBM truncates before it looks at the sign, so -0.5 is category 0.
                let is_category = if library == Library::LightGbm { value > -1.0 } else { value >= 0.0 };
                branch(is_category && categories.binary_search(&(value as u32)).is_ok())
            }
        }
    }
}
