//! The doubts about Python's values and annotations.

doubts! {}
