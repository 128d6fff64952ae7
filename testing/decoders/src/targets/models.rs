//! The binary files of XGBoost.

#[path = "../../../../addons/ml/src/trees/ubjson.rs"]
mod ubjson;

use crate::check::{FLAT_BYTES, within};

pub(super) fn run(input: &[u8]) {
    // Three bytes can make an object with a field, which takes 600.
    within(FLAT_BYTES + 256 * input.len(), input, |file| ubjson::parse(file).ok_or("damaged"));
}
