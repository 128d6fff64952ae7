//! The doubts of clusters and of replays.
