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

/// Sets the edition. These operators compute statistics, which can do without a late record.
pub fn with_edition(builder: millpond::Builder) -> millpond::Builder {
    // The leaderboard's `rank` takes out the total that a new one replaces.
    let builder = builder.allow(millpond::Doubt::REPLACED_RESULTS, "top");
    let lenient = ["error-rates", "features", "double-clicks", "baselines", "open-sessions", "sketches"];
    lenient.into_iter().fold(builder.edition(2), |builder, place| builder.allow(millpond::Doubt::LATE_RECORDS, place))
}
