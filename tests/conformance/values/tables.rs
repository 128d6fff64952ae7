//! Lets each process choose the type of its values, so that the pipelines are compiled once for all types.

use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

use rust_decimal::Decimal;
use serde::{Deserialize, Deserializer, Serialize};

use super::types::*;
use super::versions::*;

/// The table of this process.
pub(super) static TABLE: OnceLock<Table> = OnceLock::new();

macro_rules! tables {
    ($($name:ident: $of:ty = $values:expr;)*) => {
        /// A type with two or more values. The versions of a type have the same values at the same positions.
        #[derive(Clone, Copy, Debug, Serialize, Deserialize)]
        pub(super) enum Table { $($name),* }

        /// To serde, this is a transparent wrapper around the type of [`TABLE`].
        #[derive(Clone, Debug, PartialEq, Serialize)]
        #[serde(untagged)]
        pub(super) enum Chosen { $($name($of)),* }

        impl<'de> Deserialize<'de> for Chosen {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                match TABLE.get().expect("the process has a table") {
                    $(Table::$name => <$of as Deserialize>::deserialize(from).map(Chosen::$name),)*
                }
            }
        }

        impl Table {
            pub(super) fn values(self) -> Vec<Chosen> {
                match self {
                    $(Table::$name => $values.into_iter().map(Chosen::$name).collect(),)*
                }
            }
        }
    };
}

tables! {
    Ordinary: Ordinary = ordinary();
    Decimal: Decimal = decimals();
    Json: serde_json::Value = documents();
    Wallet: HashMap<String, u64> = wallets();
    Visitors: HashSet<u64> = visitors();
    Tagged: Tagged = tagged();
    Adjacent: Adjacent = adjacent();
    Untagged: Untagged = untagged();
    Flat: Flat = flat();
    Bill: Bill = bills();

    Basket: Basket = (0..20).map(|size| Basket { articles: vec![7; usize::abs_diff(size, 13)] });
    Alike: Alike = (0..20).map(|cents| match cents {
        13 => Alike::Withdrawal { cents, fee: 1 },
        _ => Alike::Deposit { cents },
    });
    Stock: Stock = (0..20).map(|pieces| Stock { pieces: if pieces == 13 { -1 } else { pieces } });

    Account: Account = accounts();
    WithDefault: WithDefault = accounts();
    WithoutDefault: WithoutDefault = accounts();
    Signed: Signed = accounts();
    InEuros: InEuros = accounts();
    Status: Status = [Status::Paid(999), Status::Open];
    WithVariant: WithVariant = [WithVariant::Paid(999), WithVariant::Open];
    Fee: Fee = [Fee::Fixed(decimal("1.50")), Fee::Waived];
    MoreFees: MoreFees = [MoreFees::Fixed(decimal("1.50")), MoreFees::Waived];
    Event: Event = events();
    MoreEvents: MoreEvents = events();
    SkippedField: SkippedField = events();
    RenamedField: RenamedField = events();
}
