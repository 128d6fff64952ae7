//! Services, one per folder: `mod.rs` is the pipeline, `input.rs` generates its input, and `tests.rs` tests it.
//! `runner` has what they share.

pub mod fraud_flags;
pub mod fraud_rings;
pub mod leaderboard;
pub mod live_kmeans;
pub mod log_alerts;
pub mod model_features;
pub mod order_book;
pub mod runner;
pub mod sensor_anomalies;
pub mod shop_sessions;
pub mod trending_hashtags;
