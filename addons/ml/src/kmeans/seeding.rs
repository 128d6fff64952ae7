//! The first centers: greedy k-means++ on a uniform sample, then a few rounds of Lloyd's algorithm.

use std::collections::BTreeMap;

use super::nearest;
use crate::Random;
use crate::vectors::{add_scaled, squared_distance};

/// Number of candidates for each center. The one that lowers the squared distances most is taken.
const CANDIDATES: usize = 5;
const ROUNDS: usize = 5;

/// The points that have drawn the smallest random numbers.
#[derive(Debug)]
pub(super) struct Sample {
    points: BTreeMap<u64, Vec<f64>>,
    limit: usize,
    random: Random,
}

impl Sample {
    pub(super) fn new(limit: usize, random: Random) -> Self {
        Sample { points: BTreeMap::new(), limit, random }
    }

    pub(super) fn add(&mut self, point: &[f64]) {
        let drawn = self.random.next_u64();
        self.offer(drawn, point);
    }

    pub(super) fn merge(&mut self, other: Sample) {
        other.points.iter().for_each(|(drawn, point)| self.offer(*drawn, point));
    }

    fn offer(&mut self, drawn: u64, point: &[f64]) {
        if self.points.len() == self.limit {
            let Some(last) = self.points.last_entry().filter(|last| drawn < *last.key()) else { return };
            last.remove();
        }
        self.points.insert(drawn, point.to_vec());
    }

    pub(super) fn into_points(self) -> impl Iterator<Item = Vec<f64>> {
        self.points.into_values()
    }
}

/// Returns `k` centers, and how many of the points each has. There is at least one point.
pub(super) fn centers(points: &[Vec<f64>], k: usize, mut random: Random) -> (Vec<Vec<f64>>, Vec<f64>) {
    let first = &points[random.below(points.len() as u64) as usize];
    let mut distances: Vec<f64> = points.iter().map(|point| squared_distance(point, first)).collect();
    let mut centers = vec![first.clone()];
    while centers.len() < k {
        let candidates = (0..CANDIDATES).map(|_| {
            let candidate = &points[draw(&distances, &mut random)];
            let closer = points.iter().zip(&distances).map(|(point, old)| squared_distance(point, candidate).min(*old));
            let closer: Vec<f64> = closer.collect();
            (closer.iter().sum::<f64>(), candidate, closer)
        });
        let (_, best, closer) = candidates.min_by(|a, b| a.0.total_cmp(&b.0)).expect("there are candidates");
        centers.push(best.clone());
        distances = closer;
    }
    let mut counts = vec![0.0; k];
    for _ in 0..ROUNDS {
        let mut sums = vec![vec![0.0; first.len()]; k];
        counts.fill(0.0);
        for point in points {
            let cluster = nearest(&centers, point).unwrap_or(0);
            add_scaled(&mut sums[cluster], 1.0, point);
            counts[cluster] += 1.0;
        }
        for ((center, sum), count) in centers.iter_mut().zip(sums).zip(&counts).filter(|(_, count)| **count > 0.0) {
            *center = sum.iter().map(|sum| sum / count).collect();
        }
    }
    (centers, counts)
}

/// Draws a position with a probability in proportion to its weight.
fn draw(weights: &[f64], random: &mut Random) -> usize {
    let mut rest = random.unit() * weights.iter().sum::<f64>();
    let is_drawn = |weight: &f64| {
        rest -= weight;
        rest < 0.0
    };
    weights.iter().position(is_drawn).unwrap_or(0)
}
