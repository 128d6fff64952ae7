//! Types that services use, and that bincode alone cannot store.

use std::collections::{BTreeMap, HashMap, HashSet};

use chrono::{DateTime, NaiveDate, Utc};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Ordinary {
    Plain(Uuid, DateTime<Utc>, u128),
    Refund(Option<Decimal>),
    Json(Value),
    Wallet(HashMap<String, u64>),
    Visitors(HashSet<u64>),
    Tagged(Tagged),
    Adjacent(Adjacent),
    Untagged(Untagged),
    Flat(Flat),
    Bill(Bill),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Tagged {
    Closed,
    Card { id: Uuid, amount: Decimal, at: DateTime<Utc> },
    Shared { between: HashSet<String> },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "data")]
pub(super) enum Adjacent {
    Closed,
    Due(Uuid, NaiveDate),
    Split { shares: HashMap<Uuid, Decimal> },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Untagged {
    Cents(u64),
    Id(Uuid),
    Name(String),
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Flat {
    id: Uuid,
    #[serde(flatten)]
    bill: Bill,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

/// Without its first field, bincode reads a tip of 0 as a refund.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Bill {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    refunded: bool,
    tip: Option<u64>,
    cents: u64,
}

/// An empty list is not written, and has no default.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Basket {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) articles: Vec<u64>,
}

/// A withdrawal is read as a deposit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Alike {
    Deposit { cents: u64 },
    Withdrawal { cents: u64, fee: u64 },
}

/// Reads fewer values than it writes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Stock {
    #[serde(deserialize_with = "not_negative")]
    pub(super) pieces: i64,
}

fn not_negative<'de, D: serde::Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    let number = i64::deserialize(from)?;
    if number < 0 { Err(serde::de::Error::custom("it is negative")) } else { Ok(number) }
}

pub(super) const ID: Uuid = Uuid::from_u128(0x67e5_5044_10b1_426f_9247_bb68_0e5f_e0c8);
const AT: DateTime<Utc> = DateTime::from_timestamp_nanos(1_700_000_000_123_456_789);

pub(super) fn decimal(text: &str) -> Decimal {
    text.parse().expect("a decimal")
}

pub(super) fn card(amount: &str) -> Tagged {
    Tagged::Card { id: ID, amount: decimal(amount), at: AT }
}

pub(super) fn decimals() -> Vec<Decimal> {
    vec![decimal("1.50"), Decimal::ZERO, Decimal::MAX, Decimal::new(-1, 28)]
}

pub(super) fn documents() -> Vec<Value> {
    let nested = json!({ "id": u64::MAX, "rate": 0.1 + 0.2, "tags": [i64::MIN, null, {}, []] });
    vec![Value::Null, json!("10"), json!("10.0"), json!(10), json!(10.0), nested]
}

pub(super) fn wallets() -> Vec<HashMap<String, u64>> {
    [0, 1, 9].map(|size| (0..size).map(|cents| (format!("currency {cents}"), cents)).collect()).into()
}

pub(super) fn visitors() -> Vec<HashSet<u64>> {
    [0, 1, 9].map(|size| (0..size).collect()).into()
}

pub(super) fn tagged() -> Vec<Tagged> {
    vec![Tagged::Closed, card("19.90"), Tagged::Shared { between: ('a'..='i').map(String::from).collect() }]
}

pub(super) fn adjacent() -> Vec<Adjacent> {
    let shares = (0..).map(Uuid::from_u128).zip(decimals()).collect();
    vec![Adjacent::Closed, Adjacent::Due(ID, AT.date_naive()), Adjacent::Split { shares }]
}

pub(super) fn untagged() -> Vec<Untagged> {
    vec![Untagged::Cents(u64::MAX), Untagged::Id(ID), Untagged::Name("sixteen letters.".into())]
}

pub(super) fn bills() -> Vec<Bill> {
    [(true, None), (false, Some(0)), (false, None)].map(|(refunded, tip)| Bill { refunded, tip, cents: 500 }).into()
}

pub(super) fn flat() -> Vec<Flat> {
    bills().into_iter().map(|bill| Flat { id: ID, bill, rest: [("more".into(), documents().into())].into() }).collect()
}

pub(super) fn ordinary() -> Vec<Ordinary> {
    let mut all = vec![Ordinary::Plain(ID, AT, u128::MAX), Ordinary::Refund(None)];
    all.extend(decimals().into_iter().map(Some).map(Ordinary::Refund));
    all.extend(documents().into_iter().map(Ordinary::Json));
    all.extend(wallets().into_iter().map(Ordinary::Wallet));
    all.extend(visitors().into_iter().map(Ordinary::Visitors));
    all.extend(tagged().into_iter().map(Ordinary::Tagged));
    all.extend(adjacent().into_iter().map(Ordinary::Adjacent));
    all.extend(untagged().into_iter().map(Ordinary::Untagged));
    all.extend(flat().into_iter().map(Ordinary::Flat));
    all.extend(bills().into_iter().map(Ordinary::Bill));
    all
}
