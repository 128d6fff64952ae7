//! Machine learning on streams. A model is state: it learns from each record exactly once, even after `kill -9`.
//!
//! [`ModelStream`] has the operators, and [`Learner`] is the trait for algorithms of your own.
//! [The book](https://github.com/millpond/millpond/blob/main/docs/ml/README.md) has an overview.

pub mod anomaly;
pub mod conformance;
mod detect;
pub mod drift;
mod features;
mod learner;
mod model;
mod random;
pub mod sketch;

pub use detect::{Detect, DetectByKey, Detection, Detector};
pub use features::{Features, Labeled};
pub use learner::{Learner, Next, Pass};
/// `exp`, `log` and `pow` with the same bits on every machine. Use them in a [`Learner`] instead of the methods of `f64` (ML3).
pub use libm;
pub use model::{Model, ModelStream};
pub use random::Random;

/// The items that most programs need.
pub mod prelude {
    pub use crate::sketch::{Sketch, SketchByKey};
    pub use crate::{Detect, DetectByKey, Detector, Features, Labeled, ModelStream};
}
