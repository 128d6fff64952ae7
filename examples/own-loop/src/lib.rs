//! The records and options that both programs of `docs/from/your-own-loop.md` share.

use serde::{Deserialize, Serialize};

/// An input record.
#[derive(Serialize, Deserialize)]
pub struct Payment {
    /// Identifies the payment.
    pub id: u64,
    /// The account that receives it.
    pub account: String,
    /// The amount.
    pub cents: i64,
}

/// An output record. Its key is the account.
#[derive(Serialize, Deserialize)]
pub struct Balance {
    /// The id of the payment.
    pub payment: u64,
    /// The balance after this payment.
    pub cents: i64,
}

/// Writes the new balance of an account after each payment
#[derive(clap::Parser)]
pub struct Options {
    /// Kafka brokers, as HOST:PORT
    pub brokers: String,
    /// Topic with payments
    pub input: String,
    /// Topic for balances
    pub output: String,
    /// Directory for state
    pub directory: std::path::PathBuf,
}
