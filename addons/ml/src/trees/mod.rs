//! Evaluates boosted trees. `lightgbm` and `xgboost` read the files, and `tree` walks one tree. `columns` has the categories.

mod columns;
mod lightgbm;
mod tree;
mod ubjson;
mod xgboost;

use std::collections::BTreeMap;
use std::fmt;

use millpond::extend::guard;
use millpond::{Error, ErrorKind, Result};

use crate::Deployable;
use crate::vectors::{require, sigmoid};
use tree::Tree;

/// A model that LightGBM or XGBoost has trained. Every row reaches the same leaves as there.
///
/// It reads LightGBM's text and XGBoost's JSON or UBJSON, all from `save_model`. Pass NaN for a missing value, and the integer code for
/// a category, or let [`row`](Self::row) do that. A row of another length fails its record.
///
/// ```
/// use millpond_ml::{Deployable, Trees};
///
/// let file = "tree\nnum_tree_per_iteration=1\nmax_feature_idx=0\nfeature_names=cents\nobjective=binary sigmoid:1\n\
///     Tree=0\nnum_leaves=2\nsplit_feature=0\nthreshold=5000\ndecision_type=2\nleft_child=-1\nright_child=-2\nleaf_value=-3 0\n\
///     end of trees";
/// let trees = Trees::parse(file.as_bytes())?;
/// assert_eq!((trees.feature_count(), trees.feature_names()), (1, &["cents".to_owned()][..]));
/// assert_eq!(trees.leaves(&[120.0]), [0]);
/// assert_eq!(trees.sums(&[120.0]), [-3.0]);
/// assert_eq!((trees.score(&[9000.0]), trees.scores(&[9000.0])), (0.5, vec![0.5]));
/// # Ok::<(), millpond::Error>(())
/// ```
pub struct Trees {
    library: Library,
    /// Each with the number of the output that it adds to.
    trees: Vec<(Tree, usize)>,
    /// Where the sum of each output starts. There is at least one.
    base: Vec<f64>,
    /// The number of trees per output if they are averaged, otherwise 1.
    divisor: f64,
    transform: Transform,
    feature_count: usize,
    feature_names: Vec<String>,
    /// By feature.
    categories: BTreeMap<usize, columns::Categories>,
    /// The categories of LightGBM's data frame, if they cannot be assigned to features.
    frame_categories: Vec<Vec<serde_json::Value>>,
    /// The number of trees up to the best iteration.
    used: usize,
}

/// Decides how numbers are rounded (ML9).
#[derive(Clone, Copy, Debug, PartialEq)]
enum Library {
    LightGbm,
    XgBoost,
}

impl Library {
    /// Returns a feature as the library sees it.
    #[inline]
    fn read(self, value: f64) -> f64 {
        match self {
            Library::LightGbm if value.abs() <= f64::from(1e-35_f32) => 0.0,
            Library::LightGbm => value,
            Library::XgBoost => f64::from(value as f32),
        }
    }

    #[inline]
    fn add(self, sum: f64, leaf: f64) -> f64 {
        match self {
            Library::LightGbm => sum + leaf,
            Library::XgBoost => f64::from(sum as f32 + leaf as f32),
        }
    }
}

/// Turns sums into scores.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Transform {
    Identity,
    Sigmoid {
        slope: f64,
    },
    Exp,
    SignedSquare,
    Softmax,
    /// Quantiles must not cross.
    Sorted,
}

impl Trees {
    /// Returns the prediction: a value, or the probability of the label 1. With several outputs, it is the first one.
    pub fn score(&self, row: &[f64]) -> f64 {
        if self.base.len() > 1 {
            return self.scores(row)[0];
        }
        let mut sums = [self.base[0]];
        self.add_leaves(row, &mut sums);
        self.transform(&mut sums);
        sums[0]
    }

    /// Returns the prediction for each output, for example the probability of each class.
    pub fn scores(&self, row: &[f64]) -> Vec<f64> {
        let mut sums = self.sums(row);
        self.transform(&mut sums);
        sums
    }

    /// Returns the sum of the leaves for each output: LightGBM's `raw_score`, XGBoost's `output_margin`.
    pub fn sums(&self, row: &[f64]) -> Vec<f64> {
        let mut sums = self.base.clone();
        self.add_leaves(row, &mut sums);
        sums
    }

    /// Returns the leaf that the row reaches in each tree, numbered as by `pred_leaf`.
    pub fn leaves(&self, row: &[f64]) -> Vec<u32> {
        let mut leaves = Vec::new();
        self.walk(row, |_, (number, _)| leaves.push(number));
        leaves
    }

    /// Returns the number of values in a row.
    pub fn feature_count(&self) -> usize {
        self.feature_count
    }

    /// Returns the names of the features, or nothing if the model was trained without names.
    pub fn feature_names(&self) -> &[String] {
        &self.feature_names
    }

    fn add_leaves(&self, row: &[f64], sums: &mut [f64]) {
        self.walk(row, |output, (_, value)| sums[output] = self.library.add(sums[output], value));
    }

    /// Passes on the output and the leaf of each tree.
    #[inline]
    fn walk(&self, row: &[f64], mut each: impl FnMut(usize, (u32, f64))) {
        if row.len() != self.feature_count {
            self.refuse_length(row.len());
        }
        let row = Vec::from_iter(row.iter().map(|value| self.library.read(*value)));
        let (groups, rest) = self.trees[..self.used].as_chunks::<{ tree::LANES }>();
        for group in groups {
            let leaves =
                Tree::leaves(std::array::from_fn::<_, { tree::LANES }, _>(|lane| &group[lane].0), &row, self.library);
            group.iter().zip(leaves).for_each(|((_, output), leaf)| each(*output, leaf));
        }
        rest.iter().for_each(|(tree, output)| each(*output, Tree::leaves([tree], &row, self.library)[0]));
    }

    #[cold]
    fn refuse_length(&self, length: usize) {
        let what = format!("a row has {length} values, and the model has {} features", self.feature_count);
        assert!(guard::here().is_some(), "{what}");
        let remedy = "Pass exactly those, with NaN for a missing one, or make the row with `row`";
        guard::fail(Error::new(ErrorKind::Program, format!("{what}. {remedy}")));
    }

    fn transform(&self, sums: &mut [f64]) {
        let largest = sums.iter().copied().fold(f64::MIN, f64::max) / self.divisor;
        for score in &mut *sums {
            let sum = *score / self.divisor;
            *score = match self.transform {
                Transform::Identity | Transform::Sorted => sum,
                Transform::Sigmoid { slope } => sigmoid(slope * sum),
                Transform::Exp => libm::exp(sum),
                Transform::SignedSquare => sum * sum.abs(),
                Transform::Softmax => libm::exp(sum - largest),
            };
        }
        if self.transform == Transform::Sorted {
            sums.sort_by(f64::total_cmp);
        }
        if self.transform == Transform::Softmax {
            let total: f64 = sums.iter().sum();
            sums.iter_mut().for_each(|score| *score /= total);
        }
    }
}

impl Deployable for Trees {
    fn parse(file: &[u8]) -> Result<Self> {
        let parsed = match std::str::from_utf8(file).map(str::trim_start) {
            Ok(text) if text.starts_with("tree") => lightgbm::parse(text).map_err(|why| format!("LightGBM: {why}")),
            _ if file.starts_with(b"{L") => ubjson::parse(file)
                .ok_or("the file is truncated or damaged".to_owned())
                .and_then(|file| xgboost::read(&file))
                .map_err(|why| format!("XGBoost: {why}")),
            Ok(text) if text.starts_with('{') => xgboost::parse(text).map_err(|why| format!("XGBoost: {why}")),
            _ => Err(
                "unknown format. Use save_model(\"model.txt\") of LightGBM or save_model(\"model.json\") of XGBoost"
                    .into(),
            ),
        };
        parsed.map_err(|why| Error::configuration(format!("cannot read the trees: {why}")))
    }

    fn check_replaces(&self, initial: &Self) -> Result<()> {
        let is_probability = |trees: &Trees| matches!(trees.transform, Transform::Sigmoid { .. } | Transform::Softmax);
        require(
            is_probability(self) == is_probability(initial),
            "either it or the initial model predicts probabilities, but not both",
        )?;
        let shape = |trees: &Trees| (trees.feature_count, trees.base.len());
        let has_same_names = self.feature_names.iter().zip(&initial.feature_names).all(|(new, old)| new == old);
        if shape(self) == shape(initial) && has_same_names {
            return self.check_categories(initial);
        }
        Err(Error::configuration(format!(
            "its features or outputs are not those of the program: it is {self:?}, and replaces {initial:?}"
        )))
    }
}

impl fmt::Debug for Trees {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Trees { library, feature_count, feature_names, base, .. } = self;
        write!(f, "Trees({library:?}, {feature_count} features {feature_names:?}, {} outputs)", base.len())
    }
}
