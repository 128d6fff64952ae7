//! Half-space trees (Tan, Ting and Liu, 2011), with the scores of River.
//!
//! The mass of a node is the sum of its leaves, and a score depends only on the leaf. So the state has only leaves, and one walk both
//! scores and learns a record.

use std::ops::RangeInclusive;
use std::sync::OnceLock;

use millpond::Result;
use serde::{Deserialize, Serialize};

use crate::detect::{described, is_usable};
use crate::{Detector, Random};

/// A split stays this fraction away from the ends of its range.
const PADDING: f64 = 0.15;
/// Maximum number of leaves in all trees.
const MAX_LEAVES: usize = 1 << 20;
/// Number of trees that are walked together, so that the CPU overlaps their loads.
const LANES: usize = 16;

/// Scores a record by how few records of the previous window fell into its region: from 0, for normal, to almost 1.
///
/// All scores of the first window are 0. A state takes 8 bytes per leaf: 20 KiB by default.
///
/// ```
/// use millpond_ml::{Detector, anomaly::HalfSpaceTrees};
///
/// let (trees, mut state) = (HalfSpaceTrees::new([0.0..=100.0]).window(10), Default::default());
/// for _ in 0..20 {
///     assert_eq!(trees.update(&mut state, &[20.0]), Some(0.0));
/// }
/// assert!(trees.update(&mut state, &[90.0]).unwrap() > 0.9);
/// ```
///
/// A larger forest, and a single split at 50:
///
/// ```
/// # use millpond_ml::anomaly::HalfSpaceTrees;
/// let large = HalfSpaceTrees::new([0.0..=100.0]).trees(25).height(10).seed(7);
/// let given = HalfSpaceTrees::new([0.0..=100.0]).trees(1).height(1).splits(vec![(0, 50.0)]);
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct HalfSpaceTrees {
    ranges: Vec<RangeInclusive<f64>>,
    trees: usize,
    height: u32,
    window: u32,
    seed: u64,
    given: Option<Vec<(usize, f64)>>,
    /// `None` inside if the parameters are invalid.
    forest: OnceLock<Option<Forest>>,
}

#[derive(Clone, Debug)]
struct Forest {
    identity: u64,
    splits: Vec<(usize, f64)>,
}

/// The state of [`HalfSpaceTrees`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Masses {
    identity: u64,
    /// Number of records in the current window.
    records: u32,
    /// How many of them have reached each leaf.
    counts: Vec<u32>,
    /// For each leaf, the masses on its path in the previous window, weighted by 2^depth.
    scores: Vec<u32>,
}

impl HalfSpaceTrees {
    /// Creates trees for features with these ranges. A value outside its range counts as the nearest end.
    pub fn new(ranges: impl IntoIterator<Item = RangeInclusive<f64>>) -> Self {
        let ranges = ranges.into_iter().collect();
        HalfSpaceTrees { ranges, trees: 10, height: 8, window: 250, seed: 0, given: None, forest: OnceLock::new() }
    }

    /// Sets the number of trees. Default: 10. Together they may have 2^20 leaves.
    pub fn trees(self, trees: usize) -> Self {
        Self { trees, forest: OnceLock::new(), ..self }
    }

    /// Sets the height of a tree, which has 2^`height` leaves: from 1 to 15. Default: 8.
    pub fn height(self, height: u32) -> Self {
        Self { height, forest: OnceLock::new(), ..self }
    }

    /// Sets the number of records in a window: from 1 to 65,536. Default: 250.
    pub fn window(self, records: u32) -> Self {
        Self { window: records, forest: OnceLock::new(), ..self }
    }

    /// Sets the seed of the random splits. Default: 0.
    pub fn seed(self, seed: u64) -> Self {
        Self { seed, forest: OnceLock::new(), ..self }
    }

    /// Replaces the random splits, for example with River's: a feature's index and a threshold for each inner node, tree by tree, in
    /// breadth-first order. Values below the threshold go left.
    pub fn splits(self, splits: Vec<(usize, f64)>) -> Self {
        Self { given: Some(splits), forest: OnceLock::new(), ..self }
    }

    fn forest(&self) -> Option<&Forest> {
        self.forest.get_or_init(|| self.build()).as_ref()
    }

    fn build(&self) -> Option<Forest> {
        let is_valid = (1..=15).contains(&self.height)
            && (1..=MAX_LEAVES >> self.height).contains(&self.trees)
            && (1..=1 << 16).contains(&self.window)
            && !self.ranges.is_empty()
            && self.ranges.iter().all(|range| range.start() < range.end() && is_usable(&(range.end() - range.start())));
        if !is_valid {
            return None;
        }
        let inner = (1 << self.height) - 1;
        let splits = self.given.clone().unwrap_or_else(|| {
            let mut splits = vec![(0, 0.0); self.trees * inner];
            for (number, tree) in (0..).zip(splits.chunks_mut(inner)) {
                self.split(tree, 0, &mut vec![(0.0, 1.0); self.ranges.len()], &mut Random::new(self.seed).fork(number));
            }
            splits
        });
        let identity = super::identity([self.ranges.len(), inner, self.window as usize], &splits);
        let fits = |(feature, threshold): &(usize, f64)| *feature < self.ranges.len() && threshold.is_finite();
        (splits.len() == self.trees * inner && splits.iter().all(fits)).then_some(Forest { identity, splits })
    }

    /// Draws the splits of a subtree. `region` is in fractions of the ranges, so the units of features do not matter.
    fn split(&self, tree: &mut [(usize, f64)], node: usize, region: &mut [(f64, f64)], random: &mut Random) {
        if node >= tree.len() {
            return;
        }
        // A feature is as likely as its side of the region is long.
        let mut rest = random.unit() * region.iter().map(|(low, high)| high - low).sum::<f64>();
        let feature = region.iter().position(|(low, high)| {
            rest -= high - low;
            rest < 0.0
        });
        let feature = feature.unwrap_or(region.len() - 1);
        let ((low, high), range) = (region[feature], &self.ranges[feature]);
        let at = low + (high - low) * (PADDING + (1.0 - 2.0 * PADDING) * random.unit());
        tree[node] = (feature, range.start() + at * (range.end() - range.start()));
        for (child, side) in [(1, (low, at)), (2, (at, high))] {
            region[feature] = side;
            self.split(tree, 2 * node + child, region, random);
        }
        region[feature] = (low, high);
    }

    /// Turns the counts of a full window into scores.
    fn end_window(&self, state: &mut Masses) {
        let leaves = 1 << self.height;
        // A path ends at its first node with less than a tenth of the window.
        let min_mass = (0.1 * f64::from(self.window)).ceil() as u32;
        for (counts, scores) in state.counts.chunks(leaves).zip(state.scores.chunks_mut(leaves)) {
            score_leaves(counts, scores, 0, 0, min_mass);
        }
        state.counts.fill(0);
        state.records = 0;
    }
}

/// Scores the leaves of one node. `above` is the sum of its ancestors.
fn score_leaves(counts: &[u32], scores: &mut [u32], depth: u32, above: u32, min_mass: u32) {
    let mass: u32 = counts.iter().sum();
    let (score, half) = (above + (mass << depth), counts.len() / 2);
    if mass < min_mass || half == 0 {
        scores.fill(score);
    } else {
        score_leaves(&counts[..half], &mut scores[..half], depth + 1, score, min_mass);
        score_leaves(&counts[half..], &mut scores[half..], depth + 1, score, min_mass);
    }
}

impl Detector for HalfSpaceTrees {
    type Input = [f64];
    type State = Masses;
    type Output = f64;

    fn describe(&self) -> Result<String> {
        let Self { trees, height, window, seed, .. } = self;
        let identity = self.forest().map(|forest| format!(", splits {:016x}", forest.identity)).unwrap_or_default();
        described(
            format!("{trees} half-space trees of height {height}, window {window}, seed {seed}{identity}"),
            self.forest().is_some(),
            "the height must be 1 to 15, the window 1 to 65536, and all leaves 2 to 2^20. Each feature needs a finite range that \
             starts below its end, and given splits must fit the trees",
        )
    }

    fn update(&self, state: &mut Masses, features: &[f64]) -> Option<f64> {
        let forest = self.forest().filter(|_| features.len() == self.ranges.len() && features.iter().all(is_usable))?;
        let (inner, max_score) = ((1 << self.height) - 1, self.window * ((2 << self.height) - 1));
        if state.identity != forest.identity {
            let leaves = self.trees << self.height;
            let (counts, scores) = (vec![0; leaves], vec![max_score; leaves]);
            *state = Masses { identity: forest.identity, records: 0, counts, scores };
        }
        let mut score = 0;
        for first in (0..self.trees).step_by(LANES) {
            let nodes = &mut [0; LANES][..LANES.min(self.trees - first)];
            for _ in 0..self.height {
                let mut root = first * inner;
                for node in &mut *nodes {
                    let (feature, threshold) = forest.splits[root + *node];
                    *node = 2 * *node + 1 + usize::from(features[feature] >= threshold);
                    root += inner;
                }
            }
            for (tree, node) in (first..).zip(nodes) {
                let leaf = (tree << self.height) + *node - inner;
                score += u64::from(state.scores[leaf]);
                state.counts[leaf] += 1;
            }
        }
        state.records += 1;
        if state.records == self.window {
            self.end_window(state);
        }
        Some(1.0 - score as f64 / (self.trees as f64 * f64::from(max_score)))
    }
}
