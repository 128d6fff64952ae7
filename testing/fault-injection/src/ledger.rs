//! A ledger whose records and state have the types that services use for money. Entries are pushed into a channel, and
//! each yields the whole account as JSON. The expected accounts are folded in memory, so no codec has touched them.

use std::collections::{HashMap, HashSet};

use millpond::prelude::*;
use millpond::sink::{Encoded, KeyedJson};
use millpond_chaos::oracle::exactly_once;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::files::CountReader;
use crate::line_server::LineServer;
use crate::victim::{Pipeline, Setup};
use crate::{Dice, Finding, Result, World};

/// Number of entries per call of `feed`.
const ENTRIES: usize = 20;
const ACCOUNTS: u64 = 12;
const CURRENCIES: [&str; 5] = ["CHF", "ETH", "EUR", "JPY", "USD"];

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entry {
    id: usize,
    account: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fee: Option<Decimal>,
    refunded: bool,
    movement: Movement,
    #[serde(flatten)]
    metadata: HashMap<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Movement {
    Deposit { currency: String, amount: Decimal },
    Withdrawal { currency: String, amount: Decimal },
    Closure,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Account {
    balances: HashMap<String, Decimal>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fees: Option<Decimal>,
    labels: HashSet<String>,
    /// The last two entries, so that the output shows one that was stored.
    recent: [Option<Entry>; 2],
}

impl Account {
    fn book(&mut self, entry: Entry) {
        match entry.movement.clone() {
            Movement::Deposit { currency, amount } => *self.balances.entry(currency).or_default() += amount,
            Movement::Withdrawal { currency, amount } => *self.balances.entry(currency).or_default() -= amount,
            Movement::Closure => self.fees = None,
        }
        self.fees = self.fees.into_iter().chain(entry.fee).reduce(|sum, fee| sum + fee);
        self.labels.extend(entry.metadata.keys().cloned());
        self.recent = [self.recent[1].take(), Some(entry)];
    }
}

/// Builds the pipeline after its source.
pub(crate) fn describe(entries: DStream<'_, Entry>, output: &str) {
    let book = |_, _: &u64, entry: Option<Entry>, state: &mut State<'_, Account>| {
        let (id, mut account) = (entry.as_ref()?.id, state.get().cloned().unwrap_or_default());
        account.book(entry?);
        state.update(account.clone());
        Some((id, account))
    };
    let accounts = entries.map(|entry| (entry.account, entry)).map_with_state("accounts", book);
    accounts.sink("out", Encoded(FileSink::text(output), KeyedJson));
}

/// A server with entries and a temporary directory, for one lineage.
pub struct Ledger {
    place: TempDir,
    dice: Dice,
    server: LineServer,
    output: CountReader,
    accounts: HashMap<u64, Account>,
    /// The account after each entry, by the entry's id.
    expected: Vec<Account>,
}

impl Ledger {
    /// Creates an empty world for [`Pipeline::Ledger`].
    pub fn new(seed: u64) -> Result<Self> {
        let (place, server) = (tempfile::tempdir()?, LineServer::start()?);
        let output = CountReader::of(&place.path().join("out"));
        Ok(Ledger { place, dice: Dice::new(seed), server, output, accounts: HashMap::new(), expected: Vec::new() })
    }

    /// Returns the settings of a victim in this world.
    pub fn setup(&self) -> Setup {
        let (input, output) = (self.server.address(), self.place.path().join("out").display().to_string());
        Setup { input, output, ..Setup::new(Pipeline::Ledger, "ledger", self.place.path().join("pond")) }
    }

    fn entry(&mut self) -> Entry {
        let dice = &mut self.dice;
        let currency = CURRENCIES[dice.below(CURRENCIES.len() as u64) as usize].to_owned();
        let amount = Decimal::from_i128_with_scale(i128::from(dice.below(u64::MAX)) * 101, 18);
        let movement = match dice.below(20) {
            0 => Movement::Closure,
            1..8 => Movement::Withdrawal { currency, amount },
            _ => Movement::Deposit { currency, amount },
        };
        let labels = 0..dice.below(5);
        let label =
            |n| (format!("label-{n}"), json!({"rate": dice.below(1000) as f64 / 73.0, "ids": [u64::MAX, null]}));
        Entry {
            id: self.expected.len(),
            metadata: labels.map(label).collect(),
            account: dice.below(ACCOUNTS),
            fee: (dice.below(10) == 0).then(|| Decimal::new(dice.below(1000) as i64, 2)),
            refunded: dice.below(4) == 0,
            movement,
        }
    }
}

impl World for Ledger {
    fn feed(&mut self) -> Result<()> {
        for _ in 0..ENTRIES {
            let entry = self.entry();
            self.server.give([json!(entry).to_string()]);
            let account = self.accounts.entry(entry.account).or_default();
            account.book(entry);
            self.expected.push(account.clone());
        }
        Ok(())
    }

    fn look(&mut self) -> Result<()> {
        self.output.look()
    }

    fn is_complete(&mut self) -> Result<bool> {
        self.look()?;
        Ok(self.output.seen().len() >= self.expected.len())
    }

    fn judge(&mut self) -> Result<()> {
        let seen = self.output.from_the_beginning()?;
        if seen != self.output.seen() {
            return Err(Finding::new("the output, read again from the beginning, differs from what was seen live"));
        }
        let ids = || (0..self.expected.len()).map(|id| id.to_string());
        let once = exactly_once(ids(), seen.iter().map(|record| record.key_text()));
        if !once.holds() {
            let (duplicates, losses) = (once.duplicated.len() + once.unexpected.len(), once.missing.len());
            return Err(Finding::new(once.to_string()).counting(duplicates as u64, losses as u64));
        }
        let seen: HashMap<_, _> = seen.iter().map(|record| (record.key_text(), record.value_text())).collect();
        let is_wrong =
            |(id, account): &(String, &Account)| serde_json::from_str(&seen[id]).ok().as_ref() != Some(*account);
        match ids().zip(&self.expected).find(is_wrong) {
            Some((id, account)) => Err(Finding::new(format!("entry {id} gives {}, and not {account:?}", seen[&id]))),
            None => Ok(()),
        }
    }

    fn judged(&self) -> u64 {
        self.expected.len() as u64
    }
}
