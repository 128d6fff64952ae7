//! PageRank by power iteration.

use crate::Edge;

/// Parameters of [`page_rank_by_window`](crate::EdgeStream::page_rank_by_window). `open` fails if one is out of range.
#[derive(Clone, Copy, Debug, PartialEq)]
#[must_use]
pub struct PageRank {
    damping: f64,
    tolerance: f64,
    max_iterations: u32,
}

impl Default for PageRank {
    fn default() -> Self {
        PageRank { damping: 0.85, tolerance: 1e-6, max_iterations: 200 }
    }
}

impl PageRank {
    /// Returns the default parameters.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the probability of following an edge, at least 0 and below 1. Default: 0.85. GraphX's `resetProb` is 1 minus this.
    pub fn damping(self, damping: f64) -> Self {
        PageRank { damping, ..self }
    }

    /// Stops when an iteration changes the ranks by less than this on average. Default: 1e-6. With 0, all iterations run.
    pub fn tolerance(self, tolerance: f64) -> Self {
        PageRank { tolerance, ..self }
    }

    /// Stops after this many iterations, even if the ranks still change. At least 1. Default: 200.
    pub fn max_iterations(self, max_iterations: u32) -> Self {
        PageRank { max_iterations, ..self }
    }

    pub(crate) fn is_valid(&self) -> bool {
        (0.0..1.0).contains(&self.damping) && self.tolerance >= 0.0 && self.max_iterations > 0
    }

    /// Returns the text for the fingerprint.
    pub(crate) fn describe(&self) -> String {
        let PageRank { damping, tolerance, max_iterations } = self;
        format!("PageRank with damping {damping}, tolerance {tolerance:e} and {max_iterations} iterations")
    }

    pub(crate) fn ranks(&self, vertices: usize, mut edges: Vec<Edge<usize>>) -> Vec<f64> {
        // The sums then have one order, however the window returns its edges.
        edges.sort_unstable();
        let (mut ranks, mut next) = (vec![1.0; vertices], vec![0.0; vertices]);
        let rows: Vec<&[Edge<usize>]> = edges.chunk_by(|a, b| a.0 == b.0).collect();
        for _ in 0..self.max_iterations {
            // All vertices share what follows no edge, which includes the whole rank of vertices without outgoing edges.
            let followed = self.damping * rows.iter().map(|row| ranks[row[0].0]).sum::<f64>();
            next.fill(1.0 - followed / vertices as f64);
            for row in &rows {
                let share = self.damping * ranks[row[0].0] / row.len() as f64;
                row.iter().for_each(|edge| next[edge.1] += share);
            }
            std::mem::swap(&mut ranks, &mut next);
            let change: f64 = ranks.iter().zip(&next).map(|(new, old)| (new - old).abs()).sum();
            if vertices == 0 || change < self.tolerance * vertices as f64 {
                break;
            }
        }
        ranks
    }
}
