//! What happens to a payment: a look-up, a booking and a charge.

use std::path::Path;

use millpond::calls::Calls;
use millpond::prelude::*;
use millpond::source::{Pusher, channel};
use millpond::state::LiveState;
use millpond::{Builder, Feed};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use crate::partners::Partners;

const HIGHEST_RISK: u8 = 80;

#[derive(Clone, Serialize, Deserialize)]
pub struct Payment {
    pub id: String,
    pub card: String,
    pub amount: Decimal,
}

#[derive(Clone, Serialize)]
#[serde(tag = "status", rename_all = "snake_case")]
pub enum Outcome {
    TooRisky {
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
    pub payments: Pusher<Payment>,
    /// The sum that is booked on each card.
    pub balances: LiveState<String, Decimal>,
    pub results: Feed<Outcome>,
    pub running: Running,
}

impl Pipeline {
    pub async fn start(builder: Builder, directory: &Path, partners: Partners) -> millpond::Result<Self> {
        let ((payments, source), results) = (channel::<Payment>(), Feed::new(10_000));
        // Without `retry_for`, no call is given up: the pipeline waits until the partner is back.
        let calls = Calls::on(tokio::runtime::Handle::current()).timeout(seconds(5));
        let files = |name| FileSink::json(directory.join(name)).roll_interval(minutes(1));
        let (risk, bank) = (partners.clone(), partners);
        let builder = builder.edition(2).directory(directory.join("payments.pond"));
        let context = builder.batch_interval(milliseconds(50)).open(|graph| {
            let (accepted, refused) = graph
                .source("payments", source.id_retention(minutes(24 * 60)))
                .map_async("risk", calls.clone(), Payment::clone, move |payment| risk.clone().score(payment))
                .map(|(payment, score)| match score {
                    Ok(..=HIGHEST_RISK) => Ok((payment.card.clone(), payment)),
                    _ => Err(Outcome::TooRisky { id: payment.id }),
                })
                .split_errors();
            accepted
                .clone()
                .fold_state("balances", Decimal::ZERO, |sum, payment| sum + payment.amount)
                .served()
                .sink("bookings", files("bookings"));
            let outcomes = accepted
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
