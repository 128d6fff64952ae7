//! One decision tree, in a form that both libraries are translated to.

use super::Library;

/// Nodes, of which the first is the root.
pub(super) struct Tree(Vec<Node>);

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
        Ok(Tree(nodes))
    }

    /// Returns the number and the value of the row's leaf.
    #[inline]
    pub(super) fn leaf(&self, row: &[f64], library: Library) -> (u32, f64) {
        let mut at = 0;
        loop {
            let (feature, test, yes, no, missing) = match self.0[at as usize] {
                Node::Leaf { number, value } => return (number, value),
                Node::Split { feature, ref test, yes, no, missing } => (feature, test, yes, no, missing),
            };
            let value = row.get(feature as usize).map_or(f64::NAN, |value| library.read(*value));
            let branch = |holds| if holds { yes } else { no };
            at = match test {
                _ if value.is_nan() => missing,
                Test::NonZeroAtMost(_) if value == 0.0 => missing,
                Test::AtMost(threshold) | Test::NonZeroAtMost(threshold) => branch(value <= *threshold),
                Test::OneOf(categories) => {
                    // LightGBM truncates before it looks at the sign, so -0.5 is category 0.
                    let is_category = if library == Library::LightGbm { value > -1.0 } else { value >= 0.0 };
                    branch(is_category && categories.binary_search(&(value as u32)).is_ok())
                }
            };
        }
    }
}
