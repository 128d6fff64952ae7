//! Clients that each wait for their answer, as tasks of tokio. `requests.sql` is the same work for pgbench.

use std::time::Instant;

use millpond::prelude::*;
use millpond::source::{Asker, requests};
use nexmark::event::Event;
use serde_json::json;

use crate::backlog::TOPIC;
use crate::{Failure, LIMIT, builder, place};

const TIME: Duration = Duration::from_secs(4);

/// An account, and the cents to add to its balance.
type Payment = (u64, u64);

/// Answers each payment with the new balance. One without cents fails.
pub(crate) fn bank(payments: DStream<'_, (String, Payment)>, asker: &Asker<Payment, u64>) {
    let payments = payments.map(|(id, (account, cents))| (account, (id, cents))).shuffle("by-account");
    let balances = payments.try_map_with_state("balances", |_, _, payment, balance: &mut State<'_, u64>| {
        let (id, cents) = payment.ok_or("no payment")?;
        if cents == 0 {
            return Err("nothing to pay".into());
        }
        balance.update(balance.get().unwrap_or(&0) + cents);
        Ok(balance.get().map(|balance| (id, *balance)))
    });
    balances.answer("payments", asker);
}

/// Each client sends a request that fails after `bad_every` good ones. `backlog` names brokers with events.
pub(crate) fn run(clients: u64, bad_every: usize, backlog: Option<&str>) -> Result<(), Failure> {
    let (place, (asker, source)) = (place()?, requests::<(u64, u64), u64>(minutes(60)));
    let context = builder(place.path(), 1000).open(|graph| {
        bank(graph.source("payments", source), &asker);
        if let Some(brokers) = backlog {
            let events = graph.source("events", KafkaSource::subscribe(brokers, [TOPIC]).json::<Event>());
            let kinds = events.map(|event| {
                std::thread::sleep(Duration::from_micros(500));
                (matches!(event, Event::Bid(_)), 1_u64)
            });
            kinds.fold_state("kinds", 0, |sum, one| sum + one).sink("out", FileSink::json(place.path().join("out")));
        }
        Ok(())
    })?;
    let (running, began) = (context.start()?, Instant::now());
    let client = async |account: u64| {
        let mut waits = Vec::new();
        while began.elapsed() < TIME {
            if (waits.len() + 1 + account as usize).is_multiple_of(bad_every) {
                let refused = asker.ask(&format!("{account}-{}-bad", waits.len()), (account, 0), LIMIT).await;
                assert!(refused.is_err());
            }
            let asked = Instant::now();
            let balance = asker.ask(&format!("{account}-{}", waits.len()), (account, 1), LIMIT).await?;
            waits.push(asked.elapsed().as_micros());
            assert_eq!(balance, waits.len() as u64);
        }
        Ok::<_, Failure>(waits)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let mut waits = runtime.block_on(futures_util::future::try_join_all((0..clients).map(client)))?.concat();
    let rate = (waits.len() as f64 / began.elapsed().as_secs_f64()).round();
    let others = running.progress().records.saturating_sub(waits.len() as u64);
    waits.sort_unstable();
    let [median_us, p99_us] = [50, 99].map(|percent| waits.get(waits.len() * percent / 100));
    println!(
        "{}",
        json!({ "clients": clients, "requests_per_second": rate, "median_us": median_us, "p99_us": p99_us, "other_records": others })
    );
    Ok(running.stop_gracefully()?)
}
