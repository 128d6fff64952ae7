//! Welch's and Student's t-test of two groups, like Spark's `StreamingTest`.

use std::collections::VecDeque;

use millpond::Result;
use serde::{Deserialize, Serialize};

use crate::vectors::{all_finite, all_in_range, require};
use crate::{Learner, Next, Pass, Random};

const MAX_WINDOW_BATCHES: usize = 100_000;

/// Tests whether two groups have the same mean. Records are `(is_treatment, value)`.
///
/// A p-value holds for one look at a time that you chose in advance. If you stop at the first small one, you will find
/// differences that do not exist.
///
/// ```
/// use millpond::BatchTime;
/// use millpond_ml::{Learner, SignificanceTest, conformance};
///
/// let test = SignificanceTest::new().skip_batches(0).window_batches(60);
/// let orders = [(false, 10.0), (false, 12.0), (true, 30.0), (true, 32.0)];
/// let groups = conformance::train(&test, test.initial()?, BatchTime::from_ms(1000), &[&orders])?;
/// assert!(groups.welch().is_some_and(|result| result.difference == 20.0 && result.p_value < 0.01));
/// assert_eq!(groups.student(), groups.welch(), "the groups have the same size and variance");
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct SignificanceTest {
    skip_batches: u64,
    window_batches: usize,
}

impl SignificanceTest {
    /// Creates a test over all records so far.
    pub fn new() -> Self {
        Self::default()
    }

    /// Number of batches to ignore at first, including empty ones: Spark's peace period. Default: 0.
    pub fn skip_batches(self, skip_batches: u64) -> Self {
        SignificanceTest { skip_batches, ..self }
    }

    /// Number of the newest batches to test, up to 100,000. Default: 0, which means all.
    pub fn window_batches(self, window_batches: usize) -> Self {
        SignificanceTest { window_batches, ..self }
    }
}

/// The model of [`SignificanceTest`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Groups {
    /// Control and treatment.
    total: [Moments; 2],
    /// The same for each batch, if there is a window.
    window: VecDeque<[Moments; 2]>,
    batches: u64,
}

/// The result of a t-test.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TestResult {
    /// The mean of the treatment minus that of the control.
    pub difference: f64,
    /// The difference divided by its standard error.
    pub statistic: f64,
    /// The parameter of the t-distribution.
    pub degrees_of_freedom: f64,
    /// The probability of at least such a difference, in either direction, if the means are equal.
    pub p_value: f64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Moments {
    count: f64,
    mean: f64,
    squared_deviations: f64,
}

impl Moments {
    fn merge(self, other: Moments) -> Moments {
        let (count, gap) = (self.count + other.count, other.mean - self.mean);
        let share = other.count / count.max(1.0);
        let squared_deviations = self.squared_deviations + other.squared_deviations + gap * gap * self.count * share;
        Moments { count, mean: self.mean + gap * share, squared_deviations }
    }
}

fn merged(first: [Moments; 2], second: &[Moments; 2]) -> [Moments; 2] {
    [0, 1].map(|group| first[group].merge(second[group]))
}

impl Groups {
    /// Returns Welch's test, which allows different variances. Returns `None` while a group has fewer than two values, or no
    /// group varies.
    pub fn welch(&self) -> Option<TestResult> {
        let [a, b] = self.total.map(|group| group.squared_deviations / (group.count - 1.0) / group.count);
        let part = |share: f64, group: usize| share * share / (self.total[group].count - 1.0);
        self.result(a + b, 1.0 / (part(a / (a + b), 0) + part(b / (a + b), 1)))
    }

    /// Returns Student's test, which assumes equal variances. Returns `None` when [`welch`](Self::welch) does.
    pub fn student(&self) -> Option<TestResult> {
        let [a, b] = self.total;
        let degrees = a.count + b.count - 2.0;
        self.result((a.squared_deviations + b.squared_deviations) / degrees * (1.0 / a.count + 1.0 / b.count), degrees)
    }

    fn result(&self, variance: f64, degrees_of_freedom: f64) -> Option<TestResult> {
        let [control, treatment] = self.total;
        let difference = treatment.mean - control.mean;
        let statistic = difference / variance.sqrt();
        (control.count.min(treatment.count) >= 2.0 && (statistic * statistic).is_finite()).then(|| TestResult {
            difference,
            statistic,
            degrees_of_freedom,
            p_value: both_tails(statistic, degrees_of_freedom),
        })
    }
}

/// Returns the probability that a value of the t-distribution is farther from zero than `t`.
fn both_tails(t: f64, degrees: f64) -> f64 {
    // From here on, the normal distribution is closer than the difference of two large `lgamma`.
    if degrees > 1e8 {
        return libm::erfc(t.abs() / std::f64::consts::SQRT_2);
    }
    let (a, x, rest) = (degrees / 2.0, degrees / (degrees + t * t), t * t / (degrees + t * t));
    if x < (a + 1.0) / (a + 2.5) { incomplete_beta(a, 0.5, x) } else { 1.0 - incomplete_beta(0.5, a, rest) }
}

/// Returns the regularized incomplete beta function by its continued fraction (DLMF 8.17.22), evaluated from the end.
fn incomplete_beta(a: f64, b: f64, x: f64) -> f64 {
    let fraction = (0..300).rev().map(f64::from).fold(1.0, |tail, m| {
        let odd = -(a + m) * (a + b + m) * x / ((a + 2.0 * m) * (a + 2.0 * m + 1.0));
        let even = (m + 1.0) * (b - m - 1.0) * x / ((a + 2.0 * m + 1.0) * (a + 2.0 * m + 2.0));
        1.0 + odd / (1.0 + even / tail)
    });
    let log_beta = libm::lgamma(a) + libm::lgamma(b) - libm::lgamma(a + b);
    libm::exp(a * libm::log(x) + b * libm::log1p(-x) - log_beta) / (a * fraction)
}

impl Learner<(bool, f64)> for SignificanceTest {
    type Model = Groups;
    type Partial = Groups;

    fn describe(&self) -> String {
        format!("t-test, skip {}, window {}", self.skip_batches, self.window_batches)
    }

    fn initial(&self) -> Result<Groups> {
        require(
            self.window_batches <= MAX_WINDOW_BATCHES,
            format!("window_batches must be at most {MAX_WINDOW_BATCHES}"),
        )?;
        Ok(Groups::default())
    }

    fn accepts(&self, _: &Groups, (_, value): &(bool, f64)) -> bool {
        all_in_range(&[*value])
    }

    fn begin(&self, _: &Groups, _: Random) -> Groups {
        Groups::default()
    }

    #[inline]
    fn add(&self, _: &Groups, partial: &mut Groups, &(is_treatment, value): &(bool, f64)) {
        let group = &mut partial.total[usize::from(is_treatment)];
        *group = group.merge(Moments { count: 1.0, mean: value, squared_deviations: 0.0 });
    }

    fn merge(&self, first: &mut Groups, second: Groups) {
        first.total = merged(first.total, &second.total);
    }

    fn apply(&self, groups: &mut Groups, batch: Groups, _: Pass) -> Next {
        groups.batches += 1;
        if groups.batches > self.skip_batches {
            groups.window.push_back(batch.total);
            groups.window.drain(..groups.window.len().saturating_sub(self.window_batches));
            groups.total = match self.window_batches {
                0 => merged(groups.total, &batch.total),
                _ => groups.window.iter().fold(Default::default(), merged),
            };
        }
        Next::Done
    }

    fn is_finite(&self, groups: &Groups) -> bool {
        groups.total.iter().all(|group| all_finite(&[group.mean, group.squared_deviations]))
    }

    fn needs_empty_batches(&self) -> bool {
        self.skip_batches > 0 || self.window_batches > 0
    }
}
