//! Tests that earlier releases do not pass.
//!
//! - `mirrors`: the state and the staged rows of mirrors of all tables
//! - `word_count`: continues the example `kafka_word_count` of 581ced1

mod mirrors;
mod word_count;
