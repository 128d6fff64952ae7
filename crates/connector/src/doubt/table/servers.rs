//! The doubts of Kafka, Postgres, receivers and table formats.

doubts! {}
