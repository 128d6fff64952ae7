//! LODA (Pevný, 2016): histograms of sparse random projections, with the adaptive bins and the scores of River.

use std::sync::OnceLock;

use millpond::Result;
use serde::{Deserialize, Serialize};

use crate::detect::{described, is_usable};
use crate::{Detector, Random};

/// The density outside all bins.
const MIN_DENSITY: f64 = 1e-12;

/// Scores a record by its negative log density, averaged over random projections.
///
/// The highest score is 27.6, for a record outside everything seen so far. The first record has score 0, and the next few dozen have
/// high scores. Normal scores depend on the units of the features, which should be of similar scale. A state takes 24 bytes per bin:
/// 24 KB by default.
///
/// ```
/// use millpond_ml::{Detector, anomaly::Loda};
///
/// let (loda, mut state) = (Loda::new(1), Default::default());
/// let normal: Vec<f64> = (0..100).filter_map(|n| loda.update(&mut state, &[f64::from(n % 7)])).collect();
/// assert!(normal[99] < 5.0 && loda.update(&mut state, &[90.0]).unwrap() > 27.0);
/// ```
///
/// A smaller state, and a single projection on the difference of two features:
///
/// ```
/// # use millpond_ml::anomaly::Loda;
/// let small = Loda::new(9).projections(20).bins(8).seed(7);
/// let given = Loda::new(2).projections(1).weights(vec![vec![(0, 1.0), (1, -1.0)]]);
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Loda {
    features: usize,
    projections: usize,
    bins: usize,
    seed: u64,
    given: Option<Vec<Weights>>,
    /// The identity and the projections. `None` inside if the parameters are invalid.
    built: OnceLock<Option<(u64, Vec<Weights>)>>,
}

type Weights = Vec<(usize, f64)>;

/// The state of [`Loda`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Histograms {
    identity: u64,
    records: u64,
    /// Disjoint bins in ascending order, for each projection.
    bins: Vec<Vec<Bin>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
struct Bin {
    low: f64,
    high: f64,
    count: u64,
}

impl Loda {
    /// Creates a detector for this number of features: from 1 to 65,536.
    pub fn new(features: usize) -> Self {
        Loda { features, projections: 100, bins: 10, seed: 0, given: None, built: OnceLock::new() }
    }

    /// Sets the number of projections: from 1 to 1,000. Default: 100.
    pub fn projections(self, projections: usize) -> Self {
        Self { projections, built: OnceLock::new(), ..self }
    }

    /// Sets the maximum number of bins in a histogram: from 1 to 1,000. Default: 10.
    pub fn bins(self, bins: usize) -> Self {
        Self { bins, built: OnceLock::new(), ..self }
    }

    /// Sets the seed of the random projections. Default: 0.
    pub fn seed(self, seed: u64) -> Self {
        Self { seed, built: OnceLock::new(), ..self }
    }

    /// Replaces the random projections, for example with River's. Each lists indices of features with their weights.
    pub fn weights(self, weights: Vec<Vec<(usize, f64)>>) -> Self {
        Self { projections: weights.len(), given: Some(weights), built: OnceLock::new(), ..self }
    }

    fn built(&self) -> Option<&(u64, Vec<Weights>)> {
        self.built.get_or_init(|| self.build()).as_ref()
    }

    fn build(&self) -> Option<(u64, Vec<Weights>)> {
        let sizes = [self.features, self.projections, self.bins];
        if sizes.contains(&0) || self.features > 1 << 16 || self.projections.max(self.bins) > 1000 {
            return None;
        }
        let all = self.given.clone().unwrap_or_else(|| (0..self.projections).map(|number| self.draw(number)).collect());
        let fits = |(feature, weight): &(usize, f64)| *feature < self.features && is_usable(weight);
        (all.len() == self.projections && all.iter().flatten().all(fits))
            .then(|| (super::identity(sizes, all.iter().flatten()), all))
    }

    /// Draws normal weights for √n of the n features.
    fn draw(&self, projection: usize) -> Weights {
        let (mut random, mut weights) = (Random::new(self.seed).fork(projection as u64), Weights::new());
        while weights.len() < self.features.isqrt() {
            let feature = random.below(self.features as u64) as usize;
            if weights.iter().all(|(chosen, _)| *chosen != feature) {
                weights.push((feature, random.normal()));
            }
        }
        weights
    }

    /// Adds a value to a histogram of `records` values, and returns the density that it had there.
    fn insert(&self, bins: &mut Vec<Bin>, records: u64, value: f64) -> f64 {
        let at = bins.partition_point(|bin| bin.high < value);
        if bins.get(at).is_some_and(|bin| bin.low <= value) {
            let density = bins[at].count as f64 / records as f64 / width(bins, at);
            bins[at].count += 1;
            return density;
        }
        bins.insert(at, Bin { low: value, high: value, count: 1 });
        if bins.len() > self.bins {
            let distance = |at: &usize| bins[*at].high - bins[at - 1].high;
            let closest = (1..bins.len()).min_by(|a, b| distance(a).total_cmp(&distance(b))).unwrap_or(1);
            let merged = bins.remove(closest);
            bins[closest - 1].high = merged.high;
            bins[closest - 1].count += merged.count;
        }
        0.0
    }
}

/// A bin of a single value is as wide as the gap to its nearest neighbour.
fn width(bins: &[Bin], at: usize) -> f64 {
    let Bin { low, high, .. } = bins[at];
    if low < high {
        return high - low;
    }
    let gaps = [bins[..at].last().map(|left| low - left.high), bins.get(at + 1).map(|right| right.low - high)];
    gaps.into_iter().flatten().reduce(f64::min).unwrap_or(1.0)
}

impl Detector for Loda {
    type Input = [f64];
    type State = Histograms;
    type Output = f64;

    fn describe(&self) -> Result<String> {
        let Self { features, projections, bins, seed, .. } = self;
        let identity = self.built().map(|(identity, _)| format!(", weights {identity:016x}")).unwrap_or_default();
        described(
            format!("LODA with {features} features, {projections} projections, {bins} bins, seed {seed}{identity}"),
            self.built().is_some(),
            "the features must be 1 to 65536, and projections and bins 1 to 1000. Given weights must be finite and fit these numbers",
        )
    }

    fn update(&self, state: &mut Histograms, features: &[f64]) -> Option<f64> {
        let is_accepted = features.len() == self.features && features.iter().all(is_usable);
        let (identity, projections) = self.built().filter(|_| is_accepted)?;
        if state.identity != *identity {
            *state = Histograms { identity: *identity, records: 0, bins: vec![Vec::new(); self.projections] };
        }
        let mut score = 0.0;
        for (weights, bins) in projections.iter().zip(&mut state.bins) {
            let value = weights.iter().map(|(feature, weight)| weight * features[*feature]).sum();
            // The density in a bin of subnormal width overflows.
            score -= libm::log(self.insert(bins, state.records, value).clamp(MIN_DENSITY, f64::MAX));
        }
        state.records += 1;
        Some(if state.records == 1 { 0.0 } else { score / self.projections as f64 })
    }
}
