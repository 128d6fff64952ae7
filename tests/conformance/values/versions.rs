//! Types as several versions of a program have them.

use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use super::types::ID;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Account {
    id: Uuid,
    cents: u64,
    refund: Option<Decimal>,
}

/// The first version, as later programs keep it for their migrations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct AccountV1 {
    id: Uuid,
    cents: u64,
    refund: Option<Decimal>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Account")]
pub(super) struct WithDefault {
    #[serde(default)]
    fees: u64,
    id: Uuid,
    cents: u64,
    refund: Option<Decimal>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Account")]
pub(super) struct WithoutDefault {
    id: Uuid,
    cents: u64,
    refund: Option<Decimal>,
    fees: u64,
}

/// The second version. bincode alone reads 1000 and 999 of the first one as 500 and -500.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Account")]
pub(super) struct Signed {
    id: Uuid,
    cents: i64,
    refund: Option<Decimal>,
}

/// The third version.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Account")]
pub(super) struct InEuros {
    id: Uuid,
    euros: Decimal,
    refund: Option<Decimal>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Status {
    Open,
    Paid(u64),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Status")]
pub(super) enum WithVariant {
    Open,
    Paid(u64),
    Disputed(serde_json::Value),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Fee {
    Waived,
    Fixed(Decimal),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Fee")]
pub(super) enum MoreFees {
    Waived,
    Fixed(Decimal),
    Other(serde_json::Value),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(super) enum Event {
    Opened,
    Paid { cents: u64 },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename = "Event")]
pub(super) enum MoreEvents {
    Opened,
    Paid {
        cents: u64,
        #[serde(default)]
        tip: u64,
    },
    Closed,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename = "Event")]
pub(super) enum RenamedField {
    Opened,
    Paid {
        #[serde(default)]
        amount: u64,
    },
}

/// Writes the values of the first version as that does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename = "Event")]
pub(super) enum SkippedField {
    Opened,
    Paid {
        cents: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        tip: Option<u64>,
    },
    Closed,
}

pub(super) fn renamed(old: Event) -> RenamedField {
    match old {
        Event::Opened => RenamedField::Opened,
        Event::Paid { cents } => RenamedField::Paid { amount: cents },
    }
}

pub(super) fn signed(old: AccountV1) -> Signed {
    Signed { id: old.id, cents: old.cents.cast_signed(), refund: old.refund }
}

pub(super) fn in_euros(old: Signed) -> InEuros {
    InEuros { id: old.id, euros: Decimal::new(old.cents, 2), refund: old.refund }
}

/// Returns the same accounts in any version. Only one of them needs the second codec.
pub(super) fn accounts<T: DeserializeOwned>() -> Vec<T> {
    parsed(json!([
        { "id": ID, "cents": 1000, "euros": "10.00", "fees": 0 },
        { "id": ID, "cents": 999, "euros": "9.99", "fees": 0 },
        { "id": ID, "cents": 1, "euros": "0.01", "fees": 0, "refund": "1.50" },
    ]))
}

pub(super) fn events<T: DeserializeOwned>() -> Vec<T> {
    parsed(json!([{ "type": "Paid", "cents": 999, "amount": 999 }, { "type": "Opened" }]))
}

fn parsed<T: DeserializeOwned>(list: serde_json::Value) -> Vec<T> {
    serde_json::from_value(list).expect("values of this version")
}
