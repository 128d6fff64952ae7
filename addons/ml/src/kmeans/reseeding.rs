//! Centers that do not depend on the first points: a sample of all points is clustered again as it changes.

use super::{Clusters, LEAST_POINTS, SAMPLE_POINTS, nearest, seeding};
use crate::Random;
use crate::vectors::{MAX_NUMBERS, squared_distance};

/// The share of new weight after which the sample is clustered again, on average.
const RENEWED: f64 = 0.1;
/// New centers must leave at most this share of the squared distances. A smaller gain can be the noise of the sample.
const BETTER: f64 = 0.9;

impl Clusters {
    fn sample_limit(&self) -> usize {
        (MAX_NUMBERS / self.features).clamp(self.centers.len() * LEAST_POINTS, self.centers.len() * SAMPLE_POINTS)
    }

    /// Begins the sample with the points that have given the first centers.
    pub(super) fn keep_sample(&mut self, points: Vec<Vec<f64>>) {
        self.waiting = points.into_iter().rev().take(self.sample_limit()).collect();
    }

    /// Renews the sample after a batch of `records`, from which `points` were drawn, and takes better centers if it has any.
    pub(super) fn reseed(&mut self, points: impl Iterator<Item = Vec<f64>>, records: f64, mut random: Random) {
        let (k, total) = (self.centers.len(), self.weights.iter().sum::<f64>());
        let (size, share) = (self.sample_limit().min(total.round() as usize), records / total);
        let new = size.min((size as f64 * share + random.unit()) as usize);
        while self.waiting.len() + new > size {
            self.waiting.swap_remove(random.below(self.waiting.len() as u64) as usize);
        }
        self.waiting.extend(points.take(new));
        if self.waiting.len() < k * LEAST_POINTS || random.unit() * RENEWED > share {
            return;
        }
        let centers = numbered_like(&self.centers, seeding::centers(&self.waiting, k, random).0);
        let points = self.weighted_sample();
        let ((before, _), (after, weights)) = (fit(&self.centers, &points), fit(&centers, &points));
        if after < BETTER * before {
            (self.centers, self.weights) = (centers, weights);
        }
    }

    /// Spreads the weight of each cluster over its center and its points in the sample, so that a rare cluster counts too.
    fn weighted_sample(&self) -> Vec<(&[f64], f64)> {
        let points = self.waiting.iter().chain(&self.centers);
        let placed = Vec::from_iter(points.map(|point| (point, nearest(&self.centers, point).unwrap_or(0))));
        let mut counts = vec![0.0; self.centers.len()];
        placed.iter().for_each(|(_, cluster)| counts[*cluster] += 1.0);
        placed.into_iter().map(|(point, cluster)| (&point[..], self.weights[cluster] / counts[cluster])).collect()
    }
}

/// Returns the weighted sum of the squared distances, and the weight of each center.
fn fit(centers: &[Vec<f64>], points: &[(&[f64], f64)]) -> (f64, Vec<f64>) {
    let (mut sum, mut weights) = (0.0, vec![0.0; centers.len()]);
    for (point, weight) in points {
        let cluster = nearest(centers, point).unwrap_or(0);
        sum += weight * squared_distance(&centers[cluster], point);
        weights[cluster] += weight;
    }
    (sum, weights)
}

/// Gives each new center the number of an old one, the closest pairs first.
fn numbered_like(old: &[Vec<f64>], mut new: Vec<Vec<f64>>) -> Vec<Vec<f64>> {
    let pairs = (0..old.len()).flat_map(|a| (0..old.len()).map(move |b| (a, b)));
    let mut pairs = Vec::from_iter(pairs.map(|(a, b)| (squared_distance(&old[a], &new[b]), a, b)));
    pairs.sort_by(|a, b| a.0.total_cmp(&b.0));
    let mut numbered = vec![Vec::new(); old.len()];
    for (_, a, b) in pairs {
        if numbered[a].is_empty() {
            numbered[a] = std::mem::take(&mut new[b]);
        }
    }
    numbered
}
