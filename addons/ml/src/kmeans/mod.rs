//! Streaming k-means with the update rule of Spark's `StreamingKMeans`. `seeding` finds the first centers, and `reseeding` better ones.

mod reseeding;
mod seeding;

use std::time::Duration;

use millpond::Result;
use serde::{Deserialize, Serialize};

use crate::vectors::{MAX_NUMBERS, add_scaled, all_finite, all_in_range, hash, require, squared_distance};
use crate::{Features, Learner, Next, Pass, Random};
use seeding::Sample;

/// Number of points per cluster that the first centers wait for.
const LEAST_POINTS: usize = 20;
/// Maximum number of points per cluster from which they are computed.
const SAMPLE_POINTS: usize = 100;
/// Maximum of `k * k * features` for k-means++, which takes about 1,000 times as many steps on one thread.
const MAX_SEEDING: usize = 1 << 22;
/// What a pause leaves of the largest weight. With nothing left, the next point would make all other clusters die.
const WEIGHT_AFTER_PAUSE: f64 = 0.1;

/// How k-means forgets old points.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub enum Decay {
    /// All points count equally.
    #[default]
    None,
    /// Weights halve in this much batch time, whatever the batch interval is (ML13). During a pause, they stop
    /// falling when the largest is 0.1, so the clusters survive it.
    HalfLife(Duration),
    /// Weights halve in this many batches, including empty ones: Spark's `setHalfLife(h, "batches")`.
    HalfLifeBatches(f64),
    /// Weights halve in this many points: Spark's `setHalfLife(h, "points")`.
    HalfLifePoints(f64),
    /// Each batch multiplies the weights by this factor, from 0 to 1: Spark's `setDecayFactor`.
    Factor(f64),
}

/// Finds `k` clusters, and follows them as they move.
///
/// Each batch moves a center to the weighted mean of its old position and its new points. A cluster whose weight is below
/// 10⁻⁸ of the largest takes half of that one. Points with a coordinate beyond ±10¹⁰⁰ are refused.
///
/// ```
/// use millpond::{BatchTime, minutes};
/// use millpond_ml::{Decay, KMeans, Learner, conformance};
///
/// let kmeans = KMeans::new(2, 1).decay(Decay::HalfLife(minutes(5))).centers(vec![vec![0.0], vec![10.0]], vec![0.0; 2]);
/// let initial = Learner::<[f64; 1]>::initial(&kmeans)?;
/// let clusters = conformance::train(&kmeans, initial, BatchTime::from_ms(1000), &[&[[1.0], [3.0], [9.0]]])?;
/// assert_eq!(clusters.centers(), [[2.0], [9.0]]);
/// assert_eq!(clusters.weights(), [2.0, 1.0]);
/// assert_eq!(clusters.nearest(&[7.0]), Some(1));
///
/// let as_in_spark = KMeans::new(2, 1).random_centers(0.0).seed(7);
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct KMeans {
    k: usize,
    features: usize,
    decay: Decay,
    seed: u64,
    start: Start,
    reseeds: bool,
}

#[derive(Clone, Debug)]
enum Start {
    FromData,
    Random { weight: f64 },
    Given { centers: Vec<Vec<f64>>, weights: Vec<f64> },
}

impl KMeans {
    /// Creates a learner of `k` clusters for points with `features` coordinates. Their product may be 262,144.
    ///
    /// By default, the model has no centers until it has seen 20 points per cluster. It then chooses them by k-means++.
    pub fn new(k: usize, features: usize) -> Self {
        KMeans { k, features, decay: Decay::None, seed: 0, start: Start::FromData, reseeds: true }
    }

    /// Sets how old points are forgotten. Default: never.
    pub fn decay(self, decay: Decay) -> Self {
        KMeans { decay, ..self }
    }

    /// Sets the seed for the first centers. Default: 0.
    pub fn seed(self, seed: u64) -> Self {
        KMeans { seed, ..self }
    }

    /// Starts from these centers. Each counts as its weight in points.
    pub fn centers(self, centers: Vec<Vec<f64>>, weights: Vec<f64>) -> Self {
        KMeans { start: Start::Given { centers, weights }, reseeds: false, ..self }
    }

    /// Starts from centers with standard normal coordinates, each with this weight.
    pub fn random_centers(self, weight: f64) -> Self {
        KMeans { start: Start::Random { weight }, reseeds: false, ..self }
    }

    /// Only moves the first centers, as Spark does. A model whose first centers you have chosen always does that.
    ///
    /// By default, the model also finds clusters that the first points lacked. It keeps a sample of up to 100 points per cluster,
    /// which decays like the weights. That is clustered again when about a tenth
    /// of it is new. If that lowers the squared distances by a tenth, each new center takes the number of the nearest old one.
    pub fn keep_centers(self) -> Self {
        KMeans { reseeds: false, ..self }
    }

    /// Returns the factor for the old weights.
    fn discount(&self, clusters: &Clusters, pass: Pass) -> f64 {
        let elapsed = Duration::from_millis(pass.time.as_ms().saturating_sub(clusters.updated_ms.unwrap_or(u64::MAX)));
        let factor = |half_life: f64| libm::exp(libm::log(0.5) / half_life);
        match self.decay {
            Decay::None => 1.0,
            Decay::HalfLife(half_life) => {
                let largest = clusters.weights.iter().copied().fold(WEIGHT_AFTER_PAUSE, f64::max);
                libm::exp2(-elapsed.div_duration_f64(half_life)).max(WEIGHT_AFTER_PAUSE / largest)
            }
            Decay::HalfLifeBatches(batches) => factor(batches),
            Decay::HalfLifePoints(points) => libm::pow(factor(points), pass.records as f64),
            Decay::Factor(factor) => factor,
        }
    }
}

/// The model of [`KMeans`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Clusters {
    centers: Vec<Vec<f64>>,
    weights: Vec<f64>,
    features: usize,
    /// The first points, while there are no centers. Without `keep_centers`, a sample of all points from then on.
    waiting: Vec<Vec<f64>>,
    updated_ms: Option<u64>,
}

impl Clusters {
    /// Returns the centers. There are none until enough points have arrived.
    pub fn centers(&self) -> &[Vec<f64>] {
        &self.centers
    }

    /// Returns the decayed number of points of each cluster, as of the last update.
    pub fn weights(&self) -> &[f64] {
        &self.weights
    }

    /// Returns the number of the nearest center; the lower one in a tie (ML7). Returns `None` if there are no centers yet, or
    /// if the point has another length, a NaN or an infinity.
    #[inline]
    pub fn nearest(&self, point: &[f64]) -> Option<usize> {
        if point.len() == self.features { nearest(&self.centers, point) } else { None }
    }

    fn split_for_dying_cluster(&mut self) {
        let weights = &mut self.weights;
        let largest = (0..weights.len()).fold(0, |best, next| if weights[next] > weights[best] { next } else { best });
        let smallest = (0..weights.len()).fold(0, |best, next| if weights[next] < weights[best] { next } else { best });
        if weights[smallest] < 1e-8 * weights[largest] {
            let half = (weights[largest] + weights[smallest]) / 2.0;
            (weights[largest], weights[smallest]) = (half, half);
            let apart = self.centers[largest].iter().map(|x| (x, 1e-14 * x.abs().max(1.0)));
            (self.centers[largest], self.centers[smallest]) = apart.map(|(x, gap)| (x + gap, x - gap)).unzip();
        }
    }
}

#[inline]
fn nearest(centers: &[Vec<f64>], point: &[f64]) -> Option<usize> {
    let (mut nearest, mut least) = (0, f64::INFINITY);
    for (number, center) in centers.iter().enumerate() {
        let distance = squared_distance(center, point);
        if distance < least {
            (nearest, least) = (number, distance);
        }
    }
    least.is_finite().then_some(nearest)
}

#[inline]
fn is_point(point: &[f64], features: usize) -> bool {
    point.len() == features && all_in_range(point)
}

/// The partial result of [`KMeans`].
#[derive(Debug)]
pub struct ClusterSums {
    /// Center after center.
    sums: Vec<f64>,
    counts: Vec<f64>,
    /// Used while there are no centers, and for reseeding.
    sample: Sample,
}

impl<T: Features> Learner<T> for KMeans {
    type Model = Clusters;
    type Partial = ClusterSums;

    fn describe(&self) -> String {
        let KMeans { k, features, decay, seed, start, .. } = self;
        let start = match start {
            Start::FromData => "k-means++".to_owned(),
            Start::Random { weight } => format!("random with weight {weight}"),
            Start::Given { centers, weights } => hash(&[centers.concat(), weights.clone()].concat()),
        };
        format!("k-means, k {k}, {features} features, decay {decay:?}, seed {seed}, centers {start}")
    }

    fn initial(&self) -> Result<Clusters> {
        let &KMeans { k, features, decay, .. } = self;
        // The waiting points must fit too.
        let limit = MAX_NUMBERS / 4;
        let has_size = (1..=limit).contains(&k.saturating_mul(features));
        require(has_size, format!("{k} clusters with {features} features: their product must be 1 to {limit}"))?;
        let has_decay = match decay {
            Decay::None => true,
            Decay::HalfLife(half_life) => !half_life.is_zero(),
            Decay::HalfLifeBatches(half_life) | Decay::HalfLifePoints(half_life) => half_life > 0.0,
            Decay::Factor(factor) => (0.0..=1.0).contains(&factor),
        };
        require(has_decay, format!("the decay is {decay:?}: a half-life must be positive, and a factor 0 to 1"))?;
        if matches!(self.start, Start::FromData) {
            let advice = format!(
                "k-means++ is too slow if k * k * features is above {MAX_SEEDING}: call centers() or random_centers()"
            );
            require(k.saturating_mul(k * features) <= MAX_SEEDING, advice)?;
        }
        let mut random = Random::new(self.seed);
        let (centers, weights) = match self.start.clone() {
            Start::FromData => Default::default(),
            Start::Random { weight } => {
                ((0..k).map(|_| (0..features).map(|_| random.normal()).collect()).collect(), vec![weight; k])
            }
            Start::Given { centers, weights } => {
                let fits = [centers.len(), weights.len()] == [k; 2] && centers.iter().all(|x| is_point(x, features));
                require(fits, format!("centers() needs {k} weights, and {k} centers of {features} finite numbers"))?;
                (centers, weights)
            }
        };
        let has_weights = weights.iter().all(|weight| (0.0..f64::INFINITY).contains(weight));
        require(has_weights, "the weight of a center must be finite and not negative")?;
        Ok(Clusters { centers, weights, features, waiting: Vec::new(), updated_ms: None })
    }

    fn accepts(&self, clusters: &Clusters, record: &T) -> bool {
        is_point(record.features(), clusters.features)
    }

    fn begin(&self, clusters: &Clusters, random: Random) -> ClusterSums {
        let (k, sample) = (clusters.centers.len(), Sample::new(self.k * SAMPLE_POINTS, random.fork(self.seed)));
        ClusterSums { sums: vec![0.0; k * clusters.features], counts: vec![0.0; k], sample }
    }

    #[inline]
    fn add(&self, clusters: &Clusters, partial: &mut ClusterSums, record: &T) {
        let point = record.features();
        let Some(cluster) = nearest(&clusters.centers, point) else { return partial.sample.add(point) };
        add_scaled(&mut partial.sums[cluster * point.len()..][..point.len()], 1.0, point);
        partial.counts[cluster] += 1.0;
        if self.reseeds {
            partial.sample.add(point);
        }
    }

    fn merge(&self, first: &mut ClusterSums, second: ClusterSums) {
        add_scaled(&mut first.sums, 1.0, &second.sums);
        add_scaled(&mut first.counts, 1.0, &second.counts);
        first.sample.merge(second.sample);
    }

    fn apply(&self, clusters: &mut Clusters, batch: ClusterSums, pass: Pass) -> Next {
        let discount = self.discount(clusters, pass);
        clusters.updated_ms = Some(pass.time.as_ms());
        if clusters.centers.is_empty() {
            let seen = clusters.waiting.len() as f64 + pass.records as f64;
            clusters.waiting.extend(batch.sample.into_points());
            if clusters.waiting.len() >= self.k * LEAST_POINTS {
                let points = std::mem::take(&mut clusters.waiting);
                (clusters.centers, clusters.weights) = seeding::centers(&points, self.k, Random::new(self.seed));
                clusters.weights.iter_mut().for_each(|weight| *weight *= seen / points.len() as f64);
                if self.reseeds {
                    clusters.keep_sample(points);
                }
            }
            return Next::Done;
        }
        clusters.weights.iter_mut().for_each(|weight| *weight *= discount);
        let new = batch.sums.chunks(clusters.features).zip(batch.counts);
        for ((center, weight), (sum, count)) in clusters.centers.iter_mut().zip(&mut clusters.weights).zip(new) {
            *weight += count;
            if count > 0.0 {
                let share = count / *weight;
                center.iter_mut().zip(sum).for_each(|(x, sum)| *x = (1.0 - share) * *x + share / count * sum);
            }
        }
        if !self.reseeds {
            clusters.waiting.clear();
        } else if pass.records > 0 {
            let random = Random::new(pass.time.as_ms()).fork(self.seed);
            clusters.reseed(batch.sample.into_points(), pass.records as f64, random);
        }
        clusters.split_for_dying_cluster();
        Next::Done
    }

    fn is_finite(&self, clusters: &Clusters) -> bool {
        all_finite(&clusters.weights) && clusters.centers.iter().all(|center| all_finite(center))
    }

    fn needs_empty_batches(&self) -> bool {
        // Spark also splits a cluster in an empty batch.
        !matches!(self.decay, Decay::None | Decay::HalfLife(_))
    }
}
