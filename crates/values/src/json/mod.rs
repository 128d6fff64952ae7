//! JSON as sources read it and sinks write it. Unlike plain `serde_json`, it drops no digits in silence, and does not
//! depend on the order of a hash map. Use it in your own decoders and encoders.

mod documents;
mod numbers;
mod path;
mod read;
mod watch;
mod write;

pub use read::from_slice;
pub use write::Written;
pub use write::to_vec;
pub use {documents::Documents, watch::Failure};
