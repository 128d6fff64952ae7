//! Tests that earlier releases do not pass.
//!
//! - `word_count`: continues the example `kafka_word_count` of 581ced1

mod word_count;
