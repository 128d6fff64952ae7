//! The doubts of learners.
