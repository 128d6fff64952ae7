//! The doubts of CSV files, and what a correction of a file or a setting does after a stop.
