//! Neural networks on streams. The build needs no ONNX Runtime: [`load_runtime`] opens its shared library.
//!
//! ```no_run
//! use millpond::prelude::*;
//! use millpond_ml::{Deploy, prelude::*};
//! use millpond_onnx::{Network, load_runtime};
//!
//! # fn f<'g>(graph: &Graph<'g>, images: DStream<'g, Vec<f64>>) -> Result<(), millpond::BoxError> {
//! load_runtime("libonnxruntime.so")?;
//! let deploy = Deploy::<Network>::new("digits", std::fs::read("digits.onnx")?)?;
//!
//! // In `open`:
//! let digits = deploy.model(graph)?;
//! images.with_model_in_chunks(&digits, |network, images| network.predict(&images)).print();
//! # Ok(())
//! # }
//! ```

mod network;
mod runtime;
mod tensors;

pub use network::{Network, Prediction};
pub use runtime::load_runtime;
