//! What comes in, and what goes out.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

/// A use of the product by the customer `subject`. Its source and id identify it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CloudEvent {
    pub(crate) id: String,
    pub(crate) source: String,
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) subject: String,
    pub(crate) time: DateTime<Utc>,
    #[serde(default)]
    pub(crate) data: serde_json::Value,
}

/// A row of `customers`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Contract {
    pub(crate) id: String,
    pub(crate) plan: String,
    pub(crate) bounds: Vec<DateTime<Utc>>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Meter {
    pub(crate) slug: String,
    pub(crate) event_type: String,
    pub(crate) field: String,
    pub(crate) aggregation: Aggregation,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Aggregation {
    Sum,
    Count,
    Max,
    Unique,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Price {
    pub(crate) plan: String,
    pub(crate) meter: String,
    pub(crate) unit_price: Decimal,
    pub(crate) quota: Option<Decimal>,
}

/// What a plan charges for, by the slugs of its meters.
pub(crate) type Plan = BTreeMap<String, (Price, Meter)>;

#[derive(Clone, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub(crate) enum Command {
    Use { units: Decimal },
    TopUp { units: Decimal, expires_ms: i64 },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(crate) granted: bool,
    pub(crate) balance: Decimal,
    pub(crate) at_ms: i64,
}

/// The usage of a closed period. Later revisions have what came late.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct InvoiceLine {
    pub(crate) customer: String,
    pub(crate) period: DateTime<Utc>,
    pub(crate) meter: String,
    pub(crate) revision: u32,
    pub(crate) quantity: Decimal,
    pub(crate) unit_price: Decimal,
    pub(crate) amount: Decimal,
}

/// A customer has used 80 % of a quota.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Alert {
    pub(crate) customer: String,
    pub(crate) period: DateTime<Utc>,
    pub(crate) meter: String,
}
