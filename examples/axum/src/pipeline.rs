//! What happens to a payment: a look-up, a booking, an answer and a charge.

use std::path::Path;

use millpond::calls::Calls;
use millpond::prelude::*;
use millpond::source::{Asker, requests};
use millpond::state::LiveState;
use millpond::{Builder, Feed};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use crate::partners::Partners;

const HIGHEST_RISK: u8 = 80;
/// The most that can be booked on a card.
const CREDIT_LIMIT: u32 = 2000;

#[derive(Clone, Serialize, Deserialize)]
pub struct Payment {
    pub id: String,
    pub card: String,
    pub amount: Decimal,
}

/// What the client is told. The charge comes later.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Decision {
    Booked { balance: Decimal },
    OverLimit,
    TooRisky,
}

#[derive(Clone, Serialize)]
#[serde(tag = "status", rename_all = "snake_case")]
pub enum Outcome {
    TooRisky {
        id: String,
    },
    OverLimit {
        id: String,
    },
    Charged {
        id: String,
        receipt: String,
    },
    /// The amount stays booked, for somebody to collect in another way.
    Declined {
        id: String,
    },
}

#[derive(Clone)]
pub struct Pipeline {
    pub payments: Asker<Payment, Decision>,
    /// The sum that is booked on each card.
    pub balances: LiveState<String, Decimal>,
    pub results: Feed<Outcome>,
    pub running: Running,
}

/// Books an amount if it may. The payments of a card come here one by one, so no two of them can spend the same credit.
fn decide(amount: Decimal, risk: u8, booked: &mut State<'_, Decimal>) -> Decision {
    let balance = booked.get().unwrap_or(&Decimal::ZERO) + amount;
    if risk > HIGHEST_RISK {
        Decision::TooRisky
    } else if balance > CREDIT_LIMIT.into() {
        Decision::OverLimit
    } else {
        booked.update(balance);
        Decision::Booked { balance }
    }
}

impl Pipeline {
    pub async fn start(builder: Builder, directory: &Path, partners: Partners) -> millpond::Result<Self> {
        let ((payments, source), results) = (requests::<Payment, Decision>(minutes(24 * 60)), Feed::new(10_000));
        // Without `retry_for`, no call is given up: the pipeline waits until the partner is back.
        let calls = Calls::on(tokio::runtime::Handle::current()).timeout(seconds(5));
        let files = |name| FileSink::json(directory.join(name)).roll_interval(minutes(1));
        let (risk, bank) = (partners.clone(), partners);
        let builder = builder.directory(directory.join("payments.pond"));
        let context = builder.batch_interval(milliseconds(50)).open(|graph| {
            let decided = graph
                .source("payments", source)
                .map(|(_, payment)| payment)
                .map_async("risk", calls.clone(), Payment::clone, move |payment| risk.clone().score(payment))
                .map(|(payment, score)| (payment.card.clone(), (payment, score.unwrap_or(u8::MAX))))
                .map_with_state("balances", |_, _, scored, booked| {
                    let (payment, risk) = scored?;
                    Some((decide(payment.amount, risk, booked), payment))
                })
                .served();
            decided.clone().map(|(decision, payment)| (payment.id, decision)).answer("payments", &payments);
            let (booked, refused) = decided
                .map(|(decision, payment)| match decision {
                    Decision::Booked { .. } => Ok(payment),
                    Decision::OverLimit => Err(Outcome::OverLimit { id: payment.id }),
                    Decision::TooRisky => Err(Outcome::TooRisky { id: payment.id }),
                })
                .split_errors();
            booked.clone().sink("bookings", files("bookings"));
            let outcomes = booked
                .map(|payment| (payment.card.clone(), payment))
                .call_after_commit("charge", calls, move |call| bank.clone().charge(call.id, call.request))
                .try_map(|(call, answer)| {
                    answer.map(|receipt| match receipt {
                        Some(receipt) => Outcome::Charged { id: call.request.id, receipt },
                        None => Outcome::Declined { id: call.request.id },
                    })
                })
                .union(refused);
            outcomes.clone().sink("results", files("results"));
            outcomes.publish(&results);
            graph.dead_letters(10).sink("dead-letters", FileSink::json(directory.join("dead-letters")));
            Ok(())
        })?;
        let running = context.start_async().await?;
        Ok(Pipeline { payments, balances: running.state("balances")?, results, running })
    }
}
