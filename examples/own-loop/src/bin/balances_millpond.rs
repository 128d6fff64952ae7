//! Keeps account balances with Millpond.

use clap::Parser;
use millpond::prelude::*;
use millpond_own_loop::{Balance, Options, Payment};

fn main() -> millpond::Result<()> {
    let Options { brokers, input, output, directory } = Options::parse();
    let builder = StreamingContext::builder("balances").directory(directory).batch_interval(milliseconds(200));
    let context = builder.open(|graph| {
        graph
            .source("payments", KafkaSource::subscribe(&brokers, [&input]).json::<Payment>())
            .key_by(|payment| payment.account.clone())
            .map_with_state("balances", |_, _, payment, balance: &mut State<i64>| {
                let payment = payment?; // `None` only with timers or timeouts.
                let cents = balance.get().unwrap_or(&0) + payment.cents;
                balance.update(cents);
                Some((payment.account, Balance { payment: payment.id, cents }))
            })
            .sink("balances-out", KafkaSink::to(&brokers, &output).keyed_json());
        Ok(())
    })?;
    context.run_until_signal_with(|_| eprintln!("ready"))
}
