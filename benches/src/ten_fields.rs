//! States of ten fields for `keyed-count`, which compare the two codecs.

use std::path::Path;

use millpond::DStream;
use millpond::sink::at_least_once;
use millpond_state::{OperatorSpec, StateValue};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use crate::Failure;
use crate::disk::{Contents, Discard, read_back};

#[derive(clap::ValueEnum, Clone, Copy)]
pub(crate) enum LastField {
    /// The state is stored in bincode.
    Integer,
    /// The state is stored in the second codec.
    Decimal,
    /// Like `decimal`, and each changed state is decoded before it commits.
    Tagged,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Account<T> {
    count: u64,
    owner: String,
    opened_ms: u64,
    limit: Option<u32>,
    fees: i64,
    rate: f64,
    is_frozen: bool,
    branch: u16,
    batches: u32,
    balance: T,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Balance {
    #[default]
    Even,
    Owed {
        cents: u64,
    },
}

impl LastField {
    pub(crate) fn count(self, keys: DStream<'_, u64>) {
        match self {
            LastField::Integer => count(keys, |cents| cents),
            LastField::Decimal => count(keys, |cents| Decimal::new(cents as i64, 2)),
            LastField::Tagged => count(keys, |cents| Balance::Owed { cents }),
        }
    }

    pub(crate) fn read_back(self, place: &Path) -> Result<Contents, Failure> {
        match self {
            LastField::Integer => counted::<u64>(place),
            LastField::Decimal => counted::<Decimal>(place),
            LastField::Tagged => counted::<Balance>(place),
        }
    }
}

fn count<T: StateValue + Default>(keys: DStream<'_, u64>, balance: fn(u64) -> T) {
    let accounts = keys.map(|key| (key, key)).update_active_by_key("counts", move |keys, old: Option<Account<T>>| {
        let old =
            old.unwrap_or_else(|| Account { owner: "a customer".into(), opened_ms: 1 << 40, ..Account::default() });
        let (count, key) = keys.fold((old.count, 0), |(count, _), key| (count + 1, key));
        Some(Account { count, batches: old.batches + 1, balance: balance(count * key), ..old })
    });
    accounts.sink_records("out", at_least_once(Discard), |_: &_, _, _: &mut _| Ok::<_, Failure>(()));
}

fn counted<T: StateValue>(place: &Path) -> Result<Contents, Failure> {
    read_back(place, OperatorSpec::<Account<T>>::new("counts", "update_touched_by_key"), |account| account.count)
}
