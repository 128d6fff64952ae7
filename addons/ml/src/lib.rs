//! Machine learning on streams. A model is state: it learns from each record exactly once, even after `kill -9`.
//!
//! ```
//! use millpond::prelude::*;
//! use millpond_ml::{KMeans, prelude::*};
//!
//! fn cluster(points: DStream<'_, [f64; 2]>) -> millpond::Result<()> {
//!     let clusters = points.clone().train("clusters", KMeans::new(8, 2))?.served();
//!     let labeled = points.with_model(&clusters, |clusters, point| (point, clusters.nearest(&point)));
//!     labeled.sink("labeled", FileSink::json("labeled"));
//!     clusters.changes().sink("models", FileSink::json("models"));
//!     Ok(())
//! }
//! ```
//!
//! [`ModelStream`] has the operators, and [`Learner`] is the trait for algorithms of your own.
//! The book (`docs/addons/models.md` in the repository) has an overview.

pub mod anomaly;
pub mod conformance;
mod deploy;
mod detect;
pub mod drift;
mod features;
mod kmeans;
mod labels;
mod learner;
mod linear;
mod model;
mod random;
mod significance;
pub mod sketch;
mod trees;
mod vectors;

pub use deploy::{Deploy, Deployable, Deployment, Versioned};
pub use detect::{Detect, DetectByKey, Detection, Detector};
pub use features::{Features, Input, Labeled};
pub use kmeans::{ClusterSums, Clusters, Decay, KMeans};
pub use labels::{join_labels, join_labels_at_timeout};
pub use learner::{Learner, Next, Pass};
/// `exp`, `log` and `pow` with the same bits on every machine. Use them in a [`Learner`] instead of the methods of `f64` (ML3).
pub use libm;
pub use linear::{AdaptiveWeights, GradientDescent, LinearModel, Penalty, Regression};
pub use model::{Model, ModelStream};
pub use random::Random;
pub use significance::{Groups, SignificanceTest, TestResult};
pub use trees::Trees;

/// The items that most programs need.
pub mod prelude {
    pub use crate::sketch::{Sketch, SketchByKey};
    pub use crate::{Detect, DetectByKey, Detector, Features, Labeled, ModelStream};
}
